//! Records the calls of one connection.
//!
//! A call with one answer is one operation. Each message of a stream is an operation of its own.

use std::collections::BTreeMap;

use holdfast_net::call::Method;
use holdfast_net::http2::tap::{CallPart, Content, Side};
use holdfast_report::Outcome;
use percent_encoding::percent_decode;

use super::{describe, world};

pub(super) struct Calls {
    process: usize,
    member: usize,
    /// The open calls by stream id. A unary call that awaits its answer also has the number of its
    /// operation.
    open: BTreeMap<u32, (Method, Option<usize>)>,
}

impl Calls {
    pub(super) fn new(process: usize, member: usize) -> Calls {
        Calls { process, member, open: BTreeMap::new() }
    }

    pub(super) fn see(&mut self, from: Side, CallPart { stream, method, content }: CallPart) {
        match content {
            Content::Data(messages) => {
                messages.iter().for_each(|message| self.message(from, stream, method, message));
            }
            Content::End { error } if error.is_empty() => self.end(stream, Outcome::Ok, "ends"),
            Content::End { error } => {
                let error = percent_decode(&error).decode_utf8_lossy();
                let is_open = ["timed out", "deadline", "leader changed", "stopped"];
                let is_open = is_open.iter().any(|words| error.contains(words));
                self.end(stream, if is_open { Outcome::Unknown } else { Outcome::Failed }, &error);
            }
            Content::Reset => self.end(stream, Outcome::Unknown, "cancelled"),
        }
    }

    fn message(&mut self, from: Side, stream: u32, method: Method, message: &[u8]) {
        world().record().absorb(message);
        match (from, method.is_stream()) {
            (Side::Client, is_stream) => {
                let outcome = if is_stream { Outcome::Ok } else { Outcome::Unknown };
                let number =
                    self.add(outcome, format!("{method:?} {}", describe::request(method, message)));
                self.open.insert(stream, (method, (!is_stream).then_some(number)));
            }
            (Side::Member, true) => {
                self.add(
                    Outcome::Ok,
                    format!("{method:?} → {}", describe::answer(method, message)),
                );
            }
            (Side::Member, false) => {
                self.end(stream, Outcome::Ok, &describe::answer(method, message))
            }
        }
    }

    fn add(&self, outcome: Outcome, text: String) -> usize {
        world().record().add(
            format!("p{}", self.process),
            format!("m{}", self.member),
            outcome,
            text,
        )
    }

    fn end(&mut self, stream: u32, outcome: Outcome, text: &str) {
        match self.open.remove(&stream) {
            Some((_, Some(number))) => world().record().answer(number, outcome, text),
            Some((method, None)) => _ = self.add(outcome, format!("{method:?} → {text}")),
            None => {}
        }
    }

    pub(super) fn close(mut self) {
        while let Some(stream) = self.open.keys().next().copied() {
            self.end(stream, Outcome::Unknown, "the connection has ended");
        }
    }
}
