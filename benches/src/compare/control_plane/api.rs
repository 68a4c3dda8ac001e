//! Calls the Kubernetes API server as its administrator.

use holdfast_jepsen::harness::Https;
use serde_json::Value;

#[derive(Clone)]
pub(super) struct Api {
    https: Https,
    authorization: String,
}

impl Api {
    pub(super) fn new(https: Https, token: &str) -> Api {
        Api { https, authorization: format!("Authorization: Bearer {token}") }
    }

    pub(super) fn text(&self, path: &str) -> Result<String, String> {
        self.call(&format!("GET {path}"), "Accept: */*", "")
    }

    pub(super) fn get(&self, path: &str) -> Result<Value, String> {
        parse(&self.text(path)?)
    }

    /// An object that exists already counts as created, so that a call can be repeated.
    pub(super) fn create(&self, path: &str, object: &Value) -> Result<(), String> {
        let header = "Content-Type: application/json";
        match self.call(&format!("POST {path}"), header, &object.to_string()) {
            Err(what) if !what.contains("AlreadyExists") => Err(what),
            _ => Ok(()),
        }
    }

    pub(super) fn patch(&self, path: &str, changes: &Value) -> Result<(), String> {
        let header = "Content-Type: application/merge-patch+json";
        self.call(&format!("PATCH {path}"), header, &changes.to_string()).map(drop)
    }

    /// The cells of the table that `kubectl get` would print. Each page of the list has 500 rows,
    /// as in kubectl.
    pub(super) fn table(&self, path: &str) -> Result<Vec<Value>, String> {
        let header = "Accept: application/json;as=Table;g=meta.k8s.io;v=v1";
        let (mut rows, mut next) = (Vec::new(), String::new());
        loop {
            let request = format!("GET {path}?includeObject=None&limit=500&continue={next}");
            let mut page = parse(&self.call(&request, header, "")?)?;
            let found = page["rows"].as_array_mut().into_iter().flatten();
            rows.extend(found.map(|row| row["cells"].take()));
            match page["metadata"]["continue"].as_str() {
                Some(token) if !token.is_empty() => token.clone_into(&mut next),
                _ => return Ok(rows),
            }
        }
    }

    fn call(&self, request: &str, header: &str, body: &str) -> Result<String, String> {
        match self.https.send(request, &[&self.authorization, header], body) {
            Ok((200..300, answer)) => Ok(answer),
            Ok((status, answer)) => Err(format!("{request:.80}: {status} {answer:.400}")),
            Err(error) => Err(format!("{request:.80}: {error}")),
        }
    }
}

fn parse(answer: &str) -> Result<Value, String> {
    serde_json::from_str(answer).map_err(|error| format!("an answer of the API server: {error}"))
}
