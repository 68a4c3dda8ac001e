//! Reads the members of the cluster from the files of a member that has not applied its log yet.
//!
//! Law: every member that may exist is listed. A change in the log may be uncommitted, or may have
//! been refused. So an addition always counts, and a removal only if `data/peers` has it.
//!
//! Worked example: the checkpoint lists n1 and n2. The log adds n3 and removes n2, and the member has
//! applied neither. The result lists all three.

use holdfast_core::api::membership::{MemberChange, Membership};
use holdfast_core::api::response::Member;
use holdfast_core::entry::Entry;
use holdfast_core::id::Incarnation;
use holdfast_core::machine;
use holdfast_core::store::Fault;
use holdfast_core::takeover::Rules;
use holdfast_storage::disk::Disk;
use holdfast_storage::engine::{Engine, EngineIdentity, KnownPeers, Summary};
use holdfast_storage::wal::{WalIdentity, salvage};

use super::damaged::changes_of_members;

pub struct KnownMembers {
    pub identity: EngineIdentity,
    /// The birth (random id) of this data directory.
    pub birth: u64,
    /// The members in the checkpoint. They were all members at one time.
    pub saved: Membership,
    pub latest: Membership,
    /// Whether some of them may run etcd.
    pub is_mixed: bool,
}

impl KnownMembers {
    /// Changes no file.
    ///
    /// # Errors
    /// No file names the member.
    pub fn read(disk: &dyn Disk) -> Result<KnownMembers, Fault> {
        let (Summary { identity, birth, checkpoint }, tables) = Engine::peek(disk)?;
        let (cluster, member) = (identity.cluster, identity.member);
        let owner = WalIdentity { cluster, member, incarnation: Incarnation(0), boot: 0 };
        let log = salvage(disk, owner, checkpoint).ok().flatten().unwrap_or_default();
        let saved = machine::membership(&tables);
        let latest = with_log(saved.clone(), disk, birth, &log.entries);
        let is_mixed = Rules::of(&tables) != Rules::Holdfast;
        Ok(KnownMembers { identity, birth, saved, latest, is_mixed })
    }
}

/// Adds the changes in `entries` to the members of a checkpoint.
pub(super) fn with_log(
    mut known: Membership,
    disk: &dyn Disk,
    birth: u64,
    entries: &[Entry],
) -> Membership {
    for change in changes_of_members(entries.iter()) {
        let id = change.id();
        let listed = known.members.get_mut(&id);
        match (change, listed) {
            (MemberChange::Add { peer_urls, is_learner, .. }, None) => {
                known.members.insert(id, Member { id, peer_urls, is_learner, ..Member::default() });
            }
            (MemberChange::Promote { .. }, Some(member)) => member.is_learner = false,
            (MemberChange::Update { peer_urls, .. }, Some(member)) => {
                member.peer_urls.extend(peer_urls);
            }
            (MemberChange::BeginHistory(_), _) => _ = known.removed.insert(id),
            (MemberChange::ForceNew { .. }, own) => {
                let own = own.map_or_else(Member::default, |own| own.clone());
                known.members = [(id, Member { id, is_learner: false, ..own })].into();
            }
            _ => {}
        }
    }
    let applied = KnownPeers::recall(disk, birth);
    known.births.extend(applied.births);
    known.removed.extend(applied.removed);
    known.members.retain(|id, _| !known.removed.contains(id));
    known
}
