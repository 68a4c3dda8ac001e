//! Applies the entries of etcd's log that its database lacks, to the state imported from the
//! database.
//!
//! Holdfast's own state machine applies them. This file handles the rules in which etcd differs:
//!
//! - etcd applies some requests without a check. They run with the permissions of the cluster itself.
//! - etcd raises a lease's TTL to the minimum when it applies the request.
//! - A lease checkpoint of etcd does not name the entry that granted the lease.
//! - A permission for a range may add to an earlier one, instead of replacing it ([`Grants`]).
//! - etcd can miss the permission for a range whose end lies before its start.
//! - Before etcd 3.7, a put in a transaction needs fewer permissions ([`is_doubtful`]).
//!
//! etcd writes its database later than its log, so the database is imported first. Each later
//! request becomes a command of Holdfast (`net/src/wire/etcd_log.rs`), so that there is only one
//! set of rules.
//!
//! Laws:
//!  1. The only voter of a cluster has committed all entries in its log. This includes the entries
//!     after the stored commit index, because etcd stores that index later.
//!  2. If there are other voters, only entries up to the stored commit index are applied, unless
//!     these members are given up. Then all entries are applied, because a member that is given up
//!     may have acknowledged them.
//!
//! Worked example: etcd answered a put and was killed 10 ms later. The put is entry 93 of the log.
//! The database ends with entry 92, and so does the commit index. The put is applied.

use std::collections::BTreeMap;

use holdfast_core::api::auth::{AuthOp, Permission, Secret};
use holdfast_core::api::membership;
use holdfast_core::api::request::{Identity, LeaseNote, Op, Txn, TxnOp};
use holdfast_core::id::{LeaseId, MemberId, Position};
use holdfast_core::machine;
use holdfast_core::machine::guard::{Act, Guard};
use holdfast_core::machine::takeover::permits_inverted;
use holdfast_core::store::{Cause, Store};
use holdfast_core::takeover::Release;
use holdfast_etcdfile::wal::{CHANGE, Entry};
use holdfast_etcdfile::{MemberChange, State};
use holdfast_member::auth::vault;
use holdfast_member::restore::applier::Applier;
use holdfast_member::restore::database::permissions_of;
use holdfast_member::restore::{damaged, unusable};
use holdfast_net::wire::decode_logged;
use holdfast_settings::config::Config;
use prost::Message;
use sha2::{Digest, Sha256};
use tracing::warn;

use crate::datadir::etcd_dir::{EtcdDir, may_be_before};

/// What happens to the members of etcd's cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MembersAfter {
    Same,
    /// Only this member stays (`--force-new-cluster`).
    Alone,
    /// The state is for a new cluster. Changes of members, and alarms, belong to the old one.
    New,
}

#[derive(Clone, Copy)]
pub struct Replay<'a> {
    /// The configuration, for its limits and the cost of password hashes.
    pub config: &'a Config,
    /// All applied requests count as this entry. The new log begins after it.
    pub at: Position,
    pub fate: MembersAfter,
}

impl Replay<'_> {
    /// Applies the alarms of the database, and then the entries of the log. Warns of transactions
    /// that etcd may have refused.
    ///
    /// # Errors
    /// An entry is damaged, or the disk fails.
    pub fn run(self, etcd: &EtcdDir, store: &mut impl Store) -> Result<(), Cause> {
        let mut applier = Applier::new(&self.config.limits, self.at, store);
        applier.raise_alarms(&etcd.state)?;
        let doubtful = self.apply_log(etcd, &mut applier)?;
        if self.fate == MembersAfter::New {
            applier.clear_alarms()?;
        }
        applier.end()?;
        if doubtful > 0 {
            self.warn_of(doubtful);
        }
        Ok(())
    }

    fn warn_of(self, doubtful: u64) {
        let warning = format!(
            "transactions from etcd's log were applied that etcd may have refused. Their number is {doubtful}. Their \
             user lacks the permission for the lease or the previous value of a put, which only late releases of \
             etcd 3.5 and 3.6 check. To be sure, start etcd on a copy of its files, stop it in order, and import that"
        );
        // A restore runs as a command-line tool, which has no logger.
        match self.fate {
            MembersAfter::New => eprintln!("Warning: {warning}"),
            MembersAfter::Same | MembersAfter::Alone => warn!("{warning}"),
        }
    }

    /// Applies etcd's log. Returns the number of applied transactions that etcd may have refused.
    fn apply_log(
        self,
        etcd: &EtcdDir,
        applier: &mut Applier<'_, impl Store>,
    ) -> Result<u64, Cause> {
        let log = &etcd.log;
        let may_be_lenient = may_be_before(7, &etcd.state);
        let mut rules = Rules { grants: Grants::of(&etcd.state), may_be_lenient, doubtful: 0 };
        let (whose, commit) = (log.metadata(), log.hard_state().commit);
        let own = whose.member;
        for entry in log.entries() {
            let entry = entry.map_err(unusable)?;
            let is_open = entry.index > commit;
            if is_open && self.fate == MembersAfter::Same && has_other_voters(own, applier.store())
            {
                break; // law 2: the entry may be uncommitted
            }
            let index = entry.index;
            let applied = match entry.kind {
                CHANGE => self.change(&entry, is_open.then_some(own), applier),
                _ if entry.data.is_empty() => Ok(()),
                _ => self.request(etcd, entry, &mut rules, applier),
            };
            applied.map_err(|why| {
                why.under(format!("entry {index} of etcd's log cannot be applied"))
            })?;
        }
        Ok(rules.doubtful)
    }

    fn request(
        self,
        etcd: &EtcdDir,
        entry: Entry,
        rules: &mut Rules,
        applier: &mut Applier<'_, impl Store>,
    ) -> Result<(), Cause> {
        let cost = self.config.auth.bcrypt_cost;
        let salt = salt_of(etcd.log.metadata().cluster, &entry);
        let mut hash = |password: Secret| vault::hash(&password, cost, salt);
        let request = decode_logged(&entry.data, &mut hash).map_err(damaged)?;
        let Some((who, mut op)) = request else {
            rules.follow_version(&entry);
            return Ok(());
        };
        let listed = |role: &str| rules.grants.listed(role);
        if !permits_inverted(rules.release(), applier.store(), &who, &op, listed) {
            return Ok(());
        }
        match &mut op {
            Op::LeaseGrant { ttl, .. } => *ttl = (*ttl).max(self.config.limits.lease_ttl_min()),
            Op::LeaseCheckpoint(notes) => {
                let granted = notes.iter().filter_map(|note| {
                    machine::lease_granted(applier.store(), note.id)
                        .map(|granted| LeaseNote { granted, ..*note })
                });
                *notes = granted.collect();
            }
            Op::Publish { .. } if self.fate == MembersAfter::New => return Ok(()),
            Op::Txn(txn) if rules.may_be_lenient && is_doubtful(txn, &who, applier.store()) => {
                rules.doubtful += u64::from(applier.apply(Identity::SYSTEM, op)?);
                return Ok(());
            }
            Op::Auth(op) => return rules.grants.apply(rules.release(), who, op.clone(), applier),
            _ => {}
        }
        applier.apply(who, op).map(drop)
    }

    /// Applies a membership change. `open_for` is this member's id if the change may be uncommitted.
    fn change(
        self,
        entry: &Entry,
        open_for: Option<u64>,
        applier: &mut Applier<'_, impl Store>,
    ) -> Result<(), Cause> {
        if self.fate == MembersAfter::New {
            return Ok(());
        }
        let change = match MemberChange::decode(&entry.data).map_err(unusable)? {
            MemberChange::Add(member) => {
                let id = MemberId(member.id);
                let (peer_urls, is_learner) = (member.peer_urls, member.is_learner);
                let learners_max = self.config.limits.learners_max;
                let add = membership::MemberChange::Add { id, peer_urls, is_learner, learners_max };
                let is_added = applier.apply(Identity::SYSTEM, Op::Member(add))?;
                if is_added && !member.name.is_empty() {
                    let (name, client_urls) = (member.name, member.client_urls);
                    let publish = Op::Publish { member: id, name, client_urls };
                    applier.apply(Identity::SYSTEM, publish)?;
                }
                return Ok(());
            }
            // This uncommitted removal would leave the cluster without members.
            MemberChange::Remove(id) if open_for == Some(id) => return Ok(()),
            MemberChange::Remove(id) => membership::MemberChange::Remove { id: MemberId(id) },
            MemberChange::Promote(id) => membership::MemberChange::Promote { id: MemberId(id) },
            MemberChange::Update(id, peer_urls) => {
                membership::MemberChange::Update { id: MemberId(id), peer_urls }
            }
        };
        applier.apply(Identity::SYSTEM, Op::Member(change)).map(drop)
    }
}

fn has_other_voters(own: u64, store: &impl Store) -> bool {
    machine::members(store).iter().any(|member| !member.is_learner && member.id != MemberId(own))
}

/// The state that decides etcd's permission checks at one entry of the log.
struct Rules {
    grants: Grants,
    /// Whether the entry may have been applied by an etcd before 3.7.
    may_be_lenient: bool,
    /// The number of applied transactions that etcd may have refused ([`is_doubtful`]).
    doubtful: u64,
}

impl Rules {
    /// The etcd release whose rules apply. etcd's files name no patch release, so a lenient one is
    /// assumed, and no acknowledged write is lost. The real release may differ in two cases. From
    /// 3.6.9 on, etcd can refuse a nested range that ends before its start. Before 3.6.5, etcd
    /// sorts the permissions of large roles differently.
    fn release(&self) -> Release {
        if self.may_be_lenient { Release(3, 6, 8) } else { Release(3, 7, 0) }
    }

    /// Records the cluster's version if the entry sets it. A new database does not have it yet.
    fn follow_version(&mut self, entry: &Entry) {
        if let Ok(Logged { version: Some(Version { number }) }) = Logged::decode(&entry.data[..]) {
            let state = State { cluster_version: Some(number), ..State::default() };
            self.may_be_lenient = may_be_before(7, &state);
        }
    }
}

/// The field of an entry that sets the cluster's version.
#[derive(Clone, PartialEq, Message)]
struct Logged {
    #[prost(message, optional, tag = "1300")]
    version: Option<Version>,
}

#[derive(Clone, PartialEq, Message)]
struct Version {
    #[prost(string, tag = "1")]
    number: String,
}

/// Whether a transaction is permitted only by the lenient rule, under which a put needs just the
/// permission to write its key.
///
/// Late releases of 3.5 and 3.6 also check the put's lease and previous value, and the files do not
/// name the release. The price: a transaction that such a release has refused is applied, with a
/// warning. The other choice would lose writes that the earlier releases have acknowledged.
fn is_doubtful(txn: &Txn, who: &Identity, store: &impl Store) -> bool {
    fn simplify(txn: &mut Txn) {
        for op in txn.success.iter_mut().chain(&mut txn.failure) {
            match op {
                TxnOp::Put(put) => (put.lease, put.prev_kv) = (LeaseId::NONE, false),
                TxnOp::Txn(inner) => simplify(inner),
                TxnOp::Range(_) | TxnOp::DeleteRange(_) => {}
            }
        }
    }
    let mut simple = txn.clone();
    simplify(&mut simple);
    let mut guard = Guard::load(store);
    guard.permit(store, who, Act::Txn(txn)).is_err()
        && guard.permit(store, who, Act::Txn(&simple)).is_ok()
}

/// The permissions of each role as etcd lists them. They are sorted by key alone, and a range may
/// occur several times.
///
/// etcd compares a new permission only with the first one that has the same key. If their ranges
/// differ, etcd adds the new permission, even if a later one has the same range. Holdfast has one
/// permission for each range, so it is granted the union.
struct Grants(BTreeMap<Vec<u8>, Vec<Permission>>);

impl Grants {
    fn of(state: &State) -> Grants {
        Grants(state.roles.iter().map(|role| (role.name.clone(), permissions_of(role))).collect())
    }

    fn listed(&self, role: &str) -> Vec<Permission> {
        self.0.get(role.as_bytes()).cloned().unwrap_or_default()
    }

    /// Applies a change of users or roles.
    fn apply(
        &mut self,
        release: Release,
        who: Identity,
        mut op: AuthOp,
        applier: &mut Applier<'_, impl Store>,
    ) -> Result<(), Cause> {
        let changed = match &mut op {
            AuthOp::RoleGrantPermission { role, permission: Some(permission) } => {
                let mut list = self.listed(role);
                release.grant(&mut list, permission);
                let same = list.iter().filter(|one| {
                    one.key == permission.key && one.range_end == permission.range_end
                });
                permission.kind = same.fold(permission.kind, |all, one| all.union(one.kind));
                Some((role.clone(), list))
            }
            AuthOp::RoleRevokePermission { role, key, range_end } => {
                let mut list = self.listed(role);
                list.retain(|one| one.key != *key || one.range_end != *range_end);
                Some((role.clone(), list))
            }
            AuthOp::RoleDelete { name } => Some((name.clone(), Vec::new())),
            _ => None,
        };
        if applier.apply(who, Op::Auth(op))? {
            self.0.extend(changed.map(|(role, list)| (role.into_bytes(), list)));
        }
        Ok(())
    }
}

/// The salt for a password in an entry. All members that restore the same log must compute the same
/// hash, so the salt is not random. It need not be secret, only different from other salts.
fn salt_of(cluster: u64, entry: &Entry) -> [u8; 16] {
    let mut sum = Sha256::new();
    for number in [cluster, entry.term, entry.index] {
        sum.update(number.to_be_bytes());
    }
    *sum.finalize().first_chunk().expect("it has 32 bytes")
}
