//! A command of a log entry: an operation, its user, and the request that it answers.

use crate::api::request::{Identity, Op};
use crate::id::{Incarnation, MemberId, RequestId};

/// One command of an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command {
    /// The client's request. The member that it names sends the answer.
    pub id: RequestId,
    /// The user. Permissions are checked when the command is applied.
    pub identity: Identity,
    /// The operation.
    pub op: Op,
}

impl Command {
    /// A command that a node issues by itself, with the identity of the cluster.
    pub fn own(member: MemberId, incarnation: Incarnation, op: Op) -> Command {
        let id = RequestId { member, incarnation, sequence: 0 };
        Command { id, identity: Identity::SYSTEM, op }
    }
}
