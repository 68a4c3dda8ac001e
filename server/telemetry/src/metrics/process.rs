//! Metrics of this process from `/proc`, under the names of Prometheus' process collector.
//!
//! On other systems, or if `/proc` cannot be read, the series are missing rather than wrong.

use std::fs;

use holdfast_member::telemetry::series::Exposition;

/// Appends the series that can be read now.
pub(super) fn render(exposition: &mut Exposition<'_>) {
    if let Some(stat) = fs::read_to_string("/proc/self/stat").ok().as_deref().and_then(Stat::parse)
    {
        exposition
            .counter("process_cpu_seconds_total", "CPU time, user and system.")
            .value(stat.cpu_seconds);
        let booted = fs::read_to_string("/proc/stat").ok().as_deref().and_then(boot_seconds);
        if let Some(booted) = booted {
            exposition
                .gauge("process_start_time_seconds", "Start, in seconds since 1970.")
                .value(booted + stat.start_seconds);
        }
    }
    let status = status();
    if let Some(bytes) = kib(&status, "VmRSS:") {
        exposition.gauge("process_resident_memory_bytes", "Resident memory.").value(bytes);
    }
    if let Some(bytes) = kib(&status, "VmSize:") {
        exposition.gauge("process_virtual_memory_bytes", "Virtual memory.").value(bytes);
    }
    let limit = rustix::process::getrlimit(rustix::process::Resource::As).current;
    exposition
        .gauge("process_virtual_memory_max_bytes", "The most virtual memory; -1 without a limit.")
        .value(limit.map_or(-1.0, |limit| limit as f64));
    traffic(exposition);
    descriptors(exposition);
}

/// Appends the CPU time of the calling thread, which must be the driver's.
pub(crate) fn render_driver(exposition: &mut Exposition<'_>) {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    exposition
        .counter("holdfast_driver_cpu_seconds_total", "CPU time of the thread that runs consensus.")
        .value(time.tv_sec as f64 + time.tv_nsec as f64 / 1e9);
}

/// Appends the bytes of all IP traffic in the process's network namespace, as the collector counts
/// them.
fn traffic(exposition: &mut Exposition<'_>) {
    let netstat = fs::read_to_string("/proc/self/net/netstat").unwrap_or_default();
    for (name, field, help) in [
        ("process_network_receive_bytes_total", "InOctets", "Bytes received by the network."),
        ("process_network_transmit_bytes_total", "OutOctets", "Bytes sent by the network."),
    ] {
        if let Some(bytes) = octets(&netstat, field) {
            exposition.counter(name, help).value(bytes);
        }
    }
}

/// A field of the group IpExt: one line has the names, the next the numbers.
fn octets(netstat: &str, field: &str) -> Option<u64> {
    let mut lines = netstat.lines().filter_map(|line| line.strip_prefix("IpExt:"));
    let (names, values) = (lines.next()?, lines.next()?);
    let place = names.split_whitespace().position(|name| name == field)?;
    values.split_whitespace().nth(place)?.parse().ok()
}

pub fn resident_bytes() -> Option<u64> {
    // Read `statm`, which the kernel produces much faster than `status`. The memory budget calls
    // this ten times a second.
    let sizes = fs::read_to_string("/proc/self/statm").ok()?;
    let pages: u64 = sizes.split(' ').nth(1)?.parse().ok()?;
    Some(pages * rustix::param::page_size() as u64)
}

/// The resident part of the program and its libraries. A member maps no other file.
pub(super) fn program_bytes() -> Option<u64> {
    kib(&status(), "RssFile:")
}

fn status() -> String {
    fs::read_to_string("/proc/self/status").unwrap_or_default()
}

fn descriptors(exposition: &mut Exposition<'_>) {
    if let Ok(entries) = fs::read_dir("/proc/self/fd") {
        // Subtract the descriptor that is open only to read this directory.
        let open = entries.count().saturating_sub(1);
        exposition.gauge("process_open_fds", "Open file descriptors.").value(open);
        exposition.gauge("os_fd_used", "Open file descriptors.").value(open);
    }
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    if let Some(limit) = limit {
        exposition.gauge("process_max_fds", "Most file descriptors.").value(limit);
        exposition.gauge("os_fd_limit", "Most file descriptors.").value(limit);
    }
}

#[derive(Debug, PartialEq)]
struct Stat {
    cpu_seconds: f64,
    /// The process's start time, in seconds after the machine's boot.
    start_seconds: f64,
}

impl Stat {
    /// Parses the file. The process's name, in parentheses, may contain anything, so fields are
    /// counted after it.
    fn parse(text: &str) -> Option<Stat> {
        let fields: Vec<&str> = text.rsplit_once(')')?.1.split_whitespace().collect();
        let ticks = |at: usize| fields.get(at)?.parse::<u64>().ok();
        let seconds = |ticks: u64| ticks as f64 / TICKS_PER_SECOND;
        Some(Stat {
            cpu_seconds: seconds(ticks(11)? + ticks(12)?),
            start_seconds: seconds(ticks(19)?),
        })
    }
}

fn boot_seconds(stat: &str) -> Option<f64> {
    stat.lines().find_map(|line| line.strip_prefix("btime "))?.trim().parse().ok()
}

fn kib(status: &str, key: &str) -> Option<u64> {
    let value = status.lines().find_map(|line| line.strip_prefix(key))?;
    value.trim().strip_suffix(" kB")?.parse::<u64>().ok()?.checked_mul(1024)
}

/// Linux reports times in hundredths of a second on every architecture that Holdfast is built for.
const TICKS_PER_SECOND: f64 = 100.0;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proc_is_read_whatever_the_process_is_called() {
        let stat = "7 (a) b (c)) S 1 7 7 0 -1 4194560 9 0 0 0 150 50 0 0 20 0 1 0 12345 1 1";
        assert_eq!(Stat::parse(stat), Some(Stat { cpu_seconds: 2.0, start_seconds: 123.45 }));
        for bad in ["", "7 (x", "7 (x) S 1", "7 (x) S 1 7 7 0 -1 4 9 0 0 0 a b 0 0 20 0 1 0 1"] {
            assert_eq!(Stat::parse(bad), None, "{bad:?}");
        }
        assert_eq!(boot_seconds("cpu 1\nbtime 1700000000\n"), Some(1.7e9));
        assert_eq!(kib("VmSize:\t 10 kB\nVmRSS:\t     2 kB\n", "VmRSS:"), Some(2048));
        assert_eq!(kib("VmRSS:\t 2 MB", "VmRSS:"), None);
        let netstat =
            "TcpExt: A InOctets\nTcpExt: 1 2\nIpExt: In InOctets OutOctets\nIpExt: 5 6 7\n";
        assert_eq!(octets(netstat, "InOctets"), Some(6));
        assert_eq!(octets(netstat, "OutOctets"), Some(7));
        for bad in ["", "IpExt: InOctets\n", "IpExt: InOctets\nIpExt:\n", "IpExt: X\nIpExt: 1\n"] {
            assert_eq!(octets(bad, "InOctets"), None, "{bad:?}");
        }
    }
}
