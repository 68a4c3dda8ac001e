//! A command of a log entry: an operation, its user, and the request that it answers.

use crate::api::request::{Identity, Op};
use crate::id::{Incarnation, MemberId, RequestId};
use crate::takeover::Release;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command {
    /// The id of the client's request. The member named in the id sends the answer.
    pub id: RequestId,
    /// The release of the etcd that has sent the command. `None` for a command of Holdfast.
    pub etcd: Option<Release>,
    /// The user. Permissions are checked when the command is applied.
    pub identity: Identity,
    pub op: Op,
}

impl Command {
    pub fn new(id: RequestId, identity: Identity, op: Op) -> Command {
        Command { id, etcd: None, identity, op }
    }

    /// A command that an etcd has proposed under the request number `number`. Its id names no
    /// member, so no member of Holdfast answers.
    pub fn of_etcd(release: Release, number: u64, identity: Identity, op: Op) -> Command {
        let id = RequestId { sequence: number, ..RequestId::default() };
        Command { id, etcd: Some(release), identity, op }
    }

    /// A command that a node issues by itself, with the identity of the cluster.
    pub fn own(member: MemberId, incarnation: Incarnation, op: Op) -> Command {
        let id = RequestId { member, incarnation, sequence: 0 };
        Command::new(id, Identity::SYSTEM, op)
    }
}
