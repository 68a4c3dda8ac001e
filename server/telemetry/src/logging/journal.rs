//! `--log-outputs=systemd/journal`: each line as an entry of systemd's journal, with its level as
//! the priority.
//!
//! Each entry is a datagram of fields (systemd.io/JOURNAL_NATIVE_PROTOCOL). The only line feed in a
//! log line is at its end, where it also ends the field.
//!
//! Worked example: a warning becomes `PRIORITY=4`, `SYSLOG_IDENTIFIER=etcd` and
//! `MESSAGE={"level":"warn",…}` if the program was called as `etcd`.

use std::io::{self, Write};
use std::os::unix::net::UnixDatagram;
use std::path::Path;

pub(super) struct Journal {
    socket: UnixDatagram,
    identifier: String,
}

impl Journal {
    /// Connects to systemd's socket.
    ///
    /// # Errors
    /// This machine has no journal.
    pub(super) fn open() -> Result<Journal, String> {
        Journal::at(Path::new(PLACE)).map_err(|error| {
            format!("--log-outputs: there is no systemd/journal at {PLACE}: {error}: use stderr")
        })
    }

    fn at(place: &Path) -> io::Result<Journal> {
        let socket = UnixDatagram::unbound()?;
        socket.connect(place)?;
        let program = std::env::args_os().next().unwrap_or_default();
        let program = Path::new(&program).file_name().unwrap_or_default();
        Ok(Journal { socket, identifier: program.to_string_lossy().replace(char::is_control, "") })
    }
}

impl Write for Journal {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let priority = priority(&line[..line.len().min(64)]);
        let mut entry =
            format!("PRIORITY={priority}\nSYSLOG_IDENTIFIER={}\nMESSAGE=", self.identifier)
                .into_bytes();
        entry.extend_from_slice(line.trim_ascii_end());
        entry.push(b'\n');
        self.socket.send(&entry)?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The syslog priority of a line. In both formats the beginning of the line names its level.
fn priority(beginning: &[u8]) -> u8 {
    let has = |level: &[u8]| beginning.windows(level.len()).any(|part| part == level);
    match () {
        () if has(b"\"fatal\"") || has(b"\tfatal\t") => 2,
        () if has(b"\"error\"") || has(b"\terror\t") => 3,
        () if has(b"\"warn\"") || has(b"\twarn\t") => 4,
        () if has(b"\"debug\"") || has(b"\tdebug\t") => 7,
        () => 6,
    }
}

const PLACE: &str = "/run/systemd/journal/socket";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_line_becomes_a_journal_entry_with_a_priority() {
        let scratch = tempfile::tempdir().expect("a folder");
        let place = scratch.path().join("socket");
        assert!(Journal::at(&place).is_err(), "nobody listens");
        let systemd = UnixDatagram::bind(&place).expect("is free");
        let mut journal = Journal::at(&place).expect("systemd listens");
        for (line, priority) in [
            ("{\"level\":\"warn\",\"ts\":\"x\"}\n", 4),
            ("{\"level\":\"info\",\"msg\":\"an \\\"error\\\"\"}\n", 6),
            ("2026-11-24T15:04:05.123456Z\terror\ta.rs:1\tx\n", 3),
        ] {
            journal.write_all(line.as_bytes()).expect("is sent");
            let mut entry = [0; 200];
            let len = systemd.recv(&mut entry).expect("is received");
            let entry = String::from_utf8_lossy(&entry[..len]);
            assert!(
                entry.starts_with(&format!("PRIORITY={priority}\nSYSLOG_IDENTIFIER=")),
                "{entry}"
            );
            assert!(entry.ends_with(&format!("\nMESSAGE={line}")), "{entry}");
        }
    }
}
