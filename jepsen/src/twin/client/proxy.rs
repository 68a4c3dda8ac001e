//! Puts a gRPC proxy in front of a member, and removes the intended differences between the two proxies.
//!
//! etcd's proxy cannot be the reference for streams: it ignores the ids of watches, and opens
//! watches with the token of another client. Its cached reads never expire. So on etcd's side,
//! streams go directly to the member, and reads are linearizable.
//!
//! Worked example: with the namespace `app/`, Holdfast's proxy gets a watch of `a`. The member of etcd
//! gets a watch of `app/a`, and its events lose the prefix here.

use std::net::SocketAddr;
use std::process::Command;

use super::{Act, Step};
use crate::harness::{Layout, Process, Side, free_port};

/// The index of the member behind a proxy, `@2` in a script.
pub(crate) const MEMBER: usize = 1;

pub(crate) struct Proxy {
    pub address: SocketAddr,
    side: Side,
    namespace: String,
    _process: Process,
}

impl Proxy {
    /// Starts the proxy of a cluster's program, and waits until it listens.
    pub(crate) async fn start(
        side: Side,
        layout: &Layout,
        namespace: &str,
    ) -> Result<Proxy, String> {
        let failed = |cause: std::io::Error| format!("the proxy of {}: {cause}", side.name());
        let port = free_port().map_err(failed)?;
        let address = SocketAddr::from(([127, 0, 0, 1], port));
        let mut command = Command::new(&layout.binary);
        command.args(["grpc-proxy", "start", "--namespace", namespace]);
        if side == Side::Holdfast && !namespace.is_empty() {
            // The scripts compact and change users through the proxy, which etcd's always allows.
            command.arg("--namespace-allow=compaction,users");
        }
        command.args(["--endpoints", &layout.client_url(0), "--listen-addr", &address.to_string()]);
        let process =
            Process::spawn(&mut command, &layout.dir.join("proxy.log")).map_err(failed)?;
        let began = tokio::time::Instant::now();
        while let Err(cause) = tokio::net::TcpStream::connect(address).await {
            if began.elapsed() > super::PATIENCE {
                return Err(failed(cause));
            }
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
        Ok(Proxy { address, side, namespace: namespace.to_owned(), _process: process })
    }

    /// Adapts a step to this side (etcd or Holdfast).
    pub(crate) fn route(&self, step: &Step) -> Step {
        let mut step = step.clone();
        match &mut step.act {
            _ if self.side == Side::Holdfast || step.caller.member == MEMBER => {}
            Act::Call { message, .. } => *message = message.replace(",serializable:true", ""),
            Act::Open { message, .. } | Act::Send { message, .. } => {
                *message = below(&self.namespace, message);
                step.caller.member = MEMBER;
            }
            _ => {}
        }
        step
    }

    /// The lines of a step, without the values that may differ.
    pub(crate) fn comparable(&self, step: &Step, mut lines: Vec<String>) -> Vec<String> {
        for line in &mut lines {
            match (&step.act, line.split_once(' ')) {
                _ if step.caller.member == MEMBER => {}
                // Error codes are dropped, because etcd's proxy turns most into Unknown. An Unknown for
                // an etcd error stays visible on Holdfast's side, whose proxy must keep the code.
                (Act::Call { .. }, Some(("Unknown", text)))
                    if self.side == Side::Holdfast && text.starts_with("\"etcdserver:") => {}
                (Act::Call { .. }, Some((code, text))) if code != "ok" => {
                    *line = format!("error {text}")
                }
                // A cached answer has the revision at which it was cached.
                (Act::Call { message, .. }, _) if message.contains("serializable") => {
                    drop_header(line)
                }
                // When a proxy cancels or refuses a watch, the header has the last revision that
                // the proxy has seen.
                (Act::Gather, _) if line.contains("canceled:true") => drop_header(line),
                _ => {}
            }
            if step.act == Act::Gather && self.side == Side::Etcd {
                let plain = line.replace(&format!("key:\"{}", self.namespace), "key:\"");
                *line = plain.replace("key:\"\",", "");
            }
        }
        lines
    }
}

fn drop_header(line: &mut String) {
    if let Some((before, header)) = line.split_once("header{")
        && let Some((_, after)) = header.split_once('}')
    {
        *line = format!("{before}{}", after.trim_start_matches(',')).trim_end().to_owned();
    }
}

/// Prefixes the key range in a message with a namespace, which ends with a slash.
pub(crate) fn below(namespace: &str, message: &str) -> String {
    let Some(name) = namespace.strip_suffix('/') else { return message.to_owned() };
    let moved = |field: &str| (format!("{field}:\""), format!("{field}:\"{namespace}"));
    let ((key, new_key), (end, new_end)) = (moved("key"), moved("range_end"));
    let message = message.replace(&key, &new_key).replace(&end, &new_end);
    message.replace(&format!("{new_end}\\000\""), &format!("{end}{name}0\""))
}
