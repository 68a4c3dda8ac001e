//! Calls with passwords. The vault hashes or compares the password, and the log entry is proposed
//! without it.
//!
//! ```text
//! Authenticate        read index → compare → propose → (sign) → answer
//! UserAdd, passwd     hash → propose → answer
//! ```
//!
//! Laws:
//!  1. Passwords leave this file only into the vault.
//!  2. The entry of a login names the auth revision that the password was compared at. If the users
//!     have changed when the entry is applied, the password is compared again with the current
//!     hash, until the call's time is over. etcd repeats a login in the same way.
//!  3. The number of jobs in the vault is bounded. More calls are refused.
//!  4. A login that is cancelled after its entry was proposed is still proposed again by law 2, if
//!     the password's hash is the same. Nobody gets its answer.
//!
//! Worked example: bob's password is right at auth revision 7. A role changes, so the entry is
//! refused as old. bob's hash is still the same, so the login is proposed again for revision 8
//! without another comparison.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_core::api::auth::{AuthOp, AuthQuery, AuthReply, Secret};
use holdfast_core::api::query::{Answer, AnswerBody, Header};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::{Ask, Identity, Op};
use holdfast_core::api::response::{Body, Response};
use holdfast_core::machine;
use holdfast_core::time::Instant;
use holdfast_net::call::StreamId;

use super::access::Issue;
use super::reads::{PendingRead, Read};
use super::{Edge, RequestPurpose};
use crate::auth::jwt::Signer;
use crate::auth::vault::{CryptoWorker, Done, Work};
use crate::auth::{Caller, Credential, PASSWORD_BYTES_MAX};
use crate::driver::DriverInput;

/// A login.
#[derive(Clone, Debug)]
pub(super) struct Login {
    call: StreamId,
    name: String,
    password: Secret,
    deadline: Instant,
}

/// A login whose password was compared.
#[derive(Clone, Debug)]
pub(super) struct Checked {
    login: Login,
    /// The hash that the password was compared with, and its auth revision.
    hash: Secret,
    revision: u64,
    signer: Option<Signer>,
    /// Whether the call was cancelled after the entry was proposed (law 4).
    pub is_cancelled: bool,
}

impl Checked {
    /// The call of the login.
    pub(super) fn call(&self) -> StreamId {
        self.login.call
    }
}

/// The next step of a call after the vault has done its work.
#[derive(Debug)]
enum Job {
    /// Propose a user with this password.
    NewUser(Caller, String),
    /// Propose this password.
    NewPassword(Caller, String),
    /// Propose the login if the password was right.
    Login(Box<Checked>),
    /// Answer the call with the signed token.
    Token(StreamId, Header, u64),
}

/// The jobs that the vault works on.
#[derive(Debug, Default)]
pub(super) struct Jobs {
    under_way: BTreeMap<u64, Job>,
    last: u64,
}

impl Jobs {
    /// Removes the jobs of cancelled calls, so that others need not wait for them.
    pub(super) fn forget(&mut self, cancelled: &BTreeSet<StreamId>, vault: &mut dyn CryptoWorker) {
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

impl Edge {
    /// Takes a call of the Auth service.
    pub(super) fn ask_auth(
        &mut self,
        caller: Caller,
        query: AuthQuery,
        inbox: &mut Vec<DriverInput>,
    ) {
        match query {
            AuthQuery::Op(op) => self.write(caller, Op::Auth(op), inbox),
            AuthQuery::Authenticate { name, password } => {
                let call = caller.call;
                let deadline = self.now + self.config.limits.request_timeout;
                let read = Read::Login(Login { call, name, password, deadline });
                // A login needs no credential, and may come with an expired token.
                self.take_read(PendingRead { call, by: Credential::None, read }, false);
            }
            AuthQuery::UserAdd { name, password } => {
                self.hash(password, Job::NewUser(caller, name));
            }
            AuthQuery::UserChangePassword { name, password } => {
                self.hash(password, Job::NewPassword(caller, name));
            }
        }
    }

    /// Compares the password with the stored hash of the published state.
    pub(super) fn check_password(&mut self, login: Login) {
        match self.stored_hash(&login.name) {
            Ok((hash, revision)) => {
                let work = Work::Verify { password: login.password.clone(), hash: hash.clone() };
                let checked = Checked { login, hash, revision, signer: None, is_cancelled: false };
                self.submit(work, Job::Login(Box::new(checked)));
            }
            Err(rejection) => self.reads.answers.push((login.call, Err(rejection))),
        }
    }

    /// Continues the calls whose jobs the vault has done.
    pub(super) fn reap(&mut self, inbox: &mut Vec<DriverInput>) {
        let mut done = Vec::new();
        self.access.vault.reap(self.now, &mut done);
        for (number, done) in done {
            let Some(job) = self.jobs.under_way.remove(&number) else { continue };
            match (job, done) {
                (Job::NewUser(caller, name), Done::Hashed(password)) => {
                    let op = AuthOp::UserAdd { name, password, no_password: false };
                    self.write(caller, Op::Auth(op), inbox);
                }
                (Job::NewPassword(caller, name), Done::Hashed(password)) => {
                    let op = AuthOp::UserChangePassword { name, password: Some(password) };
                    self.write(caller, Op::Auth(op), inbox);
                }
                (Job::Login(checked), Done::Verified(true)) => {
                    self.log_in(*checked, inbox);
                }
                (Job::Login(checked), Done::Verified(false)) => {
                    self.refuse_call(checked.login.call, Rejection::AuthFailed);
                }
                (Job::Token(call, header, revision), Done::Signed(Some(token))) => {
                    let reply = AuthReply::Authenticated { token, revision };
                    let answer = Answer { header, body: AnswerBody::Auth(reply) };
                    self.reads.answers.push((call, Ok(answer)));
                }
                (Job::Token(call, ..), Done::Signed(None)) => {
                    self.refuse_call(call, Rejection::VerifyOnly);
                }
                (job, done) => unreachable!("{job:?} cannot end in {done:?}"),
            }
        }
    }

    /// Takes the answer of the log to a login.
    pub(super) fn logged_in(&mut self, checked: Checked, result: Result<Response, Rejection>) {
        let call = checked.login.call;
        if checked.is_cancelled {
            // Removes whatever the call becomes now.
            self.cancel(call);
        }
        match result {
            Ok(response) => match (&checked.signer, response.body) {
                (Some(signer), Body::Auth(AuthReply::Authenticated { revision, .. })) => {
                    let header = Header { revision: response.revision, term: response.term };
                    let now = self.access.vault.unix_seconds();
                    let claims = signer.claims(&checked.login.name, revision, now);
                    let work = Work::Sign { claims, signer: signer.clone() };
                    self.submit(work, Job::Token(call, header, revision));
                }
                (_, body) => self.answer_write(call, Response { body, ..response }),
            },
            Err(Rejection::AuthOldRevision) => self.check_again(checked),
            Err(rejection) => self.refuse_call(call, rejection),
        }
    }

    /// Compares the password again after a change of users (law 2).
    fn check_again(&mut self, checked: Checked) {
        if checked.login.deadline <= self.now {
            return self.refuse_call(checked.login.call, Rejection::Timeout);
        }
        match self.stored_hash(&checked.login.name) {
            Ok((hash, revision)) if hash == checked.hash => {
                let mut outgoing = std::mem::take(&mut self.outgoing);
                self.log_in(Checked { revision, ..checked }, &mut outgoing);
                self.outgoing = outgoing;
            }
            _ => self.check_password(checked.login),
        }
    }

    fn log_in(&mut self, checked: Checked, inbox: &mut Vec<DriverInput>) {
        let (token, signer) = match self.access.issue() {
            Ok(Issue::Named(name)) => (Secret::from(name.as_str()), None),
            Ok(Issue::Signed(signer)) => (Secret::default(), Some(signer)),
            Err(rejection) => return self.refuse_call(checked.login.call, rejection),
        };
        let user = checked.login.name.clone();
        let op = AuthOp::Authenticate { user, token, checked: checked.revision };
        let waiting = RequestPurpose::Login(Box::new(Checked { signer, ..checked }));
        let ask = Ask::Propose(Op::Auth(op));
        self.send(Identity::default(), ask, waiting, inbox);
    }

    /// The password hash of a user who may log in, and the current auth revision.
    fn stored_hash(&self, name: &str) -> Result<(Secret, u64), Rejection> {
        let state = self.access.state();
        if !state.enabled {
            return Err(Rejection::AuthNotEnabled);
        }
        let user = machine::user(&self.source.snapshot, name.as_bytes());
        let user = user.ok_or(Rejection::AuthFailed)?;
        if user.no_password {
            return Err(Rejection::NoPasswordUser);
        }
        Ok((user.password, state.revision))
    }

    fn hash(&mut self, password: Secret, job: Job) {
        if password.0.len() > PASSWORD_BYTES_MAX {
            return self.refuse_call(job.call(), Rejection::PasswordTooLong);
        }
        let mut salt = [0; 16];
        self.access.vault.draw(&mut salt);
        let cost = self.config.auth.bcrypt_cost;
        self.submit(Work::Hash { password, cost, salt }, job);
    }

    fn submit(&mut self, work: Work, job: Job) {
        if self.jobs.under_way.len() >= self.config.auth.hashes_max {
            return self.refuse_call(job.call(), Rejection::TooManyRequests);
        }
        self.jobs.last += 1;
        self.jobs.under_way.insert(self.jobs.last, job);
        self.access.vault.submit(self.now, self.jobs.last, work);
    }

    fn refuse_call(&mut self, call: StreamId, rejection: Rejection) {
        self.reads.answers.push((call, Err(rejection)));
    }
}
