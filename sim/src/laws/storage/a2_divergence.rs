//! A2: a member reports that the data of the members differ exactly if they do.
//!
//! Members notice this by digests in the log, and by comparing hashes. The checker compares their
//! published states. A member also must not refuse a request because of corrupt data while the
//! states are equal, unless it has had damaged files since the request was sent.

use std::collections::BTreeMap;

use holdfast_core::api::rejection::Rejection;
use holdfast_core::id::{Index, MemberId, Position};
use holdfast_core::node::fact::Fact;
use holdfast_core::store::View;

use crate::clients::history::Outcome;
use crate::hardware::clock::Moment;
use crate::laws::{Checker, Scene, Seen, Verdict};

/// The digests of published states, the first difference, and the first reports of the members.
#[derive(Default)]
pub(in crate::laws) struct Divergence {
    states: BTreeMap<Position, (u32, usize)>,
    differ: Option<Position>,
    said: Option<(usize, MemberId, Index)>,
    /// The first warning from a hash comparison, with the member that logged it.
    warned: Option<(usize, String)>,
    /// When each member's damage was healed; `NEVER` while the damage lasts.
    damaged: BTreeMap<usize, Moment>,
}

/// States are compared at each index that is a multiple of this.
const EVERY: u64 = 32;

impl Checker for Divergence {
    const ID: &'static str = "A2";

    fn see(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) -> Verdict {
        match seen {
            Seen::Fact { member, fact: Fact::Parted { from, at } } => {
                self.said.get_or_insert((*member, *from, *at));
            }
            // A member with damage may warn that it cannot compute a hash, because a hash needs all
            // values.
            Seen::Warned { text, .. } if self.has_damage(scene) && text.contains("cannot be") => {}
            Seen::Warned { member, text } => {
                self.warned.get_or_insert((*member, (*text).to_string()));
            }
            Seen::Published { member, view, .. } => {
                let applied = view.mark().applied;
                if self.differ.is_none() && applied.index.0.is_multiple_of(EVERY) {
                    self.note(scene, *member, *view)?;
                }
            }
            Seen::Damaged { member } => drop(self.damaged.insert(*member, Moment::NEVER)),
            Seen::Healed { member } => drop(self.damaged.insert(*member, scene.now)),
            Seen::Returned { op } => {
                let record = scene.history.record(*op);
                let had_damage =
                    self.damaged.get(&record.member).is_some_and(|until| *until >= record.invoked);
                let is_refused = record.outcome == Outcome::Rejected(Rejection::Corrupt);
                if is_refused && self.differ.is_none() && !had_damage {
                    return Err(format!("{:?} was refused as if data were lost", record.query));
                }
            }
            Seen::Settled => {
                scene.compared();
                return self.check_warnings();
            }
            _ => {}
        }
        Ok(())
    }
}

impl Divergence {
    /// Whether any member has had damage within the last request timeout, which a hash comparison
    /// may take.
    fn has_damage(&self, scene: &Scene<'_>) -> bool {
        let timeout = scene.swarm.limits.request_timeout;
        self.damaged.values().any(|until| *until >= scene.now || scene.now.since(*until) < timeout)
    }

    fn note(&mut self, scene: &Scene<'_>, member: usize, view: &dyn View) -> Verdict {
        let applied = view.mark().applied;
        let digest = scene.digest(view)?;
        let (first, _) = *self.states.entry(applied).or_insert((digest, member));
        if first != digest {
            self.differ = Some(applied);
        }
        Ok(())
    }

    fn check_warnings(&self) -> Verdict {
        if let (Some((member, text)), None) = (&self.warned, self.differ) {
            return Err(format!("member {member} warns, and all states were equal: {text}"));
        }
        match (self.said, self.differ) {
            (Some((member, from, at)), None) => Err(format!(
                "member {member} says that its data parted from {from}'s at entry {at}, and all \
                 states were equal"
            )),
            (None, Some(at)) => {
                Err(format!("the states after {at} differ, and nobody has said so"))
            }
            _ => Ok(()),
        }
    }
}
