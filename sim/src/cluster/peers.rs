//! Simulates the traffic between members, with connections, greetings and the shipped codec.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use holdfast_core::api::membership::PeerRefusal;
use holdfast_core::fencing::standing::Introduction;
use holdfast_core::id::MemberId;
use holdfast_core::message::repair::Repair;
use holdfast_core::message::{DistanceNote, Message, PeerHello, RaftKind, RaftMessage, Transfer};
use holdfast_core::node::input::Input;
use holdfast_member::driver::DriverInput;
use holdfast_net::peer::codec;

use super::Cluster;
use super::slot::{PlannedCrash, Slot};
use super::takeover::TakeoverWork;
use crate::config::{member_id, place_of};
use crate::context::Context;
use crate::context::event::{Event, decode};
use crate::hardware::clock::Moment;
use crate::laws::Seen;

/// The interval at which two unconnected members try to connect.
const REDIAL: Duration = Duration::from_millis(150);

/// While a long message arrives, its receiver is told so at this interval.
const PART_PAUSE: Duration = Duration::from_millis(50);

impl Cluster {
    /// Two members try to connect. The next try is scheduled, whether this one succeeds or not.
    pub(crate) fn dial(&mut self, a: usize, b: usize, cx: &mut Context) {
        let jitter = Duration::from_micros(cx.chance.below(100_000));
        cx.after(REDIAL + jitter, Event::Dial { a, b });
        let up = |slot: &Slot| slot.process.is_some() && slot.paused_until <= cx.now();
        let possible = up(&self.members[a]) && up(&self.members[b]) && !self.network.is_cut(a, b);
        if self.network.connection(a, b).up || !possible || !self.shake_hands(a, b, cx) {
            return;
        }
        let connection = self.network.set_connection(a, b, true).number;
        for (at, peer) in [(a, b), (b, a)] {
            let process = self.members[peer].process.as_ref().expect("it is up");
            let hello = process.driver.hello();
            let [arrival, _] = self.network.link(peer, at).send(cx.now(), 64);
            let when = arrival.unwrap_or(cx.now().after(Duration::from_millis(3)));
            cx.at(when, Event::Greet { at, peer, connection, hello });
        }
    }

    /// Two running members introduce themselves, as in the shipped handshake. Returns whether both
    /// accept. A member that refuses the other tells it the reason.
    fn shake_hands(&mut self, a: usize, b: usize, cx: &mut Context) -> bool {
        let [of_a, of_b] = [a, b].map(|member| {
            let slot = &self.members[member];
            let birth = slot.process.as_ref().expect("it is up").driver.engine().birth();
            Introduction {
                peer: member_id(member),
                birth,
                standing: Some(slot.admission.standing()),
            }
        });
        let refusals = [(a, b, of_b), (b, a, of_a)].map(|(at, peer, introduction)| {
            let why = self.members[at].admission.objection(&introduction);
            self.hand_over(at, Input::Met(introduction), cx);
            why.map(|why| (at, peer, why))
        });
        for (at, peer, why) in refusals.into_iter().flatten() {
            if why != PeerRefusal::Unknown {
                self.members[peer].admission.refused_by(member_id(at));
                self.hand_over(peer, Input::Refused { peer: member_id(at), why }, cx);
            }
        }
        refusals == [None, None]
    }

    pub(crate) fn hand_over(&mut self, member: usize, input: Input, cx: &mut Context) {
        let process = self.members[member].process.as_mut().expect("it is up");
        process.inbox.push(DriverInput::Core(input));
        self.wake_soon(member, cx);
    }

    /// After a membership change, a member closes its connections to removed members.
    pub(crate) fn disconnect_removed(&mut self, member: usize, cx: &mut Context) {
        for peer in (0..self.members.len()).filter(|peer| *peer != member) {
            if self.members[member].admission.membership().removed.contains(&member_id(peer)) {
                self.disconnect(member, peer, cx);
            }
        }
    }

    pub(crate) fn greet(
        &mut self,
        (at, peer): (usize, usize),
        connection: u64,
        hello: PeerHello,
        cx: &mut Context,
    ) {
        if self.network.connection(at, peer).number != connection {
            return;
        }
        let slot = &mut self.members[at];
        let Some(process) = &mut slot.process else { return };
        slot.greeted.insert(peer, (connection, process.driver.node().durable_last().index.0 == 0));
        process.inbox.push(DriverInput::Core(Input::Connected { peer: member_id(peer), hello }));
        self.wake_soon(at, cx);
    }

    pub(crate) fn broken(&mut self, at: usize, peer: usize, connection: u64, cx: &mut Context) {
        if self.network.connection(at, peer).number != connection {
            return;
        }
        let slot = &mut self.members[at];
        slot.greeted.remove(&peer);
        let Some(process) = &mut slot.process else { return };
        process.inbox.push(DriverInput::Core(Input::Disconnected { peer: member_id(peer) }));
        self.wake_soon(at, cx);
        let delay = Duration::from_micros(100 + cx.chance.below(5_000));
        cx.after(delay, Event::DialLost { at, peer });
    }

    /// Redials a peer after a lost connection. If only the peer's process has ended, its machine refuses
    /// the connection. Sometimes the dial to a healthy peer is refused too, as a proxy might do.
    pub(crate) fn dial_lost(&mut self, at: usize, peer: usize, cx: &mut Context) {
        let slot = &self.members[peer];
        let has_ended = slot.process.is_none() && slot.has_power && !self.network.is_cut(at, peer);
        let is_refused = has_ended || cx.chance.below(20) == 0;
        if is_refused && self.members[at].process.is_some() {
            self.hand_over(at, Input::Ended { peer: member_id(peer) }, cx);
        }
    }

    /// Breaks a connection. Its ends notice that at different times.
    pub(crate) fn disconnect(&mut self, a: usize, b: usize, cx: &mut Context) {
        if !self.network.connection(a, b).up {
            return;
        }
        let connection = self.network.set_connection(a, b, false).number;
        for (at, peer) in [(a, b), (b, a)] {
            // Nobody closes the connections of a machine without power. The other end notices its
            // silence.
            let most = if self.members[peer].has_power { 50_000 } else { 5_000_000 };
            let delay = Duration::from_micros(500 + cx.chance.below(most));
            cx.after(delay, Event::Broken { at, peer, connection });
        }
    }

    pub(crate) fn disconnect_all(&mut self, member: usize, cx: &mut Context) {
        for peer in (0..self.members.len()).filter(|peer| *peer != member) {
            self.disconnect(member, peer, cx);
        }
    }

    /// A member sends a message. Returns whether a connection has taken it.
    pub(crate) fn send(
        &mut self,
        from: usize,
        to: MemberId,
        message: &Message,
        cx: &mut Context,
    ) -> bool {
        cx.see(&Seen::Said { member: from, to, message });
        self.members[from].shown.sent(message);
        if let Message::Raft(RaftMessage { kind: RaftKind::Append, entries, .. }) = message {
            let open = entries.iter().filter(|entry| entry.at.index.0 > cx.log().len() as u64);
            self.sent_entries.extend(open.map(|entry| (entry.at, entry.clone())));
        }
        if let Message::Transfer(Transfer::Chunk { offset, data, .. }) = message
            && let Some(file) = self.members[from].disk.source_of_damage(*offset, data)
        {
            cx.broke(
                "D4",
                format!("member {from} sends damaged bytes of {file}, from {offset} on"),
            );
        }
        if asks_for_a_read(message)
            && let Some(lasts) = self.members[from].pause_after_read.take()
        {
            self.pause(from, cx.now().after(lasts), cx);
        }
        let Some(place) = place_of(to).filter(|place| *place < self.members.len()) else {
            cx.broke("P2", format!("member {from} sends to {to}, which does not exist"));
            return false;
        };
        let connection = self.network.connection(from, place);
        if self.members[place].is_etcd {
            self.leave_for_takeover(|| TakeoverWork::Sent {
                from,
                to: place,
                message: message.clone(),
            });
            return connection.up;
        }
        let is_withheld =
            self.members[from].withholds_repairs && matches!(message, Message::Repair(_));
        if !connection.up || is_withheld {
            return false;
        }
        let mut frame = BytesMut::new();
        codec::encode_frame(message, &mut frame);
        let frame = frame.freeze();
        cx.counts.messages += 1;

        // Forwarded proposals are never duplicated: neither TCP nor a member resends one, and a copy
        // would count as a second request. Raft must tolerate duplicates of all other messages.
        let once = matches!(message, Message::Raft(raft) if raft.kind == RaftKind::Propose);
        let [first, again] = self.network.link(from, place).send(cx.now(), frame.len());
        self.send_parts(from, place, first, frame.len(), cx);
        for when in [first, again.filter(|_| !once)].into_iter().flatten() {
            let (connection, frame) = (connection.number, frame.clone());
            cx.at(when, Event::Arrive { from, to: place, connection, frame });
        }
        true
    }

    /// Schedules the progress notices of a long message that arrives at `end` (`None` if it is lost).
    fn send_parts(
        &mut self,
        from: usize,
        to: usize,
        end: Option<Moment>,
        bytes: usize,
        cx: &mut Context,
    ) {
        let Some(end) = end else { return };
        let connection = self.network.connection(from, to).number;
        let takes = self.network.link(from, to).transfer_time(bytes);
        for before in (1..).map(|part| PART_PAUSE * part).take_while(|before| *before < takes) {
            let when = Moment(end.0 - before.as_nanos() as u64);
            cx.at(when, Event::ArrivePart { from, to, connection });
        }
    }

    pub(crate) fn arrive_part(
        &mut self,
        from: usize,
        to: usize,
        connection: u64,
        cx: &mut Context,
    ) {
        let is_open = self.network.connection(from, to).number == connection;
        if is_open && self.members[to].process.is_some() {
            self.hand_over(to, Input::Arriving { peer: member_id(from) }, cx);
        }
    }

    /// A message arrives. The member accepts it if it has received a greeting on the same
    /// connection.
    pub(crate) fn arrive(
        &mut self,
        from: usize,
        to: usize,
        connection: u64,
        frame: &Bytes,
        cx: &mut Context,
    ) {
        let current = self.network.connection(from, to);
        let slot = &mut self.members[to];
        let greeted = slot.greeted.get(&from).filter(|(on, _)| current.up && *on == connection);
        let (Some(process), Some(&(_, was_empty))) = (slot.process.as_mut(), greeted) else {
            return;
        };
        let Some(message) = decode(frame) else {
            return cx.broke("P2", format!("what member {from} sent cannot be read"));
        };
        if let Message::Raft(raft) = &message
            && raft.kind == RaftKind::TimeoutNow
            && raft.term == process.driver.output.status.term
        {
            slot.ordered = Some(raft.term);
        }
        if let Message::Raft(raft) = &message {
            slot.reads.note(raft, from, connection, frame);
        }
        // A new member cannot tell yet that a peer was wiped. Neither can a learner that replays
        // the log from before that peer's removal. It is harmless if they accept the peer's summary
        // of an empty log, or measure their round trip to it.
        let is_successor = || {
            cx.model().removed().contains(&member_id(from))
                && cx.model().members().get(&member_id(to)).is_some_and(|it| it.is_learner)
        };
        let is_harmless = match &message {
            Message::Repair(Repair::Entries { answer, .. }) => {
                answer.tail.index.0 == 0 && process.driver.node().durable_last().index.0 == 0
            }
            Message::Summary(summary) => summary.last.0 == 0 && (was_empty || is_successor()),
            Message::Distance(DistanceNote::Ask { .. } | DistanceNote::Answer { .. }) => {
                was_empty || is_successor()
            }
            _ => false,
        };
        if self.members[from].wiped && !is_harmless {
            cx.see(&Seen::AcceptedFromWiped { member: to, from });
        }
        let slot = &mut self.members[to];
        let Some(process) = slot.process.as_mut() else { return };
        let chunk = matches!(&message, Message::Transfer(Transfer::Chunk { .. }));
        process.inbox.push(DriverInput::Core(Input::Message { from: member_id(from), message }));
        if chunk {
            self.last_chunk = Some(cx.now());
            slot.chunks += 1;
            let number = slot.process_number;
            if let Some(PlannedCrash { power, lasts, .. }) =
                slot.planned_crash.filter(|planned_crash| planned_crash.receiving)
            {
                slot.planned_crash = None;
                let event = Event::Crash { member: to, process: number, power, lasts };
                let delay = Duration::from_micros(cx.chance.below(20_000));
                cx.after(delay, event);
            }
        }
        self.wake_soon(to, cx);
    }

    /// Repeatedly delivers the messages of the last confirmed read to a leader, as delayed duplicates.
    pub(crate) fn repeat_reads(&mut self, leader: usize, lasts: Duration, cx: &mut Context) {
        let pause = cx.config.limits.election_timeout / 2;
        let round = self.members[leader].reads.last_answered().to_vec();
        let mut at = pause;
        while at < lasts {
            for (from, connection, frame) in &round {
                let (from, connection, frame) = (*from, *connection, frame.clone());
                cx.after(at, Event::Arrive { from, to: leader, connection, frame });
                at += Duration::from_micros(300);
            }
            at += pause;
        }
    }
}

/// The most messages that are kept for one read: the request, and one answer from each member.
const ROUND_MAX: usize = 8;

/// Received messages, each with its sender and connection.
type Received = Vec<(usize, u64, Bytes)>;

/// The messages of the last two read index requests that peers have sent to a leader: each request,
/// and the answers to the heartbeats that confirm it.
#[derive(Default)]
pub(crate) struct ReadRounds {
    context: Bytes,
    last: Received,
    before: Received,
}

impl ReadRounds {
    fn note(&mut self, raft: &RaftMessage, from: usize, connection: u64, frame: &Bytes) {
        let received = (from, connection, frame.clone());
        let answers = raft.kind == RaftKind::HeartbeatResponse && !raft.context.is_empty();
        let asked = raft.entries.first().filter(|_| raft.kind == RaftKind::ReadIndex);
        if let Some(entry) = asked.filter(|entry| entry.data != self.context) {
            self.context = entry.data.clone();
            self.before = std::mem::replace(&mut self.last, vec![received]);
        } else if answers && raft.context == self.context && self.last.len() < ROUND_MAX {
            self.last.push(received);
        }
    }

    /// The messages of the newest read that has an answer.
    fn last_answered(&self) -> &[(usize, u64, Bytes)] {
        if self.last.len() > 1 { &self.last } else { &self.before }
    }
}

/// Whether a message asks other members to confirm a read.
fn asks_for_a_read(message: &Message) -> bool {
    let Message::Raft(raft) = message else { return false };
    let round = raft.kind == RaftKind::Heartbeat && !raft.context.is_empty();
    raft.kind == RaftKind::ReadIndex || round
}
