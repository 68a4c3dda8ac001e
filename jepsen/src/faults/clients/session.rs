//! One client. It makes one call at a time, and records each in the operation history.
//!
//! The client never repeats a request. After an error, and sometimes without one, it moves to a
//! random member. A call is not recorded if no connection could be made, because nothing was sent.

use std::rc::Rc;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use tonic::Code;

use super::Shared;
use super::wire::Wire;
use crate::dice::Dice;
use crate::faults::history::{Answer, Call, Consistency, Operation, Outcome, Txn};
use crate::faults::observer::Observer;

/// The timeout for a call.
pub(super) const CALL_MAX: Duration = Duration::from_millis(1_500);

/// The timeout for a list of all keys, of which the ledger has hundreds of thousands.
const WHOLE_LIST_MAX: Duration = Duration::from_secs(10);

pub(super) struct Session {
    pub shared: Rc<Shared>,
    pub dice: Dice,
    client: usize,
    member: usize,
    wire: Option<Wire>,
    /// How many unique values and lease ids the client has made.
    made: i64,
}

impl Session {
    pub(super) fn new(shared: Rc<Shared>, client: usize) -> Session {
        let dice = shared.setting.dice.fork(client as u64);
        let member = client % shared.setting.endpoints.addresses.len();
        Session { shared, dice, client, member, wire: None, made: 0 }
    }

    pub(super) fn members(&self) -> usize {
        self.shared.setting.endpoints.addresses.len()
    }

    pub(super) fn now(&self) -> Duration {
        self.shared.setting.observer.now()
    }

    pub(crate) fn is_ending(&self) -> bool {
        self.shared.is_ending.get()
    }

    pub(crate) fn unique_value(&mut self) -> String {
        self.made += 1;
        format!("{}.{}", self.client, self.made)
    }

    pub(crate) fn unique_lease(&mut self) -> i64 {
        self.made += 1;
        (self.made * 100 + self.client as i64) * 1_000 + self.shared.setting.history as i64
    }

    pub(super) fn move_to(&mut self, member: usize) {
        (self.member, self.wire) = (member, None);
    }

    pub(super) fn move_on(&mut self) {
        let member = self.dice.below(self.members() as u64) as usize;
        self.move_to(member);
    }

    /// The connection to the current member. If connecting fails, the client moves to a random member.
    pub(super) async fn wire(&mut self) -> Option<Wire> {
        let setting = &self.shared.setting;
        if self.wire.is_none() {
            let channel = setting.endpoints.connect(self.member).await;
            self.wire = channel.map(|channel| Wire::new(channel, setting.history));
        }
        if self.wire.is_none() {
            self.move_on();
            sleep(Duration::from_millis(50)).await;
        }
        self.wire.clone()
    }

    pub(super) async fn call(&mut self, call: Call) -> Option<Answer> {
        let wire = self.wire().await?;
        let began = self.now();
        let is_whole = matches!(&call, Call::List { prefix, .. } if prefix.is_empty());
        let limit = if is_whole { WHOLE_LIST_MAX } else { CALL_MAX };
        let outcome = match timeout(limit, wire.send(&call)).await {
            Ok(Ok(answer)) => Outcome::Answered(answer),
            // The lease is gone, or the revision is compacted or not reached yet.
            Ok(Err(status)) if matches!(status.code(), Code::NotFound | Code::OutOfRange) => {
                Outcome::Refused(status.message().to_owned())
            }
            Ok(Err(status)) => Outcome::Unknown(status.message().to_owned()),
            Err(_) => Outcome::Unknown(format!("no answer within {limit:?}")),
        };
        let answer =
            if let Outcome::Answered(answer) = &outcome { Some(answer.clone()) } else { None };
        let is_unknown = matches!(outcome, Outcome::Unknown(_));
        self.record(began, call, outcome);
        if is_unknown || self.dice.once_in(100) {
            self.move_on();
        }
        answer
    }

    pub(super) async fn txn(&mut self, txn: Txn) -> Option<Answer> {
        self.call(Call::Txn(txn)).await
    }

    pub(super) async fn list(&mut self, prefix: &str) -> Option<Answer> {
        let consistency = Consistency::Linearizable;
        self.call(Call::List { prefix: prefix.to_owned(), consistency }).await
    }

    /// Records an operation that ends now.
    pub(super) fn record(&self, began: Duration, call: Call, outcome: Outcome) {
        let (client, member, ended) = (self.client, self.member, self.now());
        if let Some(text) = false_refusal(&call, &outcome, &self.shared.setting.observer) {
            let text = format!("m{} at {ended:.3?}: {text}", member + 1);
            self.shared.false_refusal.borrow_mut().get_or_insert(text);
        }
        let operation = Operation { client, member, began, ended, call, outcome };
        self.shared.operations.borrow_mut().push(operation);
    }
}

/// Detects a "compacted" error that no compaction explains. Such an error could hide lost events,
/// because a watcher reacts by listing its keys again.
fn false_refusal(call: &Call, outcome: &Outcome, observer: &Observer) -> Option<String> {
    let Outcome::Refused(reason) = outcome else { return None };
    let needed = match call {
        Call::Watch { from: revision, .. }
        | Call::List { consistency: Consistency::AtRevision(revision), .. } => *revision,
        // The later pages of a list ask for a revision that the operation history does not record.
        _ => 0,
    };
    let is_false = reason.contains("compacted") && !observer.may_be_compacted(needed);
    is_false.then(|| format!("{call:?} is refused ({reason}), and no such compaction was sent"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_compacted_error_is_accepted_only_after_such_a_compaction_was_sent() {
        let (observer, refused) = (Observer::new(1), Outcome::Refused("compacted at r9".into()));
        let is_false = |from| {
            false_refusal(&Call::Watch { prefix: "w/".into(), from }, &refused, &observer).is_some()
        };
        assert!(is_false(5));
        observer.compacts(9);
        assert_eq!([is_false(8), is_false(9)], [false, true]);
    }
}
