//! A client of HTTP/1 for tests. It sends given bytes, and reads the lines of a stream as they
//! arrive.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use serde_json::Value;

use crate::rig::parsed;

const PATIENCE: Duration = Duration::from_secs(30);

/// A response whose headers were read. The body is read later, for a stream line by line.
pub(crate) struct Response {
    pub status: u16,
    pub head: String,
    body: BufReader<TcpStream>,
}

impl Response {
    /// The value of a header field, whose name is given in lower case.
    pub(crate) fn field(&self, name: &str) -> Option<&str> {
        self.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }

    /// The whole body, whose length is in the headers.
    pub(crate) fn text(mut self) -> String {
        let length = self.field("content-length").expect("the body is whole").parse();
        let mut body = vec![0; length.expect("a number")];
        self.body.read_exact(&mut body).expect("the body comes");
        String::from_utf8(body).expect("the body is text")
    }

    pub(crate) fn chunked_json(mut self) -> Value {
        let chunks = std::iter::repeat_with(|| self.chunk()).take_while(|chunk| !chunk.is_empty());
        serde_json::from_str(&chunks.collect::<String>()).expect("the chunks together are JSON")
    }

    pub(crate) fn json(self) -> Value {
        parsed(&self.text())
    }

    /// The JSON of a response that must have the status 200.
    #[track_caller]
    pub(crate) fn success(self) -> Value {
        let (status, answer) = (self.status, self.json());
        assert_eq!(status, 200, "{answer}");
        answer
    }

    /// The first JSON value of a body without chunks, which may be a stream.
    pub(crate) fn first_value(self) -> Value {
        let mut values = serde_json::Deserializer::from_reader(self.body).into_iter();
        values.next().expect("the body has a value").expect("it is JSON")
    }

    /// The next line of a stream; `None` at its end.
    pub(crate) fn line(&mut self) -> Option<Value> {
        let line = self.chunk();
        assert!(line.is_empty() || line.ends_with('\n'), "{line:?} is a line");
        (!line.is_empty()).then(|| serde_json::from_str(&line).expect("a line is JSON"))
    }

    /// The next chunk. The last one is empty.
    fn chunk(&mut self) -> String {
        let mut size = String::new();
        self.body.read_line(&mut size).expect("a chunk comes");
        let size = usize::from_str_radix(size.trim(), 16).expect("chunks begin with their size");
        let mut chunk = vec![0; size + 2];
        self.body.read_exact(&mut chunk).expect("the chunk is whole");
        assert_eq!(chunk.split_off(size), b"\r\n");
        String::from_utf8(chunk).expect("it is text")
    }

    pub(crate) fn stream(&mut self) -> &mut TcpStream {
        self.body.get_mut()
    }
}

/// Sends a request, which must contain the empty line after the headers, and reads the response's
/// headers.
pub(crate) fn send(port: u16, request: &[u8]) -> Response {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("it listens");
    stream.set_read_timeout(Some(PATIENCE)).expect("a timeout above 0");
    stream.write_all(request).expect("it reads");
    read(stream)
}

pub(crate) fn read(stream: TcpStream) -> Response {
    let mut body = BufReader::new(stream);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        assert!(body.read_line(&mut head).expect("the head comes") > 0, "no response: {head:?}");
    }
    let status = head[9..12].parse().expect("a status");
    Response { status, head, body }
}

/// Sends a request. `line` has the method and the path, and each header field has its line end.
pub(crate) fn request(port: u16, line: &str, fields: &str, body: &str) -> Response {
    let head = format!("{line} HTTP/1.1\r\n{fields}content-length: {}\r\n\r\n", body.len());
    send(port, (head + body).as_bytes())
}

/// Sends a POST with additional header fields.
pub(crate) fn post_with(port: u16, path: &str, fields: &str, body: &str) -> Response {
    request(port, &format!("POST {path}"), &format!("host: localhost\r\n{fields}"), body)
}

pub(crate) fn post(port: u16, path: &str, body: &str) -> Response {
    post_with(port, path, "", body)
}
