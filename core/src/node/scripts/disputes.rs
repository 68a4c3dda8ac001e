//! Table-driven tests: a sole voter halts if its disk is an old copy (`fencing/disputes.rs`, law 5).

use super::{boot, config, leader, store};
use crate::api::response::Member;
use crate::api::status::Role;
use crate::fencing::disputes::{Disputes, Verdict, is_old_copy};
use crate::fencing::marker::History;
use crate::fencing::standing::{Introduction, ListedMember, Standing};
use crate::id::{Index, MemberId};
use crate::machine;
use crate::node::NodeContext;
use crate::store::View;
use crate::time::Instant;

/// n1's state after a handshake in which n2 reports `history` and `members`. n1 is the only voter,
/// n2 is a learner, and n9 was removed.
fn after_meeting(history: Option<History>, members: &[ListedMember]) -> Disputes {
    let (store, peer) = (store(1), MemberId(2));
    let mut known = machine::membership(&store);
    known.members.insert(peer, Member { id: peer, is_learner: true, ..Member::default() });
    known.removed.insert(MemberId(9));
    let mut disputes = Disputes::load(config().member, 0, &boot(1), &store);
    disputes.set_membership(known);
    let standing = Some(Standing { history, members: members.to_vec(), ..Standing::default() });
    disputes.met(Instant(0), Introduction { peer, birth: 7, standing });
    disputes
}

fn voter(id: u64) -> ListedMember {
    ListedMember { id: MemberId(id), is_learner: false, birth: 0 }
}

fn halts(disputes: &mut Disputes, role: Role) -> bool {
    let (config, raft) = (config(), leader(1));
    let node = NodeContext { role, ..NodeContext::new(Instant(0), &config, &raft) };
    let verdict = disputes.verdict(&node, &raft, store(1).mark(), Index(2));
    verdict.inspect(|it| assert!(matches!(it, Verdict::Halt(why) if is_old_copy(why)))).is_some()
}

#[test]
fn an_old_copy_halts_as_soon_as_it_leads_without_waiting_for_a_heartbeat() {
    let mut disputes = after_meeting(Some(History::default()), &[voter(1), voter(2)]);
    let roles = [Role::Follower, Role::Follower, Role::Leader];
    assert_eq!(roles.map(|role| halts(&mut disputes, role)), [false, false, true]);
}

#[test]
fn only_a_later_configuration_of_the_same_history_shows_an_old_copy() {
    let history = |restored, forced| Some(History { restored, forced });
    let learner = |id| ListedMember { is_learner: true, ..voter(id) };
    for (history, members, is_later) in [
        (history(0, 0), [voter(1), learner(2)], false),
        (history(0, 0), [voter(1), voter(2)], true),
        (history(0, 0), [voter(1), learner(3)], true),
        (history(0, 0), [voter(9), voter(2)], false),
        (history(0, 0), [ListedMember { birth: 5, ..voter(1) }, voter(2)], false),
        (history(1, 0), [voter(1), voter(2)], false),
        (history(0, 1), [voter(1), voter(2)], false),
        (None, [voter(1), voter(2)], false),
    ] {
        let mut disputes = after_meeting(history, &members);
        assert_eq!(halts(&mut disputes, Role::Leader), is_later, "{history:?} {members:?}");
    }
}
