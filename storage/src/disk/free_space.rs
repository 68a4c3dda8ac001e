//! Tells how many bytes this process can still write to a file system.
//!
//! The system reports the space of an ordinary user (`f_bavail`). That is too little in two cases:
//!
//!  - ext2 to ext4 reserve blocks for one user, who is root by default, for one group, and for processes
//!    with CAP_SYS_RESOURCE. Root of a user namespace has no such right.
//!  - Some FUSE file systems report a size, but always zero free space. They are treated as empty,
//!    so only a refused write shows that they are full.
//!
//! Left out: a trial allocation. It would take all free space from other programs for a moment. So the
//! reserved blocks below an overlay or a network file system do not count.
//!
//! Worked example: ext4 has 400 MiB of reserved blocks, and no other free ones. Root has 384 MiB, and
//! other users have none.

use std::fs;
use std::os::fd::BorrowedFd;
use std::sync::OnceLock;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use super::DiskSpace;

/// The `f_type` of ext2 to ext4.
const EXT: u32 = 0xef53;
pub(super) const FUSE: u32 = 0x6573_5546;

/// ext4 keeps up to this many free blocks for its own structures.
const UNUSABLE_BLOCKS: u64 = 4096;

/// The bit of CAP_SYS_RESOURCE in a set of capabilities.
const SYS_RESOURCE: u64 = 1 << 24;

#[derive(Debug, Default)]
pub(super) struct FreeSpace {
    has_reserve: OnceLock<bool>,
    has_reported_any: AtomicBool,
}

impl FreeSpace {
    pub(super) fn measure(&self, folder: BorrowedFd<'_>) -> std::io::Result<DiskSpace> {
        let stat = rustix::fs::fstatvfs(folder)?;
        let has_reported =
            self.has_reported_any.fetch_or(stat.f_bavail > 0, Relaxed) || stat.f_bavail > 0;
        let free = match rustix::fs::fstatfs(folder).map(|stat| stat.f_type as u32) {
            Ok(EXT) if self.has_reserve(folder) == Some(true) => {
                stat.f_bavail.max(stat.f_bfree.saturating_sub(UNUSABLE_BLOCKS))
            }
            Ok(FUSE) if !has_reported => stat.f_blocks,
            _ => stat.f_bavail,
        };
        let bytes = |blocks: u64| blocks.saturating_mul(stat.f_frsize);
        Ok(DiskSpace { free: bytes(free), total: bytes(stat.f_blocks) })
    }

    /// Whether this process may use the file system's reserved blocks. `None` if `/proc` cannot be
    /// read. `None` is not cached, because the cause may be a temporary lack of file descriptors.
    fn has_reserve(&self, folder: BorrowedFd<'_>) -> Option<bool> {
        if let Some(known) = self.has_reserve.get() {
            return Some(*known);
        }
        let read = |name: &str| {
            let bytes = fs::read(format!("/proc/self/{name}")).ok()?;
            Some(String::from_utf8_lossy(&bytes).into_owned())
        };
        let device = rustix::fs::fstat(folder).ok()?.st_dev;
        let device = format!("{}:{}", rustix::fs::major(device), rustix::fs::minor(device));
        let (mounts, status) = (read("mountinfo")?, read("status")?);
        // A kernel without user namespaces has no such file.
        let has_map = fs::exists("/proc/self/uid_map").ok()?;
        let is_outermost =
            !has_map || read("uid_map")?.split_whitespace().eq(["0", "0", "4294967295"]);
        let mount = mounts.lines().find(|line| line.split(' ').nth(2) == Some(device.as_str()));
        let options = mount.and_then(|line| line.rsplit(' ').next()).unwrap_or_default();
        Some(*self.has_reserve.get_or_init(|| is_outermost && is_privileged(&status, options)))
    }
}

/// Whether a process with this `/proc/self/status` may use the reserved blocks of a file system with
/// these options.
fn is_privileged(status: &str, options: &str) -> bool {
    let values = |name: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(name));
        line.unwrap_or_default().split_whitespace()
    };
    let owner = |name: &str| options.split(',').find_map(|one| one.strip_prefix(name));
    let (user, group) = (owner("resuid=").unwrap_or("0"), owner("resgid=").unwrap_or("0"));
    // The last of the four ids is the one for file access. The kernel gives group 0 no right to
    // reserved blocks.
    let mut groups = values("Gid:").last().into_iter().chain(values("Groups:"));
    let capabilities = values("CapEff:").find_map(|set| u64::from_str_radix(set, 16).ok());
    values("Uid:").last() == Some(user)
        || (group != "0" && groups.any(|own| own == group))
        || capabilities.is_some_and(|set| set & SYS_RESOURCE != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_blocks_belong_to_one_user_one_group_and_one_capability() {
        let tuned = "rw,resuid=1234,resgid=77";
        for case @ (user, group, groups, capabilities, options, expected) in [
            (0, 0, "", "0", "rw", true),
            (5, 0, "0", "0", "rw", false),
            (5, 5, "", "0000000001000000", "rw", true),
            (0, 0, "", "000001fffeffffff", tuned, false),
            (1234, 5, "", "0", tuned, true),
            (5, 77, "", "0", tuned, true),
            (5, 5, "6 77", "0", tuned, true),
            (123, 7, "777", "0", tuned, false),
        ] {
            let ids = format!("Uid:\t9\t9\t9\t{user}\nGid:\t9\t9\t9\t{group}\n");
            let status = format!("{ids}Groups:\t{groups} \nCapEff:\t{capabilities}\n");
            assert_eq!(is_privileged(&status, options), expected, "{case:?}");
        }
        assert!(!is_privileged("", "rw"));
    }
}
