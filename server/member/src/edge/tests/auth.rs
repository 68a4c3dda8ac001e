//! Tests of logins, tokens and permissions with an engine in memory. The tests play the driver.

use std::cell::Cell;
use std::rc::Rc;

use holdfast_core::api::alarm::AlarmOp;
use holdfast_core::api::auth::{AuthOp, AuthQuery, AuthReply, Permission, PermissionType, Secret};
use holdfast_core::api::membership::MemberChange;
use holdfast_core::api::query::{Downgrade, Header};
use holdfast_core::api::response::AlarmKind;
use holdfast_core::id::ClusterId;
use holdfast_net::call::{Metadata, Method};
use holdfast_net::wire::{Origin, WireLimits};

use super::*;
use crate::auth::jwt::{JwtOptions, Signer};
use crate::auth::vault::{Done, InlineVault, Vault, Work};
use crate::auth::{AuthOptions, Token, TokenOptions};
use crate::services::multi_step::{MultiStepCall, Step};

mod operators;

pub(super) struct Rig {
    engine: Engine,
    machine: Machine,
    pub edge: Edge,
    inbox: Vec<DriverInput>,
    index: u64,
    pub now: Instant,
    calls: u64,
    answered: BTreeMap<StreamId, Result<AnswerBody, Rejection>>,
    verified: Rc<Cell<usize>>,
}

struct Counting(InlineVault, Rc<Cell<usize>>);

impl Vault for Counting {
    fn draw(&mut self, bytes: &mut [u8]) {
        self.0.draw(bytes);
    }

    fn unix_seconds(&self) -> u64 {
        self.0.unix_seconds()
    }

    fn submit(&mut self, now: Instant, number: u64, work: Work) {
        self.1.set(self.1.get() + usize::from(matches!(work, Work::Verify { .. })));
        self.0.submit(now, number, work);
    }

    fn forget(&mut self, number: u64) {
        self.0.forget(number);
    }

    fn reap(&mut self, now: Instant, done: &mut Vec<(u64, Done)>) {
        self.0.reap(now, done);
    }

    fn deadline(&self) -> Instant {
        self.0.deadline()
    }
}

impl Rig {
    fn with(auth: AuthOptions) -> Rig {
        let mut engine =
            aids::engine(Arc::new(MemoryDisk::new()), &[MEMBER], EngineOptions::default());
        let limits = Limits { edge_slice_keys: 16, ..Limits::default() };
        let config = EdgeConfig { auth, ..aids::config(limits.clone()) };
        let verified = Rc::new(Cell::new(0));
        let vault = Box::new(Counting(InlineVault::new(1), verified.clone()));
        let helpers = Helpers { vault, ..Helpers::inline(1) };
        Rig {
            machine: Machine::load(&limits, &engine),
            edge: Edge::new(config, engine.publish(), helpers),
            inbox: Vec::new(),
            index: 0,
            now: Instant(1_000_000_000),
            calls: 0,
            answered: BTreeMap::new(),
            engine,
            verified,
        }
    }

    /// An edge with authentication on, and the users root (password "r") and bob (password "b").
    /// bob may read `[a, c)` and write `a`.
    pub(crate) fn populated(auth: AuthOptions) -> Rig {
        let mut rig = Rig::with(auth);
        let name = |name: &str| name.to_owned();
        rig.done(user_add("root", "r"));
        rig.done(user_add("bob", "b"));
        rig.call(AuthOp::UserGrantRole { user: name("root"), role: name("root") });
        rig.call(AuthOp::RoleAdd { name: name("r") });
        for (key, range_end, kind) in
            [("a", "c", PermissionType::READ), ("a", "", PermissionType::WRITE)]
        {
            let permission =
                Some(Permission { key: key.into(), range_end: range_end.into(), kind });
            rig.call(AuthOp::RoleGrantPermission { role: name("r"), permission });
        }
        rig.call(AuthOp::UserGrantRole { user: name("bob"), role: name("r") });
        rig.call(AuthOp::Enable);
        rig
    }

    /// A populated edge with the default options, and a token of bob.
    fn with_bob() -> (Rig, Credential) {
        let mut rig = Rig::populated(AuthOptions::default());
        let bob = rig.log_in("bob", "b").expect("the right password");
        (rig, bob)
    }

    fn begin(&mut self, by: &Credential, query: Query) -> StreamId {
        self.calls += 1;
        let call = StreamId(self.calls);
        let asked = CallQuery { call, query, by: by.clone() };
        self.edge.take_query(self.now, asked, Arrival::default(), &mut self.inbox);
        call
    }

    fn apply(&mut self, command: &Command) -> Applied {
        self.index += 1;
        let (at, mut applied) = (Position::new(self.index, 1), Applied::default());
        self.machine.apply(at, command, &mut self.engine, &mut applied).expect("memory works");
        applied
    }

    /// Applies, publishes and answers all requests that the edge has handed over.
    fn turn(&mut self) {
        self.edge.flush(self.now, &mut self.inbox);
        let (mut tokens, mut replies) = (Vec::new(), Vec::new());
        for event in std::mem::take(&mut self.inbox) {
            let DriverInput::Core(Input::Request(Request { id, identity, ask, .. })) = event else {
                continue;
            };
            let body = match ask {
                Ask::Propose(op) => {
                    let applied = self.apply(&Command::new(id, identity, op));
                    tokens.extend(applied.tokens);
                    applied.result
                }
                Ask::LeaseKeepAlive { .. } => Ok(Body::LeaseKeepAlive { ttl: 60 }),
                Ask::LeaseTimeToLive { .. } => {
                    Ok(Body::LeaseTimeToLive { ttl: 50, granted: 60, applied: Index(0) })
                }
                _ => Ok(Body::ReadIndex),
            };
            replies.push((id, body));
        }
        let (snapshot, events) = (self.engine.publish(), Vec::new());
        let revision = snapshot.mark().revision;
        let publication = Publication { snapshot, events, tokens, restored: false };
        self.edge.published(self.now, publication);
        for (id, body) in replies {
            self.edge.replied(id, body.map(|body| Response { revision, term: Term(1), body }));
        }
        let mut answers = Vec::new();
        self.edge.take_answers(self.now, &mut answers);
        for (call, answer) in answers {
            let twice = self.answered.insert(call, answer.map(|answer| answer.body));
            assert_eq!(twice, None, "{call:?} is answered twice");
        }
    }

    /// Runs turns until the call is answered.
    fn finish(&mut self, call: StreamId) -> Result<AnswerBody, Rejection> {
        for _ in 0..100 {
            if let Some(answer) = self.answered.remove(&call) {
                return answer;
            }
            self.now = self.now + Duration::from_millis(50);
            self.turn();
        }
        panic!("{call:?} is not answered");
    }

    fn ask(&mut self, by: &Credential, query: Query) -> Result<AnswerBody, Rejection> {
        let call = self.begin(by, query);
        self.finish(call)
    }

    fn done(&mut self, query: Query) {
        let answer = self.ask(&Credential::System, query);
        assert_eq!(answer, Ok(AnswerBody::Auth(AuthReply::Done)));
    }

    fn call(&mut self, op: AuthOp) {
        self.done(Query::Auth(AuthQuery::Op(op)));
    }

    /// Proposes the entry that gives bob a token with this secret part.
    fn assign_to_bob(&mut self, secret: &str) {
        let checked = self.edge.access.state().revision;
        let op = AuthOp::Authenticate { user: "bob".to_owned(), token: secret.into(), checked };
        self.begin(&Credential::System, Query::Auth(AuthQuery::Op(op)));
    }

    /// Runs a multi-step call until it ends or watches. Returns the error's text.
    fn multi_step(&mut self, by: &Credential, method: Method, message: Bytes) -> Option<String> {
        let origin = Origin { cluster: ClusterId(1), member: MEMBER };
        let (mut multi_step, mut step) =
            MultiStepCall::begin(method, &message, origin, &WireLimits::default())
                .expect("it is well formed");
        while let Step::Ask(query) = step {
            let header = Header::default();
            let answered = self.ask(by, query).map(|body| Answer { header, body });
            step = multi_step.answered(answered);
        }
        match step {
            Step::End(status) => Some(status.message),
            _ => None,
        }
    }

    pub(super) fn log_in(&mut self, name: &str, password: &str) -> Result<Credential, Rejection> {
        let answer = self.ask(&Credential::None, login(name, password))?;
        let AnswerBody::Auth(AuthReply::Authenticated { token, .. }) = answer else {
            panic!("a login answers {answer:?}")
        };
        Ok(Credential::token(String::from_utf8(token.0.to_vec()).expect("tokens are text")))
    }
}

pub(super) fn login(name: &str, password: &str) -> Query {
    let (name, password) = (name.to_owned(), password.into());
    Query::Auth(AuthQuery::Authenticate { name, password })
}

pub(super) fn user_add(name: &str, password: &str) -> Query {
    Query::Auth(AuthQuery::UserAdd { name: name.to_owned(), password: password.into() })
}

fn get(keys: KeyRange) -> Query {
    Query::Range(Range::of(keys))
}

fn point(key: &'static str) -> KeyRange {
    KeyRange::single(Bytes::from_static(key.as_bytes()))
}

fn put(key: &str, lease: i64) -> Query {
    let key = key.to_owned().into();
    let put = Put { key, value: "v".into(), lease: LeaseId(lease), ..Put::default() };
    Query::Write(Write::Put(put))
}

/// Options for signed tokens, with a file of `testdata` as the private or the public key.
fn signed(method: &str, key: &str, ttl: Option<Duration>) -> AuthOptions {
    let file = format!("{}/src/auth/jwt/testdata/{key}", env!("CARGO_MANIFEST_DIR"));
    let mut options = JwtOptions { sign_method: method.to_owned(), ttl, ..JwtOptions::default() };
    *(if key.contains(".pub") { &mut options.pub_key } else { &mut options.priv_key }) = file;
    let signer = Signer::load(&options).expect("the key is there");
    AuthOptions { tokens: TokenOptions::Jwt(signer), ..AuthOptions::default() }
}

const DENIED: Rejection = Rejection::PermissionDenied;

#[test]
fn a_token_grants_the_permissions_of_its_user() {
    let (mut rig, bob) = Rig::with_bob();
    assert!(rig.ask(&bob, get(point("b"))).is_ok());
    assert_eq!(rig.ask(&bob, get(point("c"))), Err(DENIED));
    assert!(rig.ask(&bob, put("a", 0)).is_ok());
    assert_eq!(rig.ask(&bob, put("b", 0)), Err(DENIED));
    let nobody = Credential::None;
    assert_eq!(rig.ask(&nobody, get(point("a"))), Err(Rejection::UserEmpty));
    assert_eq!(rig.ask(&nobody, put("a", 0)), Err(Rejection::UserEmpty));
    let wrong = Credential::Token(Token("abc.1".into()));
    for query in [get(point("a")), put("a", 0), Query::Status, Query::LeaseLeases] {
        assert_eq!(rig.ask(&wrong, query), Err(Rejection::InvalidAuthToken));
    }
    assert!(rig.ask(&Credential::System, get(point("z"))).is_ok());
    let root = rig.log_in("root", "r").expect("the right password");
    assert!(rig.ask(&root, put("z", 0)).is_ok());
    // A wrong token does not keep anybody from logging in.
    assert!(rig.ask(&wrong, login("bob", "b")).is_ok());
}

#[test]
fn a_certificate_names_its_user() {
    let mut rig = Rig::populated(AuthOptions::default());
    let of = |token: Option<&str>, user: &str| {
        let (token, user) = (token.map(str::to_owned), Some(user.into()));
        Credential::of(Metadata { token, certified_user: user, ..Metadata::default() })
    };
    let bob = of(None, "bob");
    assert!(rig.ask(&bob, get(point("b"))).is_ok() && rig.ask(&bob, put("a", 0)).is_ok());
    assert_eq!(rig.ask(&bob, get(point("c"))), Err(DENIED));
    assert_eq!(rig.ask(&bob, put("b", 0)), Err(DENIED));
    assert_eq!(rig.ask(&of(None, "eve"), get(point("b"))), Err(DENIED), "nobody of that name");
    let wrong = of(Some("abc.1"), "bob");
    assert_eq!(rig.ask(&wrong, get(point("b"))), Err(Rejection::InvalidAuthToken));
    rig.call(AuthOp::Disable);
    assert!(rig.ask(&of(None, "eve"), get(point("c"))).is_ok(), "nobody is asked who it is");
}

#[test]
fn a_login_with_a_wrong_password_fails() {
    let mut rig = Rig::populated(AuthOptions::default());
    let name = "ann".to_owned();
    let password = Secret::default();
    rig.call(AuthOp::UserAdd { name, password, no_password: true });
    for (user, password, refusal) in [
        ("bob", "x", Rejection::AuthFailed),
        ("bob", "", Rejection::AuthFailed),
        ("eve", "b", Rejection::AuthFailed),
        ("", "", Rejection::AuthFailed),
        ("ann", "", Rejection::NoPasswordUser),
    ] {
        assert_eq!(rig.log_in(user, password), Err(refusal), "{user}");
    }
    // A password that was set to the empty string matches nothing.
    let (name, password) = ("bob".to_owned(), Some(Secret::default()));
    rig.call(AuthOp::UserChangePassword { name, password });
    assert_eq!(rig.log_in("bob", ""), Err(Rejection::AuthFailed));
    rig.call(AuthOp::Disable);
    assert_eq!(rig.log_in("bob", "b"), Err(Rejection::AuthNotEnabled));
    let too_long = user_add("new", &"x".repeat(73));
    assert_eq!(rig.ask(&Credential::None, too_long), Err(Rejection::PasswordTooLong));
}

#[test]
fn a_change_of_the_password_revokes_the_tokens_of_the_user() {
    let (mut rig, bob) = Rig::with_bob();
    let root = rig.log_in("root", "r").expect("the right password");
    let change = AuthQuery::UserChangePassword { name: "bob".to_owned(), password: "c".into() };
    rig.done(Query::Auth(change));
    assert_eq!(rig.ask(&bob, get(point("a"))), Err(Rejection::InvalidAuthToken));
    assert!(rig.ask(&root, get(point("a"))).is_ok());
    assert_eq!(rig.log_in("bob", "b"), Err(Rejection::AuthFailed));
    let bob = rig.log_in("bob", "c").expect("the new password");
    // A user who loses permissions keeps the token.
    rig.call(AuthOp::RoleDelete { name: "r".to_owned() });
    assert_eq!(rig.ask(&bob, get(point("a"))), Err(DENIED));
    rig.now = rig.now + Duration::from_secs(301);
    assert_eq!(rig.ask(&bob, get(point("a"))), Err(Rejection::InvalidAuthToken));
}

#[test]
fn a_snapshot_from_a_peer_ends_all_tokens() {
    let (mut rig, bob) = Rig::with_bob();
    let (snapshot, events, tokens) = (rig.engine.publish(), Vec::new(), Vec::new());
    let publication = Publication { snapshot, events, tokens, restored: true };
    rig.edge.published(rig.now, publication);
    assert_eq!(rig.ask(&bob, get(point("a"))), Err(Rejection::InvalidAuthToken));
}

#[test]
fn a_password_is_compared_again_when_users_have_changed() {
    let mut rig = Rig::populated(AuthOptions::default());
    let change = |rig: &mut Rig, op: AuthOp| {
        rig.begin(&Credential::System, Query::Auth(AuthQuery::Op(op)));
        rig.turn();
    };
    // Runs a login until its request is in the inbox. The password was compared at the current auth
    // revision.
    let until_proposed = |rig: &mut Rig, password: &str| {
        let call = rig.begin(&Credential::None, login("bob", password));
        loop {
            rig.edge.flush(rig.now, &mut rig.inbox);
            let login = |event: &DriverInput| {
                let DriverInput::Core(Input::Request(request)) = event else { return false };
                matches!(request.ask, Ask::Propose(Op::Auth(AuthOp::Authenticate { .. })))
            };
            if rig.inbox.iter().any(login) {
                return (call, std::mem::take(&mut rig.inbox));
            }
            rig.turn();
            rig.now = rig.now + Duration::from_millis(10);
        }
    };
    let (call, held) = until_proposed(&mut rig, "b");
    change(&mut rig, AuthOp::RoleAdd { name: "new".to_owned() });
    rig.inbox.extend(held);
    assert!(rig.finish(call).is_ok());
    assert_eq!(rig.verified.get(), 1, "the hash is still the same");

    let (call, held) = until_proposed(&mut rig, "b");
    let change_it = AuthQuery::UserChangePassword { name: "bob".to_owned(), password: "c".into() };
    rig.done(Query::Auth(change_it));
    rig.inbox.extend(held);
    assert_eq!(rig.finish(call), Err(Rejection::AuthFailed));
    assert_eq!(rig.verified.get(), 3, "it was compared with the new one");

    let (call, held) = until_proposed(&mut rig, "c");
    change(&mut rig, AuthOp::RoleAdd { name: "newer".to_owned() });
    rig.now = rig.now + Duration::from_secs(60);
    rig.inbox.extend(held);
    assert_eq!(rig.finish(call), Err(Rejection::Timeout));
}

/// The secret part of a simple token, and the entry that assigned it.
fn parts(credential: &Credential) -> (&str, u64) {
    let Credential::Token(Token(text)) = credential else { panic!("a token") };
    let (prefix, index) = text.split_once('.').expect("a dot");
    (prefix, index.parse().expect("a number"))
}

#[test]
fn a_call_waits_until_the_entry_that_assigns_its_token_is_applied() {
    let (mut rig, bob) = Rig::with_bob();
    let (prefix, index) = parts(&bob);
    // A token for the same user that is assigned two entries later.
    let later = Credential::token(format!("{prefix}.{}", index + 2));
    let calls = [get(point("a")), put("a", 0), Query::Status].map(|query| rig.begin(&later, query));
    rig.edge.watches().0.open(WatchStreamId(7), rig.now);
    let create = |start| WatchRequest::Create(watch_of("a", start));
    for (request, by) in [(create(0), &later), (WatchRequest::Progress, &Credential::None)] {
        rig.edge.watch(rig.now, WatchStreamId(7), request, by).expect("few wait");
    }
    rig.turn();
    assert_eq!(rig.answered, BTreeMap::new());
    assert_eq!(rig.edge.next_watch(), None, "what comes behind waits too");
    let timeout = rig.edge.config.limits.request_timeout;
    assert!(rig.edge.deadline() <= rig.now + timeout, "nothing else would end the waiting");
    rig.begin(&Credential::System, put("x", 0));
    rig.assign_to_bob(prefix);
    for call in calls {
        assert!(rig.finish(call).is_ok(), "{call:?}");
    }
    assert_eq!(rig.edge.calls.len(), 0);
    let mut out = Vec::new();
    assert_eq!(rig.edge.next_watch(), Some(WatchStreamId(7)));
    rig.edge.poll_watch_within(WatchStreamId(7), usize::MAX, &mut out).expect("memory works");
    assert!(out[0].created && !out[0].canceled, "{out:?}");
}

/// A stream's requests queue up behind one that waits for its token. That queue must be bounded.
#[test]
fn a_watch_request_is_refused_if_too_many_wait_for_a_token() {
    let mut rig = Rig::populated(AuthOptions { waiting_max: 2, ..AuthOptions::default() });
    let bob = rig.log_in("bob", "b").expect("the right password");
    let (prefix, index) = parts(&bob);
    let later = Credential::token(format!("{prefix}.{}", index + 2));
    rig.edge.watches().0.open(WatchStreamId(7), rig.now);
    let mut ask = || {
        let create = WatchRequest::Create(watch_of("a", 0));
        rig.edge.watch(rig.now, WatchStreamId(7), create, &later)
    };
    let asked = [ask(), ask(), ask()];
    assert_eq!(asked, [Ok(()), Ok(()), Err(Rejection::TooManyRequests)]);
}

/// A call that has waited for its token gets its request number while the driver publishes. A call
/// that arrives then, before the next turn, gets a higher number and must not overtake it, because
/// the node expects ascending numbers.
#[test]
fn requests_are_handed_over_in_the_order_of_their_numbers() {
    let (mut rig, bob) = Rig::with_bob();
    let (prefix, index) = parts(&bob);
    let next = Credential::token(format!("{prefix}.{}", index + 1));
    let parked = rig.begin(&next, put("a", 0));
    rig.assign_to_bob(prefix);
    rig.turn();
    rig.begin(&Credential::System, put("b", 0));
    rig.edge.flush(rig.now, &mut rig.inbox);
    let number = |event: &DriverInput| match event {
        DriverInput::Core(Input::Request(request)) => request.id.sequence,
        _ => panic!("nothing but requests is handed over"),
    };
    let numbers: Vec<u64> = rig.inbox.iter().map(number).collect();
    assert!(numbers.len() == 2 && numbers.is_sorted(), "{numbers:?}");
    assert!(rig.finish(parked).is_ok());
}

#[test]
fn a_call_that_is_cancelled_while_it_waits_for_its_token_is_never_proposed() {
    let mut rig = Rig::populated(AuthOptions::default());
    let never = Credential::token("abc.18446744073709551615".to_owned());
    let call = rig.begin(&never, put("a", 0));
    rig.edge.cancel(call);
    // While authentication is off, tokens are ignored, so the put would be proposed.
    rig.call(AuthOp::Disable);
    rig.now = rig.now + Limits::default().request_timeout;
    let before = rig.edge.last_request();
    rig.turn();
    assert_eq!(rig.edge.calls.len(), 0);
    assert_eq!(rig.edge.last_request(), before);
}

#[test]
fn a_token_whose_entry_never_comes_is_refused_after_the_request_timeout() {
    let mut rig = Rig::populated(AuthOptions::default());
    let never = Credential::token("abc.18446744073709551615".to_owned());
    let call = rig.begin(&never, get(point("a")));
    rig.turn();
    assert_eq!(rig.answered, BTreeMap::new());
    rig.now = rig.now + Limits::default().request_timeout;
    assert_eq!(rig.finish(call), Err(Rejection::InvalidAuthToken));
    // While authentication is off, the token is ignored.
    rig.call(AuthOp::Disable);
    assert!(rig.ask(&never, get(point("a"))).is_ok());
}

fn watch_of(key: &'static str, start: i64) -> WatchCreate {
    WatchCreate { keys: point(key), start, ..WatchCreate::default() }
}

#[test]
fn a_watcher_needs_read_permission_when_it_is_created() {
    let (mut rig, bob) = Rig::with_bob();
    rig.edge.watches().0.open(WatchStreamId(1), rig.now);
    let wrong = Credential::token("abc.1".to_owned());
    for (key, start, by) in [
        ("a", 0, &bob),
        ("c", 0, &bob),
        ("c", -1, &bob),
        ("a", 0, &Credential::None),
        ("a", 0, &wrong),
    ] {
        let create = WatchRequest::Create(watch_of(key, start));
        rig.edge.watch(rig.now, WatchStreamId(1), create, by).expect("nobody waits");
    }
    let mut out = Vec::new();
    rig.edge.poll_watch_within(WatchStreamId(1), usize::MAX, &mut out).expect("memory works");
    let told: Vec<(i64, bool, &str)> =
        out.iter().map(|said| (said.id, said.canceled, &said.cancel_reason[..])).collect();
    assert_eq!(
        told,
        [
            (0, false, ""),
            (-1, true, "rpc error: code = PermissionDenied desc = etcdserver: permission denied"),
            (-1, true, "etcdserver: mvcc: required revision has been compacted"),
            (-1, true, "rpc error: code = InvalidArgument desc = etcdserver: user name is empty"),
            (-1, true, "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token"),
        ]
    );
}

#[test]
fn a_new_user_does_not_inherit_the_watchers_of_a_deleted_one() {
    for is_restored in [false, true] {
        let ((mut rig, bob), stream) = (Rig::with_bob(), WatchStreamId(1));
        rig.edge.open_watch(rig.now, stream, &bob);
        let create = WatchRequest::Create(watch_of("a", 0));
        rig.edge.watch(rig.now, stream, create, &bob).expect("nobody waits");
        let (name, mut tokens) = (|| "bob".to_owned(), Vec::new());
        for op in [
            AuthOp::UserDelete { name: name() },
            AuthOp::UserAdd { name: name(), password: "new".into(), no_password: false },
            AuthOp::UserGrantRole { user: name(), role: "r".into() },
        ] {
            let command = Command::new(rig.edge.last_request(), Identity::SYSTEM, Op::Auth(op));
            tokens.extend(rig.apply(&command).tokens.into_iter().filter(|_| !is_restored));
        }
        let (snapshot, events) = (rig.engine.publish(), Vec::new());
        rig.edge
            .published(rig.now, Publication { snapshot, events, tokens, restored: is_restored });
        assert_eq!(rig.edge.watches().0.watchers(stream).count(), 0);
        assert_eq!(rig.edge.take_watches_without_login().len(), usize::from(is_restored));
        assert_eq!(Vec::from_iter(rig.edge.take_gone_users()), ["bob"]);
    }
}

#[test]
fn permissions_for_lists_of_leases_are_checked_key_by_key() {
    let (mut rig, bob) = Rig::with_bob();
    let grant = |id| Query::Write(Write::LeaseGrant { id: LeaseId(id), ttl: 60 });
    for id in [7, 8] {
        assert!(rig.ask(&bob, grant(id)).is_ok());
    }
    assert_eq!(rig.ask(&Credential::None, grant(9)), Err(Rejection::UserEmpty));
    let leases = Ok(AnswerBody::LeaseLeases(
        [7, 8].map(|id| lease_status(LeaseId(id))).into_iter().collect(),
    ));
    // More keys than the edge reads in a turn. bob may read all of them.
    for n in 0..100 {
        rig.ask(&Credential::System, put(&format!("a{n:02}"), 7)).expect("the cluster may");
    }
    assert_eq!(rig.ask(&bob, Query::LeaseLeases), leases);
    let keys = Query::LeaseTimeToLive { id: LeaseId(7), keys: true };
    let Ok(AnswerBody::LeaseTimeToLive { keys: listed, .. }) = rig.ask(&bob, keys.clone()) else {
        panic!("bob may read all of them")
    };
    assert_eq!(listed.len(), 100);
    rig.ask(&Credential::System, put("x", 7)).expect("the cluster may");
    assert_eq!(rig.ask(&bob, Query::LeaseLeases), Err(DENIED));
    assert_eq!(rig.ask(&bob, keys), Err(DENIED));
    let bare = Query::LeaseTimeToLive { id: LeaseId(7), keys: false };
    assert!(rig.ask(&bob, bare.clone()).is_ok());
    assert_eq!(rig.ask(&Credential::None, bare), Err(Rejection::UserEmpty));
    let root = rig.log_in("root", "r").expect("the right password");
    assert_eq!(rig.ask(&root, Query::LeaseLeases), leases);
    // A renewal needs the permission to write.
    let renew = |id| Query::LeaseKeepAlive { id: LeaseId(id) };
    assert_eq!(rig.ask(&bob, renew(7)), Err(DENIED));
    assert!(rig.ask(&bob, renew(8)).is_ok() && rig.ask(&root, renew(7)).is_ok());
    for (query, by) in [(Query::MemberList { linearizable: true }, &bob), (Query::Status, &bob)] {
        assert!(rig.ask(by, query.clone()).is_ok());
        assert_eq!(rig.ask(&Credential::None, query), Err(Rejection::UserEmpty));
    }
}

#[test]
fn a_signed_token_ends_with_the_next_change_of_users() {
    let mut rig = Rig::populated(signed("HS256", "shared", Some(Duration::from_secs(60))));
    let bob = rig.log_in("bob", "b").expect("the right password");
    let root = rig.log_in("root", "r").expect("the right password");
    assert!(rig.ask(&bob, get(point("a"))).is_ok());
    rig.call(AuthOp::RoleAdd { name: "other".to_owned() });
    assert_eq!(rig.ask(&bob, get(point("a"))), Err(Rejection::AuthOldRevision));
    assert_eq!(rig.ask(&bob, put("a", 0)), Err(Rejection::AuthOldRevision));
    assert_eq!(rig.ask(&bob, Query::Txn(Default::default())), Err(Rejection::AuthOldRevision));
    // Calls that need root ignore the auth revision.
    assert!(rig.ask(&root, Query::Auth(AuthQuery::Op(AuthOp::UserList))).is_ok());
    let bob = rig.log_in("bob", "b").expect("the right password");
    assert!(rig.ask(&bob, get(point("a"))).is_ok());
    rig.now = rig.now + Duration::from_secs(61);
    assert_eq!(rig.ask(&bob, get(point("a"))), Err(Rejection::InvalidAuthToken));
}

#[test]
fn a_login_fails_at_a_member_that_cannot_issue_tokens() {
    let nothing = AuthOptions { tokens: TokenOptions::Nothing, ..AuthOptions::default() };
    let mut rig = Rig::populated(nothing);
    assert_eq!(rig.log_in("bob", "b"), Err(Rejection::AuthFailed));
    let mut rig = Rig::populated(signed("EdDSA", "ed25519.pub.pem", None));
    assert_eq!(rig.log_in("bob", "b"), Err(Rejection::VerifyOnly));
    assert_eq!(rig.log_in("bob", "x"), Err(Rejection::AuthFailed));
}

#[test]
fn the_number_of_concurrent_password_hashes_is_bounded() {
    let mut rig = Rig::with(AuthOptions { hashes_max: 2, ..AuthOptions::default() });
    for n in 0..3 {
        rig.begin(&Credential::None, user_add(&format!("u{n}"), "x"));
    }
    assert_eq!(rig.finish(StreamId(3)), Err(Rejection::TooManyRequests));
    assert!(rig.finish(StreamId(1)).is_ok());
    assert!(rig.ask(&Credential::None, user_add("u3", "x")).is_ok());
}

#[test]
fn reading_all_keys_needs_permission_for_all_keys() {
    let (mut rig, bob) = Rig::with_bob();
    let all = KeyRange { start: "\0".into(), end: RangeEnd::Open };
    assert_eq!(rig.ask(&bob, get(all.clone())), Err(DENIED));
    let root = rig.log_in("root", "r").expect("the right password");
    assert!(rig.ask(&root, get(all)).is_ok());
}

#[test]
fn a_cancelled_login_drops_its_password_comparison() {
    let mut rig = Rig::populated(AuthOptions::default());
    let call = rig.begin(&Credential::None, login("bob", "b"));
    while rig.verified.get() == 0 {
        rig.turn();
    }
    assert_ne!(rig.edge.access.vault.deadline(), Instant::NEVER, "its password is being compared");
    rig.edge.cancel(call);
    rig.turn();
    assert_eq!(rig.edge.access.vault.deadline(), Instant::NEVER);
    assert!(rig.edge.calls.cancelled().is_empty());
    assert!(rig.log_in("bob", "b").is_ok());
}

/// The calls of Lock and Election consist of several requests. The caller needs the permission for
/// each.
#[test]
fn a_call_of_several_requests_needs_the_rights_of_each() {
    use holdfast_net::proto::{v3electionpb as election, v3lockpb as lock};
    use prost::Message as _;

    let leader = || Some(election::LeaderKey { key: "x/1".into(), lease: 7, ..Default::default() });
    let (name, key, value, lease) = ("x", "x/1", "v", 7);
    let campaign = election::CampaignRequest { name: name.into(), lease, value: value.into() };
    let proclaim = election::ProclaimRequest { leader: leader(), value: value.into() };
    let calls = [
        (Method::Lock, "rw", lock::LockRequest { name: name.into(), lease }.encode_to_vec()),
        (Method::Unlock, "w", lock::UnlockRequest { key: key.into() }.encode_to_vec()),
        (Method::Campaign, "rw", campaign.encode_to_vec()),
        (Method::Proclaim, "rw", proclaim.encode_to_vec()),
        (Method::Leader, "r", election::LeaderRequest { name: name.into() }.encode_to_vec()),
        (Method::Resign, "rw", election::ResignRequest { leader: leader() }.encode_to_vec()),
    ];
    let mut rig = Rig::populated(AuthOptions::default());
    let grant = Query::Write(Write::LeaseGrant { id: LeaseId(lease), ttl: 60 });
    assert!(rig.ask(&Credential::System, grant).is_ok());
    let kinds = [
        ("", None),
        ("r", Some(PermissionType::READ)),
        ("w", Some(PermissionType::WRITE)),
        ("rw", Some(PermissionType::READ_WRITE)),
    ];
    for (has, kind) in kinds {
        let (user, role) = (format!("user-{has}"), format!("role-{has}"));
        rig.done(user_add(&user, "p"));
        rig.call(AuthOp::RoleAdd { name: role.clone() });
        if let Some(kind) = kind {
            let permission = Some(Permission { key: "x/".into(), range_end: "x0".into(), kind });
            rig.call(AuthOp::RoleGrantPermission { role: role.clone(), permission });
        }
        rig.call(AuthOp::UserGrantRole { user: user.clone(), role });
        let user = rig.log_in(&user, "p").expect("the right password");
        for (method, needs, message) in &calls {
            let told = rig.multi_step(&user, *method, message.clone().into());
            let may = needs.chars().all(|right| has.contains(right));
            let denied = told.is_some_and(|text| text == DENIED.text());
            assert_eq!(denied, !may, "{method:?} with {has:?}");
        }
    }
}
