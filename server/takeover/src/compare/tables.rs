//! Compares members, leases, users and roles with an etcd's. No hash covers them, and etcd serves
//! only their current state, mostly at its client URLs.
//!
//! Law: this member reads its own state before and after etcd's answers. A row counts as different
//! if both states agree on it and etcd disagrees, [`ATTEMPTS`] times in a row.
//!
//! etcd's revision must lie between those of the two states.
//!
//! Leaves out the hashes of passwords, which etcd does not expose.
//!
//! Worked example: lease 7 is granted and revoked between the two states, and etcd lists it. The second
//! attempt finds it on neither side, so it is no difference.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_client::method as pb;
use holdfast_core::api::auth::{Permission, PermissionType, ROOT, Role};
use holdfast_core::api::response::Member;
use holdfast_core::store::{Cause, FaultKind, View};
use holdfast_core::{machine, takeover};
use holdfast_etcd_peer::members;
use holdfast_member::backup::state;
use holdfast_member::restore::database::permissions_of;
use holdfast_storage::snapshot::Snapshot;

use super::Pair;
use super::source::Source;

const ATTEMPTS: usize = 5;

/// The number of leases whose TTL one comparison asks for. Each needs a call.
const TTLS: usize = 16;

/// What is compared: a description of each row, by its name.
type Rows = BTreeMap<String, String>;

pub(super) async fn compare(
    pair: &Pair<'_>,
    source: &mut Source,
    round: usize,
) -> Result<(), Cause> {
    let (mut suspects, mut sample) = (None::<Rows>, None);
    for _ in 0..ATTEMPTS {
        let before = pair.state_behind_etcd().await?;
        let mut theirs =
            member_rows(members::parse(&pair.link.client.get(pair.takeover, "/members").await?)?);
        let (header, leases) = source.read(round, &mut sample, &mut theirs).await?;
        if (header.cluster_id, header.member_id)
            != (pair.takeover.config.boot.cluster.0, pair.etcd.id.0)
        {
            return Err(FaultKind::Setting.because(format!(
                "another member answers at the client URLs of {:?}: correct its --advertise-client-urls",
                pair.etcd.name
            )));
        }
        let (after, sample) =
            (pair.takeover.current_state().await?, sample.clone().unwrap_or_default());
        let own = before.mark().revision.0..=after.mark().revision.0;
        let mut found = pair
            .takeover
            .apart(move |_| differences([before, after], theirs, leases, &sample))
            .await;
        if !own.contains(&header.revision) {
            found.insert(
                "the revision".into(),
                format!("is {} here, and {} in etcd", own.end(), header.revision),
            );
        }
        found.retain(|name, _| suspects.as_ref().is_none_or(|earlier| earlier.contains_key(name)));
        if suspects.insert(found).is_empty() {
            break;
        }
    }
    match suspects.unwrap_or_default().pop_first() {
        Some((name, how)) => {
            pair.differs(pair.takeover.state().mark().revision, &format!("{name} {how}"))
        }
        None => pair.takeover.report(|report| report.equal_tables += 1),
    }
    Ok(())
}

impl Source {
    /// Adds users, roles and the TTLs of some leases to `rows`. Returns the header and the ids of
    /// etcd's lease list.
    async fn read(
        &mut self,
        round: usize,
        sample: &mut Option<Vec<i64>>,
        rows: &mut Rows,
    ) -> Result<(pb::ResponseHeader, Vec<i64>), Cause> {
        let status = self.ask(&pb::AUTH_STATUS, pb::AuthStatusRequest {}).await?;
        if self.users.0 != status.auth_revision {
            self.users = (status.auth_revision, self.read_users().await?);
        }
        rows.extend(
            self.users
                .1
                .clone()
                .into_iter()
                .chain([auth_row(status.enabled, status.auth_revision)]),
        );
        let pb::LeaseLeasesResponse { header, leases } =
            self.ask(&pb::LEASE_LEASES, pb::LeaseLeasesRequest {}).await?;
        let leases: Vec<i64> = leases.into_iter().map(|lease| lease.id).collect();
        let first = round * TTLS % leases.len().max(1);
        for id in
            sample.get_or_insert_with(|| leases.iter().copied().skip(first).take(TTLS).collect())
        {
            let time = self
                .ask(&pb::LEASE_TIME_TO_LIVE, pb::LeaseTimeToLiveRequest { id: *id, keys: false })
                .await?;
            rows.extend((time.granted_ttl > 0).then(|| ttl_row(*id, time.granted_ttl)));
        }
        Ok((header.unwrap_or_default(), leases))
    }

    async fn read_users(&self) -> Result<Rows, Cause> {
        let mut rows = Rows::new();
        for name in self.ask(&pb::USER_LIST, pb::AuthUserListRequest {}).await?.users {
            let user =
                self.ask(&pb::USER_GET, pb::AuthUserGetRequest { name: name.clone() }).await?;
            rows.extend([user_row(name.as_bytes(), user.roles)]);
        }
        for name in self.ask(&pb::ROLE_LIST, pb::AuthRoleListRequest {}).await?.roles {
            let role =
                self.ask(&pb::ROLE_GET, pb::AuthRoleGetRequest { role: name.clone() }).await?;
            let permissions = role.perm.into_iter().map(|it| Permission {
                key: it.key,
                range_end: it.range_end,
                kind: PermissionType(it.perm_type),
            });
            rows.extend([role_row(name.as_bytes(), permissions.collect())]);
        }
        Ok(rows)
    }
}

/// Describes each row that is equal in both local snapshots, but differs in etcd.
fn differences(states: [Snapshot; 2], mut theirs: Rows, leases: Vec<i64>, sample: &[i64]) -> Rows {
    theirs.extend(leases.into_iter().map(lease_row));
    let [before, after] = states.map(|state| own_rows(&state, sample));
    let names: BTreeSet<&String> = before.keys().chain(theirs.keys()).collect();
    let found = names.into_iter().filter_map(|name| {
        let [before, after, theirs] =
            [&before, &after, &theirs].map(|rows| rows.get(name).map_or("missing", String::as_str));
        (before == after && before != theirs)
            .then(|| (name.clone(), format!("is {before:.200} here, and {theirs:.200} in etcd")))
    });
    found.collect()
}

fn own_rows(view: &Snapshot, sample: &[i64]) -> Rows {
    let (state, mut rows) = (state::of(view), member_rows(machine::members(view)));
    rows.extend([auth_row(state.auth_enabled, state.auth_revision)]);
    rows.extend(state.leases.iter().map(|lease| lease_row(lease.id)));
    rows.extend(
        state.leases.iter().filter(|it| sample.contains(&it.id)).map(|it| ttl_row(it.id, it.ttl)),
    );
    rows.extend(state.users.into_iter().map(|user| user_row(&user.name, user.roles)));
    rows.extend(state.roles.iter().map(|role| role_row(&role.name, permissions_of(role))));
    rows
}

fn member_rows(members: Vec<Member>) -> Rows {
    let row = |Member { id, name, peer_urls, client_urls, is_learner }| {
        // Ignore the name of a member that has not started, which etcd may know already.
        let name = if Vec::is_empty(&client_urls) { String::new() } else { name };
        let role = if is_learner { "learner" } else { "voter" };
        (
            format!("member {:x}", id.0),
            format!("the {role} {name:?} at {peer_urls:?} and {client_urls:?}"),
        )
    };
    members.into_iter().map(row).collect()
}

fn auth_row(is_enabled: bool, revision: u64) -> (String, String) {
    (
        "authentication".into(),
        format!("{} at its revision {revision}", if is_enabled { "on" } else { "off" }),
    )
}

fn lease_row(id: i64) -> (String, String) {
    (format!("lease {id:016x}"), "granted".into())
}

fn ttl_row(id: i64, ttl: i64) -> (String, String) {
    (format!("the TTL of lease {id:016x}"), format!("{ttl} s"))
}

fn user_row(name: &[u8], mut roles: Vec<String>) -> (String, String) {
    roles.sort_unstable();
    roles.dedup();
    (format!("user \"{}\"", name.escape_ascii()), format!("in the roles {roles:?}"))
}

fn role_row(name: &[u8], permissions: Vec<Permission>) -> (String, String) {
    // etcd shows the role root with a permission that it does not store.
    let role = if name == ROOT.as_bytes() {
        Role::default()
    } else {
        takeover::merged(Role { permissions })
    };
    (format!("role \"{}\"", name.escape_ascii()), format!("{:?}", role.permissions))
}
