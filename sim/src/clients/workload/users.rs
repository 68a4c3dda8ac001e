//! Clients with users, who log in, while root changes users and permissions.
//!
//! Each client logs in and keeps its token. When a member refuses the token, the client logs in
//! again. If the password is wrong, it tries the user's other password. The client that is root
//! creates users and roles, enables authentication, and then makes random changes.
//!
//! Worked example: client 1 is `u1`. A member refuses its token after a restart, so its next
//! request is Authenticate with the first password. Root has changed that password, so the client
//! then tries the second one, which is right.

use bytes::Bytes;
use holdfast_core::api::auth::{AuthOp, AuthQuery, AuthReply, Permission, PermissionType, Secret};
use holdfast_core::api::membership::MemberChange;
use holdfast_core::api::query::{AnswerBody, Query, Write};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::support::rng::Rng;
use holdfast_member::auth::Credential;

use crate::clients::history::{OpId, Outcome};
use crate::config::member_id;

#[derive(Clone, Debug)]
pub struct Account {
    pub name: String,
    rng: Rng,
    /// Whether the client logs in with the second of its user's two possible passwords.
    second: bool,
    token: Credential,
    /// The login that returned the token.
    pub login: Option<OpId>,
    /// The number of requests that the client still sends without a token before it logs in.
    unasked: u64,
    /// Root's remaining requests for the setup, in reverse order.
    setup: Vec<AuthQuery>,
    /// Only in a cluster with etcd members: the role of each grant so far that starts at [`SHARED_KEY`].
    shared_grants: Option<Vec<String>>,
}

/// The users other than root.
const USERS: [&str; 3] = ["u0", "u1", "u2"];

const ROLES: [&str; 3] = ["r0", "r1", "r2"];

/// Two ranges of [`permission`] start at this key, so in etcd each such grant may add a duplicate.
const SHARED_KEY: &str = "k/";

impl Account {
    /// The user of a client. Client 0 is root, and the others share three users.
    pub fn new(client: usize, rng: Rng) -> Account {
        let root = client == 0;
        let name = if root { "root" } else { USERS[(client - 1) % USERS.len()] };
        Account {
            name: name.to_owned(),
            rng,
            second: false,
            token: Credential::None,
            login: None,
            unasked: 0,
            setup: if root { setup() } else { Vec::new() },
            shared_grants: None,
        }
    }

    /// Limits each role to 12 permissions, for a cluster with etcd members. The model does not know
    /// in which order etcd keeps more than 12.
    pub(crate) fn beside_etcd(self) -> Account {
        Account { shared_grants: Some(Vec::new()), ..self }
    }

    pub fn credential(&self) -> Credential {
        self.token.clone()
    }

    /// A request about users or logins that takes priority over the client's other requests, if
    /// there is one.
    pub(crate) fn wish(&mut self) -> Option<Query> {
        if let Some(query) = self.setup.last() {
            return Some(Query::Auth(query.clone()));
        }
        if self.token == Credential::None && self.unasked == 0 {
            let (name, password) = (self.name.clone(), password(&self.name, self.second));
            return Some(Query::Auth(AuthQuery::Authenticate { name, password }));
        }
        self.unasked = self.unasked.saturating_sub(1);
        let share = if self.name == "root" { 45 } else { 4 };
        if !self.rng.chance(share) {
            return None;
        }
        if self.rng.chance(5) {
            // This promotion only tests the permission check. It rarely changes anything, because
            // most members are voters already.
            let id = member_id(self.rng.below(3) as usize);
            return Some(Query::Write(Write::MemberChange(MemberChange::Promote { id })));
        }
        let query = if self.name == "root" { self.change() } else { self.look() };
        if let AuthQuery::Op(AuthOp::RoleGrantPermission { role, permission: Some(new) }) = &query
            && let Some(grants) = self.shared_grants.as_mut().filter(|_| new.key == SHARED_KEY)
        {
            if grants.iter().filter(|earlier| *earlier == role).count() == 6 {
                return None;
            }
            grants.push(role.clone());
        }
        Some(Query::Auth(query))
    }

    pub fn record_outcome(&mut self, op: OpId, query: &Query, outcome: &Outcome) {
        let setting_up = self.setup.last().is_some_and(|next| *query == Query::Auth(next.clone()));
        let decided = matches!(outcome, Outcome::Answered(_) | Outcome::Rejected(_));
        if setting_up && decided {
            self.setup.pop();
        }
        let login = matches!(query, Query::Auth(AuthQuery::Authenticate { .. }));
        match outcome {
            Outcome::Answered(answer) => {
                if let AnswerBody::Auth(AuthReply::Authenticated { token, .. }) = &answer.body {
                    let token = String::from_utf8_lossy(&token.0).into_owned();
                    (self.token, self.login) = (Credential::token(token), Some(op));
                }
            }
            Outcome::Rejected(Rejection::AuthNotEnabled) => self.unasked = self.rng.between(3, 20),
            Outcome::Rejected(Rejection::AuthFailed) if login => {
                self.second = !self.second;
                // The user may be deleted, so the client sends a few requests without a token.
                self.unasked = self.rng.below(4);
            }
            Outcome::Rejected(Rejection::InvalidAuthToken) => {
                (self.token, self.login) = (Credential::None, None);
            }
            Outcome::Rejected(Rejection::UserEmpty) if !login => self.unasked = 0,
            _ => {}
        }
    }

    /// A random change of users or roles.
    fn change(&mut self) -> AuthQuery {
        let rng = &mut self.rng;
        let mut pick = |from: &[&str]| from[rng.below(from.len() as u64) as usize].to_owned();
        let (user, role) = (pick(&USERS), pick(&ROLES));
        let op = match rng.below(100) {
            0..=34 => AuthOp::RoleGrantPermission { role, permission: Some(permission(rng)) },
            35..=44 => {
                let Permission { key, range_end, .. } = permission(rng);
                AuthOp::RoleRevokePermission { role, key, range_end }
            }
            45..=64 => AuthOp::UserGrantRole { user, role },
            65..=72 => AuthOp::UserRevokeRole { user, role },
            73..=75 => AuthOp::UserDelete { name: user },
            76..=81 => {
                let password = password(&user, rng.chance(50));
                return AuthQuery::UserAdd { name: user, password };
            }
            82..=85 => {
                let password = password(&user, rng.chance(50));
                return AuthQuery::UserChangePassword { name: user, password };
            }
            86 => AuthOp::RoleDelete { name: role },
            87..=90 => AuthOp::RoleAdd { name: role },
            91 => AuthOp::Disable,
            92..=94 => AuthOp::Enable,
            95 => AuthOp::UserGrantRole { user, role: "root".into() },
            96 => AuthOp::UserRevokeRole { user, role: "root".into() },
            _ => return self.look(),
        };
        AuthQuery::Op(op)
    }

    /// A request that reads users or roles. The user may lack the permission.
    fn look(&mut self) -> AuthQuery {
        let rng = &mut self.rng;
        let mut pick = |from: &[&str]| from[rng.below(from.len() as u64) as usize].to_owned();
        let (name, role) = (pick(&USERS), pick(&ROLES));
        AuthQuery::Op(match rng.below(7) {
            0 | 1 => AuthOp::Status,
            2 => AuthOp::UserGet { name },
            3 => AuthOp::UserGet { name: self.name.clone() },
            4 => AuthOp::RoleGet { name: role },
            5 => AuthOp::UserList,
            _ => AuthOp::RoleList,
        })
    }
}

/// The setup in reverse order: root, three users with one role each, and then authentication.
fn setup() -> Vec<AuthQuery> {
    let name = |name: &str| name.to_owned();
    let mut calls = Vec::new();
    for user in ["root"].iter().chain(&USERS) {
        calls.push(AuthQuery::UserAdd { name: name(user), password: password(user, false) });
    }
    let grant = AuthOp::UserGrantRole { user: name("root"), role: name("root") };
    calls.push(AuthQuery::Op(grant));
    for (user, role) in USERS.iter().zip(ROLES) {
        calls.push(AuthQuery::Op(AuthOp::RoleAdd { name: name(role) }));
        let grant = AuthOp::UserGrantRole { user: name(user), role: name(role) };
        calls.push(AuthQuery::Op(grant));
        // At first, each role may read and write everything.
        let (key, range_end) = (Bytes::from_static(b"\0"), Bytes::from_static(b"\0"));
        let kind = PermissionType::READ_WRITE;
        let permission = Some(Permission { key, range_end, kind });
        let grant = AuthOp::RoleGrantPermission { role: name(role), permission };
        calls.push(AuthQuery::Op(grant));
    }
    calls.push(AuthQuery::Op(AuthOp::Enable));
    calls.reverse();
    calls
}

fn password(user: &str, second: bool) -> Secret {
    Secret::from(format!("{user}-secret-{}", u8::from(second)).as_str())
}

/// A random permission for keys that clients use. Most ranges are wide, so that many requests are
/// allowed.
fn permission(rng: &mut Rng) -> Permission {
    const RANGES: [(&str, &str); 9] = [
        ("\0", "\0"),
        ("k/", "k0"),
        ("k/", "k0"),
        ("k/", "k/1"),
        ("k/1", "\0"),
        ("k/03", ""),
        ("lease/", "lease0"),
        ("reg", "\0"),
        ("a", "r"),
    ];
    let (key, range_end) = RANGES[rng.below(RANGES.len() as u64) as usize];
    let kind = match rng.below(6) {
        0 => PermissionType::READ,
        1 => PermissionType::WRITE,
        _ => PermissionType::READ_WRITE,
    };
    Permission { key: key.into(), range_end: range_end.into(), kind }
}
