//! One connection between two members: the handshake in both directions, then messages.
//!
//! Not handled here: sockets, time and reconnecting. The owner passes received bytes to the link,
//! and writes the bytes of [`Link::take_output`] to the socket. After [`LinkEvent::Closed`] it
//! writes the last output, so that the other side learns the reason, and closes the connection.
//!
//! Laws: (1) `Opened` comes before all messages, and at most once; (2) `Closed` is the last event;
//! (3) a side that refuses the other tells it the reason, so both logs have a sentence that names
//! both sides; (4) a Raft message that is not from the peer to this member closes the link. Only a
//! leadership transfer may name another sender.
//!
//! ```text
//!  dialler            acceptor
//!   Hello   ────────►  checks it       or  ◄──────── Refuse(why), close
//!   checks  ◄────────  Hello           or  Refuse(why) ────────►, close
//!   Opened             Opened          (the acceptor opens as soon as it has answered)
//! ```

use std::fmt;

use bytes::{BufMut, BytesMut};
use holdfast_core::fencing::newcomer::Listing;
use holdfast_core::fencing::standing::Standing;
use holdfast_core::id::{ClusterId, Incarnation, MemberId};
use holdfast_core::message::{HealthNote, Message, PeerHello, RaftKind, RaftMessage};

use super::codec::{self, Fields};
use super::frame::{Frame, FrameError, FrameReader, HEADER, Kind, Seen, write_frame};
use super::member_list::{MemberList, put_texts, take_texts};
use super::newcomer::{Question, put_listing};
use super::{FRAME_BYTES_MAX, PROTOCOLS, standing};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// This side has opened the connection, and sends the first frame.
    Dialer,
    /// This side has accepted the connection, and answers.
    Acceptor,
}

/// The information that this side sends about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalPeer {
    pub cluster: ClusterId,
    pub member: MemberId,
    pub hello: PeerHello,
    /// The URLs where this member can be reached, because the other member may not have them in its
    /// list yet.
    pub urls: Vec<String>,
}

#[derive(Clone, Debug)]
pub struct LinkOptions {
    /// The member that a dialler expects. An acceptor usually accepts any member: on `Opened`, the link's
    /// owner looks the peer up in the member list, and calls [`Link::refuse`] if it is missing.
    pub expect: Option<MemberId>,
    /// For the Hello: the cluster's history (restores, `--force-new-cluster`) and its members.
    pub standing: Standing,
    /// The size limit for frames. All members should use the same one.
    pub frame_max: usize,
}

impl LinkOptions {
    pub fn to(expect: Option<MemberId>) -> LinkOptions {
        LinkOptions { expect, standing: Standing::default(), frame_max: FRAME_BYTES_MAX }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LinkEvent {
    /// The handshake has succeeded. Messages can be sent.
    Opened {
        peer: MemberId,
        /// The information that the other member has sent about itself.
        hello: PeerHello,
        urls: Vec<String>,
    },
    /// A member that wants to join asks for the members of the cluster. The owner answers with
    /// [`Link::tell_roster`], and closes the connection.
    Inquired,
    Message(Message),
    /// The other side is alive: it has sent a ping, which was answered, or the answer to a ping.
    Alive,
    /// The link has ended. The owner writes the remaining output, and closes the connection.
    Closed(LinkError),
}

/// The reason why one side refuses the other. `net/PEER.md` defines the number of each reason in
/// the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The clusters differ. The id is that of the refusing side's cluster.
    Cluster(ClusterId),
    /// The wrong member was reached. The id is that of the refusing side.
    Member(MemberId),
    /// The refusing side supports only these protocols, from the oldest to the newest.
    Protocol(u16, u16),
    /// The refusing side does not know the other as a member.
    Unknown,
    /// Both sides have the same member id.
    SameMemberId,
    /// The refusing side is shutting down.
    Stopping,
    /// The other member was removed from the cluster permanently.
    Removed,
    /// The refused member's data directory is not the one that the cluster has recorded for its id.
    OtherBirth,
    /// A restore or `--force-new-cluster` has separated the two members.
    OtherHistory,
    /// The refused side may be a clone: another process answers at the addresses of its member id.
    Twin {
        /// Whether that process has answered since the refused side first connected, which proves
        /// that both are running.
        is_proven: bool,
    },
}

impl Refusal {
    /// The reason as a sentence. `who` is the refusing side.
    fn of(self, who: &str) -> String {
        match self {
            Refusal::Cluster(cluster) => format!(
                "{who} belongs to cluster {cluster}; check --initial-cluster and \
                 --initial-cluster-token on both"
            ),
            Refusal::Member(member) => {
                format!(
                    "{who} is member {member} and not the one dialled; that is normal for a moment \
                     after a member was replaced, otherwise check the peer URLs"
                )
            }
            Refusal::Protocol(oldest, newest) => format!(
                "{who} speaks peer protocols {oldest} to {newest}; upgrade the older member first, \
                 one release at a time"
            ),
            Refusal::Unknown => format!("{who} does not have the other in its member list"),
            Refusal::SameMemberId => {
                "both ends have the same member id; a member dialled itself, which is normal while \
                 it replaces another one, or a data directory was copied"
                    .to_string()
            }
            Refusal::Stopping => format!("{who} is shutting down"),
            Refusal::Removed => {
                format!("{who} says that the other has been permanently removed from the cluster")
            }
            Refusal::OtherBirth => format!(
                "{who} knows the other's member id with another data directory; either the other has lost \
                 its data, or only one of the two was restored"
            ),
            Refusal::OtherHistory => format!(
                "{who} has another history than the other; only one of the two was restored or has gone \
                 through --force-new-cluster, or they were restored from different snapshots or with another --bump-revision"
            ),
            Refusal::Twin { is_proven: false } => format!(
                "{who} is still connected to another process with the other's member id; that is normal \
                 for seconds after a power failure"
            ),
            Refusal::Twin { is_proven: true } => format!(
                "{who} reaches another process with the other's member id; a data directory was copied"
            ),
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.of("it"))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LinkError {
    /// The received bytes are damaged, or not the peer protocol.
    Frame(FrameError),
    /// The other side refused this one.
    RefusedBy(Refusal),
    Refused {
        why: Refusal,
        /// The cluster that the other side has stated.
        cluster: ClusterId,
        /// The member id that the other side has stated.
        peer: MemberId,
    },
    /// A message arrived before the end of the handshake, or a frame of the handshake after it.
    OutOfOrder(Kind),
    /// The sender or the receiver of a Raft message does not match the ends of this connection.
    Misaddressed { from: MemberId, to: MemberId },
}

impl fmt::Display for LinkError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LinkError::Frame(error) => error.fmt(f),
            LinkError::RefusedBy(why) => {
                write!(f, "the peer refused this member: {}", why.of("the peer"))
            }
            LinkError::Refused { why, cluster, peer } => {
                let why = why.of("this member");
                write!(f, "refused member {peer} of cluster {cluster}: {why}")
            }
            LinkError::OutOfOrder(kind) => {
                write!(f, "peer frame {kind:?} at the wrong time of the handshake")
            }
            LinkError::Misaddressed { from, to } => {
                write!(f, "the peer sent a raft message from {from} to {to} over this connection")
            }
        }
    }
}

impl std::error::Error for LinkError {}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SendError {
    /// The handshake is not complete, or the link is closed.
    NotOpen,
    /// The protocol of this link does not have this message.
    TooOld,
    /// The frame would exceed the size limit, and the other side would close the connection.
    TooLarge,
}

/// The largest frame that is accepted before the handshake is complete.
pub(super) const GREETING_BYTES_MAX: usize = 4096;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Waits for the other side's Hello.
    Greeting,
    /// The handshake with this member is complete.
    Open(MemberId),
    Closed,
}

#[derive(Debug)]
pub struct Link {
    role: Role,
    local: LocalPeer,
    expect: Option<MemberId>,
    phase: Phase,
    met: Option<MemberId>,
    peer_hello: PeerHello,
    reader: FrameReader,
    output: BytesMut,
    frame_max: usize,
    /// The newest protocol that both sides support.
    protocol: u16,
    own_standing: Standing,
    peer_standing: Option<Standing>,
    question: Option<Question>,
    is_shared: bool,
    has_pong: bool,
}

impl Link {
    pub fn open(role: Role, local: LocalPeer, options: LinkOptions) -> Link {
        let LinkOptions { expect, standing: own_standing, frame_max } = options;
        let reader = FrameReader::new(frame_max.min(GREETING_BYTES_MAX));
        let phase = Phase::Greeting;
        let mut link = Link {
            role,
            local,
            expect,
            phase,
            met: None,
            peer_hello: PeerHello::default(),
            reader,
            output: BytesMut::new(),
            frame_max,
            protocol: PROTOCOLS.0,
            own_standing,
            peer_standing: None,
            question: None,
            is_shared: false,
            has_pong: false,
        };
        if role == Role::Dialer {
            link.greet(expect.unwrap_or_default());
        }
        link
    }

    /// The other member, while the link is open.
    pub fn peer(&self) -> Option<MemberId> {
        match self.phase {
            Phase::Open(peer) => Some(peer),
            Phase::Greeting | Phase::Closed => None,
        }
    }

    /// The member that the link was opened with, also after the link has closed.
    pub fn met(&self) -> Option<MemberId> {
        self.met
    }

    /// The incarnation (one run of the process) of the peer that the link was opened with.
    pub fn peer_run(&self) -> Incarnation {
        self.peer_hello.incarnation
    }

    pub fn peer_hello(&self) -> PeerHello {
        self.peer_hello
    }

    /// The history and the members in the other side's Hello. `None` if it had no room for them.
    pub fn peer_standing(&self) -> Option<&Standing> {
        self.peer_standing.as_ref()
    }

    /// The history and the members in this side's Hello.
    pub fn own_standing(&self) -> &Standing {
        &self.own_standing
    }

    pub fn role(&self) -> Role {
        self.role
    }

    /// Whether the link carries traffic in both directions: this side has dialled, and the other
    /// side has begun to send pings or messages.
    pub fn is_shared(&self) -> bool {
        self.is_shared
    }

    /// Whether a ping was answered since the last call.
    pub fn take_pong(&mut self) -> bool {
        std::mem::take(&mut self.has_pong)
    }

    pub fn receive(&mut self, bytes: &[u8], out: &mut Vec<LinkEvent>) {
        if self.phase == Phase::Closed {
            return;
        }
        self.reader.push(bytes);
        loop {
            let step = match self.reader.pop() {
                Ok(Some(frame)) => self.take(&frame),
                Ok(None) => return,
                Err(error) => Err(self.garbage(error)),
            };
            match step {
                Ok(event) => out.push(event),
                Err(error) => {
                    self.phase = Phase::Closed;
                    out.push(LinkEvent::Closed(error));
                    return;
                }
            }
        }
    }

    /// Queues a message for [`Link::take_output`].
    pub fn send(&mut self, message: &Message) -> Result<(), SendError> {
        if self.peer().is_none() {
            return Err(SendError::NotOpen);
        }
        if self.protocol < protocol_of(message) {
            return Err(SendError::TooOld);
        }
        if codec::frame_len(message) > self.frame_max {
            return Err(SendError::TooLarge);
        }
        codec::encode_frame(message, &mut self.output);
        Ok(())
    }

    /// Sends a ping. Does nothing before the link is open.
    pub fn ping(&mut self) {
        if self.peer().is_some() {
            write_frame(Kind::Ping, &mut self.output, |_| {});
        }
    }

    /// Sends a pong that no ping has asked for. Does nothing before the link is open.
    pub fn pong(&mut self) {
        if self.peer().is_some() {
            write_frame(Kind::Pong, &mut self.output, |_| {});
        }
    }

    /// The number of bytes that [`Link::take_output`] would return. The owner uses it to bound its queue.
    pub fn output_len(&self) -> usize {
        self.output.len()
    }

    /// Takes the bytes that must be written to the socket.
    pub fn take_output(&mut self) -> BytesMut {
        self.output.split()
    }

    /// Ends the link, and tells the other side the reason. No event follows.
    pub fn refuse(&mut self, why: Refusal) {
        if self.phase != Phase::Closed {
            self.phase = Phase::Closed;
            put_refusal(why, &mut self.output);
        }
    }

    /// Answers [`LinkEvent::Inquired`], and ends the link.
    pub fn tell_roster(&mut self, roster: &MemberList) {
        self.phase = Phase::Closed;
        roster.write(&mut self.output);
    }

    /// After [`LinkEvent::Inquired`]: the payload of the Inquire, if it had one.
    pub fn question(&self) -> Option<Question> {
        self.question
    }

    /// Sends the list of members in answer to a [`Link::question`], and closes the link.
    pub fn tell_listing(&mut self, listing: &Listing) {
        self.phase = Phase::Closed;
        put_listing(listing, &mut self.output);
    }

    fn greet(&mut self, to: MemberId) {
        let local = &self.local;
        write_frame(Kind::Hello, &mut self.output, |out| {
            let end = out.len() - HEADER + self.frame_max.min(GREETING_BYTES_MAX);
            out.put_u16_le(PROTOCOLS.0);
            out.put_u16_le(PROTOCOLS.1);
            out.put_u64_le(local.cluster.0);
            out.put_u64_le(local.member.0);
            out.put_u64_le(to.0);
            out.put_u64_le(local.hello.incarnation.0);
            codec::put_position(local.hello.last, out);
            out.put_u64_le(local.hello.birth);
            put_texts(&local.urls, out);
            standing::put(&self.own_standing, end.saturating_sub(out.len()), out);
        });
    }

    fn take(&mut self, frame: &Frame) -> Result<LinkEvent, LinkError> {
        match (frame.kind, self.phase) {
            (Kind::Refuse, _) => Err(LinkError::RefusedBy(take_refusal(frame)?)),
            (Kind::Hello, Phase::Greeting) => self.meet(Greeting::read(frame)?),
            (Kind::Inquire, Phase::Greeting) if self.role == Role::Acceptor => {
                self.question = Question::read(frame);
                Ok(LinkEvent::Inquired)
            }
            (Kind::Ping | Kind::Pong, Phase::Open(_)) => self.alive(frame),
            (_, Phase::Open(peer)) if frame.kind != Kind::Hello => {
                let message = codec::decode(frame)?;
                if let Message::Raft(raft) = &message {
                    self.check_address(raft, peer)?;
                }
                self.is_shared = self.role == Role::Dialer;
                Ok(LinkEvent::Message(message))
            }
            (kind, _) => Err(LinkError::OutOfOrder(kind)),
        }
    }

    fn alive(&mut self, frame: &Frame) -> Result<LinkEvent, LinkError> {
        Fields::of(frame).end()?;
        if frame.kind == Kind::Ping {
            self.is_shared = self.role == Role::Dialer;
            write_frame(Kind::Pong, &mut self.output, |_| {});
        }
        self.has_pong |= frame.kind == Kind::Pong;
        Ok(LinkEvent::Alive)
    }

    fn meet(&mut self, greeting: Greeting) -> Result<LinkEvent, LinkError> {
        if let Some(why) = self.objection(&greeting) {
            put_refusal(why, &mut self.output);
            return Err(LinkError::Refused { why, cluster: greeting.cluster, peer: greeting.from });
        }
        if self.role == Role::Acceptor {
            self.greet(greeting.from);
        }
        self.phase = Phase::Open(greeting.from);
        (self.met, self.peer_hello) = (Some(greeting.from), greeting.hello);
        self.protocol = greeting.newest.min(PROTOCOLS.1);
        self.reader.set_max(self.frame_max);
        let Greeting { from: peer, hello, urls, standing, .. } = greeting;
        self.peer_standing = standing;
        Ok(LinkEvent::Opened { peer, hello, urls })
    }

    fn objection(&self, greeting: &Greeting) -> Option<Refusal> {
        let (oldest, newest) = PROTOCOLS;
        if greeting.oldest > newest || greeting.newest < oldest {
            return Some(Refusal::Protocol(oldest, newest));
        }
        if greeting.cluster != self.local.cluster {
            return Some(Refusal::Cluster(self.local.cluster));
        }
        if greeting.from == self.local.member {
            return Some(Refusal::SameMemberId);
        }
        if greeting.to != self.local.member && greeting.to != MemberId::default() {
            return Some(Refusal::Member(self.local.member));
        }
        let expected = self.expect.unwrap_or(greeting.from);
        // In a Hello, the receiver 0 means any member. So no member may have the id 0.
        if greeting.from != expected || greeting.from == MemberId::default() {
            return Some(Refusal::Unknown);
        }
        None
    }

    /// Checks sender and receiver of a Raft message, because Raft trusts `from`. The sender must be
    /// the peer, with one exception: a follower forwards a leadership transfer to the leader in the
    /// name of the member that shall lead.
    fn check_address(&self, raft: &RaftMessage, peer: MemberId) -> Result<(), LinkError> {
        let from_peer = raft.from == peer || raft.kind == RaftKind::TransferLeader;
        if raft.to == self.local.member && from_peer {
            Ok(())
        } else {
            Err(LinkError::Misaddressed { from: raft.from, to: raft.to })
        }
    }

    /// Handles bytes that are not valid frames. An HTTP client gets a readable answer.
    fn garbage(&mut self, error: FrameError) -> LinkError {
        let greeting = self.phase == Phase::Greeting && self.role == Role::Acceptor;
        if let FrameError::NotPeer(Seen::Http(_)) = error
            && greeting
        {
            let text = "this port speaks Holdfast's peer protocol, not HTTP: members of etcd \
                        cannot join, and clients belong on the client URL\n";
            let head = format!(
                "HTTP/1.1 400 Bad Request\r\ncontent-type: text/plain\r\ncontent-length: {}\r\n\
                 connection: close\r\n\r\n",
                text.len()
            );
            self.output.put_slice(head.as_bytes());
            self.output.put_slice(text.as_bytes());
        }
        LinkError::Frame(error)
    }
}

/// The oldest protocol version that supports this message.
fn protocol_of(message: &Message) -> u16 {
    match message {
        Message::Health(HealthNote::SavesVote { .. }) => 12,
        Message::Distance(_) => 13,
        Message::Raft(raft) if raft.kind == RaftKind::Durable => 13,
        Message::LeaseAsk(ask) if ask.term.0 != 0 => 13,
        _ => PROTOCOLS.0,
    }
}

impl From<FrameError> for LinkError {
    fn from(error: FrameError) -> LinkError {
        LinkError::Frame(error)
    }
}

pub(super) struct Greeting {
    oldest: u16,
    newest: u16,
    pub cluster: ClusterId,
    from: MemberId,
    pub to: MemberId,
    hello: PeerHello,
    pub urls: Vec<String>,
    standing: Option<Standing>,
}

impl Greeting {
    /// Reads a Hello. Later protocols may append fields, so further bytes are not an error.
    pub(super) fn read(frame: &Frame) -> Result<Greeting, FrameError> {
        let mut fields = Fields::of(frame);
        let (oldest, newest) = (fields.u16()?, fields.u16()?);
        Ok(Greeting {
            oldest,
            newest,
            cluster: ClusterId(fields.u64()?),
            from: MemberId(fields.u64()?),
            to: MemberId(fields.u64()?),
            hello: PeerHello {
                incarnation: Incarnation(fields.u64()?),
                last: fields.position()?,
                birth: fields.u64()?,
                checks_terms: true,
                knows_raise: newest >= 12,
            },
            urls: take_texts(&mut fields)?,
            standing: standing::take(&mut fields),
        })
    }
}

fn put_refusal(why: Refusal, out: &mut BytesMut) {
    let (code, first, second) = match why {
        Refusal::Cluster(cluster) => (1, cluster.0, 0),
        Refusal::Member(member) => (2, member.0, 0),
        Refusal::Protocol(oldest, newest) => (3, u64::from(oldest), u64::from(newest)),
        Refusal::Unknown => (4, 0, 0),
        Refusal::SameMemberId => (5, 0, 0),
        Refusal::Stopping => (6, 0, 0),
        Refusal::Removed => (7, 0, 0),
        Refusal::OtherBirth => (8, 0, 0),
        Refusal::OtherHistory => (9, 0, 0),
        Refusal::Twin { is_proven } => (10, is_proven.into(), 0),
    };
    write_frame(Kind::Refuse, out, |out| {
        out.put_u16_le(code);
        out.put_u64_le(first);
        out.put_u64_le(second);
    });
}

fn take_refusal(frame: &Frame) -> Result<Refusal, FrameError> {
    let mut fields = Fields::of(frame);
    let (code, first, second) = (fields.u16()?, fields.u64()?, fields.u64()?);
    Ok(match code {
        1 => Refusal::Cluster(ClusterId(first)),
        2 => Refusal::Member(MemberId(first)),
        3 => Refusal::Protocol(first as u16, second as u16),
        4 => Refusal::Unknown,
        5 => Refusal::SameMemberId,
        6 => Refusal::Stopping,
        7 => Refusal::Removed,
        8 => Refusal::OtherBirth,
        9 => Refusal::OtherHistory,
        10 => Refusal::Twin { is_proven: first != 0 },
        _ => return Err(fields.bad("reason")),
    })
}

#[cfg(test)]
mod tests;
