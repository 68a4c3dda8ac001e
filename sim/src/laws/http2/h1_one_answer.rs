//! H1: each HTTP/2 call gets exactly one answer or error, on its own stream, in gRPC's form.
//!
//! This form is headers, whole messages, and trailers with a status. A successful unary call has
//! exactly one message. No status can follow a partial message, so a deadline or a damaged value
//! within a message resets the stream instead. H3 checks that each call gets an answer at all.

use std::collections::BTreeMap;

use crate::clients::http2::{Kind, Note};
use crate::clients::wire::frame;
use crate::clients::wire::frame::Frame;
use crate::clients::wire::hpack::Field;
use crate::hardware::clock::Moment;
use crate::laws::{Checker, Scene, Seen, Verdict};

#[derive(Default)]
pub(in crate::laws) struct OneAnswer {
    /// The streams of each connection, with the parts of their answers that have arrived.
    connections: BTreeMap<u64, BTreeMap<u32, Stream>>,
    /// When each member's disk damage was healed; `NEVER` while the damage lasts.
    healed: BTreeMap<usize, Moment>,
}

struct Stream {
    kind: Kind,
    opened: Moment,
    /// The earliest true time at which the call's deadline can pass on the member's clock.
    deadline: Moment,
    /// The client has cancelled the call.
    given_up: bool,
    head: bool,
    over: bool,
    bytes: Vec<u8>,
    messages: u64,
}

impl Checker for OneAnswer {
    const ID: &'static str = "H1";

    fn see(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) -> Verdict {
        match seen {
            Seen::Damaged { member } => drop(self.healed.insert(*member, Moment::NEVER)),
            Seen::Healed { member } => drop(self.healed.insert(*member, scene.now)),
            _ => {}
        }
        let Seen::Line { connection, member, note } = seen else { return Ok(()) };
        if **note == Note::Closed {
            self.connections.remove(connection);
            return Ok(());
        }
        let streams = self.connections.entry(*connection).or_default();
        match note {
            Note::Opened(stream, kind) => {
                streams.insert(*stream, Stream::new(*kind, scene.now));
            }
            Note::Timeout(stream, timeout) => {
                let deadline = scene.now.after(scene.shortest(*timeout));
                streams.entry(*stream).and_modify(|stream| stream.deadline = deadline);
            }
            Note::Reset(stream) => {
                if let Some(stream) = streams.get_mut(stream) {
                    stream.given_up = true;
                }
            }
            Note::Heard(
                frame @ (Frame::Headers { stream, .. }
                | Frame::Data { stream, .. }
                | Frame::Reset { stream, .. }),
            ) => {
                let Some(answer) = streams.get_mut(stream) else {
                    return Err(format!("stream {stream} was never opened, and gets {frame:?}"));
                };
                let was_over = answer.over;
                let taken = answer.take(frame, scene.now, self.healed.get(member).copied());
                taken.map_err(|what| format!("stream {stream} of {connection}: {what}"))?;
                if answer.over && !was_over {
                    scene.compared();
                }
            }
            _ => {}
        }
        Ok(())
    }
}

impl Stream {
    fn new(kind: Kind, opened: Moment) -> Stream {
        Stream {
            kind,
            opened,
            deadline: Moment::NEVER,
            given_up: false,
            head: false,
            over: false,
            bytes: Vec::new(),
            messages: 0,
        }
    }

    /// `healed` is the end of the member's last damage, if it has had any.
    fn take(&mut self, frame: &Frame, now: Moment, healed: Option<Moment>) -> Verdict {
        match frame {
            // After the end of an answer, the server may ask the client to stop sending.
            Frame::Reset { reason: 0, .. } if self.over => Ok(()),
            _ if self.over => Err(format!("its answer is over, and then comes {frame:?}")),
            Frame::Reset { reason: frame::REFUSED_STREAM, .. } if !self.head => {
                self.over = true;
                Ok(())
            }
            Frame::Reset { reason: frame::CANCEL, .. }
                if !self.bytes.is_empty() && now >= self.deadline =>
            {
                self.over = true;
                Ok(())
            }
            Frame::Reset { reason: frame::PROTOCOL_ERROR, .. }
                if !self.bytes.is_empty() && healed.is_some_and(|at| at >= self.opened) =>
            {
                self.over = true;
                Ok(())
            }
            Frame::Reset { reason, .. } if !self.given_up => {
                Err(format!("it is reset, and the client has done nothing wrong: {reason}"))
            }
            Frame::Reset { .. } => {
                self.over = true;
                Ok(())
            }
            Frame::Headers { fields, end, .. } => self.headers(fields, *end),
            Frame::Data { end: true, .. } => Err("its answer ends without trailers".into()),
            Frame::Data { bytes, .. } => {
                if !self.head {
                    return Err("a message comes before the head".into());
                }
                self.bytes.extend_from_slice(bytes);
                while frame::take_message(&mut self.bytes)?.is_some() {
                    self.messages += 1;
                }
                if self.kind == Kind::Unary && self.messages > 1 {
                    return Err("a unary call gets a second message".into());
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn headers(&mut self, fields: &[Field], end: bool) -> Verdict {
        let one = |name: &str| {
            let mut all = fields.iter().filter(|(known, _)| known == name).map(|(_, value)| value);
            (all.next().map(String::as_str), all.next().is_some())
        };
        let wrong = |what: &str| Err(format!("{what}: {fields:?}"));
        let pseudo = fields.iter().filter(|(name, _)| name.starts_with(':')).count();
        if !self.head {
            if one(":status") != (Some("200"), false) || pseudo != 1 || fields[0].0 != ":status" {
                return wrong("a head without the status 200");
            }
            if one("content-type") != (Some("application/grpc"), false) {
                return wrong("a head that is not gRPC's");
            }
        } else if pseudo > 0 || !end {
            return wrong("no trailers, and not a head either");
        }
        self.head = true;
        let (status, twice) = one("grpc-status");
        if !end {
            return if status.is_some() { wrong("a status before the end") } else { Ok(()) };
        }
        self.over = true;
        let code = status.and_then(|text| text.parse::<u32>().ok());
        let Some(code) = code.filter(|code| *code <= 16 && !twice) else {
            return wrong("an end without a status");
        };
        if !self.bytes.is_empty() {
            return wrong("trailers follow a part of a message");
        }
        let enough = match self.kind {
            Kind::Unary => self.messages == 1,
            Kind::Pieces => self.messages > 0,
            Kind::Asking | Kind::Lasting => true,
        };
        if code == 0 && !enough {
            return wrong(&format!("the status is OK and there are {} messages", self.messages));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A stream that was opened at time 3, and has received these bytes of a message.
    fn begun(bytes: &[u8]) -> Stream {
        Stream { head: true, bytes: bytes.to_vec(), ..Stream::new(Kind::Unary, Moment(3)) }
    }

    fn allows_reset(mut stream: Stream, reason: u32, healed: Option<Moment>) -> bool {
        stream.take(&Frame::Reset { stream: 1, reason }, Moment(5), healed).is_ok()
    }

    #[test]
    fn a_protocol_error_within_a_message_needs_damage_during_the_call() {
        let reset = |healed| allows_reset(begun(&[0]), frame::PROTOCOL_ERROR, healed);
        let healed = [Some(Moment::NEVER), Some(Moment(3)), Some(Moment(2)), None];
        assert_eq!(healed.map(reset), [true, true, false, false]);
    }

    #[test]
    fn damage_excuses_only_a_reset_with_a_protocol_error_within_a_message() {
        let damaged = Some(Moment::NEVER);
        assert!(!allows_reset(begun(&[]), frame::PROTOCOL_ERROR, damaged));
        assert!(!allows_reset(begun(&[0]), frame::REFUSED_STREAM, damaged));
        assert!(!allows_reset(begun(&[0]), frame::CANCEL, damaged));
    }

    #[test]
    fn a_cancel_within_a_message_needs_a_deadline_that_has_passed() {
        let cancel =
            |deadline| allows_reset(Stream { deadline, ..begun(&[0]) }, frame::CANCEL, None);
        assert_eq!([Moment(5), Moment(6), Moment::NEVER].map(cancel), [true, false, false]);
    }
}
