//! A6: a login succeeds exactly if the password is right. A7 checks the token that it returns.
//!
//! The log contains only hashes of passwords. So the checker takes the passwords from the clients'
//! requests. A password counts from the command that sets it.
//!
//! Worked example: `u1` has the password `x` since command 40, and `y` since command 44. A login
//! with `x` is sent after command 42. If it is answered after command 43, it must succeed. If it is
//! answered after command 45, both answers are right.

use std::collections::BTreeMap;
use std::iter::once;

use holdfast_core::api::auth::{AuthOp, AuthQuery, Secret};
use holdfast_core::api::query::Query;
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::Op;
use holdfast_core::id::RequestId;

use crate::clients::history::{Outcome, Record};
use crate::laws::{Checker, Scene, Seen, Verdict};

#[derive(Default)]
pub(in crate::laws) struct Logins {
    /// The passwords of each user, each with the number of commands after which it was set.
    passwords: BTreeMap<String, Vec<(usize, Password)>>,
}

#[derive(Clone, PartialEq, Eq)]
enum Password {
    /// There is no such user, or the user has no password.
    None,
    /// The user can log in with this password.
    Known(Secret),
    /// The password was set before this run.
    Unknown,
}

impl Checker for Logins {
    const ID: &'static str = "A6";

    fn see(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) -> Verdict {
        match seen {
            Seen::Committed { id, op: Op::Auth(op), step, .. } if scene.is_done(*step) => {
                self.follow(scene, *id, op, step + 1);
                Ok(())
            }
            Seen::Returned { op } => {
                let record = scene.history.record(*op);
                let Query::Auth(AuthQuery::Authenticate { name, password }) = &record.query else {
                    return Ok(());
                };
                self.check_login(scene, record, name, password)
                    .map_err(|what| format!("request {} of client {}: {what}", op.0, record.client))
            }
            _ => Ok(()),
        }
    }
}

impl Logins {
    /// Follows the commands that change passwords.
    fn follow(&mut self, scene: &Scene<'_>, id: RequestId, op: &AuthOp, steps: usize) {
        let name = match op {
            AuthOp::UserAdd { name, .. }
            | AuthOp::UserChangePassword { name, .. }
            | AuthOp::UserDelete { name } => name,
            _ => return,
        };
        let asked = scene.requests.ops.get(&id).map(|op| &scene.history.record(*op).query);
        let password = match asked {
            None if !matches!(op, AuthOp::UserDelete { .. }) => Password::Unknown,
            Some(Query::Auth(
                AuthQuery::UserAdd { password, .. }
                | AuthQuery::UserChangePassword { password, .. },
            )) => Password::Known(password.clone()),
            _ => Password::None,
        };
        self.passwords.entry(name.clone()).or_default().push((steps, password));
    }

    /// The password of a user after `steps` commands, and all later ones.
    fn since(&self, steps: usize, name: &str) -> impl Iterator<Item = &Password> {
        let all = self.passwords.get(name).map_or(&[][..], Vec::as_slice);
        let later = all.partition_point(|(since, _)| *since <= steps);
        let then = later.checked_sub(1).map_or(&Password::None, |last| &all[last].1);
        once(then).chain(all[later..].iter().map(|(_, password)| password))
    }

    fn check_login(
        &self,
        scene: &Scene<'_>,
        record: &Record,
        name: &str,
        password: &Secret,
    ) -> Verdict {
        let is_right = |had: &Password| matches!(had, Password::Known(had) if had == password);
        let may_be_right = |had: &Password| is_right(had) || *had == Password::Unknown;
        match &record.outcome {
            Outcome::Answered(_) => {
                scene.compared();
                if !self.since(record.steps_before, name).any(may_be_right) {
                    return Err(format!("{name} logs in with a password that is not theirs"));
                }
            }
            Outcome::Rejected(Rejection::AuthFailed) => {
                scene.compared();
                if self.since(record.steps_before, name).all(is_right) {
                    return Err(format!("{name} is refused with the right password"));
                }
            }
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::api::auth::AuthReply;
    use holdfast_core::api::query::AnswerBody;
    use holdfast_core::api::request::Identity;
    use holdfast_core::id::{Incarnation, MemberId, Position, Revision};

    use super::*;
    use crate::laws::trial::{Trial, answered};

    /// The checker's verdict on a login of `u`, whose password changes from `x` to `y`. With
    /// `early`, the login is sent before the change. With `right`, the member accepts it.
    fn verdict(password: &str, early: bool, right: bool) -> Verdict {
        let (mut trial, mut checker) = (Trial::default(), Logins::default());
        let name = || "u".to_owned();
        let mut sequence = 0;
        let mut set = |trial: &mut Trial, query: AuthQuery, op: AuthOp| {
            sequence += 1;
            let id = RequestId { member: MemberId(1), incarnation: Incarnation(1), sequence };
            let asked = trial.ask(Query::Auth(query));
            trial.requests.ops.insert(id, asked);
            let op = Op::Auth(op);
            let step = trial.commit(op.clone());
            let (who, at) = (&Identity::SYSTEM, Position::new(1, 1));
            trial.see(&mut checker, &Seen::Committed { id, who, op: &op, step, at })
        };
        let hash = Secret::from("hash");
        let add = AuthOp::UserAdd { name: name(), password: hash.clone(), no_password: false };
        let change = AuthOp::UserChangePassword { name: name(), password: Some(hash) };
        let login =
            Query::Auth(AuthQuery::Authenticate { name: name(), password: password.into() });
        set(&mut trial, AuthQuery::UserAdd { name: name(), password: "x".into() }, add)?;
        let asked = early.then(|| trial.ask(login.clone()));
        let query = AuthQuery::UserChangePassword { name: name(), password: "y".into() };
        set(&mut trial, query, change)?;
        let asked = asked.unwrap_or_else(|| trial.ask(login));
        let reply = AuthReply::Authenticated { token: "t".into(), revision: 1 };
        let outcome = match right {
            true => answered(Revision(1), AnswerBody::Auth(reply)),
            false => Outcome::Rejected(Rejection::AuthFailed),
        };
        trial.answer(asked, outcome);
        trial.see(&mut checker, &Seen::Returned { op: asked })
    }

    #[test]
    fn a_login_is_judged_by_any_password_valid_between_request_and_answer() {
        for (password, early, right, fine) in [
            ("y", false, true, true),
            ("y", false, false, false),
            ("x", false, true, false),
            ("x", false, false, true),
            ("x", true, true, true),
            ("x", true, false, true),
            ("y", true, true, true),
            ("z", true, true, false),
            ("z", true, false, true),
        ] {
            let verdict = verdict(password, early, right);
            assert_eq!(verdict.is_ok(), fine, "{password} {early} {right}: {verdict:?}");
        }
    }
}
