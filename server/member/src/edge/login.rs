//! Calls with passwords. The vault (password worker) hashes or compares the password, and the log
//! entry is proposed without it.
//!
//! ```text
//! Authenticate        read index → compare → propose → (sign) → answer
//!   while fenced      compare → answer
//! UserAdd, passwd     hash → propose → answer
//! ```
//!
//! Laws:
//!  1. This file passes passwords only to the vault.
//!  2. The entry of a login names the auth revision that the password was compared at. If the users
//!     have changed when the entry is applied, the password is compared again with the current
//!     hash, until the call's time is over. etcd repeats a login in the same way.
//!  3. The number of jobs in the vault is bounded. More calls are refused.
//!  4. A login that is cancelled after its entry was proposed is still retried as in law 2, if the
//!     password's hash is unchanged. Nobody gets its answer.
//!
//! Worked example: bob's password is right at auth revision 7. A role changes, so the entry is
//! refused as old. bob's hash is still the same, so the login is proposed again for revision 8
//! without another comparison.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use holdfast_core::api::auth::{AuthOp, AuthReply, Secret};
use holdfast_core::api::query::{AnswerBody, Header};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::{Ask, Identity, Op};
use holdfast_core::api::response::{Body, Response};
use holdfast_core::machine;
use holdfast_core::time::Instant;
use holdfast_net::call::StreamId;

use super::access::{Access, Issue};
use super::calls::{Answers, RequestPurpose, Requests};
use super::state::MemberState;
use crate::auth::jwt::Signer;
use crate::auth::vault::{Done, Vault, Work};
use crate::auth::{AuthOptions, Caller, PASSWORD_BYTES_MAX};
use crate::driver::DriverInput;

#[derive(Clone, Debug)]
pub(super) struct Login {
    call: StreamId,
    name: String,
    password: Secret,
    deadline: Instant,
}

impl Login {
    pub(super) fn new(call: StreamId, name: String, password: Secret, deadline: Instant) -> Login {
        // Truncates the password: bcrypt ignores the rest, and a waiting login must not pin a large
        // request.
        let kept = &password.0[..password.0.len().min(2 * PASSWORD_BYTES_MAX)];
        Login { call, name, password: Secret(Bytes::copy_from_slice(kept)), deadline }
    }
}

/// A login whose password was compared.
#[derive(Clone, Debug)]
pub(super) struct Checked {
    login: Login,
    /// The hash that the password was compared with, and the auth revision at which it was read.
    hash: Secret,
    revision: u64,
    signer: Option<Signer>,
    /// Whether the call was cancelled after the entry was proposed (law 4).
    pub is_cancelled: bool,
}

impl Checked {
    pub(super) fn call(&self) -> StreamId {
        self.login.call
    }
}

/// The next step of a call after its hash, comparison or signature is computed.
#[derive(Debug)]
enum Job {
    /// Propose a user with this password.
    NewUser(Caller, String),
    NewPassword(Caller, String),
    /// Propose the login if the password was right.
    Login(Box<Checked>),
    /// Answer the call with the signed token.
    Token(StreamId, Header, u64),
}

/// The hashes, comparisons and signatures that are being computed.
#[derive(Debug)]
pub(super) struct PasswordJobs {
    under_way: BTreeMap<u64, Job>,
    last: u64,
    under_way_max: usize,
    bcrypt_cost: u32,
}

impl PasswordJobs {
    pub(super) fn new(options: &AuthOptions) -> PasswordJobs {
        let (under_way_max, bcrypt_cost) = (options.hashes_max, options.bcrypt_cost);
        PasswordJobs { under_way: BTreeMap::new(), last: 0, under_way_max, bcrypt_cost }
    }

    /// Removes the jobs of cancelled calls, so that others need not wait for them.
    pub(super) fn forget(&mut self, cancelled: &BTreeSet<StreamId>, vault: &mut dyn Vault) {
        for (number, _) in self.under_way.extract_if(.., |_, job| cancelled.contains(&job.call())) {
            vault.forget(number);
        }
    }
}

impl Job {
    fn call(&self) -> StreamId {
        match self {
            Job::NewUser(caller, _) | Job::NewPassword(caller, _) => caller.call,
            Job::Token(call, ..) => *call,
            Job::Login(checked) => checked.login.call,
        }
    }
}

pub(super) struct PasswordHandler<'a> {
    pub state: &'a MemberState,
    pub access: &'a mut Access,
    pub jobs: &'a mut PasswordJobs,
    pub requests: &'a mut Requests,
    pub answers: &'a mut Answers,
}

impl PasswordHandler<'_> {
    /// Starts hashing the password of a new user.
    pub(super) fn add_user(&mut self, caller: Caller, name: String, password: Secret) {
        self.hash(password, Job::NewUser(caller, name));
    }

    /// Starts hashing the new password of a user.
    pub(super) fn change_password(&mut self, caller: Caller, name: String, password: Secret) {
        self.hash(password, Job::NewPassword(caller, name));
    }

    /// Compares the password with the stored hash of the published state.
    pub(super) fn check_password(&mut self, login: Login) {
        match self.stored_hash(&login.name) {
            Ok((hash, revision)) => {
                let work = Work::Verify { password: login.password.clone(), hash: hash.clone() };
                let checked = Checked { login, hash, revision, signer: None, is_cancelled: false };
                self.submit(work, Job::Login(Box::new(checked)));
            }
            Err(rejection) => self.answers.refuse(login.call, rejection),
        }
    }

    /// Continues the call whose job is done. If the job has hashed a password, returns the call's
    /// next write.
    pub(super) fn finish(
        &mut self,
        number: u64,
        done: Done,
        inbox: &mut Vec<DriverInput>,
    ) -> Option<(Caller, Op)> {
        match (self.jobs.under_way.remove(&number)?, done) {
            (Job::NewUser(caller, name), Done::Hashed(password)) => {
                let op = AuthOp::UserAdd { name, password, no_password: false };
                return Some((caller, Op::Auth(op)));
            }
            (Job::NewPassword(caller, name), Done::Hashed(password)) => {
                let op = AuthOp::UserChangePassword { name, password: Some(password) };
                return Some((caller, Op::Auth(op)));
            }
            (Job::Login(checked), Done::Verified(true)) => self.log_in(*checked, inbox),
            (Job::Login(checked), Done::Verified(false)) => {
                self.answers.refuse(checked.login.call, Rejection::AuthFailed);
            }
            (Job::Token(call, header, revision), Done::Signed(Some(token))) => {
                let reply = AuthReply::Authenticated { token, revision };
                self.answers.answer(call, header, AnswerBody::Auth(reply));
            }
            (Job::Token(call, ..), Done::Signed(None)) => {
                self.answers.refuse(call, Rejection::VerifyOnly);
            }
            (job, done) => unreachable!("{job:?} cannot end in {done:?}"),
        }
        None
    }

    /// Takes the driver's reply to a login. Returns it if it is the final answer, as with a simple token.
    pub(super) fn logged_in(
        &mut self,
        checked: Checked,
        result: Result<Response, Rejection>,
    ) -> Option<Response> {
        let call = checked.login.call;
        match result {
            Ok(response) => match (&checked.signer, response.body) {
                (Some(signer), Body::Auth(AuthReply::Authenticated { revision, .. })) => {
                    let header = Header { revision: response.revision, term: response.term };
                    let now = self.access.vault.unix_seconds();
                    let claims = signer.claims(&checked.login.name, revision, now);
                    let work = Work::Sign { claims, signer: signer.clone() };
                    self.submit(work, Job::Token(call, header, revision));
                }
                (_, body) => return Some(Response { body, ..response }),
            },
            Err(Rejection::AuthOldRevision) => self.check_again(checked),
            Err(rejection) => self.answers.refuse(call, rejection),
        }
        None
    }

    /// Compares the password again after a change of users (law 2).
    fn check_again(&mut self, checked: Checked) {
        if checked.login.deadline <= self.state.now() {
            return self.answers.refuse(checked.login.call, Rejection::Timeout);
        }
        match self.stored_hash(&checked.login.name) {
            Ok((hash, revision)) if hash == checked.hash => {
                let mut inbox = self.requests.lend_deferred();
                self.log_in(Checked { revision, ..checked }, &mut inbox);
                self.requests.return_deferred(inbox);
            }
            _ => self.check_password(checked.login),
        }
    }

    fn log_in(&mut self, checked: Checked, inbox: &mut Vec<DriverInput>) {
        let (token, signer) = match self.access.issue() {
            Ok(Issue::Named(name)) => (Secret::from(name.as_str()), None),
            Ok(Issue::Signed(signer)) => (Secret::default(), Some(signer)),
            Err(rejection) => return self.answers.refuse(checked.login.call, rejection),
        };
        // A cancelled login must not be answered, so it skips the local login (law 4).
        if self.state.status().offers_rescue && !checked.is_cancelled {
            return self.log_in_without_log(checked);
        }
        let user = checked.login.name.clone();
        let op = AuthOp::Authenticate { user, token, checked: checked.revision };
        let purpose = RequestPurpose::Login(Box::new(Checked { signer, ..checked }));
        let ask = Ask::Propose(Op::Auth(op));
        self.requests.send(Identity::default(), ask, purpose, inbox);
    }

    /// Answers a login at a fenced member, with a token for the rescue of its data.
    fn log_in_without_log(&mut self, checked: Checked) {
        let Checked { login, revision, .. } = checked;
        if revision != self.access.state().revision {
            return self.check_password(login);
        }
        let token = self.access.admit_rescuer(login.name);
        let body = AnswerBody::Auth(AuthReply::Authenticated { token, revision });
        self.answers.answer(login.call, self.state.source().header, body);
    }

    /// The password hash of a user who may log in, and the current auth revision.
    fn stored_hash(&self, name: &str) -> Result<(Secret, u64), Rejection> {
        let state = self.access.state();
        if !state.enabled {
            return Err(Rejection::AuthNotEnabled);
        }
        let user = machine::user(self.state.snapshot(), name.as_bytes());
        let user = user.ok_or(Rejection::AuthFailed)?;
        if user.no_password {
            return Err(Rejection::NoPasswordUser);
        }
        Ok((user.password, state.revision))
    }

    fn hash(&mut self, password: Secret, job: Job) {
        if password.0.len() > PASSWORD_BYTES_MAX {
            return self.answers.refuse(job.call(), Rejection::PasswordTooLong);
        }
        let mut salt = [0; 16];
        self.access.vault.draw(&mut salt);
        let cost = self.jobs.bcrypt_cost;
        self.submit(Work::Hash { password, cost, salt }, job);
    }

    fn submit(&mut self, work: Work, job: Job) {
        if self.jobs.under_way.len() >= self.jobs.under_way_max {
            return self.answers.refuse(job.call(), Rejection::TooManyRequests);
        }
        self.jobs.last += 1;
        self.jobs.under_way.insert(self.jobs.last, job);
        self.access.vault.submit(self.state.now(), self.jobs.last, work);
    }
}
