//! A TCP relay that delays the bytes on their way to a member. It needs no privileges.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::mpsc::sync_channel;
use std::thread;
use std::time::{Duration, Instant};

const READ_BYTES: usize = 256 << 10;
const WAITING_READS_MAX: usize = 1024;

/// Relays connections to `port` until the process ends. Returns the relay's own port.
pub(super) fn start(port: u16, delay: Duration) -> io::Result<u16> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let own = listener.local_addr()?.port();
    thread::spawn(move || {
        for near in listener.incoming().map_while(Result::ok) {
            let Ok(far) = TcpStream::connect((Ipv4Addr::LOCALHOST, port)) else { continue };
            thread::spawn(move || {
                thread::scope(|scope| {
                    scope.spawn(|| copy(&far, &near, Duration::ZERO));
                    copy(&near, &far, delay);
                });
            });
        }
    });
    Ok(own)
}

/// Copies bytes until one end closes. Any error shows to the members as a closed connection.
fn copy(mut from: &TcpStream, mut to: &TcpStream, delay: Duration) {
    let (sender, waiting) = sync_channel::<(Instant, Vec<u8>)>(WAITING_READS_MAX);
    thread::scope(move |scope| {
        scope.spawn(move || {
            let _ = to.set_nodelay(true);
            let _ = waiting.into_iter().try_for_each(|(due, bytes)| {
                thread::sleep(due.saturating_duration_since(Instant::now()));
                to.write_all(&bytes)
            });
            let _ = to.shutdown(Shutdown::Both);
        });
        let mut buffer = vec![0; READ_BYTES];
        while let Ok(len @ 1..) = from.read(&mut buffer)
            && sender.send((Instant::now() + delay, buffer[..len].to_vec())).is_ok()
        {}
    });
}
