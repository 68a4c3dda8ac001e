//! A mock of S3: an HTTP server on the loopback address whose responses the test writes.
//!
//! [`accept`], [`head`] and [`header`] know nothing of S3, and serve the mocks of other servers, too.

use std::ffi::OsString;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;

/// The answer to the listing of an empty bucket.
pub const EMPTY: &str = "<ListBucketResult/>";

/// Calls `handle` with the headers of each request, on a thread of its own. Returns `host:port`.
pub fn serve(
    handle: impl Fn(&str, &mut TcpStream) -> io::Result<()> + Send + Sync + 'static,
) -> String {
    accept(move |mut stream| handle(&head(&mut stream)?, &mut stream))
}

/// Calls `handle` with each connection. A client may hang up at any time, so errors are ignored.
pub fn accept(handle: impl Fn(TcpStream) -> io::Result<()> + Send + Sync + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let address = listener.local_addr().expect("it is bound").to_string();
    let handle = Arc::new(handle);
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let handle = handle.clone();
            std::thread::spawn(move || drop(handle(stream)));
        }
    });
    address
}

pub fn head(stream: &mut impl Read) -> io::Result<String> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        stream.read_exact(&mut byte)?;
        head.extend(byte);
    }
    Ok(String::from_utf8_lossy(&head).into_owned())
}

pub fn header<'a>(head: &'a str, wanted: &str) -> Option<&'a str> {
    let mut headers = head.lines().filter_map(|line| line.split_once(": "));
    headers.find(|(name, _)| name.eq_ignore_ascii_case(wanted)).map(|(_, value)| value)
}

/// Reads the body of a request, and answers it.
pub fn answer<S: Read + Write>(
    head: &str,
    stream: &mut S,
    status: u16,
    body: &str,
) -> io::Result<()> {
    let length = header(head, "content-length").map_or(0, |it| it.parse().expect("a number"));
    io::copy(&mut stream.take(length), &mut io::sink())?;
    let length = body.len();
    write!(stream, "HTTP/1.1 {status} X\r\netag: \"1\"\r\ncontent-length: {length}\r\n\r\n{body}")?;
    stream.flush()
}

/// The environment variables for a client of this mock, followed by `changes`. They set an endpoint
/// and keys, without which the client would contact other machines.
pub fn variables(endpoint: &str, changes: &[(&str, &str)]) -> Vec<(OsString, OsString)> {
    let keys = [("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "key")];
    let all = [&[("AWS_ENDPOINT_URL", endpoint)][..], &keys, changes].concat();
    all.into_iter().map(|(name, value)| (name.into(), value.into())).collect()
}
