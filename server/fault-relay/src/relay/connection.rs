//! Passes the bytes of one connection, as far as the faults of its relay allow that.

use std::collections::VecDeque;
use std::io;
use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use holdfast_net::call::Method;
use holdfast_net::http2::tap::{CallPart, Content, Side, Tap};
use holdfast_net::proto::etcdserverpb::LeaseGrantResponse;
use prost::Message;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{sleep, timeout};

use super::{AtDrop, Hold, Path, Relay};

const READ_BYTES: usize = 16 << 10;

/// A stalled request arrives this long before the bytes behind it. Those may cancel it, and the member
/// would then drop it.
const HEAD_START: Duration = Duration::from_millis(300);

/// The longest TTL of a lease whose expiry a fault waits for.
const TTL_SECONDS_MAX: i64 = 600;

impl Relay {
    /// Forwards bytes both ways, until one side or a fault closes the connection. `see` gets the
    /// forwarded parts of calls.
    pub async fn carry(
        &self,
        client: impl AsyncRead + AsyncWrite,
        member: impl AsyncRead + AsyncWrite,
        see: impl FnMut(Side, CallPart),
    ) {
        self.carry_on(Path::default(), client, member, see).await;
    }

    /// Like [`Relay::carry`], with further facts about the connection in `path`.
    pub async fn carry_on(
        &self,
        path: Path,
        client: impl AsyncRead + AsyncWrite,
        member: impl AsyncRead + AsyncWrite,
        see: impl FnMut(Side, CallPart),
    ) {
        let number = self.lock().add_connection(path.member);
        let open = AtDrop(self, |state| _ = state.connections.remove(&number));
        let ((mut from_client, mut to_client), (mut from_member, mut to_member)) =
            (tokio::io::split(client), tokio::io::split(member));
        let observers = Mutex::new((Tap::default(), see));
        let observers = || observers.lock().unwrap_or_else(PoisonError::into_inner);
        let filter = |from: Side, bytes: &[u8], passed: &mut Vec<u8>| {
            let (tap, see) = &mut *observers();
            tap.push(from, bytes);
            self.filter(number, from, tap, passed, see)
        };
        let requests = async {
            drop(self.pump(number, Side::Client, &mut from_client, &mut to_member, &filter).await);
            // The member may still answer a client that has closed its half.
            std::future::pending().await
        };
        tokio::select! {
            biased;
            () = self.until(|state| !state.connections.contains_key(&number)) => return,
            () = self.until(|state| number <= state.last_dead) => {}
            () = requests => return,
            _ = self.pump(number, Side::Member, &mut from_member, &mut to_client, &filter) => return,
        }
        // TCP would send these bytes again, and get a reset.
        let has_unsent = self.lock().connections.get(&number).is_some_and(|it| it.has_unsent);
        drop(open);
        self.change(|state| state.half_open += 1);
        let _half_open = AtDrop(self, |state| state.half_open -= 1);
        self.until(|state| !state.hides_end_of(number)).await;
        drop((from_member, to_member));
        if !has_unsent && !observers().0.is_idle() {
            drop(timeout(path.probes_after.unwrap_or(Duration::MAX), from_client.read_u8()).await);
        }
    }

    async fn pump(
        &self,
        number: u64,
        side: Side,
        mut from: impl AsyncRead + Unpin,
        mut to: impl AsyncWrite + Unpin,
        filter: impl Fn(Side, &[u8], &mut Vec<u8>) -> ControlFlow<()>,
    ) -> io::Result<()> {
        let mut buffer = vec![0; READ_BYTES];
        let mut withheld = self.withheld.notified();
        let note_unsent = |has_unsent| {
            if let (Side::Client, Some(connection)) =
                (side, self.lock().connections.get_mut(&number))
            {
                connection.has_unsent = has_unsent;
            }
        };
        loop {
            let length = tokio::select! {
                biased;
                read = from.read(&mut buffer) => read.ok().filter(|length| *length > 0),
                () = withheld, if side == Side::Client => Some(0),
            };
            withheld = self.withheld.notified();
            note_unsent(length.is_some_and(|length| length > 0));
            self.until(|state| !state.silences(number, side)).await;
            let mut passed = Vec::new();
            let flow = length.map_or(Break(()), |end| filter(side, &buffer[..end], &mut passed));
            let is_stalled = self.lock().stall.holds(number);
            self.until(|state| !state.stall.holds(number)).await;
            to.write_all(&passed).await?;
            to.flush().await?;
            note_unsent(false);
            if is_stalled && side == Side::Client {
                sleep(HEAD_START).await;
            }
            if flow.is_break() {
                return to.shutdown().await;
            }
        }
    }

    /// Appends the frames from `tap` that no fault holds back. Returns whether the connection
    /// breaks after them.
    fn filter(
        &self,
        number: u64,
        from: Side,
        tap: &mut Tap,
        passed: &mut Vec<u8>,
        mut see: impl FnMut(Side, CallPart),
    ) -> ControlFlow<()> {
        let state = &mut *self.lock();
        let Some(connection) = state.connections.get_mut(&number) else { return Break(()) };
        let starves = from == Side::Member && state.holds.contains(&Hold::Events);
        while let Some(mut frame) = tap.next(from) {
            if starves && let Some(CallPart { method: Method::Watch, content, .. }) = &frame.part {
                let Content::Data(_) = content else { return Break(()) };
                tap.withhold(&frame);
                self.withheld.notify_waiters();
                continue;
            }
            if let Some(CallPart { method, content: Content::Data(messages), stream }) =
                &mut frame.part
            {
                connection.has_watch |= *method == Method::Watch;
                connection.has_stream |= method.is_stream();
                state.has_written |= is_write(*method);
                match method {
                    _ if from == Side::Client => {
                        self.requested.notify_waiters();
                        if state.stall.catches(number, *method, messages, &frame.bytes) {
                            self.changed.notify_waiters();
                        }
                    }
                    // A break would lose the stalled request.
                    _ if state.stall.holds(number) => {}
                    _ if is_write(*method) && is_due(&mut state.loses_answer_after) => {
                        self.lost_answer.notify_one();
                        return Break(());
                    }
                    Method::LeaseGrant => state.ttls.extend(ttl(messages, &frame.bytes)),
                    _ if method.is_stream() => {
                        // For the JSON gateway over HTTP/1, each read from the socket counts as one
                        // message.
                        let count = if *stream == 0 { 1 } else { messages.len() };
                        if let Some(kept) = place_of_break(&mut state.breaks_streams_after, count) {
                            messages.truncate(kept);
                            frame.put_first_messages(kept, passed);
                            frame.part.into_iter().for_each(|part| see(from, part));
                            self.broken_stream.notify_one();
                            return Break(());
                        }
                    }
                    _ => {}
                }
            }
            passed.extend_from_slice(&frame.bytes);
            frame.part.into_iter().for_each(|part| see(from, part));
        }
        if from == Side::Client {
            tap.refund(passed);
        }
        Continue(())
    }
}

/// Counts these messages against the planned breaks. If a break is due, returns how many messages
/// pass before it.
fn place_of_break(breaks: &mut VecDeque<usize>, messages: usize) -> Option<usize> {
    let left = breaks.front_mut()?;
    if *left < messages {
        return breaks.pop_front();
    }
    *left -= messages;
    None
}

/// Counts down, and returns whether the count had reached zero.
fn is_due(countdown: &mut Option<u64>) -> bool {
    std::mem::replace(countdown, countdown.and_then(|left| left.checked_sub(1))) == Some(0)
}

/// Whether the method can change keys or leases.
fn is_write(method: Method) -> bool {
    use Method::*;
    [Put, DeleteRange, Txn, LeaseGrant, LeaseRevoke, Lock, Unlock, Campaign, Proclaim, Resign]
        .contains(&method)
}

/// The TTL in a LeaseGrant response: from its gRPC message, or else from the JSON in `bytes`.
fn ttl(messages: &[Vec<u8>], bytes: &[u8]) -> Option<Duration> {
    let seconds = match messages.first() {
        Some(message) => LeaseGrantResponse::decode(&message[..]).ok()?.ttl,
        None => str::from_utf8(bytes)
            .ok()?
            .split_once(r#""TTL":""#)?
            .1
            .split_once('"')?
            .0
            .parse()
            .ok()?,
    };
    (0..=TTL_SECONDS_MAX).contains(&seconds).then(|| Duration::from_secs(seconds.unsigned_abs()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grants_are_read_from_grpc_and_from_json() {
        let grant = |ttl| [LeaseGrantResponse { ttl, ..Default::default() }.encode_to_vec()];
        assert_eq!(ttl(&grant(6), b""), Some(Duration::from_secs(6)));
        assert_eq!(ttl(&[], br#"{"ID":"7","TTL":"6"}"#), Some(Duration::from_secs(6)));
        assert_eq!(ttl(&grant(TTL_SECONDS_MAX + 1), b""), None);
    }
}
