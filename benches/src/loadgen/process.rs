//! Reads the resources that processes have used from /proc: CPU time, memory, and bytes sent to
//! disk.
//!
//! Limits: the kernel counts CPU time in ticks of 10 ms, so a measurement of one second is accurate
//! to a few per cent of one core at best. `write_bytes` counts memory pages when they become dirty,
//! not when they reach the disk.

use std::collections::BTreeMap;
use std::fs;

/// The resources that some servers together, and this process, have used so far.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Usage {
    /// CPU seconds of the servers.
    pub cpu: f64,
    /// Resident bytes of the servers now.
    pub resident: u64,
    /// The sum of the servers' peak resident bytes since their starts.
    pub resident_peak: u64,
    /// Bytes that the servers have sent to disk.
    pub written: u64,
    /// CPU seconds of this process.
    pub own_cpu: f64,
    /// CPU seconds of the whole machine, without idle time and I/O wait.
    pub machine_cpu: f64,
}

impl Usage {
    /// Reads the counters now.
    ///
    /// # Errors
    /// A process that is not there, or whose counters cannot be read.
    pub fn of(servers: &[u32]) -> Result<Usage, String> {
        let mut usage = Usage {
            own_cpu: cpu_seconds(&read("self", "stat")?)?,
            machine_cpu: busy_seconds(&read("", "stat")?)?,
            ..Usage::default()
        };
        for server in servers {
            let process = server.to_string();
            usage.cpu += cpu_seconds(&read(&process, "stat")?)?;
            let status = read(&process, "status")?;
            usage.resident += counter(&status, "VmRSS:")? << 10;
            usage.resident_peak += counter(&status, "VmHWM:")? << 10;
            usage.written += counter(&read(&process, "io")?, "write_bytes:")?;
        }
        Ok(usage)
    }

    /// The usage since an earlier reading. The memory figures are current values, not differences.
    pub(super) fn since(&self, earlier: &Usage) -> Usage {
        Usage {
            cpu: (self.cpu - earlier.cpu).max(0.0),
            written: self.written.saturating_sub(earlier.written),
            own_cpu: (self.own_cpu - earlier.own_cpu).max(0.0),
            machine_cpu: (self.machine_cpu - earlier.machine_cpu).max(0.0),
            ..*self
        }
    }
}

/// The resources that some servers hold together. Read it seldom: the kernel must walk their page tables.
#[derive(Default)]
pub(crate) struct Footprint {
    /// Resident bytes, with each shared page divided among its processes.
    pub proportional_bytes: u64,
    pub threads: u64,
}

impl Footprint {
    pub(crate) fn of(servers: &[u32]) -> Result<Footprint, String> {
        let mut sum = Footprint::default();
        for process in servers.iter().map(u32::to_string) {
            sum.proportional_bytes += counter(&read(&process, "smaps_rollup")?, "Pss:")? << 10;
            sum.threads += counter(&read(&process, "status")?, "Threads:")?;
        }
        Ok(sum)
    }
}

/// The name and the CPU seconds of each thread of some servers, by the thread's id.
pub(super) struct ThreadTimes(BTreeMap<String, (String, f64)>);

impl ThreadTimes {
    /// Leaves out threads that end meanwhile.
    pub(super) fn of(servers: &[u32]) -> ThreadTimes {
        let tasks = servers.iter().flat_map(|server| {
            let tasks =
                fs::read_dir(format!("/proc/{server}/task")).into_iter().flatten().flatten();
            tasks.filter_map(move |task| {
                let id = task.file_name().into_string().ok()?;
                let task = format!("{server}/task/{id}");
                let name = if id == server.to_string() {
                    "driver".into()
                } else {
                    read(&task, "comm").ok()?
                };
                Some((id, (name, cpu_seconds(&read(&task, "stat").ok()?).ok()?)))
            })
        });
        ThreadTimes(tasks.collect())
    }

    /// The seconds since an earlier reading. Threads whose names differ only in a number count as one.
    pub(super) fn since(&self, earlier: &ThreadTimes) -> BTreeMap<String, f64> {
        let mut sums = BTreeMap::new();
        for (id, (name, seconds)) in &self.0 {
            let name = name
                .trim_start_matches("holdfast-")
                .trim_end_matches(|it: char| !it.is_alphabetic());
            *sums.entry(name.to_owned()).or_default() +=
                seconds - earlier.0.get(id).map_or(0.0, |it| it.1);
        }
        sums.retain(|_, seconds| *seconds > 0.0);
        sums
    }
}

fn read(process: &str, file: &str) -> Result<String, String> {
    let path = format!("/proc/{process}/{file}").replace("//", "/");
    fs::read_to_string(&path).map_err(|error| format!("{path}: {error}"))
}

/// The sum of user and system time in a `/proc` `stat` file, in seconds.
fn cpu_seconds(stat: &str) -> Result<f64, String> {
    // Fields are counted after the command's name, which may have spaces and brackets.
    let fields = stat.rsplit_once(')').map_or("", |(_, fields)| fields);
    let ticks = |nth| fields.split_whitespace().nth(nth)?.parse::<u64>().ok();
    match (ticks(11), ticks(12)) {
        (Some(user), Some(system)) => {
            Ok((user + system) as f64 / rustix::param::clock_ticks_per_second() as f64)
        }
        _ => Err(format!("/proc: not a process's stat: {stat}")),
    }
}

/// The busy time of all processors, from the machine's `stat`. Time that the host took away (steal)
/// counts as busy.
fn busy_seconds(stat: &str) -> Result<f64, String> {
    let all = stat.lines().find_map(|line| line.strip_prefix("cpu "));
    let ticks: Option<Vec<u64>> =
        all.map(|all| all.split_whitespace().map_while(|ticks| ticks.parse().ok()).collect());
    match ticks.as_deref() {
        Some([user, nice, system, _idle, _waiting, interrupts, soft, steal, ..]) => {
            let busy = user + nice + system + interrupts + soft + steal;
            Ok(busy as f64 / rustix::param::clock_ticks_per_second() as f64)
        }
        _ => Err("/proc/stat: no line of all processors".to_owned()),
    }
}

/// The number after a name at the beginning of a line, as in `status` and `io`.
fn counter(text: &str, name: &str) -> Result<u64, String> {
    let value = text.lines().find_map(|line| line.strip_prefix(name));
    let number = value.and_then(|value| value.split_whitespace().next()?.parse().ok());
    number.ok_or_else(|| format!("/proc: no {name} in a process's counters; has it ended?"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_name_with_spaces_and_brackets_does_not_shift_the_fields() {
        let stat = "17 (a) b (c)) S 1 17 17 0 -1 4194304 100 0 0 0 250 50 0 0 20 0 4 0 99 1 2";
        let seconds = cpu_seconds(stat).expect("a stat");
        let ticks = rustix::param::clock_ticks_per_second() as f64;
        assert!((seconds - 300.0 / ticks).abs() < 1e-9);
        assert!(cpu_seconds("17 (a) S 1").is_err());
    }

    #[test]
    fn idle_time_and_io_wait_do_not_count_as_busy() {
        let ticks = rustix::param::clock_ticks_per_second();
        let stat = format!("cpu  {ticks} 0 {ticks} 999 999 0 0 {ticks} 0 0\ncpu0 1 2 3\n");
        assert!((busy_seconds(&stat).expect("a stat") - 3.0).abs() < 1e-9);
        assert!(busy_seconds("intr 5\n").is_err());
    }

    #[test]
    fn counters_are_found_by_their_whole_name() {
        let io = "wchar: 7\nread_bytes: 1\nwrite_bytes: 4096\ncancelled_write_bytes: 5\n";
        assert_eq!(counter(io, "write_bytes:"), Ok(4096));
        assert_eq!(counter("VmHWM:\t 9 kB\nVmRSS:\t  12 kB\n", "VmRSS:"), Ok(12));
        assert!(counter("Name: zombie\n", "VmRSS:").is_err());
    }

    #[test]
    fn usage_is_read_for_this_process_and_fails_for_a_missing_one() {
        let usage = Usage::of(&[std::process::id()]).expect("our own counters");
        assert!(usage.resident > 1 << 20);
        assert!(Usage::of(&[u32::MAX]).is_err());
    }
}
