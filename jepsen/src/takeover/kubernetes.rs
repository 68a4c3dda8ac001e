//! A real API server on the cluster, and a client that creates, updates, lists and watches config maps.
//!
//! The API server has no cache for config maps. A cache may end a watch for good after an election, and
//! that would excuse missing events.
//!
//! Laws that are checked:
//! 1. The watch delivers each acknowledged version, once and in order.
//! 2. A list has each object at its last acknowledged version, or at a later one.
//!
//! Worked example: an update of c7 is answered with version 950. A later list with c7 at 940 fails the run.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use serde_json::{Value, json};

use super::patiently;
use super::site::{PLACES, Site};
use super::visitor::Progress;
use crate::harness::{Https, Process, at, free_port};

const FLAGS: &str = "--bind-address=127.0.0.1 --advertise-address=127.0.0.1 \
    --endpoint-reconciler-type=none --service-cluster-ip-range=10.96.0.0/24 \
    --etcd-cafile=ca.crt --etcd-certfile=own.crt --etcd-keyfile=own.key \
    --client-ca-file=ca.crt --tls-cert-file=own.crt --tls-private-key-file=own.key \
    --service-account-issuer=test --service-account-key-file=own.crt \
    --service-account-signing-key-file=own.key --etcd-compaction-interval=0 \
    --watch-cache-sizes=configmaps#0";

pub(super) struct Kubernetes {
    process: Process,
    https: Https,
    /// The name of the object for each acknowledged version.
    written: BTreeMap<i64, String>,
    watched: BTreeSet<i64>,
}

impl Kubernetes {
    /// Starts the API server, and waits until it takes writes.
    pub(super) fn start(program: &Path, site: &Site) -> Result<Kubernetes, String> {
        let (folder, port) = (&site.layout.dir, free_port().map_err(at(program))?);
        let mut command = Command::new(program.canonicalize().map_err(at(program))?);
        command.current_dir(folder.join("client")).args(FLAGS.split(' '));
        command.args([
            "--secure-port",
            &port.to_string(),
            "--etcd-servers",
            &site.client_urls(0..PLACES),
        ]);
        let process = Process::spawn(&mut command, &folder.join("kube-apiserver.log"))
            .map_err(at(program))?;
        let tls = site.endpoints.tls.as_ref().expect("a site has TLS");
        let https = Https::new(tls, port, Duration::from_secs(10));
        let (written, watched) = Default::default();
        let mut this = Kubernetes { process, https, written, watched };
        let first =
            patiently(|| this.call("POST", "", &json!({"metadata": {"generateName": "first"}})))?;
        this.watched.insert(version(&first));
        Ok(this)
    }

    pub(super) fn run(mut self, progress: &Progress) -> Result<String, String> {
        let mut failed = 0;
        while !progress.is_ending.load(SeqCst) {
            match self.write_and_list() {
                Ok(list) => self.check_list(&list)?,
                Err(_) => failed += 1,
            }
            progress.needed.store(self.watch()?, SeqCst);
            if let Some(status) = self.process.ended() {
                return Err(format!("the API server has ended ({status})"));
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        if progress.has_failed.load(SeqCst) {
            return Ok("Kubernetes: not checked to the end".to_owned());
        }
        let list = patiently(|| self.write_and_list())?;
        self.check_list(&list)?;
        patiently(|| {
            let watched = self.watch();
            match self.written.iter().find(|(version, _)| !self.watched.contains(version)) {
                Some(lost) if watched.is_ok() => {
                    Err(format!("Kubernetes' watch has missed {lost:?}"))
                }
                _ => Ok(watched),
            }
        })??;
        Ok(format!(
            "Kubernetes: {} writes listed and watched, {failed} failed calls",
            self.written.len()
        ))
    }

    /// Creates an object, and updates it three times.
    fn write_and_list(&mut self) -> Result<Value, String> {
        let mut object = self.call("POST", "", &json!({"metadata": {"generateName": "c"}}))?;
        let name = object["metadata"]["name"].as_str().unwrap_or_default().to_owned();
        self.written.insert(version(&object), name.clone());
        for count in ["1", "2", "3"] {
            object["data"] = json!({ "count": count });
            object = self.call("PUT", &format!("/{name}"), &object)?;
            self.written.insert(version(&object), name.clone());
        }
        self.call("GET", "", &Value::Null)
    }

    fn check_list(&self, list: &Value) -> Result<(), String> {
        let items = list["items"].as_array().into_iter().flatten();
        let listed =
            BTreeMap::from_iter(items.map(|it| (it["metadata"]["name"].as_str(), version(it))));
        let lost = self
            .written
            .iter()
            .find(|(version, name)| listed.get(&Some(name.as_str())) < Some(version));
        lost.map_or(Ok(()), |lost| Err(format!("a list of Kubernetes lacks {lost:?}")))
    }

    /// Watches for a second. Returns the last version, or the description of a violated law.
    fn watch(&mut self) -> Result<i64, String> {
        let mut last = *self.watched.last().expect("the first object is there");
        let query = format!("?watch=true&timeoutSeconds=1&resourceVersion={last}");
        let events = self.request("GET", &query, "").unwrap_or_default();
        let events = events.lines().map_while(|line| serde_json::from_str::<Value>(line).ok());
        for event in events.take_while(|event| event["object"]["kind"] == "ConfigMap") {
            if version(&event["object"]) <= last {
                return Err(format!("Kubernetes' watch was at {last}, and got {event}"));
            }
            last = version(&event["object"]);
            self.watched.insert(last);
        }
        Ok(last)
    }

    fn call(&self, method: &str, path: &str, body: &Value) -> Result<Value, String> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let answer = self.request(method, path, &body).unwrap_or_else(|why| why.to_string());
        let object = serde_json::from_str(&answer).ok().filter(|object| version(object) > 0);
        object.ok_or(format!("the API server has failed: {answer}"))
    }

    /// Returns the body of the answer.
    fn request(&self, method: &str, path: &str, body: &str) -> io::Result<String> {
        let request = format!("{method} /api/v1/namespaces/default/configmaps{path}");
        Ok(self.https.send(&request, &["Content-Type: application/json"], body)?.1)
    }
}

fn version(object: &Value) -> i64 {
    object["metadata"]["resourceVersion"].as_str().and_then(|it| it.parse().ok()).unwrap_or(0)
}
