//! Prints answers with one line for each field. Some answers do not have this format.
//!
//! Laws: 1. texts and bytes are quoted as in Go, so that each field is one line; 2. `--hex` changes
//! ids, not bytes.
//!
//! Worked example: `get a` prints the header's fields, those of each pair (`"Key" : "a"`), then
//! `"More" : false` and `"Count" : 1`.

use std::fmt::Display;

use holdfast_net::proto::authpb::permission::Type;
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_net::proto::mvccpb::KeyValue;
use holdfast_settings::go_notation;
use pb::response_op::Response;

use super::Answer;
use super::simple::event_type;
use crate::ctl::commands::cluster::{Health, Status};
use crate::ctl::commands::maintenance::Hash;

/// The lines of an answer; `None` if it does not have this format.
pub(crate) fn text(answer: &Answer, hex: bool) -> Option<Vec<u8>> {
    let mut fields = Fields { hex, out: String::new() };
    match answer {
        Answer::Get(answer) => fields.get(answer),
        Answer::Put(answer) => fields.put(answer),
        Answer::Del(answer) => fields.del(answer),
        Answer::Txn(answer) => fields.txn(answer),
        Answer::Watch(answer) => fields.watch(answer),
        Answer::Grant(answer) => fields.lease(&answer.header, answer.id, answer.ttl),
        Answer::Revoke(_, answer) => fields.header(&answer.header),
        Answer::KeepAlive(answer) => fields.lease(&answer.header, answer.id, answer.ttl),
        Answer::TimeToLive(answer, _) => {
            fields.lease(&answer.header, answer.id, answer.ttl);
            fields.add("GrantedTTL", answer.granted_ttl);
            answer.keys.iter().for_each(|key| fields.quoted("Key", key));
        }
        Answer::Leases(answer) => {
            fields.header(&answer.header);
            answer.leases.iter().for_each(|lease| fields.lease_id("ID", lease.id));
        }
        Answer::Members(answer) => fields.members(answer),
        Answer::Health(endpoints) => endpoints.iter().for_each(|health| fields.health(health)),
        Answer::Status(endpoints) => endpoints.iter().for_each(|status| fields.status(status)),
        Answer::Hashes(endpoints) => endpoints.iter().for_each(|hash| fields.hash(hash)),
        Answer::Alarms(answer) => fields.alarms(answer),
        Answer::Done(_, header) => fields.header(header),
        Answer::Role(_, answer) => fields.role(answer),
        Answer::Roles(answer) => {
            fields.header(&answer.header);
            let names: String =
                answer.roles.iter().map(|of| format!(" {}", go_notation::quote(of))).collect();
            fields.line(&format!("\"Roles\" :{names}"));
        }
        Answer::MemberAdd(..)
        | Answer::MemberChange(..)
        | Answer::MoveLeader(..)
        | Answer::Downgrade(..)
        | Answer::User(..)
        | Answer::Users(_)
        | Answer::AuthStatus(_) => return None,
    }
    Some(fields.out.into_bytes())
}

struct Fields {
    hex: bool,
    out: String,
}

impl Fields {
    fn line(&mut self, line: &str) {
        self.out.push_str(line);
        self.out.push('\n');
    }

    fn add(&mut self, name: &str, value: impl Display) {
        self.line(&format!("\"{name}\" : {value}"));
    }

    fn quoted(&mut self, name: &str, value: impl AsRef<[u8]>) {
        self.add(name, go_notation::quote_bytes(value.as_ref()));
    }

    fn id(&mut self, name: &str, id: u64) {
        if self.hex { self.add(name, format!("{id:x}")) } else { self.add(name, id) }
    }

    fn lease_id(&mut self, name: &str, id: i64) {
        if self.hex { self.add(name, format!("{id:016x}")) } else { self.add(name, id) }
    }

    fn header(&mut self, header: &Option<pb::ResponseHeader>) {
        let header = header.unwrap_or_default();
        self.id("ClusterID", header.cluster_id);
        self.id("MemberID", header.member_id);
        if header.revision > 0 {
            self.add("Revision", header.revision);
        }
        self.add("RaftTerm", header.raft_term);
    }

    /// A key-value pair. `before` is put in front of the names of its fields.
    fn kv(&mut self, before: &str, kv: &KeyValue) {
        self.quoted(&format!("{before}Key"), &kv.key);
        self.add(&format!("{before}CreateRevision"), kv.create_revision);
        self.add(&format!("{before}ModRevision"), kv.mod_revision);
        self.add(&format!("{before}Version"), kv.version);
        self.quoted(&format!("{before}Value"), &kv.value);
        self.lease_id(&format!("{before}Lease"), kv.lease);
    }

    fn get(&mut self, answer: &pb::RangeResponse) {
        self.header(&answer.header);
        answer.kvs.iter().for_each(|kv| self.kv("", kv));
        self.add("More", answer.more);
        self.add("Count", answer.count);
    }

    fn put(&mut self, answer: &pb::PutResponse) {
        self.header(&answer.header);
        answer.prev_kv.iter().for_each(|kv| self.kv("Prev", kv));
    }

    fn del(&mut self, answer: &pb::DeleteRangeResponse) {
        self.header(&answer.header);
        self.add("Deleted", answer.deleted);
        answer.prev_kvs.iter().for_each(|kv| self.kv("Prev", kv));
    }

    fn txn(&mut self, answer: &pb::TxnResponse) {
        self.header(&answer.header);
        self.add("Succeeded", answer.succeeded);
        for op in &answer.responses {
            match &op.response {
                Some(Response::ResponseRange(answer)) => self.get(answer),
                Some(Response::ResponsePut(answer)) => self.put(answer),
                Some(Response::ResponseDeleteRange(answer)) => self.del(answer),
                // This case does not occur: no command sends a nested transaction.
                Some(Response::ResponseTxn(answer)) => self.txn(answer),
                None => self.add("Unknown", "\"<nil>\""),
            }
        }
    }

    fn watch(&mut self, answer: &pb::WatchResponse) {
        self.header(&answer.header);
        for event in &answer.events {
            self.add("Type", event_type(event));
            event.prev_kv.iter().for_each(|kv| self.kv("Prev", kv));
            self.kv("", event.kv.as_ref().unwrap_or(&KeyValue::default()));
        }
    }

    fn lease(&mut self, header: &Option<pb::ResponseHeader>, id: i64, ttl: i64) {
        self.header(header);
        self.lease_id("ID", id);
        self.add("TTL", ttl);
    }

    fn members(&mut self, answer: &pb::MemberListResponse) {
        self.header(&answer.header);
        for member in &answer.members {
            self.id("ID", member.id);
            self.quoted("Name", &member.name);
            member.peer_ur_ls.iter().for_each(|url| self.quoted("PeerURL", url));
            member.client_ur_ls.iter().for_each(|url| self.quoted("ClientURL", url));
            self.add("IsLearner", member.is_learner);
            self.line("");
        }
    }

    fn health(&mut self, of: &Health) {
        self.quoted("Endpoint", &of.endpoint);
        self.add("Health", of.healthy);
        self.add("Took", &of.took);
        self.add("Error", &of.error);
        self.line("");
    }

    fn status(&mut self, of: &Status) {
        let answer = &of.answer;
        let downgrade = answer.downgrade_info.clone().unwrap_or_default();
        self.header(&answer.header);
        self.quoted("Version", &answer.version);
        self.quoted("StorageVersion", &answer.storage_version);
        self.add("DBSize", answer.db_size);
        self.add("DBSizeInUse", answer.db_size_in_use);
        self.add("DBSizeQuota", answer.db_size_quota);
        self.add("Leader", answer.leader);
        self.add("IsLearner", answer.is_learner);
        self.add("RaftIndex", answer.raft_index);
        self.add("RaftTerm", answer.raft_term);
        self.add("RaftAppliedIndex", answer.raft_applied_index);
        self.add("Errors", format!("[{}]", answer.errors.join(" ")));
        self.quoted("Endpoint", &of.endpoint);
        self.quoted("DowngradeTargetVersion", &downgrade.target_version);
        self.add("DowngradeEnabled", downgrade.enabled);
        self.line("");
    }

    fn hash(&mut self, of: &Hash) {
        self.header(&of.answer.header);
        self.quoted("Endpoint", &of.endpoint);
        self.add("Hash", of.answer.hash);
        self.add("HashRevision", of.answer.hash_revision);
        self.line("");
    }

    fn alarms(&mut self, answer: &pb::AlarmResponse) {
        self.header(&answer.header);
        for alarm in &answer.alarms {
            self.id("MemberID", alarm.member_id);
            match pb::AlarmType::try_from(alarm.alarm) {
                Ok(kind) => self.add("AlarmType", kind.as_str_name()),
                Err(_) => self.add("AlarmType", alarm.alarm),
            }
            self.line("");
        }
    }

    fn role(&mut self, answer: &pb::AuthRoleGetResponse) {
        self.header(&answer.header);
        for perm in &answer.perm {
            let kind = Type::try_from(perm.perm_type).unwrap_or_default().as_str_name();
            // etcdctl has a second blank here.
            self.add("PermType", format!(" {kind}"));
            self.quoted("Key", &perm.key);
            self.quoted("RangeEnd", &perm.range_end);
        }
    }
}
