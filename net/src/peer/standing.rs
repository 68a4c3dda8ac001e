//! The fields at the end of a Hello: the sender's history, its members, what it has committed, and
//! whether it may be a clone.
//!
//! Law: the fields never make a Hello larger than a peer accepts. Members that do not fit
//! are left out.
//!
//! Worked example: a joining member that knows one other sends 23 bytes, and 17 for that member.

use bytes::{BufMut, BytesMut};
use holdfast_core::fencing::marker::History;
use holdfast_core::fencing::standing::{Contents, ListedMember, Standing};
use holdfast_core::id::MemberId;

use super::codec::{Fields, put_len};
use super::frame::FrameError;

/// The size of the fixed fields: whether there is a history, its two numbers, the number of
/// members, the kind of data that the sender has committed, and whether it may be a clone.
const HEAD_BYTES: usize = 1 + 8 + 8 + 4 + 1 + 1;

const CONTENTS: [Contents; 3] = [Contents::Nothing, Contents::Entries, Contents::Keys];

/// A member's id, learner flag and birth (random id of its data directory).
const MEMBER_BYTES: usize = 8 + 1 + 8;

/// Appends the fields, in at most `room` bytes.
pub(super) fn put(standing: &Standing, room: usize, out: &mut BytesMut) {
    let Some(room) = room.checked_sub(HEAD_BYTES) else { return };
    let History { restored, forced } = standing.history.unwrap_or_default();
    out.put_u8(u8::from(standing.history.is_some()));
    out.put_u64_le(restored);
    out.put_u64_le(forced);
    let members = &standing.members[..standing.members.len().min(room / MEMBER_BYTES)];
    put_len(members.len(), out);
    for member in members {
        out.put_u64_le(member.id.0);
        out.put_u8(u8::from(member.is_learner));
        out.put_u64_le(member.birth);
    }
    out.extend(standing.contents.map(|contents| contents as u8));
    out.extend(standing.contents.and(standing.may_be_clone).map(u8::from));
}

/// Reads the fields. `None` if the Hello ends before them.
pub(super) fn take(fields: &mut Fields) -> Option<Standing> {
    let standing = read(fields).ok()?;
    let may_be_clone = fields.u8().ok().map(|flag| flag != 0);
    Some(Standing { may_be_clone, ..standing })
}

fn read(fields: &mut Fields) -> Result<Standing, FrameError> {
    let is_known = fields.u8()? != 0;
    let history = History { restored: fields.u64()?, forced: fields.u64()? };
    let members = (0..fields.count(MEMBER_BYTES)?).map(|_| {
        let (id, is_learner) = (MemberId(fields.u64()?), fields.u8()? != 0);
        Ok(ListedMember { id, is_learner, birth: fields.u64()? })
    });
    let members = members.collect::<Result<_, FrameError>>()?;
    let contents = fields.u8().ok().and_then(|number| CONTENTS.get(usize::from(number)).copied());
    Ok(Standing { history: is_known.then_some(history), members, contents, may_be_clone: None })
}

#[cfg(test)]
mod tests {
    use holdfast_core::id::ClusterId;
    use holdfast_core::message::PeerHello;

    use super::super::frame::{Kind, write_frame};
    use super::*;
    use crate::peer::{Link, LinkEvent, LinkOptions, LocalPeer, Role};

    fn local(member: u64) -> LocalPeer {
        let (cluster, hello) = (ClusterId(9), PeerHello::default());
        LocalPeer { cluster, member: MemberId(member), hello, urls: Vec::new() }
    }

    /// The history and the members that member 1 reads from this Hello.
    fn received(hello: &[u8]) -> Option<Standing> {
        let (mut link, mut events) =
            (Link::open(Role::Acceptor, local(1), LinkOptions::to(None)), Vec::new());
        link.receive(hello, &mut events);
        assert!(matches!(events[..], [LinkEvent::Opened { .. }]), "{events:?}");
        link.peer_standing().cloned()
    }

    #[test]
    fn a_hello_carries_the_history_and_as_many_members_as_fit() {
        for (count, fit) in [(3, 3), (400, 234)] {
            let member = |id| ListedMember { id: MemberId(id), is_learner: id == 2, birth: id + 7 };
            let history = Some(History { restored: 5, forced: 6 });
            let mut standing = Standing {
                history,
                members: (1..=count).map(member).collect(),
                contents: Some(Contents::Keys),
                may_be_clone: Some(count == 3),
            };
            let mut link = Link::open(
                Role::Dialer,
                local(2),
                LinkOptions { standing: standing.clone(), ..LinkOptions::to(None) },
            );
            standing.members.truncate(fit);
            assert_eq!(received(&link.take_output()), Some(standing));
        }
    }

    #[test]
    fn a_hello_may_end_before_the_history_and_the_members() {
        let mut hello = BytesMut::new();
        write_frame(Kind::Hello, &mut hello, |out| {
            out.put_slice(&[11, 0, 11, 0]);
            // Cluster, sender, receiver, incarnation, last entry and birth (id of the data
            // directory); no URLs.
            [9, 2, 1, 7, 3, 2, 5].into_iter().for_each(|number| out.put_u64_le(number));
            out.put_u32_le(0);
        });
        assert_eq!(received(&hello), None);
    }
}
