//! Runs steps on one of the two clusters, and returns its answers as lines of text.
//!
//! The line of a call is `ok MESSAGE`, or a code and a text such as `NotFound "etcdserver:
//! requested lease not found"`. The lines of a background call begin with the call's name, and the
//! last one says how the call ended: `w1: MESSAGE`, `w1: end ok`. An error from the JSON gateway is
//! followed by the HTTP status and headers: `NotFound "…" 404 content-type=application/json`.
//!
//! Laws:
//!  1. Lines have names instead of the values that the server has chosen. The [`rules`] have
//!     removed the other values that differ between any two servers.
//!  2. The lines of background calls are sorted by the calls' names. The messages of one call keep
//!     their order, except as [`rules::order`] says.

pub(super) mod commands;
pub(super) mod gateway;
pub(super) mod proxy;
pub mod schema;
pub(super) mod wire;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use prost_reflect::DynamicMessage;
use tokio::time::Instant;
use tonic::{Code, Status};

use super::certificates::Certificates;
use super::differences::names::Names;
use super::differences::rules;
use super::differences::rules::Asked;
use super::script::step::{Act, Caller, Step};
use crate::harness::{Layout, MemberAccess, Side};
use commands::Tools;
use gateway::GatewayRequest;
use proxy::Proxy;
use schema::{Method, Schema};
use wire::{CallMetadata, Item, Ongoing};

/// How long an answer may take.
const PATIENCE: Duration = Duration::from_secs(12);

/// The longest wait for a gateway call's first answer, before the next step may run.
const OPENING: Duration = Duration::from_millis(350);

/// The idle timeouts after which no more lines of an answer are expected.
#[derive(Clone, Copy, Debug)]
pub struct Quiet {
    /// The timeout while fewer lines have come than are expected.
    pub missing: Duration,
    /// The timeout after the expected number of lines has come.
    pub done: Duration,
}

#[derive(Clone, Debug, Default)]
pub struct Access {
    /// Whether calls go through the JSON gateway, for the methods that it supports.
    pub json: bool,
    /// The certificates for TLS. `None`: no TLS.
    pub certificates: Option<Certificates>,
}

struct Going {
    method: Method,
    caller: Caller,
    call: Ongoing,
    ended: bool,
}

pub struct ClusterClient {
    pub name: String,
    schema: Schema,
    access: Access,
    addresses: Vec<SocketAddr>,
    /// The connections, by member and certificate.
    doors: BTreeMap<(usize, String), MemberAccess>,
    names: Names,
    cluster: u64,
    members: Vec<u64>,
    going: BTreeMap<String, Going>,
    /// The number of stream messages that were sent as separate requests, as HTTP/1 requires.
    further: usize,
    proxy: Option<Proxy>,
    tools: Option<Tools>,
}

impl ClusterClient {
    /// Connects to a cluster's members, and waits until the cluster knows all of them. The leader's
    /// address comes first. Must be called within a tokio runtime.
    pub async fn connect(
        name: &str,
        members: &[SocketAddr],
        access: Access,
    ) -> Result<ClusterClient, String> {
        let mut side = ClusterClient {
            name: name.to_owned(),
            schema: Schema::new(access.json),
            access,
            addresses: members.to_vec(),
            doors: BTreeMap::new(),
            names: Names::default(),
            cluster: 0,
            members: Vec::new(),
            going: BTreeMap::new(),
            further: 0,
            proxy: None,
            tools: None,
        };
        side.meet(members).await?;
        Ok(side)
    }

    /// Lets steps run `ctl` and `util` commands with this cluster's binaries. With a `namespace`,
    /// also starts a gRPC proxy.
    pub(super) async fn use_programs(
        &mut self,
        side: Side,
        layout: &Layout,
        namespace: Option<&str>,
    ) -> Result<(), String> {
        self.tools = Some(Tools::of(side, layout).map_err(|cause| cause.to_string())?);
        // Until a command has granted a lease, `$granted` is an id that no lease has.
        self.names.alias("$granted", "404");
        if let Some(namespace) = namespace {
            let proxy = self.proxy.insert(Proxy::start(side, layout, namespace).await?);
            self.addresses.insert(0, proxy.address);
            self.members.insert(0, self.members[0]);
            self.doors.clear();
        }
        Ok(())
    }

    /// The address of the default member, which gets the requests that name no member.
    pub(super) fn first_address(&self) -> SocketAddr {
        self.addresses[0]
    }

    /// Waits until all members have published their names and the cluster has a version. Then binds
    /// placeholders such as `$m1` to the members' values.
    async fn meet(&mut self, addresses: &[SocketAddr]) -> Result<(), String> {
        let begun = Instant::now();
        loop {
            let met = self.list_members(addresses.len()).await;
            match met {
                Ok(list) => return self.name_members(&list, addresses),
                Err(cause) if begun.elapsed() > Duration::from_secs(60) => return Err(cause),
                Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
            }
        }
    }

    async fn list_members(&mut self, count: usize) -> Result<DynamicMessage, String> {
        let list = self.ask("Cluster.MemberList", "linearizable:true").await?;
        let text = schema::print(&list);
        if text.matches("clientURLs:").count() != count {
            return Err(format!("{}: members are missing: {text}", self.name));
        }
        // Checks that the cluster has a version: only then does it accept the previous version as a
        // downgrade target.
        if self.ask("Maintenance.Downgrade", "version:\"3.6\"").await.is_err() {
            self.ask("Maintenance.Downgrade", "version:\"3.5\"").await?;
        }
        Ok(list)
    }

    fn name_members(
        &mut self,
        list: &DynamicMessage,
        addresses: &[SocketAddr],
    ) -> Result<(), String> {
        let scheme = if self.access.certificates.is_some() { "https" } else { "http" };
        self.members = vec![0; addresses.len()];
        self.cluster = rules::number_at(list, "header.cluster_id");
        self.names.bind("$cluster", &self.cluster.to_string());
        // Until a member is added, `$added` is an id that no member has.
        self.names.alias("$added", "405");
        for member in rules::messages_at(list, "members") {
            let client = rules::texts_at(&member, "clientURLs").join(",");
            let at = addresses.iter().position(|address| client == format!("{scheme}://{address}"));
            let at = at.ok_or_else(|| format!("{}: nobody listens on {client}", self.name))?;
            self.members[at] = rules::number_at(&member, "ID");
            let nth = at + 1;
            self.names.bind(&format!("$m{nth}"), &self.members[at].to_string());
            let name = rules::texts_at(&member, "name").join("");
            self.names.bind(&format!("name:\"$n{nth}\""), &format!("name:\"{name}\""));
            self.names.bind(&format!("$client{nth}"), &client);
            let peer = rules::texts_at(&member, "peerURLs").join(",");
            self.names.bind(&format!("$peer{nth}"), &peer);
        }
        Ok(())
    }

    /// Sends a request, and returns its answer unchanged.
    ///
    /// # Errors
    /// The request is refused, or no server answers.
    pub async fn ask(&mut self, method: &str, message: &str) -> Result<DynamicMessage, String> {
        self.ask_as(CallMetadata::default(), method, message).await
    }

    /// Like [`ClusterClient::ask`], with a token.
    ///
    /// # Errors
    /// As [`ClusterClient::ask`].
    pub async fn ask_as(
        &mut self,
        ticket: CallMetadata,
        method: &str,
        message: &str,
    ) -> Result<DynamicMessage, String> {
        let method = self.schema.method(method)?;
        let message = schema::encode(message, &method.input)?;
        let door = self.door(&Caller::default())?;
        let answer = wire::call(&door, &method, &ticket, message);
        let answer = tokio::time::timeout(PATIENCE, answer).await;
        let answer = answer.map_err(|_| format!("{}: no answer", method.name))?;
        let answer = answer.map_err(|status| format!("{}: {status}", method.name))?;
        schema::decode(&answer, &method.output)
    }

    /// Runs a step. `expected` is the number of lines in the other cluster's answer, if that is known.
    ///
    /// # Errors
    /// The step cannot run on either cluster.
    pub async fn run(
        &mut self,
        step: &Step,
        quiet: Quiet,
        expected: Option<usize>,
    ) -> Result<Vec<String>, String> {
        let routed = self.proxy.as_ref().map(|proxy| proxy.route(step));
        let lines = self.perform(routed.as_ref().unwrap_or(step), quiet, expected).await?;
        Ok(match &self.proxy {
            Some(proxy) => proxy.comparable(step, lines),
            None => lines,
        })
    }

    async fn perform(
        &mut self,
        step: &Step,
        quiet: Quiet,
        expected: Option<usize>,
    ) -> Result<Vec<String>, String> {
        match &step.act {
            Act::Run(line) => {
                let tools = self.tools.as_ref().ok_or("this side has no programs")?;
                let lines = tools.run(line, &mut self.names).await;
                return lines.map_err(|cause| format!("{step}: {cause}"));
            }
            Act::Call { method, message } => return self.call(&step.caller, method, message).await,
            Act::Post { path, body } => return self.post(&step.caller, path, body).await,
            Act::Gather => return Ok(self.gather(quiet, expected).await),
            Act::Open { name, method, message } => {
                self.open(&step.caller, name, method, message).await?
            }
            Act::Send { name, message } => self.send(name, message).await?,
            Act::Close(name) => {
                if let Some(going) = self.going.get_mut(name) {
                    going.call.sender = None;
                }
            }
            Act::Cancel(name) => {
                let further = format!("{name}+");
                self.going.retain(|known, _| known != name && !known.starts_with(&further));
            }
            Act::Wait(ms) => tokio::time::sleep(Duration::from_millis(*ms)).await,
        }
        Ok(Vec::new())
    }

    async fn call(
        &mut self,
        caller: &Caller,
        method: &str,
        message: &str,
    ) -> Result<Vec<String>, String> {
        let method = self.method(method, message)?;
        let bytes = schema::encode(&self.names.resolve(message), &method.input)?;
        let (door, ticket) = (self.door(caller)?, self.ticket(caller));
        if method.streams {
            let call = Ongoing::start(door, method.clone(), ticket, bytes);
            return Ok(self.collect(call, &method, caller.member, None).await);
        }
        let answer = wire::call(&door, &method, &ticket, bytes);
        let answer = tokio::time::timeout(PATIENCE, answer).await;
        let Ok(answer) = answer else { return Ok(vec!["no answer".to_owned()]) };
        Ok(vec![match answer {
            Ok(bytes) => {
                let text = self.text(&method, caller.member, Some(message), &bytes);
                format!("ok {text}").trim_end().to_owned()
            }
            Err(status) => self.status_text(&status),
        }])
    }

    /// Posts JSON to the gateway without checking or converting it.
    async fn post(
        &mut self,
        caller: &Caller,
        path: &str,
        body: &str,
    ) -> Result<Vec<String>, String> {
        let method = self.schema.behind(path);
        let request = GatewayRequest {
            path: path.to_owned(),
            body: self.names.resolve(body),
            answer: method.output.clone(),
            streams: method.streams,
        };
        let call = Ongoing::post(self.door(caller)?, request, self.ticket(caller));
        // Removes the quotes, so that later code finds `ID:` in JSON as it does in the text format.
        let request = body.replace('"', "");
        Ok(self.collect(call, &method, caller.member, Some(&request)).await)
    }

    /// Reads a stream until it ends. Returns its lines, as for one answer.
    async fn collect(
        &mut self,
        mut call: Ongoing,
        method: &Method,
        member: usize,
        request: Option<&str>,
    ) -> Vec<String> {
        let mut lines = Vec::new();
        let deadline = Instant::now() + PATIENCE;
        loop {
            match tokio::time::timeout_at(deadline, call.received.recv()).await {
                Ok(Some(item)) => lines.push(self.line(method, member, request, item)),
                Ok(None) => return rules::stream(method, lines),
                Err(_) => {
                    lines.push("no end".to_owned());
                    return lines;
                }
            }
        }
    }

    async fn open(
        &mut self,
        caller: &Caller,
        name: &str,
        method: &str,
        message: &str,
    ) -> Result<(), String> {
        let method = self.method(method, message)?;
        let bytes = schema::encode(&self.names.resolve(message), &method.input)?;
        let call = Ongoing::start(self.door(caller)?, method.clone(), self.ticket(caller), bytes);
        let begun = Instant::now();
        // Waits for a first answer. Each gateway call has its own connection, so the next step
        // could overtake it.
        while method.json.is_some() && call.received.is_empty() && begun.elapsed() < OPENING {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        let going = Going { method, caller: caller.clone(), call, ended: false };
        self.going.insert(name.to_owned(), going);
        Ok(())
    }

    async fn send(&mut self, name: &str, message: &str) -> Result<(), String> {
        let Some(going) = self.going.get(name) else { return Ok(()) };
        if going.method.json.is_some() {
            // Over HTTP/1 each message of a stream is a request of its own.
            let (caller, method) = (going.caller.clone(), going.method.name.clone());
            self.further += 1;
            let name = format!("{name}+{}", self.further);
            return self.open(&caller, &name, &method, message).await;
        }
        let bytes = schema::encode(&self.names.resolve(message), &going.method.input)?;
        if let Some(sender) = &going.call.sender {
            // Ignores an error: if the call has ended, its received items show that.
            drop(sender.send(bytes));
        }
        Ok(())
    }

    async fn gather(&mut self, quiet: Quiet, expected: Option<usize>) -> Vec<String> {
        let mut lines: BTreeMap<String, Vec<String>> = BTreeMap::new();
        let mut count = 0;
        let mut last = Instant::now();
        loop {
            let came = self.take_all(&mut lines);
            if came > 0 {
                (count, last) = (count + came, Instant::now());
            }
            let patience = match expected {
                Some(expected) if count >= expected => quiet.done,
                _ => quiet.missing,
            };
            if last.elapsed() >= patience {
                break;
            }
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        self.going.retain(|_, going| !going.ended);
        let named = |(name, lines): (String, Vec<String>)| {
            let lines = rules::order(lines).into_iter();
            lines.map(move |line| format!("{name}: {line}")).collect::<Vec<_>>()
        };
        lines.into_iter().flat_map(named).collect()
    }

    fn take_all(&mut self, lines: &mut BTreeMap<String, Vec<String>>) -> usize {
        let mut items = Vec::new();
        for (name, going) in &mut self.going {
            while let Ok(item) = going.call.received.try_recv() {
                going.ended |= matches!(item, Item::End(_));
                items.push((name.clone(), going.method.clone(), going.caller.member, item));
            }
        }
        let count = items.len();
        for (name, method, member, item) in items {
            lines.entry(name).or_default().push(self.line(&method, member, None, item));
        }
        count
    }

    fn line(
        &mut self,
        method: &Method,
        member: usize,
        request: Option<&str>,
        item: Item,
    ) -> String {
        match item {
            Item::Message(bytes) => self.text(method, member, request, &bytes),
            Item::End(None) => "end ok".to_owned(),
            Item::End(Some(status)) => format!("end {}", self.status_text(&status)),
        }
    }

    fn ticket(&self, caller: &Caller) -> CallMetadata {
        let token = caller.token.as_ref().map(|token| self.names.resolve(token));
        CallMetadata { token, require_leader: caller.require_leader }
    }

    /// Looks up the method of a call. A message of raw bytes can only go by gRPC.
    fn method(&self, name: &str, message: &str) -> Result<Method, String> {
        let mut method = self.schema.method(name)?;
        method.json.take_if(|_| message.starts_with("raw "));
        Ok(method)
    }

    fn door(&mut self, caller: &Caller) -> Result<MemberAccess, String> {
        let certificate = caller.certificate.as_deref().unwrap_or("plain");
        let key = (caller.member, certificate.to_owned());
        if let Some(door) = self.doors.get(&key) {
            return Ok(door.clone());
        }
        let address = self.addresses.get(caller.member);
        let address = *address.ok_or_else(|| format!("no member @{}", caller.member + 1))?;
        let certificates = self.access.certificates.as_ref();
        let tls = certificates.map(|known| known.client(certificate)).transpose()?;
        Ok(self.doors.entry(key).or_insert(MemberAccess::new(address, tls)).clone())
    }

    fn text(
        &mut self,
        method: &Method,
        member: usize,
        request: Option<&str>,
        bytes: &Bytes,
    ) -> String {
        let mut answer = match schema::decode(bytes, &method.output) {
            Ok(answer) => answer,
            Err(what) => return format!("unreadable {what}"),
        };
        if let Some(request) = request {
            rules::bind(&method.name, request, &answer, &mut self.names);
        }
        self.names.meet_leases(&schema::print(&answer));
        let member = self.members.get(member).copied().unwrap_or_default();
        let asked =
            Asked { method: &method.name, cluster: self.cluster, member, names: &self.names };
        rules::normalise(&asked, &mut answer);
        self.names.hide(&schema::print(&answer))
    }

    fn status_text(&self, status: &Status) -> String {
        let text = self.names.hide(&rules::status_text(status.message()));
        let head = status.metadata().get(gateway::HEAD).and_then(|head| head.to_str().ok());
        let head = head.map_or_else(String::new, |head| format!(" {}", self.names.hide(head)));
        format!("{} {text:?}{head}", code_name(status.code()))
    }
}

fn code_name(code: Code) -> String {
    match code {
        // tonic spells this code differently from Go.
        Code::Cancelled => "Canceled".to_owned(),
        code => format!("{code:?}"),
    }
}
