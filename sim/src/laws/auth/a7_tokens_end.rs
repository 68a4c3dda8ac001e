//! A7: every edge accepts a token exactly as long as the token is valid, for calls and for watches.
//!
//! A token ends
//!  - when its user is deleted or gets another password,
//!  - when authentication is disabled,
//!  - when the member restarts or installs another member's snapshot,
//!  - when nobody has used the token on the member for the tokens' time to live. Each member
//!    measures this time with its own clock.
//!
//! A token does not end when its user loses permissions. A1, A4 and A5 check permissions.
//!
//! A member keeps a limited number of tokens, and an edge on its own thread forgets all tokens if
//! it misses too many changes. So the checker requires acceptance only if no other token has
//! changed since the member issued this token, or since the same edge last accepted it. A use
//! at one edge prolongs the token at all edges of the member.
//!
//! Worked example: command 40 issues a token for `u1`, and command 44 changes the password of `u1`.
//! A call with the token reaches m2, which has applied 45 commands, so m2 must refuse it. Another
//! call reaches m3, which has applied 42 commands, and 46 when it answers. Both answers are right.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_core::api::auth::{AuthOp, AuthQuery};
use holdfast_core::api::query::Query;
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::Op;
use holdfast_core::id::{Index, Term};
use holdfast_core::node::fact::Fact;

use crate::clients::history::{OpId, Outcome};
use crate::clients::workload::watch::{Notice, WatcherId};
use crate::config::TOKEN_TTL;
use crate::hardware::clock::{Moment, RATE_TRUE};
use crate::laws::possible_states::{Newest, PossibleStates};
use crate::laws::{Checker, Scene, Seen, Terms, Verdict};

/// Identifies a token by the command that issued it, as an index into the model's steps.
type TokenId = usize;

/// What the log says about a token.
struct Token {
    user: String,
    /// The entry that issued it.
    entry: Index,
    /// The command that ended it, if any.
    ended: Option<usize>,
}

/// Which tokens a member has forgotten, because it restarted or installed a snapshot.
#[derive(Clone, Copy, Default)]
struct Memory {
    /// Counts the member's restarts and installed snapshots.
    life: u64,
    /// The last restart or snapshot ended the tokens of all entries up to this one.
    forgotten: Index,
}

/// The latest time at which a token may have been used on a member.
#[derive(Clone, Copy, Default)]
struct Lately {
    /// The number of uses whose end is unknown.
    open: u32,
    /// The end of the last finished use, or the time at which the member learnt of the token.
    until: Moment,
}

/// A moment at which a member knew a token, because it issued or accepted it.
#[derive(Clone, Copy)]
struct Known {
    member: usize,
    life: u64,
    asked: Moment,
    /// The number of commands that the member had applied then.
    steps: usize,
}

/// A call or a watch with a token.
struct Use {
    token: TokenId,
    member: usize,
    /// The edge that gets the request, if it is known.
    edge: Option<usize>,
    asked: Moment,
    /// The number of commands that the member had applied when the request was sent.
    steps: usize,
    span: PossibleStates,
    memory: Memory,
    /// When the token's previous use on this member ended. `None` if another use was still open.
    idle_since: Option<Moment>,
}

#[derive(Default)]
pub(in crate::laws) struct TokensEnd {
    newest: Newest,
    tokens: BTreeMap<TokenId, Token>,
    /// The commands that have issued or ended tokens, in order.
    changes: Vec<usize>,
    memories: BTreeMap<usize, Memory>,
    /// The terms of the entries at which members have published a state.
    published: BTreeMap<Index, Term>,
    lately: BTreeMap<(usize, TokenId), Lately>,
    calls: BTreeMap<OpId, Use>,
    watches: BTreeMap<WatcherId, Use>,
    /// The logins that have no answer yet.
    logins: BTreeMap<OpId, Known>,
    given: BTreeMap<TokenId, Known>,
    /// The last use that each edge has accepted.
    taken: BTreeMap<(usize, usize, TokenId), Known>,
}

impl Checker for TokensEnd {
    const ID: &'static str = "A7";

    fn see(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) -> Verdict {
        if !scene.swarm.work.users {
            return Ok(());
        }
        self.follow_member(scene, seen);
        let open = self.calls.values_mut().chain(self.watches.values_mut());
        self.newest.see(seen, open.map(|one| &mut one.span));
        match seen {
            Seen::Committed { op: Op::Auth(op), step, at, .. } if scene.is_done(*step) => {
                self.follow_log(scene, op, *step, at.index);
            }
            Seen::Asked { op } => {
                let record = scene.history.record(*op);
                if matches!(record.query, Query::Auth(AuthQuery::Authenticate { .. })) {
                    let (member, life) = (record.member, self.memory(record.member).life);
                    let steps = Newest::steps(scene, self.newest.of(member));
                    self.logins.insert(*op, Known { member, life, asked: scene.now, steps });
                } else if let Some(given) = record.login
                    && let Some(token) = scene.requests.steps.get(&given)
                {
                    let begun = self.begin(scene, *token, record.member, op.0);
                    self.calls.insert(*op, begun);
                }
            }
            Seen::Returned { op } => {
                self.give(scene, *op);
                let Some(begun) = self.calls.remove(op) else { return Ok(()) };
                let record = scene.history.record(*op);
                let is_in_log = scene.requests.steps.contains_key(op);
                let taken = match &record.outcome {
                    Outcome::Rejected(Rejection::InvalidAuthToken) => Some(false),
                    Outcome::Answered(_) => Some(true),
                    _ => is_in_log.then_some(true),
                };
                if matches!(record.outcome, Outcome::Answered(_) | Outcome::Rejected(_)) {
                    self.end(scene, &begun);
                }
                // A refused multi-step call proves nothing: its token may end midway.
                let taken = taken.filter(|taken| *taken || !record.multi_step);
                return self
                    .check_token(scene, &begun, taken)
                    .map_err(|what| format!("request {} ({:?}): {what}", op.0, record.query));
            }
            Seen::WatchAsked { spec, stream, member, login, .. } => {
                self.watches.remove(&spec.id); // the watcher's old stream has ended
                let token = login.and_then(|login| scene.requests.steps.get(&login));
                if let Some(token) = token {
                    let begun = self.begin(scene, *token, *member, spec.id.0 + *stream as usize);
                    self.watches.insert(spec.id, begun);
                }
            }
            Seen::Noticed {
                spec,
                notice: notice @ (Notice::Created { .. } | Notice::Refused(_)),
            } => {
                let Some(begun) = self.watches.remove(&spec.id) else { return Ok(()) };
                let refusal = Rejection::InvalidAuthToken.text();
                let refused = matches!(notice, Notice::Refused(why) if why.ends_with(refusal));
                self.end(scene, &begun);
                return self
                    .check_token(scene, &begun, Some(!refused))
                    .map_err(|what| format!("watcher {:?}: {what}", spec.id));
            }
            _ => {}
        }
        Ok(())
    }
}

impl TokensEnd {
    /// Follows the commands that issue or end tokens.
    fn follow_log(&mut self, scene: &Scene<'_>, op: &AuthOp, step: usize, entry: Index) {
        let ends: Box<dyn Fn(&Token) -> bool> = match op {
            AuthOp::Authenticate { user, .. } => {
                let user = user.clone();
                self.tokens.insert(step, Token { user, entry, ended: None });
                self.changes.push(step);
                return;
            }
            AuthOp::UserDelete { name } | AuthOp::UserChangePassword { name, .. } => {
                Box::new(move |token| token.user == *name)
            }
            AuthOp::Disable if scene.model.users_after(step).enabled() => Box::new(|_| true),
            _ => return,
        };
        self.changes.push(step);
        for token in self.tokens.values_mut().filter(|token| ends(token)) {
            token.ended.get_or_insert(step);
        }
    }

    /// Follows the tokens that a member learns and forgets.
    fn follow_member(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) {
        match seen {
            Seen::Booted { member, terms, .. } => {
                let had = self.newest.of(*member);
                self.forget(*member, held(*terms, had, self.published.get(&had).copied()));
            }
            Seen::Fact { member, fact: Fact::SnapshotInstalled { at } } => {
                self.forget(*member, at.index);
            }
            Seen::Published { member, view, .. } => {
                self.published.insert(view.mark().applied.index, view.mark().applied.term);
                let before = Newest::steps(scene, self.newest.of(*member));
                let now = Newest::steps(scene, view.mark().applied.index);
                for (token, _) in self.tokens.range(before.min(now)..now) {
                    let lately = self.lately.entry((*member, *token)).or_default();
                    lately.until = scene.now;
                }
            }
            _ => {}
        }
    }

    fn memory(&self, member: usize) -> Memory {
        self.memories.get(&member).copied().unwrap_or_default()
    }

    fn forget(&mut self, member: usize, forgotten: Index) {
        let life = self.memory(member).life + 1;
        self.memories.insert(member, Memory { life, forgotten });
        // A member with an older copy of its disk learns the later tokens again, which restarts their
        // TTL. The checker does not know when that happens, so it treats these tokens as in use for ever.
        for ((of, token), lately) in &mut self.lately {
            lately.open += u32::from(*of == member && self.tokens[token].entry > forgotten);
        }
    }

    /// Handles the end of a login. If it succeeded, the member knows the token.
    fn give(&mut self, scene: &Scene<'_>, op: OpId) {
        let Some(known) = self.logins.remove(&op) else { return };
        let token = scene.requests.steps.get(&op);
        if let (Outcome::Answered(_), Some(token)) = (&scene.history.record(op).outcome, token) {
            self.given.insert(*token, known);
        }
    }

    /// Records that a request begins to use a token. The request's `number` selects the edge.
    fn begin(&mut self, scene: &Scene<'_>, token: TokenId, member: usize, number: usize) -> Use {
        let lately =
            self.lately.entry((member, token)).or_insert(Lately { open: 1, ..Lately::default() });
        let idle_since = (lately.open == 0).then_some(lately.until);
        lately.open += 1;
        let edges = scene.swarm.edges[member];
        let edge = (edges == 1 || scene.swarm.transport.is_none()).then_some(number % edges);
        let memory = self.memory(member);
        let steps = Newest::steps(scene, self.newest.of(member));
        Use {
            token,
            member,
            edge,
            asked: scene.now,
            steps,
            span: self.newest.open(member),
            memory,
            idle_since,
        }
    }

    fn end(&mut self, scene: &Scene<'_>, of: &Use) {
        if let Some(lately) = self.lately.get_mut(&(of.member, of.token)) {
            lately.open -= 1;
            lately.until = scene.now;
        }
    }

    /// Checks the member's decision on a token. `taken` is whether it was accepted, or `None` if unknown.
    fn check_token(&mut self, scene: &Scene<'_>, of: &Use, taken: Option<bool>) -> Verdict {
        let Some(taken) = taken else { return Ok(()) };
        let (first, last) = self.newest.close(scene, of.span).into_inner();
        if !scene.model.users_between(first, last).all(|users| users.enabled()) {
            return Ok(()); // without authentication, members ignore tokens
        }
        let token = &self.tokens[&of.token];
        let reason = if token.ended.is_some_and(|ended| ended < first) {
            Some("the log has ended it")
        } else if token.entry <= of.memory.forgotten {
            Some("it was known to an earlier life of the member")
        } else if of.idle_since.is_some_and(|since| of.asked > since.after(longest(scene))) {
            Some("its time is over")
        } else {
            None
        };
        let (user, member, id) = (&token.user, of.member, of.token);
        if let Some(reason) = reason {
            scene.compared();
            return match taken {
                true => Err(format!("member {member} takes {user}'s token {id}, and {reason}")),
                false => Ok(()),
            };
        }
        if self.memory(member).life != of.memory.life {
            return Ok(());
        }
        let place = of.edge.map(|edge| (member, edge, id));
        let known = [place.and_then(|place| self.taken.get(&place)), self.given.get(&id)];
        if known.into_iter().flatten().any(|known| self.must_take(scene, id, known, of)) {
            scene.compared();
            if !taken {
                return Err(format!(
                    "member {member} refuses {user}'s token {id}, which it knew, and nothing has ended it"
                ));
            }
        }
        if taken {
            self.prolong(scene, of);
        }
        if let Some(place) = place.filter(|_| taken) {
            let (life, asked, steps) = (of.memory.life, of.asked, of.steps);
            self.taken.insert(place, Known { member, life, asked, steps });
        }
        Ok(())
    }

    /// Counts an accepted use for each edge of the member at which the token cannot have expired.
    fn prolong(&mut self, scene: &Scene<'_>, of: &Use) {
        let edges = self.taken.iter_mut().filter(|((.., token), _)| *token == of.token);
        for known in edges.map(|(_, known)| known).chain(self.given.get_mut(&of.token)) {
            if known.member == of.member && scene.now < known.asked.after(scene.shortest(TOKEN_TTL))
            {
                known.asked = known.asked.max(of.asked);
            }
        }
    }

    /// Whether a member that knew a token at `known` must still accept it for the use `of`.
    fn must_take(&self, scene: &Scene<'_>, id: TokenId, known: &Known, of: &Use) -> bool {
        let later = self.changes.iter().rev().take_while(|step| **step >= known.steps);
        (known.member, known.life) == (of.member, of.memory.life)
            && scene.now < known.asked.after(scene.shortest(TOKEN_TTL))
            && later.copied().all(|step| step == id)
    }
}

/// Returns `had`, the last entry that the member had applied, if its log or checkpoint still has
/// it. Otherwise returns the checkpoint's last entry. An older copy of a disk can have an entry of
/// another term at `had`.
fn held(terms: &dyn Terms, had: Index, term: Option<Term>) -> Index {
    let checkpoint = terms.checkpoint();
    let is_in_log = terms.term_at(had).is_some_and(|found| term.is_none_or(|term| term == found));
    if had <= checkpoint || is_in_log { had } else { checkpoint }
}

/// The true time that a token's TTL lasts on the slowest clock.
fn longest(scene: &Scene<'_>) -> Duration {
    TOKEN_TTL * RATE_TRUE as u32 / scene.slowest as u32
}
