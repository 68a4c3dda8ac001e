//! Keeps the clients of a `--namespace` from reaching other keys by the calls that name no key.
//!
//! [`super::space`] puts the prefix before the keys that a call names.
//!
//! Laws:
//!  1. A call that concerns the whole cluster is refused, unless `--namespace-allow` names its area.
//!  2. A lease that has only keys outside the namespace is not listed, and cannot be used. Its renewal
//!     is answered like that of a missing lease.
//!  3. A lease with any key outside the namespace cannot be revoked. If it also has a key inside, it
//!     can still be renewed. Otherwise an outsider could end a lease by attaching a key to it.
//!  4. A compaction passes only if Kubernetes' API server has announced it in the namespace. That
//!     server relies on its own compactions, and would fill the quota without them.
//!
//! Price: each call that names a lease first asks a member for the keys of that lease. So a user needs
//! the permission to read these keys in order to revoke the lease.
//!
//! Two gaps remain, which only the permissions of users close. etcd's API has no conditional
//! revocation, so a key that is attached between the check and the revocation is deleted. And any
//! client can imitate the announcement of law 4.
//!
//! Worked example: the namespace is `app/`, and the lease 7 has the keys `app/a` and `other`. A client
//! can renew that lease, and cannot revoke it.

use std::cell::RefCell;
use std::collections::BTreeSet;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use holdfast_core::api::rejection::Rejection;
use holdfast_net::call::{Call, Metadata, Method};
use holdfast_net::proto::{etcdserverpb as pb, v3electionpb as election, v3lockpb as lock};
use pb::alarm_request::AlarmAction;
use pb::request_op::Request;
use prost::Message;
use tonic::{Code, Status};

use super::calls::{Proxy, broken, metadata, read};

const COMPACTION: &str = "compaction";
const LEASES: &str = "leases";
const MAINTENANCE: &str = "maintenance";
const MEMBERS: &str = "members";
const SNAPSHOTS: &str = "snapshots";
const USERS: &str = "users";

/// The values of `--namespace-allow`.
const AREAS: [&str; 6] = [COMPACTION, LEASES, MAINTENANCE, MEMBERS, SNAPSHOTS, USERS];

/// Kubernetes' API server writes a revision to this key before it compacts to that revision.
const ANNOUNCEMENT: &[u8] = b"compact_rev_key";

/// A lease with this many keys in the namespace is not checked again for law 2. Otherwise the cost of
/// attaching keys would grow with the square of their number.
const LARGE_LEASE_KEYS: usize = 64;
const LARGE_LEASES_MAX: usize = 4096;

/// The most leases of a list whose keys are requested at a time.
const CHECKS_MAX: usize = 32;

/// The default confines nothing.
#[derive(Clone, Debug, Default)]
pub(super) struct Confinement {
    closed: Vec<&'static str>,
    large_leases: RefCell<BTreeSet<i64>>,
}

/// What a call can reach, besides the keys that it names.
enum Reach {
    Nothing,
    Leases(BTreeSet<i64>),
    KeysOfLease(i64),
    HistoryBefore(i64),
    Cluster(&'static str),
}

/// The numbers of a lease's keys inside and outside the namespace.
struct Attached {
    exists: bool,
    own: usize,
    foreign: usize,
}

impl Confinement {
    /// # Errors
    /// `allowed` has an unknown area, or there is no namespace.
    pub(super) fn new(namespace: &[u8], allowed: &[String]) -> Result<Confinement, String> {
        if let Some(unknown) = allowed.iter().find(|name| !AREAS.contains(&name.as_str())) {
            let areas = AREAS.join(", ");
            return Err(format!("--namespace-allow has {unknown:?}: choose from {areas}"));
        }
        if namespace.is_empty() && !allowed.is_empty() {
            return Err("--namespace-allow needs --namespace".to_owned());
        }
        let is_closed = |area: &&str| !namespace.is_empty() && !allowed.iter().any(|it| it == area);
        let closed = AREAS.into_iter().filter(is_closed).collect();
        Ok(Confinement { closed, ..Confinement::default() })
    }

    pub(crate) fn hides_leases(&self) -> bool {
        self.closes(LEASES)
    }

    fn closes(&self, area: &str) -> bool {
        self.closed.contains(&area)
    }
}

impl Proxy {
    /// Refuses a call that reaches beyond the namespace.
    pub(super) async fn confine(&self, call: &Call) -> Result<(), Status> {
        if self.space.is_everything() {
            return Ok(());
        }
        let given = &call.metadata;
        match reach(call.method, &call.message)? {
            Reach::Nothing => Ok(()),
            Reach::Leases(ids) => {
                for id in ids {
                    if self.hides_lease(given, id).await? {
                        return Err(foreign_lease(id));
                    }
                }
                Ok(())
            }
            Reach::KeysOfLease(id) => self.check_revocation(given, id).await,
            Reach::HistoryBefore(revision) => self.check_compaction(given, revision).await,
            Reach::Cluster(area) if self.confinement.closes(area) => {
                Err(refusal(&format!("{:?} concerns the whole cluster", call.method), area))
            }
            Reach::Cluster(_) => Ok(()),
        }
    }

    /// Whether a lease is foreign, and so cannot be used (law 2).
    pub(super) async fn hides_lease(&self, given: &Metadata, id: i64) -> Result<bool, Status> {
        if id == 0 || !self.confinement.hides_leases() {
            return Ok(false);
        }
        match self.is_foreign(given, id).await {
            // The user may be allowed to write the keys without reading them. A member with users
            // checks that itself.
            Err(status) if status.code() == Code::PermissionDenied => Ok(false),
            found => found,
        }
    }

    /// Answers LeaseLeases without the foreign leases (law 2).
    pub(super) async fn list_leases(&self, given: &Metadata) -> Result<Bytes, Status> {
        let mut list: pb::LeaseLeasesResponse =
            self.look_up(given, Method::LeaseLeases, pb::LeaseLeasesRequest {}).await?;
        let checks = stream::iter(std::mem::take(&mut list.leases)).map(|lease| async move {
            self.is_foreign(given, lease.id).await.map(|is_foreign| (!is_foreign).then_some(lease))
        });
        let visible: Vec<_> = checks.buffered(CHECKS_MAX).try_collect().await?;
        list.leases.extend(visible.into_iter().flatten());
        Ok(list.encode_to_vec().into())
    }

    async fn check_revocation(&self, given: &Metadata, id: i64) -> Result<(), Status> {
        if !self.confinement.hides_leases() {
            return Ok(());
        }
        self.confinement.large_leases.borrow_mut().remove(&id);
        match self.attached(given, id).await? {
            // If this were sent on, it could hit a lease that an outsider is granted meanwhile.
            Attached { exists: false, .. } => {
                Err(Status::not_found(Rejection::LeaseNotFound.text()))
            }
            Attached { foreign: 0, .. } => Ok(()),
            Attached { .. } => Err(foreign_lease(id)),
        }
    }

    async fn check_compaction(&self, given: &Metadata, revision: i64) -> Result<(), Status> {
        if !self.confinement.closes(COMPACTION) {
            return Ok(());
        }
        let ask =
            pb::RangeRequest { key: self.space.key(ANNOUNCEMENT).into(), ..Default::default() };
        let found: pb::RangeResponse = self.look_up(given, Method::Range, ask).await?;
        match found.kvs.iter().any(|pair| pair.value == revision.to_string()) {
            true => Ok(()),
            false => Err(refusal("a compaction removes the history of all keys", COMPACTION)),
        }
    }

    async fn is_foreign(&self, given: &Metadata, id: i64) -> Result<bool, Status> {
        if self.confinement.large_leases.borrow().contains(&id) {
            return Ok(false);
        }
        let Attached { own, foreign, .. } = self.attached(given, id).await?;
        if own >= LARGE_LEASE_KEYS {
            let mut large = self.confinement.large_leases.borrow_mut();
            if large.len() >= LARGE_LEASES_MAX {
                large.clear();
            }
            large.insert(id);
        }
        Ok(own == 0 && foreign > 0)
    }

    async fn attached(&self, given: &Metadata, id: i64) -> Result<Attached, Status> {
        let ask = pb::LeaseTimeToLiveRequest { id, keys: true };
        let lease: pb::LeaseTimeToLiveResponse =
            self.look_up(given, Method::LeaseTimeToLive, ask).await?;
        let own = lease.keys.iter().filter(|key| self.space.contains(key)).count();
        Ok(Attached { exists: lease.ttl >= 0, own, foreign: lease.keys.len() - own })
    }

    /// Asks a member with the client's token, and without the namespace.
    async fn look_up<Answer: Message + Default>(
        &self,
        given: &Metadata,
        method: Method,
        ask: impl Message,
    ) -> Result<Answer, Status> {
        let answer = self.upstream.ask(method, &metadata(given)?, ask.encode_to_vec().into()).await;
        Answer::decode(answer?).map_err(broken)
    }
}

/// This match has no wildcard, so that a new method needs a decision. The transport refuses the
/// methods that are unknown.
fn reach(method: Method, message: &Bytes) -> Result<Reach, Status> {
    use Method::*;
    let lease = |id| Reach::Leases(BTreeSet::from([id]));
    Ok(match method {
        // These name all the keys that they reach.
        Range | RangeStream | DeleteRange | Watch | Unlock | Leader | Observe | Resign => {
            Reach::Nothing
        }
        // These neither show nor change any key.
        LeaseGrant | MemberList | Status | Authenticate | AuthStatus => Reach::Nothing,
        HealthCheck | HealthList | HealthWatch => Reach::Nothing,
        // Each renewal and each listed lease is checked by itself.
        LeaseKeepAlive | LeaseLeases => Reach::Nothing,
        Put => lease(read::<pb::PutRequest>(message)?.lease),
        Txn => Reach::Leases(leases_of(&read(message)?)),
        Lock => lease(read::<lock::LockRequest>(message)?.lease),
        Campaign => lease(read::<election::CampaignRequest>(message)?.lease),
        Proclaim => {
            lease(read::<election::ProclaimRequest>(message)?.leader.map_or(0, |it| it.lease))
        }
        LeaseTimeToLive => lease(read::<pb::LeaseTimeToLiveRequest>(message)?.id),
        LeaseRevoke => Reach::KeysOfLease(read::<pb::LeaseRevokeRequest>(message)?.id),
        Compact => Reach::HistoryBefore(read::<pb::CompactionRequest>(message)?.revision),
        // `endpoint health` lists the alarms.
        Alarm if read::<pb::AlarmRequest>(message)?.action == AlarmAction::Get as i32 => {
            Reach::Nothing
        }
        Alarm | Defragment | Hash | HashKv | MoveLeader | Downgrade => Reach::Cluster(MAINTENANCE),
        Snapshot => Reach::Cluster(SNAPSHOTS),
        MemberAdd | MemberRemove | MemberUpdate | MemberPromote => Reach::Cluster(MEMBERS),
        AuthEnable | AuthDisable | UserAdd | UserGet | UserList | UserDelete
        | UserChangePassword | UserGrantRole | UserRevokeRole | RoleAdd | RoleGet | RoleList
        | RoleDelete | RoleGrantPermission | RoleRevokePermission => Reach::Cluster(USERS),
    })
}

/// The leases of the puts in both branches, at every depth.
fn leases_of(txn: &pb::TxnRequest) -> BTreeSet<i64> {
    let mut ids = BTreeSet::new();
    for op in txn.success.iter().chain(&txn.failure) {
        match &op.request {
            Some(Request::RequestPut(put)) => ids.extend([put.lease]),
            Some(Request::RequestTxn(inner)) => ids.extend(leases_of(inner)),
            Some(Request::RequestRange(_) | Request::RequestDeleteRange(_)) | None => {}
        }
    }
    ids
}

fn foreign_lease(id: i64) -> Status {
    refusal(&format!("the lease {id:016x} has keys of others"), LEASES)
}

fn refusal(reason: &str, area: &str) -> Status {
    Status::permission_denied(format!(
        "{reason}, and this proxy serves only its namespace: send the call to a member, or start \
         the proxy with --namespace-allow={area}"
    ))
}
