//! A4: a watcher is created, and gets events, exactly while its user may read the keys.
//!
//! The permissions in the member's state decide, and the refusal names the right reason.
//!
//! A member may lag. So its state may be any that it had between the request and the answer
//! (`laws/possible_states.rs`).
//!
//! An event needs a state that has the event and permits it, and that the member had after the
//! watcher's request. A watcher is ended only after a state that denies its keys or lacks its user.
//! W3 and V5 check that all other watchers go on.
//!
//! Worked example: `u1` asks m2 to watch `k/`. m2 has applied entry 40 then, and entry 44 when it
//! answers. If entry 42 revokes the permission of `u1`, both answers are right. If m2 had already
//! applied entry 42, only a refusal would be right.

use std::collections::{BTreeMap, VecDeque};

use holdfast_core::api::rejection::Rejection;

use crate::clients::workload::watch::{Notice, ReceivedEvent, WatchSpec, WatcherId};
use crate::laws::possible_states::{Newest, PossibleStates};
use crate::laws::{Checker, Scene, Seen, Verdict};
use crate::model::auth::Users;

/// A request to create a watcher.
struct Asked {
    spec: WatchSpec,
    user: Option<String>,
    span: PossibleStates,
}

#[derive(Default)]
pub(in crate::laws) struct WatchRights {
    newest: Newest,
    /// The present stream of each client, with its open requests in order.
    asked: BTreeMap<usize, (u64, VecDeque<Asked>)>,
    /// The last granted request of each watcher.
    created: BTreeMap<WatcherId, Asked>,
}

impl Checker for WatchRights {
    const ID: &'static str = "A4";

    fn see(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) -> Verdict {
        let waiting = self.asked.values_mut().flat_map(|(_, asked)| asked);
        let all = waiting.chain(self.created.values_mut());
        self.newest.see(seen, all.map(|asked| &mut asked.span));
        match seen {
            Seen::WatchAsked { spec, stream, member, user, .. } => {
                let asked = self.asked.entry(spec.id.0).or_default();
                if asked.0 != *stream {
                    *asked = (*stream, VecDeque::new());
                }
                let (spec, user) = ((*spec).clone(), user.map(str::to_owned));
                asked.1.push_back(Asked { spec, user, span: self.newest.open(*member) });
            }
            Seen::Noticed { spec, notice: Notice::Created { .. } } => {
                return self.judged(scene, spec, None);
            }
            Seen::Noticed { spec, notice: Notice::Refused(reason) } => {
                return self.judged(scene, spec, Some(reason));
            }
            Seen::Noticed { spec, notice: Notice::Events(events) } => {
                return self.check_events(scene, spec, events);
            }
            Seen::Noticed { spec, notice: Notice::Denied } => return self.check_end(scene, spec),
            _ => {}
        }
        Ok(())
    }
}

impl WatchRights {
    fn judged(&mut self, scene: &Scene<'_>, spec: &WatchSpec, refusal: Option<&str>) -> Verdict {
        let first = self.asked.get_mut(&spec.id.0).and_then(|(_, asked)| asked.pop_front());
        let Some(asked) = first.filter(|asked| asked.spec == *spec) else {
            return Err(format!("{:?} is judged and was not asked for", spec.id));
        };
        let span = self.newest.close(scene, asked.span);
        let mut states = scene.model.users_between(*span.start(), *span.end());
        let user = asked.user.as_deref();
        // A refused token is left to A7.
        if !refusal.is_some_and(|why| why.ends_with(Rejection::InvalidAuthToken.text())) {
            scene.compared();
        }
        if states.any(|users| is_right(users, user, spec, refusal)) {
            self.created.extend(refusal.is_none().then_some((spec.id, asked)));
            return Ok(());
        }
        let who = user.unwrap_or("nobody");
        let verdict = refusal.unwrap_or("nothing against it");
        Err(format!(
            "{:?} of {who} on {:?} is answered with {verdict:?}, which its member's tables after {span:?} \
             commands never say",
            spec.id, spec.keys
        ))
    }

    fn check_events(
        &self,
        scene: &Scene<'_>,
        spec: &WatchSpec,
        events: &[ReceivedEvent],
    ) -> Verdict {
        let (user, first, last) = self.life_of(scene, spec)?;
        let newest = events.iter().map(|event| event.revision).max().unwrap_or_default();
        let written = scene.model.steps().partition_point(|step| step.revision < newest) + 1;
        let first = first.max(written).min(last);
        if scene.model.users_between(first, last).any(|users| users.may_read(user, &spec.keys)) {
            return Ok(());
        }
        Err(format!(
            "{:?} of {user:?} hears {newest} on {:?}, which no state after {first}..={last} commands permits",
            spec.id, spec.keys
        ))
    }

    fn check_end(&self, scene: &Scene<'_>, spec: &WatchSpec) -> Verdict {
        let (user, first, last) = self.life_of(scene, spec)?;
        scene.compared();
        let denies = |users: &Users| !users.has_user(user) || !users.may_read(user, &spec.keys);
        // An anonymous stream must end as a whole, so that its client logs in.
        if !user.is_empty() && scene.model.users_between(first, last).any(denies) {
            return Ok(());
        }
        Err(format!("{:?} of {user:?} on {:?} is denied without a reason", spec.id, spec.keys))
    }

    /// A watcher's user, and the numbers of commands in its member's oldest and newest state.
    fn life_of(&self, scene: &Scene<'_>, spec: &WatchSpec) -> Result<(&str, usize, usize), String> {
        let asked = self.created.get(&spec.id).ok_or("a watcher lives and was not created")?;
        let (first, last) = self.newest.close(scene, asked.span).into_inner();
        Ok((asked.user.as_deref().unwrap_or_default(), first, last))
    }
}

/// Whether an answer is right in this state. Any refusal of a token counts as right, because the
/// state does not contain tokens.
fn is_right(users: &Users, user: Option<&str>, spec: &WatchSpec, refusal: Option<&str>) -> bool {
    let Some(reason) = refusal else {
        return users.may_read(user.unwrap_or_default(), &spec.keys);
    };
    let is = |rejection: Rejection| reason.ends_with(rejection.text());
    users.enabled()
        && match user {
            None => is(Rejection::UserEmpty),
            Some(user) => {
                is(Rejection::InvalidAuthToken)
                    || is(Rejection::PermissionDenied) && !users.may_read(user, &spec.keys)
            }
        }
}

#[cfg(test)]
mod tests {
    use holdfast_core::api::key_range::KeyRange;

    use super::*;
    use crate::laws::trial::{watch, with_users};

    #[test]
    fn a_watch_must_be_refused_exactly_without_permission_and_for_the_right_reason() {
        let single = |key: &'static str| watch(KeyRange::single(key));
        let (may, may_not) = (single("k/1"), single("x"));
        let denied =
            Some("rpc error: code = PermissionDenied desc = etcdserver: permission denied");
        let nameless = Some("etcdserver: user name is empty");
        let (on, off) = (with_users(true), with_users(false));
        for (model, user, spec, refusal, right) in [
            (&on, Some("u"), &may, None, true),
            (&on, Some("u"), &may, denied, false),
            (&on, Some("u"), &may_not, None, false),
            (&on, Some("u"), &may_not, denied, true),
            (&on, None, &may, None, false),
            (&on, None, &may, nameless, true),
            (&on, Some("u"), &may, nameless, false),
            (&off, None, &may_not, None, true),
            (&off, Some("u"), &may_not, denied, false),
        ] {
            let found = is_right(model.users(), user, spec, refusal);
            assert_eq!(found, right, "{user:?} {:?} {refusal:?}", spec.keys);
        }
    }
}
