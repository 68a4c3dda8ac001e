//! Table-driven tests for the repair of a log (`node/repair/log.rs`). The node is n1 of three
//! voters, in term 3.

use super::{boot, config};
use crate::api::request::Raise;
use crate::entry::{Entry, EntryKind};
use crate::id::{Index, MemberId, Position, Term};
use crate::message::repair::{Fragment, LogAnswer, Repair};
use crate::message::{Message, PeerHello};
use crate::node::output::{Effect, Output};
use crate::node::{Node, Recovered};
use crate::time::Instant;

const TAIL: Position = Position::new(6, 1);

/// An entry whose size, including the overhead that size limits add, is `bytes`.
fn fragment(index: u64, term: u64, bytes: usize) -> Fragment {
    let (at, data) = (Position::new(index, term), vec![0; bytes - 32].into());
    Fragment { prev_term: Term(1), entry: Entry { at, kind: EntryKind::Normal, data } }
}

/// A node whose log has the entries 2 and 3, and has lost the others up to [`TAIL`].
fn node() -> Node {
    short_node(false)
}

fn short_node(is_copy: bool) -> Node {
    let mut recovered = Recovered::intact(boot(3));
    recovered.losses.is_copy = is_copy;
    recovered.boot.hard_state.term = Term(3);
    recovered.boot.entries = [2, 3].map(|index| fragment(index, 1, 100).entry).into();
    recovered.losses.tail = Some(TAIL);
    Node::start(config(), recovered, &super::store(3), Instant(0)).expect("it is valid")
}

fn tell(node: &mut Node, peer: u64, number: u64, answer: LogAnswer) {
    let message = Repair::Entries { number, answer: Box::new(answer) };
    node.repair_handler().receive(MemberId(peer), message, &mut Output::default());
}

fn send(node: &mut Node, fragments: Vec<Fragment>) {
    tell(node, 2, 1, LogAnswer { fragments, ..LogAnswer::default() });
}

/// Asks the node for its entries from `from` on. Returns their indexes, and the index to ask for next.
fn ask(node: &mut Node, from: u64) -> (Vec<u64>, Option<u64>) {
    let (from, mut out) = (Some(Index(from)), Output::default());
    node.repair_handler().receive(MemberId(3), Repair::AskEntries { number: 1, from }, &mut out);
    let Some(Effect::Send { message: Message::Repair(Repair::Entries { answer, .. }), .. }) =
        out.effects.pop()
    else {
        panic!("the node must answer");
    };
    let indexes = answer.fragments.iter().map(|fragment| fragment.entry.at.index.0);
    (indexes.collect(), answer.next.map(|next| next.0))
}

#[test]
fn an_answer_with_entries_ends_at_the_index_that_reaches_the_size_limit() {
    let mut node = node();
    send(&mut node, vec![fragment(5, 1, 100), fragment(5, 2, 100), fragment(6, 1, 100)]);
    for (from, bytes_max, indexes, next) in [
        (2, 1, vec![2], Some(3)),
        (2, 100, vec![2], Some(3)),
        (2, 101, vec![2, 3], Some(5)),
        (2, 201, vec![2, 3, 5, 5], Some(6)),
        (3, 300, vec![3, 5, 5], Some(6)),
        (3, 301, vec![3, 5, 5, 6], None),
        (7, 1, vec![], None),
    ] {
        node.config.limits.entry_bytes_max = bytes_max;
        assert_eq!(ask(&mut node, from), (indexes, next), "{bytes_max} bytes from {from}");
    }
}

#[test]
fn an_entry_of_a_peer_is_kept_if_it_lies_in_the_gap_and_its_terms_are_possible() {
    for (index, term, prev_term, is_kept) in [
        (3, 2, 1, false),
        (4, 1, 1, true),
        (6, 3, 3, true),
        (7, 1, 1, false),
        (5, 0, 0, false),
        (5, 4, 1, false),
        (5, 1, 2, false),
    ] {
        let (mut node, prev_term) = (node(), Term(prev_term));
        send(&mut node, vec![Fragment { prev_term, ..fragment(index, term, 100) }]);
        assert_eq!(ask(&mut node, 2).0.len(), 2 + usize::from(is_kept), "{index}@{term}");
    }
}

#[test]
fn one_refill_step_appends_entries_until_they_reach_16_mib() {
    for (bytes, last) in [((16 << 20) - 1, 6), (16 << 20, 5)] {
        let mut node = node();
        send(&mut node, vec![fragment(4, 1, 50), fragment(5, 1, bytes - 50), fragment(6, 1, 50)]);
        assert_eq!(node.raft.last(), Position::new(last, 1));
    }
}

#[test]
fn the_virtual_tail_is_given_up_if_a_current_leader_or_all_voters_have_no_more_entries() {
    for (peers, run, leads_in, tail, is_given_up) in [
        (2..=2, 1, Some(Term(3)), 3, true),
        (2..=2, 1, Some(Term(2)), 3, false),
        (2..=2, 2, Some(Term(3)), 3, false),
        (2..=3, 1, None, 3, true),
        (2..=3, 1, None, 4, false),
        (3..=4, 1, None, 3, false),
    ] {
        let (mut node, last, tail) = (node(), Position::new(3, 1), Position::new(tail, 1));
        for peer in peers.clone() {
            tell(&mut node, peer, run, LogAnswer { leads_in, last, tail, ..LogAnswer::default() });
        }
        let expected = (!is_given_up).then_some(TAIL);
        assert_eq!(node.virtual_tail(), expected, "{peers:?} {run} {leads_in:?} {tail}");
    }
}

#[test]
fn a_copy_lowers_its_tail_to_the_longest_log_only_if_all_voters_are_copies() {
    for (is_copy, copies, run, longest, tail) in [
        (true, 2..=3, 1, 3, None),
        (true, 2..=3, 1, 5, Some(Position::new(5, 1))),
        (true, 2..=2, 1, 3, Some(TAIL)),
        (true, 3..=4, 1, 3, Some(TAIL)),
        (true, 2..=3, 2, 3, Some(TAIL)),
        (false, 2..=3, 1, 3, Some(TAIL)),
    ] {
        let mut node = short_node(is_copy);
        for peer in copies.clone() {
            let message = Repair::IsCopy { number: run };
            node.repair_handler().receive(MemberId(peer), message, &mut Output::default());
        }
        for (peer, index) in [(2, 2), (3, longest)] {
            let last = Position::new(index, 1);
            tell(&mut node, peer, 1, LogAnswer { last, tail: TAIL, ..LogAnswer::default() });
        }
        assert_eq!(node.virtual_tail(), tail, "{is_copy} {copies:?} {run} {longest}");
    }
}

#[test]
fn the_report_names_the_longest_log_only_when_all_voters_have_answered() {
    let mut node = node();
    let report =
        |node: &mut Node| node.repair_handler().entries_in_question().expect("the log is short");
    for (peer, index) in [(2, 4), (3, 5)] {
        let text = report(&mut node);
        assert!(!text.contains("which has the longest log"), "{text}");
        assert!(text.contains("This log ends in term 1 with entry 3"), "{text}");
        let last = Position::new(index, 1);
        tell(&mut node, peer, 1, LogAnswer { last, tail: TAIL, ..LogAnswer::default() });
    }
    assert!(report(&mut node).contains("after 5@1 with --force-new-cluster on member n3"));
}

#[test]
fn a_peer_is_asked_for_entries_again_only_if_it_answers_a_later_question_first() {
    let (mut node, peer, mut now) = (node(), MemberId(2), Instant(0));
    node.members.connect(peer, Instant(0), &Default::default(), Term(3));
    // Each row: a timer round (`None`) or a peer's answer (first and next index), and the questions
    // that follow.
    for (answer, expected) in [
        (None, vec![Some(4)]),
        (None, vec![None]),
        (None, vec![None]),
        (Some((Some(4), Some(5))), vec![Some(5)]),
        (Some((None, None)), vec![]),
        (Some((None, None)), vec![]),
        (None, vec![None]),
        (Some((None, None)), vec![]),
        (None, vec![None]),
        (Some((None, None)), vec![Some(5)]),
    ] {
        let mut out = Output::default();
        match answer {
            None => {
                now = now + config().limits.election_timeout;
                node.repair_handler().tick(now, &mut out);
            }
            Some((from, next)) => {
                let (from, next) = (from.map(Index), next.map(Index));
                let answer = Box::new(LogAnswer { from, next, tail: TAIL, ..LogAnswer::default() });
                let message = Repair::Entries { number: 1, answer };
                node.repair_handler().receive(peer, message, &mut out);
            }
        }
        let asked = out.effects.iter().filter_map(|effect| match effect {
            Effect::Send { message: Message::Repair(Repair::AskEntries { from, .. }), .. } => {
                Some(from.map(|from| from.0))
            }
            _ => None,
        });
        assert_eq!(asked.collect::<Vec<_>>(), expected, "{answer:?}");
    }
}

#[test]
fn a_copy_owes_no_raise_beside_a_member_that_cannot_apply_it() {
    for knows_raise in [true, false] {
        let recovered =
            Recovered { raise_of_copy: Some(Raise::default()), ..Recovered::intact(boot(3)) };
        let mut node =
            Node::start(config(), recovered, &super::store(3), Instant(0)).expect("it is valid");
        let hello = PeerHello { knows_raise, ..PeerHello::default() };
        node.connected(Instant(0), MemberId(2), &hello, &mut Output::default());
        assert_eq!(node.owes_raise_of_copy(), knows_raise);
    }
}
