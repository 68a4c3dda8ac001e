//! A client of the JSON gateway, which every version of etcd has. Members may be down, so errors
//! are returned instead of causing a panic.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

pub const ROOT_PASSWORD: &str = "secret";

const PATIENCE: Duration = Duration::from_secs(90);

/// A member's client port, and a user's token.
#[derive(Clone)]
pub struct Gateway {
    port: u16,
    token: Option<String>,
}

impl Gateway {
    pub fn new(port: u16, token: Option<&str>) -> Gateway {
        Gateway { port, token: token.map(str::to_owned) }
    }

    /// Logs in. While authentication is off, returns a client without a token.
    pub fn log_in(port: u16, name: &str, password: &str) -> Result<Gateway, String> {
        let anonymous = Gateway::new(port, None);
        match anonymous.call("auth/authenticate", json!({ "name": name, "password": password })) {
            Ok(answer) => Ok(Gateway::new(port, answer["token"].as_str())),
            Err(error) if error.contains("authentication is not enabled") => Ok(anonymous),
            Err(error) => Err(error),
        }
    }

    /// The client of the user root, if the member answers a linearizable read.
    pub fn serving(port: u16) -> Option<Gateway> {
        let root = Gateway::log_in(port, "root", ROOT_PASSWORD).ok()?;
        root.call("kv/range", json!({ "key": base64("a") })).ok().map(|_| root)
    }

    pub fn port(&self) -> u16 {
        self.port
    }

    pub fn is_logged_in(&self) -> bool {
        self.token.is_some()
    }

    /// The answer of the v3 API, or the text of its error.
    pub fn call(&self, path: &str, request: Value) -> Result<Value, String> {
        let answer = receive(self.begin(path, &request)?).and_then(object)?;
        answer["message"].as_str().map(str::to_owned).map_or(Ok(answer), Err)
    }

    /// Sends a request of the v3 API, and does not wait for its answer.
    pub fn begin(&self, path: &str, request: &Value) -> Result<TcpStream, String> {
        let token = self.token.as_ref().map(|token| format!("authorization: {token}\r\n"));
        let (line, body) = (format!("POST /v3/{path}"), request.to_string());
        send(self.port, &line, &token.unwrap_or_default(), body.as_bytes())
    }

    /// The answer of the v2 API, which may describe an error.
    pub fn call_v2(&self, method: &str, path_and_query: &str) -> Result<Value, String> {
        http(self.port, &format!("{method} /v2/keys{path_and_query}"), "", b"").and_then(object)
    }
}

/// Makes any HTTP request, also to a peer port. `line` has the method and the path.
pub fn http(port: u16, line: &str, fields: &str, body: &[u8]) -> Result<Value, String> {
    receive(send(port, line, fields, body)?)
}

/// Sends a request with HTTP/1.0, so that the response has no chunked encoding.
fn send(port: u16, line: &str, fields: &str, body: &[u8]) -> Result<TcpStream, String> {
    let length = body.len();
    let head =
        format!("{line} HTTP/1.0\r\nhost: localhost\r\n{fields}content-length: {length}\r\n\r\n");
    let sent = TcpStream::connect(("127.0.0.1", port)).and_then(|mut stream| {
        stream.set_read_timeout(Some(Duration::from_secs(20)))?;
        stream.write_all(&[head.as_bytes(), body].concat()).map(|()| stream)
    });
    sent.map_err(|error| error.to_string())
}

/// The JSON of a response. Any other response is returned as a string.
pub fn receive(stream: TcpStream) -> Result<Value, String> {
    let (mut stream, mut head) = (BufReader::new(stream), String::new());
    while stream.read_line(&mut head).map_err(|error| error.to_string())? > "\r\n".len() {}
    head.make_ascii_lowercase();
    // Reads only the announced length, because the peer port may keep the connection open for 5 s.
    let length = match head.split(' ').nth(1).ok_or("there is no response")? {
        "204" => Some(0),
        _ => head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok()),
    };
    let body = std::io::read_to_string(stream.take(length.unwrap_or(u64::MAX)));
    let body = body.map_err(|error| error.to_string())?;
    let answer = serde_json::Deserializer::from_str(&body).into_iter().next();
    Ok(answer.and_then(Result::ok).unwrap_or_else(|| Value::String(head + &body)))
}

fn object(answer: Value) -> Result<Value, String> {
    if answer.is_object() { Ok(answer) } else { Err(answer.to_string()) }
}

/// Repeats an attempt until it has a result.
pub fn until<T>(what: &str, mut attempt: impl FnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        if let Some(result) = attempt() {
            return result;
        }
        assert!(start.elapsed() < PATIENCE, "waited in vain until {what}");
        std::thread::sleep(Duration::from_millis(20).min(start.elapsed() / 8));
    }
}

pub fn base64(text: &str) -> String {
    STANDARD.encode(text)
}

/// The items of a list. The gateway leaves an empty list out.
pub fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}
