//! Converts a snapshot of etcd to Holdfast's files.
//!
//! A database from etcd is imported on a scratch disk. [`Imported`] then offers the new files to the
//! member, as a leader of Holdfast would. So the member verifies and installs them like any snapshot.
//!
//! Law: a database is refused if its members differ from those of its message, or if it has later entries.
//!
//! Price: the data of a snapshot from etcd is written three times, and is on the disk twice for a while.
//!
//! Worked example: etcd's leader sends its database at 90@5. The import writes a manifest, two value
//! files and a page file. The member asks for them chunk by chunk, and installs the state at 90@5.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_core::api::auth::Role;
use holdfast_core::api::response::Member;
use holdfast_core::id::{MemberId, Position, Term};
use holdfast_core::machine::takeover::MixedParts;
use holdfast_core::message::{SnapshotMeta, Transfer};
use holdfast_core::store::{Batch, Cause, FaultKind, Store, View};
use holdfast_core::takeover::{self, Mixed, Release};
use holdfast_etcd_peer::raftpb;
use holdfast_etcdfile::{Database, ReadAt, State};
use holdfast_storage::disk::{Disk, FileName};
use holdfast_storage::engine::Import;

use crate::restore::{NewState, damaged, database, unusable};

/// The bytes of a chunk: whole disk blocks.
const CHUNK_BYTES: u64 = 2 << 20;

/// The most members of a snapshot. A superblock has room for no more.
const MEMBERS_MAX: usize = 400;

pub struct Imported {
    disk: Arc<dyn Disk>,
    meta: SnapshotMeta,
    term: Term,
    files: Vec<(FileName, u64)>,
}

impl Imported {
    /// Imports the database that has followed `message`. `store` is empty, and writes to `disk`.
    ///
    /// # Errors
    /// The database is damaged or does not fit the message, or the disk fails.
    pub fn new(
        message: &raftpb::Message,
        release: Release,
        file: &impl ReadAt,
        mut store: Import,
        disk: Arc<dyn Disk>,
    ) -> Result<Imported, Cause> {
        let database = Database::open(file).map_err(unusable)?;
        let mut content = database.state().map_err(unusable)?;
        // The etcds serve these revisions, and this member must answer as they do.
        content.skipped.clear();
        let (meta, members) = described(message, &content)?;
        let new = NewState {
            at: meta.at,
            members: &members,
            removed: &content.members_removed,
            bump: None,
        };
        database::import(&database, &content, &new, &mut store, &mut |_, _| ())?;
        mixed_parts(&content, release).add_to(&mut store);
        let mut labels = Batch::new(store.mark());
        let listed_voters =
            content.members.iter().filter(|it| !it.is_learner).map(|it| MemberId(it.id));
        listed_voters
            .filter(|id| meta.learners.contains(id))
            .for_each(|id| labels.push(takeover::mislabel(id)));
        store.absorb(&mut labels);
        store.finish(meta.clone())?;
        let files = Import::offered_files(&*disk).map_err(|why| FaultKind::Other.because(why))?;
        Ok(Imported { disk, meta, term: Term(message.term), files })
    }

    /// The snapshot's last entry.
    pub fn at(&self) -> Position {
        self.meta.at
    }

    /// The message that begins or continues the transfer with this number.
    pub fn offer(&self, number: u64) -> Transfer {
        let files = self.files.iter().map(|(file, len)| (file.name().to_owned(), *len)).collect();
        Transfer::Offer { number, meta: self.meta.clone(), term: self.term, files }
    }

    /// Whether `file` is past the last file. A request for it shows that the member has received
    /// and verified all files.
    pub fn is_complete(&self, file: u32) -> bool {
        file as usize >= self.files.len()
    }

    /// Reads the chunk that the member has asked for. `None` at the end of a file.
    pub fn chunk(&self, number: u64, file: u32, offset: u64) -> Result<Option<Transfer>, Cause> {
        let Some((name, len)) = self.files.get(file as usize).filter(|(_, len)| offset < *len)
        else {
            return Ok(None);
        };
        let mut data = vec![0; (len - offset).min(CHUNK_BYTES) as usize];
        self.disk.read(name, offset, &mut data).map_err(|error| Cause::disk(name, error))?;
        Ok(Some(Transfer::Chunk { number, file, offset, data: data.into() }))
    }
}

/// Checks that the database and its Raft message agree on the members and the last entry. Returns
/// the snapshot's description and members.
fn described(
    message: &raftpb::Message,
    content: &State,
) -> Result<(SnapshotMeta, Vec<Member>), Cause> {
    let metadata = message.snapshot.as_ref().and_then(|snapshot| snapshot.metadata.clone());
    let raftpb::Metadata { members, index, term } =
        metadata.ok_or_else(|| damaged("its message describes no snapshot"))?;
    let is_sound =
        index > 0 && (1..=message.term).contains(&term) && index.max(message.term) < 1 << 62;
    if !is_sound || content.consistent_index > index {
        return Err(damaged(format!(
            "its database ends with entry {}, and its message names {index}@{term}",
            content.consistent_index
        )));
    }
    let raftpb::ConfState { voters, learners } = members.unwrap_or_default();
    let sorted = |mut ids: Vec<u64>| {
        ids.sort_unstable();
        ids.into_iter().map(MemberId).collect::<Vec<_>>()
    };
    let (counted, listed) = (
        sorted([&voters[..], &learners].concat()),
        sorted(content.members.iter().map(|it| it.id).collect()),
    );
    let is_valid = !voters.is_empty()
        && listed.len() <= MEMBERS_MAX
        && listed.is_sorted_by(|a, b| a < b)
        && !listed.contains(&MemberId(0));
    if counted != listed || !is_valid {
        return Err(damaged("its database lists other members than its message"));
    }
    // Before etcd 3.6.12, updating a learner's URLs marks it as a voter in the database. So the
    // message decides who is a learner.
    let mut members = database::members_of(content);
    members.iter_mut().for_each(|member| member.is_learner = learners.contains(&member.id.0));
    let (voters, learners) = (sorted(voters), sorted(learners));
    Ok((SnapshotMeta { at: Position::new(index, term), voters, learners }, members))
}

fn mixed_parts(content: &State, release: Release) -> MixedParts {
    let version = |text: &String| Release::parse(text).map(Release::version);
    let downgrade = content.downgrade.as_ref().filter(|downgrade| downgrade.enabled);
    let roles = content.roles.iter().map(|role| {
        (Bytes::copy_from_slice(&role.name), Role { permissions: database::permissions_of(role) })
    });
    MixedParts {
        mixed: Mixed { release, downgrade: downgrade.and_then(|it| version(&it.target_version)) },
        version: content.cluster_version.as_ref().and_then(version),
        alarms: database::alarms_of(content).collect(),
        roles: roles.collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_taken(
        [applied, index, term, sender_term]: [u64; 4],
        [voters, learners, listed]: [&[u64]; 3],
    ) -> bool {
        let members = Some(raftpb::ConfState { voters: voters.into(), learners: learners.into() });
        let metadata = Some(raftpb::Metadata { members, index, term });
        let snapshot = Some(raftpb::Snapshot { metadata, data: Bytes::new() });
        let message = raftpb::Message { term: sender_term, snapshot, ..Default::default() };
        let member = |id: &u64| holdfast_etcdfile::Member { id: *id, ..Default::default() };
        let members = listed.iter().map(member).collect();
        let content = State { consistent_index: applied, members, ..State::default() };
        described(&message, &content).is_ok()
    }

    #[test]
    fn a_snapshot_needs_a_valid_position_at_or_after_the_last_entry_of_its_database() {
        const HUGE: u64 = 1 << 62;
        let is_taken = |numbers| is_taken(numbers, [&[1], &[], &[1]]);
        for numbers in [[1; 4], [89, 90, 4, 5], [HUGE - 1; 4]] {
            assert!(is_taken(numbers), "{numbers:?}");
        }
        for (numbers, flaw) in [
            ([91, 90, 5, 5], "later entries"),
            ([0, 0, 5, 5], "no index"),
            ([90, 90, 0, 5], "no term"),
            ([90, 90, 6, 5], "a term after the sender's"),
            ([90, HUGE, 5, 5], "a huge index"),
            ([90, 90, 5, HUGE], "a huge term"),
        ] {
            assert!(!is_taken(numbers), "{flaw}");
        }
    }

    #[test]
    fn a_snapshot_needs_valid_members_that_match_those_of_its_database() {
        let many = Vec::from_iter(1..=MEMBERS_MAX as u64 + 1);
        assert!(is_taken([1; 4], [&[3, 1], &[2], &[2, 3, 1]]));
        assert!(is_taken([1; 4], [&many[1..], &[], &many[1..]]));
        let flawed: [([&[u64]; 3], &str); 7] = [
            ([&[1], &[2], &[1]], "one is not in the database"),
            ([&[1], &[], &[1, 2]], "one is not in the message"),
            ([&[1], &[], &[2]], "another one"),
            ([&[], &[1], &[1]], "no voter"),
            ([&[1], &[1], &[1, 1]], "one twice"),
            ([&[1], &[0], &[0, 1]], "the id 0"),
            ([&many[1..], &[1], &many], "too many"),
        ];
        for (members, flaw) in flawed {
            assert!(!is_taken([1; 4], members), "{flaw}");
        }
    }
}
