//! Finds out how much memory this process may use: the machine's, or less if a control group limits
//! it.
//!
//! `/proc/self/cgroup` names the process's groups. `/proc/self/mountinfo` says where their files
//! are mounted, and which group is the root of the mount: in a container, its own group. Both
//! versions of control groups are read, since some systems run them side by side. Swap and limits
//! on the number of processors are ignored.
//!
//! Laws:
//!  1. Limits are nested: the smallest limit of a group and its ancestors applies.
//!  2. A missing or unreadable file sets no limit.
//!
//! Worked example: the process is in the group `/docker/a`, which is mounted at
//! `/sys/fs/cgroup/memory`. The limit is in `/sys/fs/cgroup/memory/memory.limit_in_bytes`.

use std::fs;
use std::path::{Path, PathBuf};

/// Bytes of memory that this process may use. `None` if the system does not say. `root` is `/`
/// except in tests.
pub(super) fn available(root: &Path) -> Option<u64> {
    let groups = read(root, "/proc/self/cgroup");
    let mounts = read(root, "/proc/self/mountinfo");
    let limits = mounts.lines().filter_map(Mount::parse).flat_map(|mount| {
        let group = groups.lines().find_map(|line| mount.group(line));
        group.map_or(Vec::new(), |group| mount.limits(root, group))
    });
    limits.chain(machine(&read(root, "/proc/meminfo"))).min()
}

/// The version of control groups. The two versions keep their limits in different files.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Version {
    One,
    Two,
}

/// A mount point of the groups that limit memory.
struct Mount<'a> {
    version: Version,
    top: &'a str,
    place: &'a str,
}

impl<'a> Mount<'a> {
    /// Reads a line of `/proc/self/mountinfo`. `None` if it describes another mount.
    fn parse(line: &'a str) -> Option<Mount<'a>> {
        let (mount, system) = line.split_once(" - ")?;
        let mut system = system.split(' ');
        let version = match (system.next()?, system.nth(1)?) {
            ("cgroup2", _) => Version::Two,
            ("cgroup", options) if options.split(',').any(|option| option == "memory") => {
                Version::One
            }
            _ => return None,
        };
        let mut mount = mount.split(' ').skip(3);
        Some(Mount { version, top: mount.next()?, place: mount.next()? })
    }

    /// The process's group in this mount, from the line of `/proc/self/cgroup` that is about this
    /// version: `0::/system.slice` or `4:cpu,memory:/system.slice`.
    fn group<'b>(&self, line: &'b str) -> Option<&'b str> {
        let (_, line) = line.split_once(':')?;
        let (controllers, group) = line.split_once(':')?;
        let fits = match self.version {
            Version::One => controllers.split(',').any(|controller| controller == "memory"),
            Version::Two => controllers.is_empty(),
        };
        fits.then_some(group)
    }

    /// The limits of `group` and its ancestors in this mount. A path outside the mount is the
    /// host's name for the container's own group, so the mount's root is used.
    fn limits(&self, root: &Path, group: &str) -> Vec<u64> {
        let below = Path::new(group).strip_prefix(self.top).unwrap_or(Path::new(""));
        let top = Path::new(self.place);
        let folder = top.join(below);
        let shown = folder.ancestors().take_while(|folder| folder.starts_with(top));
        shown.flat_map(|folder| self.limits_in(root, folder)).collect()
    }

    /// The limits in one folder. Without a limit the file contains the word `max`, or a number
    /// larger than any machine's memory.
    fn limits_in(&self, root: &Path, folder: &Path) -> Vec<u64> {
        let read = |file: &str| read(root, folder.join(file));
        let number = |text: &str| text.trim().parse().ok();
        match self.version {
            // Above `memory.high` the kernel does not kill the process, but nearly stops it.
            Version::Two => ["memory.max", "memory.high"]
                .iter()
                .filter_map(|file| number(&read(file)))
                .collect(),
            Version::One => {
                // Limits that the host has set around a container only show in this file.
                let stat = read("memory.stat");
                let around = stat.lines().find_map(|line| line.strip_prefix(AROUND));
                let own = number(&read("memory.limit_in_bytes"));
                own.into_iter().chain(around.and_then(number)).collect()
            }
        }
    }
}

/// The line in `memory.stat` with the smallest limit of a group and its ancestors, in cgroup v1.
const AROUND: &str = "hierarchical_memory_limit ";

fn machine(meminfo: &str) -> Option<u64> {
    let total = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kibibytes: u64 = total.split_whitespace().next()?.parse().ok()?;
    kibibytes.checked_mul(1024)
}

/// The text of a file; empty if it cannot be read.
fn read(root: &Path, path: impl Into<PathBuf>) -> String {
    let path = path.into();
    let below = path.strip_prefix("/").unwrap_or(&path);
    fs::read_to_string(root.join(below)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(folder: &tempfile::TempDir, name: &str, text: &str) {
        let path = folder.path().join(name);
        std::fs::create_dir_all(path.parent().expect("is below the folder")).expect("makes");
        std::fs::write(path, text).expect("writes");
    }

    const GIB: u64 = 1 << 30;

    /// The result for a machine of 16 GiB with these additional files.
    fn with(name: &str, files: &[(&str, &str)]) -> Option<u64> {
        let scratch = tempfile::TempDir::with_prefix(format!("memory-{name}")).expect("a folder");
        write(&scratch, "proc/meminfo", "MemFree: 1 kB\nMemTotal:       16777216 kB\n");
        for (file, text) in files {
            write(&scratch, file, text);
        }
        available(scratch.path())
    }

    const V1: &str = "\
        25 20 0:22 / /sys/fs/cgroup ro,nosuid shared:4 - tmpfs tmpfs ro,mode=755\n\
        30 25 0:27 / /sys/fs/cgroup/cpu rw shared:9 - cgroup cgroup rw,cpu,cpuacct\n\
        31 25 0:28 / /sys/fs/cgroup/memory rw shared:10 - cgroup cgroup rw,memory\n";

    const V2: &str = "25 20 0:22 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw\n";

    /// The value that cgroup v1 shows if there is no limit.
    const UNLIMITED: &str = "9223372036854771712\n";

    #[test]
    fn without_a_cgroup_limit_all_memory_of_the_machine_is_available() {
        assert_eq!(with("no-groups", &[]), Some(16 * GIB));
        let unlimited = [
            ("proc/self/cgroup", "9:memory:/a\n0::/a\n"),
            ("proc/self/mountinfo", V1),
            ("sys/fs/cgroup/memory/a/memory.limit_in_bytes", UNLIMITED),
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", "nonsense"),
        ];
        assert_eq!(with("unlimited", &unlimited), Some(16 * GIB));
        let nothing = tempfile::tempdir().expect("a folder");
        assert_eq!(available(nothing.path()), None, "the system does not say");
    }

    #[test]
    fn the_smallest_of_nested_limits_applies() {
        let slice = "8:cpu,cpuacct:/\n4:memory:/system.slice/etcd.service\n";
        let v1 = [
            ("proc/self/cgroup", slice),
            ("proc/self/mountinfo", V1),
            ("sys/fs/cgroup/memory/system.slice/etcd.service/memory.limit_in_bytes", UNLIMITED),
            ("sys/fs/cgroup/memory/system.slice/memory.limit_in_bytes", "2147483648\n"),
            ("sys/fs/cgroup/memory/other.slice/memory.limit_in_bytes", "1\n"),
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", UNLIMITED),
        ];
        assert_eq!(with("nested-1", &v1), Some(2 * GIB));
        let v2 = [
            ("proc/self/cgroup", "1:name=systemd:/x\n0::/system.slice/etcd.service\n"),
            ("proc/self/mountinfo", V2),
            ("sys/fs/cgroup/system.slice/etcd.service/memory.max", "3221225472\n"),
            ("sys/fs/cgroup/system.slice/memory.max", "4294967296\n"),
            ("sys/fs/cgroup/memory.max", "max\n"),
        ];
        assert_eq!(with("nested-2", &v2), Some(3 * GIB));
        let high = [
            ("sys/fs/cgroup/system.slice/etcd.service/memory.high", "max\n"),
            ("sys/fs/cgroup/system.slice/memory.high", "1073741824\n"),
        ];
        assert_eq!(with("nested-high", &[&v2[..], &high].concat()), Some(GIB));
    }

    #[test]
    fn a_container_sees_its_own_group_at_the_top() {
        let mounted = "31 25 0:28 /docker/a /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory\n";
        let host = [
            ("proc/self/cgroup", "9:memory:/docker/a\n"),
            ("proc/self/mountinfo", mounted),
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", "1073741824\n"),
        ];
        assert_eq!(with("container", &host), Some(GIB));
        let moved = [("proc/self/cgroup", "9:memory:/elsewhere\n"), host[1], host[2]];
        assert_eq!(with("moved", &moved), Some(GIB), "its name is its host's");
        let pod = [
            host[0],
            host[1],
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", UNLIMITED),
            ("sys/fs/cgroup/memory/memory.stat", "cache 1\nhierarchical_memory_limit 536870912\n"),
        ];
        assert_eq!(with("pod", &pod), Some(GIB / 2), "a limit around it shows in the statistics");
    }

    #[test]
    fn both_cgroup_versions_may_be_mounted() {
        let unified = "40 25 0:30 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw\n";
        let hybrid = [
            ("proc/self/cgroup", "4:memory:/a\n0::/a\n"),
            ("proc/self/mountinfo", &[V1, unified].concat()[..]),
            ("sys/fs/cgroup/memory/a/memory.limit_in_bytes", "1073741824\n"),
            ("sys/fs/cgroup/unified/a/cgroup.procs", "1\n"),
        ];
        assert_eq!(with("hybrid", &hybrid), Some(GIB));
    }
}
