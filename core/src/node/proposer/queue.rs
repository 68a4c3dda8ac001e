//! Queues admitted commands until they are proposed, encoded as they will be in a log entry.
//!
//! Each command is encoded once, when it arrives. An entry that takes all commands also takes their
//! buffer, so nothing is copied. The total size of the queue is limited.
//!
//! An entry takes all waiting commands, unless it reaches one of the limits in [`crate::limits`]. Puts
//! with `ignore_value` have a further limit, because a checkpoint holds whole entries: with values of the
//! largest size, those of one entry must fit into a sixteenth of the memory budget. An entry that another
//! member has made without this limit stays in memory as a whole until a checkpoint has saved it.
//!
//! Law: `encoded[start..]` has the commands that `waiting` lists, one after the other. The bytes
//! before `start` leave room for an entry's header.
//!
//! Worked example: three puts of 30 bytes arrive. An entry takes the bytes of all three, and the
//! queue is empty. If raft does not accept the entry, the bytes are put back.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::api::rejection::Rejection;
use crate::api::request::{Op, Txn, TxnOp};
use crate::entry::codec;
use crate::entry::codec::ROOM_BYTES;
use crate::entry::command::Command;
use crate::id::RequestId;
use crate::limits::Limits;

/// The most bytes that are preallocated for the buffer.
const AHEAD_BYTES_MAX: usize = 1 << 20;

#[derive(Debug, Default)]
pub(in crate::node) struct Queue {
    waiting: VecDeque<QueuedCommand>,
    encoded: Vec<u8>,
    /// Bytes at the front that are already proposed, or are room for an entry's header.
    start: usize,
    /// Bytes of the commands in the last entry, as an estimate of the next entry's size.
    usual: usize,
}

#[derive(Clone, Copy, Debug)]
pub(in crate::node) struct QueuedCommand {
    pub id: RequestId,
    /// Whether it revokes an expired lease, or notes the remaining time of leases.
    pub is_of_lessor: bool,
    bytes: usize,
    /// The maximum number of puts with `ignore_value` that the command can carry out.
    kept_values: u64,
}

/// The next entry, and what it takes from the queue.
pub(in crate::node) struct Next {
    /// The encoded entry for the log.
    pub entry: Bytes,
    /// The part of the entry that comes from the queue.
    pub commands: Bytes,
    /// Number of commands in that part.
    pub count: usize,
}

impl Queue {
    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.encoded.len().saturating_sub(self.start)
    }

    /// Appends a client's command to the queue.
    ///
    /// # Errors
    /// The command is larger than a request may be, or the queue is full.
    pub(crate) fn admit(&mut self, command: &Command, limits: &Limits) -> Result<(), Rejection> {
        self.begin();
        let before = self.encoded.len();
        let room = limits.queued_bytes_max.saturating_sub(self.bytes());
        let refused = match codec::append_command(command, &mut self.encoded) {
            Some(bytes) if bytes <= limits.command_bytes_max() && bytes <= room => None,
            Some(bytes) if bytes <= limits.command_bytes_max() => Some(Rejection::TooManyRequests),
            _ => Some(Rejection::RequestTooLarge),
        };
        if let Some(rejection) = refused {
            self.encoded.truncate(before);
            return Err(rejection);
        }
        self.note(command, before);
        Ok(())
    }

    /// Adds a command of the member's own. There is no limit, because these commands are small and
    /// few.
    pub(crate) fn push(&mut self, command: &Command) {
        self.begin();
        let before = self.encoded.len();
        codec::append_command(command, &mut self.encoded).expect("no transaction of this member's");
        self.note(command, before);
    }

    /// Makes the next entry from as many queued commands as the limits allow, followed by `more`. A
    /// command that exceeds a limit gets an entry of its own. The entry carries `time`.
    /// [`Queue::proposed`] or [`Queue::refused`] must follow.
    pub(crate) fn next(
        &mut self,
        more: Option<&Command>,
        time: Option<u64>,
        limits: &Limits,
    ) -> Option<Next> {
        let (mut count, mut bytes, mut kept_values) = (0, 0, 0);
        let kept_values_max = limits.entry_kept_values_max();
        for waiting in self.waiting.iter().take(limits.entry_commands_max) {
            kept_values += waiting.kept_values;
            let is_over =
                bytes + waiting.bytes > limits.entry_bytes_max || kept_values > kept_values_max;
            if count > 0 && is_over {
                break;
            }
            count += 1;
            bytes += waiting.bytes;
        }
        if count == 0 {
            return None;
        }
        // The log keeps an entry's buffer for a long time. So a buffer that is less than half full
        // is copied, not handed over. Refused commands can leave such a buffer.
        let is_full = self.encoded.capacity() / 2 <= self.encoded.len();
        let mut entry = match is_full && bytes == self.encoded.len() - ROOM_BYTES {
            true => std::mem::take(&mut self.encoded),
            false => with_room(&self.encoded[self.start..self.start + bytes]),
        };
        let total = count + usize::from(more.is_some());
        if let Some(command) = more {
            codec::append_command(command, &mut entry).expect("no transaction of this member's");
        }
        let behind = entry.len() - ROOM_BYTES;
        let entry = codec::finish_in_room(total as u64, time, entry);
        let start = entry.len() - behind;
        Some(Next { commands: entry.slice(start..start + bytes), entry, count })
    }

    /// The commands of an entry that is not proposed yet.
    pub(crate) fn list(&self, next: &Next) -> Vec<QueuedCommand> {
        self.waiting.iter().take(next.count).copied().collect()
    }

    /// Raft has accepted an entry.
    pub(crate) fn proposed(&mut self, next: &Next) {
        self.waiting.drain(..next.count);
        self.usual = next.commands.len();
        if self.waiting.is_empty() {
            self.encoded = Vec::new();
        } else {
            self.start += next.commands.len();
            if self.start > self.encoded.len() / 2 {
                self.encoded.drain(ROOM_BYTES..self.start);
                self.start = ROOM_BYTES;
            }
        }
    }

    /// Queues again the commands that `keep` selects. `encoded` has all commands, one after the other.
    pub(crate) fn put_back(
        &mut self,
        encoded: &[u8],
        commands: &[QueuedCommand],
        mut keep: impl FnMut(&QueuedCommand) -> bool,
    ) {
        self.begin();
        let mut rest = encoded;
        for command in commands {
            let bytes;
            (bytes, rest) = rest.split_at(command.bytes);
            if keep(command) {
                self.encoded.extend_from_slice(bytes);
                self.waiting.push_back(*command);
            }
        }
    }

    /// Raft has dropped an entry. Its commands stay queued.
    pub(crate) fn refused(&mut self, next: &Next) {
        if self.encoded.is_empty() {
            self.encoded = with_room(&next.commands);
        }
    }

    pub(crate) fn retain(&mut self, mut keep: impl FnMut(&QueuedCommand) -> bool) {
        if self.waiting.iter().all(&mut keep) {
            return;
        }
        let (mut kept, mut from) = (with_room(&[]), self.start);
        let encoded = &self.encoded;
        self.waiting.retain(|waiting| {
            let bytes = &encoded[from..from + waiting.bytes];
            from += waiting.bytes;
            let keep = keep(waiting);
            if keep {
                kept.extend_from_slice(bytes);
            }
            keep
        });
        (self.encoded, self.start) = (kept, ROOM_BYTES);
    }

    fn begin(&mut self) {
        if self.encoded.is_empty() {
            self.encoded.reserve(ROOM_BYTES + (self.usual * 5 / 4).min(AHEAD_BYTES_MAX));
            self.encoded.resize(ROOM_BYTES, 0);
            self.start = ROOM_BYTES;
        }
    }

    fn note(&mut self, command: &Command, before: usize) {
        let is_of_lessor = matches!(command.op, Op::LeaseExpire { .. } | Op::LeaseCheckpoint(_));
        let bytes = self.encoded.len() - before;
        let kept_values = match &command.op {
            Op::Put(put) => u64::from(put.ignore_value),
            Op::Txn(txn) => kept_values(txn),
            _ => 0,
        };
        self.waiting.push_back(QueuedCommand { id: command.id, is_of_lessor, bytes, kept_values });
    }
}

/// Most puts with `ignore_value` that a transaction carries out.
fn kept_values(txn: &Txn) -> u64 {
    let of_op = |op: &TxnOp| match op {
        TxnOp::Put(put) => u64::from(put.ignore_value),
        TxnOp::Txn(inner) => kept_values(inner),
        TxnOp::Range(_) | TxnOp::DeleteRange(_) => 0,
    };
    u64::max(txn.success.iter().map(of_op).sum(), txn.failure.iter().map(of_op).sum())
}

/// A copy of commands, with room for an entry's header before them.
fn with_room(commands: &[u8]) -> Vec<u8> {
    let mut all = Vec::with_capacity(ROOM_BYTES + commands.len());
    all.resize(ROOM_BYTES, 0);
    all.extend_from_slice(commands);
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::request::{Identity, Put};

    fn put(sequence: u64, value_bytes: usize) -> Command {
        let put = Put { key: "k".into(), value: vec![0; value_bytes].into(), ..Put::default() };
        let id = RequestId { sequence, ..RequestId::default() };
        Command::new(id, Identity::default(), Op::Put(put))
    }

    fn take(queue: &mut Queue, limits: &Limits) -> Vec<Command> {
        let next = queue.next(None, None, limits).expect("something waits");
        queue.proposed(&next);
        codec::decode_entry(&next.entry).expect("just encoded")
    }

    #[test]
    fn an_entry_obeys_its_byte_and_command_limits_and_a_large_command_goes_alone() {
        let limits = Limits { entry_bytes_max: 1000, entry_commands_max: 3, ..Limits::default() };
        let mut queue = Queue::default();
        let commands: Vec<_> =
            (1..).zip([10, 10, 10, 10, 5000, 600, 600]).map(|(n, len)| put(n, len)).collect();
        commands.iter().for_each(|command| queue.push(command));
        let (mut counts, mut taken) = (Vec::new(), Vec::new());
        while !queue.is_empty() {
            let entry = take(&mut queue, &limits);
            counts.push(entry.len());
            taken.extend(entry);
        }
        assert_eq!(counts, [3, 1, 1, 1, 1]);
        assert_eq!(taken, commands);
        assert_eq!(queue.bytes(), 0);
    }

    #[test]
    fn an_entry_has_a_limited_number_of_puts_with_ignore_value() {
        let limits =
            Limits { request_bytes_max: 1000, unsaved_bytes_max: 12_000, ..Limits::default() };
        let Op::Put(plain) = put(0, 0).op else { unreachable!("it is a put") };
        let keep = Put { ignore_value: true, ..plain.clone() };
        let txn = |success| Txn { compares: Vec::new(), success, failure: Vec::new() };
        let nested = txn(vec![TxnOp::Txn(Box::new(txn(vec![TxnOp::Put(keep.clone()); 4])))]);
        let mut ops = vec![Op::Put(keep); 7];
        ops.extend([Op::Put(plain.clone()), Op::Txn(nested), Op::Put(plain)]);
        let mut queue = Queue::default();
        ops.into_iter().for_each(|op| queue.push(&Command { op, ..put(1, 0) }));
        let counts = [(); 5].map(|()| take(&mut queue, &limits).len());
        assert_eq!(counts, [3, 3, 2, 1, 1]);
    }

    #[test]
    fn the_commands_of_a_dropped_entry_stay_at_the_front_of_the_queue() {
        let limits = Limits { entry_commands_max: 1, ..Limits::default() };
        let mut queue = Queue::default();
        queue.push(&put(1, 1));
        queue.push(&put(2, 2));
        let before = queue.bytes();
        for limits in [&limits, &Limits::default()] {
            let first = queue.next(None, None, limits).expect("two wait");
            queue.refused(&first);
            assert_eq!(queue.bytes(), before);
            assert_eq!(codec::decode_entry(&first.entry).expect("it is one")[0], put(1, 1));
        }
        assert_eq!(take(&mut queue, &limits), [put(1, 1)]);
        assert_eq!(take(&mut queue, &limits), [put(2, 2)]);
    }

    #[test]
    fn a_refused_or_dropped_command_leaves_the_other_queued_commands_intact() {
        let room = codec::encoded_len(&put(1, 9)) * 3;
        let limits = Limits { request_bytes_max: 100, queued_bytes_max: room, ..Limits::default() };
        let mut queue = Queue::default();
        for sequence in 1..=3 {
            assert_eq!(queue.admit(&put(sequence, 9), &limits), Ok(()));
        }
        assert_eq!(queue.admit(&put(4, 9), &limits), Err(Rejection::TooManyRequests));
        assert_eq!(queue.admit(&put(5, 20_000), &limits), Err(Rejection::RequestTooLarge));
        let own = Limits { entry_commands_max: 1, ..limits };
        assert_eq!(take(&mut queue, &own), [put(1, 9)]);
        queue.retain(|waiting| waiting.id.sequence != 2);
        assert_eq!(queue.bytes(), room / 3);
        queue.push(&put(6, 1));
        assert_eq!(take(&mut queue, &Limits::default()), [put(3, 9), put(6, 1)]);
    }
}
