//! Measures the least time that a single client's call can take on this machine.
//!
//! A thread answers messages on a loopback connection. For a put it first writes 4 KiB into a file of
//! zeros, and flushes that file. No server can do less.
//!
//! Worked example: the median is 150 µs with the flush. A server whose put takes 180 µs is within 1.2
//! times the limit.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::fs::OFlags;

const BLOCK: usize = 4096;
const FILE_BLOCKS: usize = 4096;

/// About the bytes of a put's request.
const MESSAGE_BYTES: usize = 350;

const TIME: Duration = Duration::from_secs(1);

/// The median time of the minimal work for a row's call. `None` if the row has no such lower bound.
pub(super) fn of_row(id: &str, members: usize, data: &Path) -> Option<io::Result<Duration>> {
    match (id, members) {
        ("put-1", 1) => Some(log_file(data).and_then(|file| exchange(Some(&file)))),
        ("get-1", 1) => Some(exchange(None)),
        _ => None,
    }
}

/// Creates a zero-filled, synced, unlinked file. It uses `O_DIRECT` if the file system allows.
fn log_file(data: &Path) -> io::Result<File> {
    let path = data.join("limit");
    fs::write(&path, vec![0; FILE_BLOCKS * BLOCK])?;
    let open =
        |flags: OFlags| File::options().write(true).custom_flags(flags.bits() as i32).open(&path);
    let file = open(OFlags::DIRECT).or_else(|_| open(OFlags::empty()))?;
    file.sync_all()?;
    fs::remove_file(&path).map(|()| file)
}

fn exchange(log: Option<&File>) -> io::Result<Duration> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let client = TcpStream::connect(listener.local_addr()?)?;
    let (server, _) = listener.accept()?;
    std::thread::scope(|scope| {
        let served = scope.spawn(move || answer(server, log));
        let median = ask(client);
        served.join().map_err(|_| io::Error::other("a panic"))?.and(median)
    })
}

fn ask(mut stream: TcpStream) -> io::Result<Duration> {
    stream.set_nodelay(true)?;
    let (begun, mut message, mut times) = (Instant::now(), [7; MESSAGE_BYTES], Vec::new());
    while times.is_empty() || begun.elapsed() < TIME {
        let sent = Instant::now();
        stream.write_all(&message)?;
        stream.read_exact(&mut message)?;
        times.push(sent.elapsed());
    }
    times.sort_unstable();
    Ok(times[times.len() / 2])
}

/// Answers until the client closes the connection.
fn answer(mut stream: TcpStream, log: Option<&File>) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let (memory, mut message) = (vec![7; 2 * BLOCK], [0; MESSAGE_BYTES]);
    let block = &memory[memory.as_ptr().align_offset(BLOCK)..][..BLOCK];
    for nth in (0..FILE_BLOCKS).cycle() {
        if stream.read_exact(&mut message).is_err() {
            break;
        }
        if let Some(log) = log {
            log.write_all_at(block, (nth * BLOCK) as u64)?;
            log.sync_data()?;
        }
        stream.write_all(&message)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::rows::ROWS;

    #[test]
    fn two_single_member_rows_have_a_limit_and_measuring_it_leaves_no_file() {
        let data = tempfile::tempdir().expect("a folder can be made");
        let limits = ROWS.iter().filter_map(|row| of_row(row.id, 1, data.path()));
        assert_eq!(limits.collect::<io::Result<Vec<_>>>().expect("they are measured").len(), 2);
        fs::remove_dir(&data).expect("it is empty");
    }
}
