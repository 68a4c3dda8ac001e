//! A client of the JSON gateway, which every version of etcd has. Members may be down, so an error
//! is a result.

use std::io::{Read, Write};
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
    /// Logs in. While authentication is off, that needs no token.
    pub fn log_in(port: u16, name: &str, password: &str) -> Result<Gateway, String> {
        let anonymous = Gateway { port, token: None };
        match anonymous.call("auth/authenticate", json!({ "name": name, "password": password })) {
            Ok(answer) => Ok(Gateway { port, token: answer["token"].as_str().map(str::to_owned) }),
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
        let answer = receive(self.begin(path, &request)?)?;
        answer["message"].as_str().map(str::to_owned).map_or(Ok(answer), Err)
    }

    /// Sends a request of the v3 API, and does not wait for its answer.
    pub fn begin(&self, path: &str, request: &Value) -> Result<TcpStream, String> {
        let token = self.token.as_ref().map(|token| format!("authorization: {token}\r\n"));
        self.send(&format!("POST /v3/{path}"), &token.unwrap_or_default(), &request.to_string())
    }

    /// The answer of the v2 API, which may describe an error.
    pub fn call_v2(&self, method: &str, path_and_query: &str) -> Result<Value, String> {
        receive(self.send(&format!("{method} /v2/keys{path_and_query}"), "", "")?)
    }

    fn send(&self, line: &str, fields: &str, body: &str) -> Result<TcpStream, String> {
        let length = body.len();
        let request = format!(
            "{line} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n{fields}content-length: {length}\r\n\r\n{body}"
        );
        let sent = TcpStream::connect(("127.0.0.1", self.port)).and_then(|mut stream| {
            stream.set_read_timeout(Some(Duration::from_secs(15)))?;
            stream.write_all(request.as_bytes()).map(|()| stream)
        });
        sent.map_err(|error| error.to_string())
    }
}

fn receive(mut stream: TcpStream) -> Result<Value, String> {
    let mut response = String::new();
    stream.read_to_string(&mut response).map_err(|error| error.to_string())?;
    let (_, body) = response.split_once("\r\n\r\n").ok_or("there is no response")?;
    // A body in chunks has their lengths in every other line. The JSON has no such line ends.
    let body: String = match body.starts_with('{') {
        true => body.to_owned(),
        false => body.split("\r\n").skip(1).step_by(2).collect(),
    };
    let answer = serde_json::Deserializer::from_str(&body).into_iter().next();
    answer.and_then(Result::ok).ok_or(response)
}

/// Repeats an attempt until it has a result.
pub fn until<T>(what: &str, mut attempt: impl FnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        if let Some(result) = attempt() {
            return result;
        }
        assert!(start.elapsed() < PATIENCE, "waited in vain until {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

pub fn base64(text: &str) -> String {
    STANDARD.encode(text)
}

/// The items of a list. The gateway leaves an empty list out.
pub fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}
