//! The response header: cluster, member, revision and term.

use bytes::BytesMut;
use holdfast_core::api::query::Header;
use holdfast_core::id::{ClusterId, MemberId, Revision};

use super::write;
use crate::proto::etcdserverpb::ResponseHeader;

const HEADER: u32 = 1;

/// The part of every header that does not change while a member runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Origin {
    pub cluster: ClusterId,
    /// The answering member's id, not the leader's.
    pub member: MemberId,
}

impl Origin {
    pub fn header(self, header: Header) -> ResponseHeader {
        ResponseHeader {
            cluster_id: self.cluster.0,
            member_id: self.member.0,
            revision: header.revision.0,
            raft_term: header.term.0,
        }
    }

    pub(super) fn len(self, header: Header) -> usize {
        write::framed_len(HEADER, self.body_len(header))
    }

    /// Writes the header as field 1.
    pub(super) fn write(self, header: Header, out: &mut BytesMut) {
        write::open(out, HEADER, self.body_len(header));
        write::uint(out, 1, self.cluster.0);
        write::uint(out, 2, self.member.0);
        write::int(out, 3, header.revision.0);
        write::uint(out, 4, header.term.0);
    }

    fn body_len(self, header: Header) -> usize {
        write::uint_len(1, self.cluster.0)
            + write::uint_len(2, self.member.0)
            + write::int_len(3, header.revision.0)
            + write::uint_len(4, header.term.0)
    }
}

/// Writes the header of one operation inside a transaction. It has only a revision, which is 0 in a
/// nested transaction.
pub(super) fn write_inner(revision: Revision, out: &mut BytesMut) {
    write::open(out, HEADER, write::int_len(3, revision.0));
    write::int(out, 3, revision.0);
}

pub(super) fn inner_len(revision: Revision) -> usize {
    write::framed_len(HEADER, write::int_len(3, revision.0))
}
