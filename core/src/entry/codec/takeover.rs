//! Encodes the commands for the take-over of an etcd cluster as existing commands with reserved
//! values. So a release without take-overs can decode them, too.
//!
//! ```text
//! command of etcd    member 0, with 00×5 major minor patch as its incarnation (big-endian, major > 0)
//! Op::Takeover       an audit from the index 2^64 - 1, with these numbers as its digests:
//!   Downgrade        1 (major minor)?
//!   Switch           2 (upper half, lower half of a member's id) *
//!   Unreadable       3, only in an entry of version 3
//!   UnreadableName   4
//!   Nothing          none, or any others
//! ```

use crate::api::audit::Audit;
use crate::api::membership::Version;
use crate::api::request::{Op, TakeoverOp};
use crate::entry::command::Command;
use crate::id::{Incarnation, Index, MemberId, RequestId};
use crate::takeover::Release;

const RESERVED: Index = Index(u64::MAX);
const DOWNGRADE: u32 = 1;
const SWITCH: u32 = 2;
const UNREADABLE: u32 = 3;
const UNREADABLE_NAME: u32 = 4;

pub(super) fn encode_op(op: &TakeoverOp) -> Audit {
    let digests = match op {
        TakeoverOp::Nothing => vec![],
        TakeoverOp::Unreadable => vec![UNREADABLE],
        TakeoverOp::UnreadableName => vec![UNREADABLE_NAME],
        TakeoverOp::Downgrade { target: None } => vec![DOWNGRADE],
        TakeoverOp::Downgrade { target: Some(target) } => {
            vec![DOWNGRADE, target.major.into(), target.minor.into()]
        }
        TakeoverOp::Switch { members } => {
            let halves = members.iter().flat_map(|id| [(id.0 >> 32) as u32, id.0 as u32]);
            [SWITCH].into_iter().chain(halves).collect()
        }
    };
    Audit { from: RESERVED, digests }
}

pub(super) fn decode_op(audit: Audit) -> Op {
    if audit.from != RESERVED {
        return Op::Audit(audit);
    }
    Op::Takeover(match audit.digests[..] {
        [DOWNGRADE] => TakeoverOp::Downgrade { target: None },
        [DOWNGRADE, major, minor] => TakeoverOp::Downgrade {
            target: Some(Version { major: major as u8, minor: minor as u8 }),
        },
        [SWITCH, ref halves @ ..] => {
            let id = |pair: &[u32]| MemberId(u64::from(pair[0]) << 32 | u64::from(pair[1]));
            TakeoverOp::Switch { members: halves.chunks_exact(2).map(id).collect() }
        }
        [UNREADABLE] => TakeoverOp::Unreadable,
        [UNREADABLE_NAME] => TakeoverOp::UnreadableName,
        _ => TakeoverOp::Nothing,
    })
}

pub(super) fn encode_sender(command: &Command) -> RequestId {
    let Some(Release(major, minor, patch)) = command.etcd else { return command.id };
    let incarnation = Incarnation(u32::from_be_bytes([0, major, minor, patch]).into());
    RequestId { member: MemberId(0), incarnation, ..command.id }
}

pub(super) fn decode_sender(id: RequestId) -> (RequestId, Option<Release>) {
    match (id.member.0, id.incarnation.0.to_be_bytes()) {
        (0, [0, 0, 0, 0, 0, major @ 1..=255, minor, patch]) => {
            (RequestId { incarnation: Incarnation(0), ..id }, Some(Release(major, minor, patch)))
        }
        _ => (id, None),
    }
}

/// Returns the command as it would be after encoding and decoding its request id and etcd release.
/// These two change only if a peer has sent an invalid value.
pub fn with_decoded_sender(command: Command) -> Command {
    let (id, etcd) = decode_sender(encode_sender(&command));
    Command { id, etcd, ..command }
}
