//! Prints answers as plain lines, which scripts can split.
//!
//! The output is bytes, because keys and values are. Law: a line break follows each key and each
//! value, whatever they contain.
//!
//! Worked example: a put with `--prev-kv` prints `OK`, the key, and the previous value.

use holdfast_client::prefix_end;
use holdfast_net::proto::authpb::Permission;
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_net::proto::mvccpb::{Event, KeyValue};
use holdfast_settings::go_notation;
use pb::response_op::Response;

use super::{Answer, Change, NewMember, Printer};
use crate::ctl::commands::cluster::Health;

pub fn text(answer: &Answer, printer: Printer) -> Vec<u8> {
    let mut lines = Lines { printer, out: Vec::new() };
    match answer {
        Answer::Get(answer) => lines.get(answer),
        Answer::Put(answer) => lines.put(answer),
        Answer::Del(answer) => lines.del(answer),
        Answer::Txn(answer) => lines.txn(answer),
        Answer::Watch(answer) => answer.events.iter().for_each(|event| lines.event(event)),
        Answer::Grant(answer) => {
            lines.add(&format!("lease {:016x} granted with TTL({}s)", answer.id, answer.ttl));
        }
        Answer::Revoke(id, _) => lines.add(&format!("lease {id:016x} revoked")),
        Answer::KeepAlive(answer) => {
            lines.add(&format!("lease {:016x} keepalived with TTL({})", answer.id, answer.ttl));
        }
        Answer::TimeToLive(answer, keys) => lines.time_to_live(answer, *keys),
        Answer::Leases(answer) => {
            lines.add(&format!("found {} leases", answer.leases.len()));
            answer.leases.iter().for_each(|lease| lines.add(&format!("{:016x}", lease.id)));
        }
        Answer::MemberAdd(answer, new) => lines.member_add(answer, new),
        Answer::MemberChange(Change { id, what }, answer) => {
            let cluster = answer.header.unwrap_or_default().cluster_id;
            lines.add(&format!("Member {id:16x} {what} cluster {cluster:16x}"));
        }
        Answer::Members(answer) => lines.rows(super::table::members(answer).1),
        Answer::Health(endpoints) => endpoints.iter().for_each(|health| lines.health(health)),
        Answer::Status(endpoints) => lines.rows(super::table::status(endpoints).1),
        Answer::Hashes(endpoints) => lines.rows(super::table::hashes(endpoints).1),
        Answer::MoveLeader(from, to, _) => {
            lines.add(&format!("Leadership transferred from {from:x} to {to:x}"));
        }
        Answer::Downgrade(action, answer) => {
            let action = action.as_str_name().to_lowercase();
            lines.add(&format!("Downgrade {action} success, cluster version {}", answer.version));
        }
        Answer::Alarms(answer) => answer.alarms.iter().for_each(|of| lines.add(&alarm(of))),
        Answer::Done(line, _) => lines.raw(line),
        Answer::Role(name, answer) => lines.role(name, answer),
        Answer::Roles(answer) => answer.roles.iter().for_each(|name| lines.add(name)),
        Answer::User(name, answer) => {
            let roles: String = answer.roles.iter().map(|role| format!(" {role}")).collect();
            lines.add(&format!("User: {name}\nRoles:{roles}"));
        }
        Answer::Users(answer) => answer.users.iter().for_each(|name| lines.add(name)),
        Answer::AuthStatus(answer) => {
            lines.add(&format!("Authentication Status: {}", answer.enabled));
            lines.add(&format!("AuthRevision: {}", answer.auth_revision));
        }
    }
    lines.out
}

pub fn lost(id: i64) -> String {
    format!("lease {id:016x} expired or revoked.\n")
}

/// An alarm, in the format of Go.
pub fn alarm(alarm: &pb::AlarmMember) -> String {
    let id = match alarm.member_id {
        0 => String::new(),
        id => format!("memberID:{id} "),
    };
    match pb::AlarmType::try_from(alarm.alarm) {
        Ok(kind) => format!("{id}alarm:{}", kind.as_str_name()),
        Err(_) => format!("{id}alarm:{}", alarm.alarm),
    }
}

/// The line about an unhealthy endpoint, for the standard error.
pub fn ill(health: &Health) -> String {
    let Health { endpoint, error, .. } = health;
    format!("{endpoint} is unhealthy: failed to commit proposal: {error}\n")
}

pub fn event_type(event: &Event) -> String {
    use holdfast_net::proto::mvccpb::event::EventType;
    let kind = EventType::try_from(event.r#type);
    kind.map_or_else(|other| other.0.to_string(), |kind| kind.as_str_name().to_owned())
}

struct Lines {
    printer: Printer,
    out: Vec<u8>,
}

impl Lines {
    fn add(&mut self, line: &str) {
        self.raw(line.as_bytes());
    }

    fn raw(&mut self, line: &[u8]) {
        self.out.extend_from_slice(line);
        self.out.push(b'\n');
    }

    fn rows(&mut self, rows: Vec<Vec<String>>) {
        rows.iter().for_each(|row| self.add(&row.join(", ")));
    }

    fn kv(&mut self, kv: &KeyValue) {
        if !self.printer.value_only {
            self.bytes(&kv.key);
        }
        self.bytes(&kv.value);
    }

    fn bytes(&mut self, bytes: &[u8]) {
        if self.printer.hex {
            self.add(&bytes.iter().map(|byte| format!("\\x{byte:02x}")).collect::<String>());
        } else {
            self.raw(bytes);
        }
    }

    fn get(&mut self, answer: &pb::RangeResponse) {
        answer.kvs.iter().for_each(|kv| self.kv(kv));
    }

    fn put(&mut self, answer: &pb::PutResponse) {
        self.add("OK");
        answer.prev_kv.iter().for_each(|kv| self.kv(kv));
    }

    fn del(&mut self, answer: &pb::DeleteRangeResponse) {
        self.add(&answer.deleted.to_string());
        answer.prev_kvs.iter().for_each(|kv| self.kv(kv));
    }

    fn txn(&mut self, answer: &pb::TxnResponse) {
        self.add(if answer.succeeded { "SUCCESS" } else { "FAILURE" });
        for op in &answer.responses {
            self.add("");
            match &op.response {
                Some(Response::ResponseRange(answer)) => self.get(answer),
                Some(Response::ResponsePut(answer)) => self.put(answer),
                Some(Response::ResponseDeleteRange(answer)) => self.del(answer),
                Some(Response::ResponseTxn(answer)) => self.txn(answer),
                None => self.add("unexpected response"),
            }
        }
    }

    fn event(&mut self, event: &Event) {
        self.add(&event_type(event));
        event.prev_kv.iter().for_each(|kv| self.kv(kv));
        self.kv(event.kv.as_ref().unwrap_or(&KeyValue::default()));
    }

    fn time_to_live(&mut self, answer: &pb::LeaseTimeToLiveResponse, keys: bool) {
        let pb::LeaseTimeToLiveResponse { id, granted_ttl, ttl, .. } = answer;
        if *granted_ttl == 0 && *ttl == -1 {
            return self.add(&format!("lease {id:016x} already expired"));
        }
        let mut line =
            format!("lease {id:016x} granted with TTL({granted_ttl}s), remaining({ttl}s)")
                .into_bytes();
        if keys {
            let keys: Vec<&[u8]> = answer.keys.iter().map(|key| key.as_ref()).collect();
            line.extend_from_slice(b", attached keys([");
            line.extend_from_slice(&keys.join(&b' '));
            line.extend_from_slice(b"])");
        }
        self.raw(&line);
    }

    /// The line about a new member, and the variables for its start, which scripts read.
    fn member_add(&mut self, answer: &pb::MemberAddResponse, new: &NewMember) {
        let cluster = answer.header.unwrap_or_default().cluster_id;
        let (id, is_learner) =
            answer.member.as_ref().map_or((0, false), |member| (member.id, member.is_learner));
        let how = if is_learner { " as learner " } else { " " };
        self.add(&format!("Member {id:16x} added{how}to cluster {cluster:16x}\n"));
        let mut all: Vec<Vec<u8>> = Vec::new();
        for member in &answer.members {
            let name = if member.id == id { &new.name } else { member.name.as_bytes() };
            all.extend(member.peer_ur_ls.iter().map(|url| [name, b"=", url.as_bytes()].concat()));
        }
        self.add(&format!("ETCD_NAME={}", go_notation::quote_bytes(&new.name)));
        self.add(&format!("ETCD_INITIAL_CLUSTER={}", go_notation::quote_bytes(&all.join(&b','))));
        self.add(&format!("ETCD_INITIAL_ADVERTISE_PEER_URLS={}", go_notation::quote(&new.urls)));
        self.add("ETCD_INITIAL_CLUSTER_STATE=\"existing\"");
    }

    fn health(&mut self, health: &Health) {
        let Health { endpoint, took, error, .. } = health;
        if error.is_empty() {
            let what = "is healthy: successfully committed proposal: took";
            self.add(&format!("{endpoint} {what} = {took}"));
        }
    }

    fn role(&mut self, name: &str, answer: &pb::AuthRoleGetResponse) {
        self.add(&format!("Role {name}"));
        // The role root may do everything, but the server stores no permission for it.
        let everything = Permission { perm_type: 2, key: "".into(), range_end: "\0".into() };
        let perms = match answer.perm.as_slice() {
            [] if name == "root" => std::slice::from_ref(&everything),
            perms => perms,
        };
        for (title, kinds) in [("KV Read:", [0, 2]), ("KV Write:", [1, 2])] {
            self.add(title);
            let some = perms.iter().filter(|perm| kinds.contains(&perm.perm_type));
            some.for_each(|perm| self.permission(perm));
        }
    }

    fn permission(&mut self, perm: &Permission) {
        let (key, end): (&[u8], &[u8]) = (&perm.key, &perm.range_end);
        let mut line = match end {
            b"" => [b"\t", key].concat(),
            b"\0" => [b"\t[", key, b", <open ended>"].concat(),
            _ => [b"\t[", key, b", ", end, b")"].concat(),
        };
        if !end.is_empty() && !key.is_empty() && prefix_end(key) == end {
            line.extend_from_slice(&[b" (prefix ", key, b")"].concat());
        }
        self.raw(&line);
    }
}
