//! A bounded queue of messages for an etcd. A full queue drops new messages, and Raft repeats them.
//!
//! Worked example: a turn sends 40 proposals. They wait as one message, and leave in one write.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use holdfast_etcd_peer::raftpb::Message;
use holdfast_etcd_peer::stream::Kind;
use tokio::sync::Notify;
use tokio::time::timeout;

const BYTES_MAX: usize = 64 << 20;
const MESSAGES_MAX: usize = 4096;

/// Messages are batched into one write until it has this many bytes.
const WRITE_BYTES: usize = 256 << 10;

/// The keep-alive interval: a third of the time after which etcd closes a silent stream.
const SIGN_OF_LIFE: Duration = Duration::from_millis(1600);

#[derive(Default)]
pub(super) struct Outbox {
    messages: RefCell<VecDeque<Message>>,
    bytes: Cell<usize>,
    is_closed: Cell<bool>,
    ring: Notify,
}

impl Outbox {
    pub(crate) fn push(&self, message: Message) {
        let (mut messages, bytes) =
            (self.messages.borrow_mut(), self.bytes.get() + weight(&message));
        if messages.len() < MESSAGES_MAX && bytes <= BYTES_MAX {
            self.bytes.set(bytes);
            let alone = match messages.back_mut() {
                Some(last) => last.join(message),
                None => Some(message),
            };
            messages.extend(alone);
            self.ring.notify_one();
        }
    }

    pub(crate) fn clear(&self) {
        while self.pop().is_some() {}
    }

    /// Closes the queue, which ends its stream.
    pub(crate) fn close(&self) {
        self.is_closed.set(true);
        self.clear();
        self.ring.notify_one();
    }

    /// Waits for a message. `None` if the queue is closed.
    pub(crate) async fn next(&self) -> Option<Message> {
        while self.messages.borrow().is_empty() && !self.is_closed.get() {
            self.ring.notified().await;
        }
        self.pop()
    }

    /// Waits for the next bytes of a stream. `None` if the queue is closed.
    pub(crate) async fn next_write(&self, kind: Kind) -> Option<Bytes> {
        let Ok(first) = timeout(SIGN_OF_LIFE, self.next()).await else {
            return Some(kind.sign_of_life());
        };
        let mut out = BytesMut::new();
        kind.write(&first?, &mut out);
        while out.len() < WRITE_BYTES
            && let Some(message) = self.pop()
        {
            kind.write(&message, &mut out);
        }
        Some(out.freeze())
    }

    fn pop(&self) -> Option<Message> {
        self.messages
            .borrow_mut()
            .pop_front()
            .inspect(|it| self.bytes.set(self.bytes.get() - weight(it)))
    }
}

fn weight(message: &Message) -> usize {
    message.entries.iter().map(|entry| entry.data.len() + 64).sum()
}
