//! Prints answers as the server's encoded messages. Answers that the client composes itself do not
//! have this format.
//!
//! Nothing follows a message, so that a file holds exactly one.
//!
//! Worked example: the answer to a change of users has its header in field 1: `0a`, the length, and
//! the header's fields.

use holdfast_net::proto::etcdserverpb as pb;
use prost::Message;

use super::Answer;

pub(crate) fn bytes(answer: &Answer) -> Option<Vec<u8>> {
    Some(match answer {
        Answer::Get(answer) => answer.encode_to_vec(),
        Answer::Put(answer) => answer.encode_to_vec(),
        Answer::Del(answer) => answer.encode_to_vec(),
        Answer::Txn(answer) => answer.encode_to_vec(),
        Answer::Watch(answer) => watch(answer).encode_to_vec(),
        Answer::MemberAdd(answer, _) => answer.encode_to_vec(),
        Answer::MemberChange(_, answer) | Answer::Members(answer) => answer.encode_to_vec(),
        Answer::MoveLeader(_, _, answer) => answer.encode_to_vec(),
        Answer::Downgrade(_, answer) => answer.encode_to_vec(),
        Answer::Alarms(answer) => answer.encode_to_vec(),
        // These answers all have only a header, in field 1, so one message type can encode them all.
        Answer::Done(_, header) => pb::AuthRoleAddResponse { header: *header }.encode_to_vec(),
        Answer::Role(_, answer) => answer.encode_to_vec(),
        Answer::Roles(answer) => answer.encode_to_vec(),
        Answer::User(_, answer) => answer.encode_to_vec(),
        Answer::Users(answer) => answer.encode_to_vec(),
        Answer::AuthStatus(answer) => answer.encode_to_vec(),
        // etcdctl prints only the header of these.
        Answer::Grant(pb::LeaseGrantResponse { header, .. })
        | Answer::KeepAlive(pb::LeaseKeepAliveResponse { header, .. })
        | Answer::TimeToLive(pb::LeaseTimeToLiveResponse { header, .. }, _)
        | Answer::Leases(pb::LeaseLeasesResponse { header, .. }) => {
            header.unwrap_or_default().encode_to_vec()
        }
        Answer::Revoke(..) | Answer::Health(_) | Answer::Status(_) | Answer::Hashes(_) => {
            return None;
        }
    })
}

/// A watch's message with only the fields that etcdctl prints.
fn watch(answer: &pb::WatchResponse) -> pb::WatchResponse {
    let cancel_reason = String::new();
    pb::WatchResponse { watch_id: 0, cancel_reason, fragment: false, ..answer.clone() }
}
