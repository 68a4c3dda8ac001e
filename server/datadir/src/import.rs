//! Imports the data of a stopped etcd if `--data-dir` names its directory.
//!
//! Ids, names, URLs, revisions, leases and users stay. Holdfast's files are made in
//! `<data-dir>/holdfast`. Then etcd's files move to `member/etcd-outdated`, and the next open moves
//! Holdfast's files to `member` ([`crate::datadir`]). Only then does the member run.
//!
//! Files that etcd has restored and never served begin a new history, and so does a forced import that
//! gives up other voters. The cluster then raises the revision ([`raise`]).
//!
//! Leaves out how the data is read and applied ([`crate::restore`]).
//!
//! Laws:
//!  1. etcd's files are never changed.
//!  2. The import counts from the moment that etcd's database is moved. Until then etcd may run, and
//!     each start of Holdfast begins the import again.
//!  3. Only the data of a cluster with one member is imported, because members of etcd and Holdfast
//!     do not understand each other. If there are several members, the refusal contains the
//!     commands that move them. Members that etcd has restored but never run all have the same
//!     data, so each of them is imported.
//!  4. No etcd starts in the directory afterwards.
//!
//! Worked example: `etcd --data-dir /var/lib/etcd` is stopped. `holdfast --data-dir /var/lib/etcd`
//! reads `/var/lib/etcd/member`, replaces the files there, and serves.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_core::api::response::Member;
use holdfast_core::id::{ClusterId, Index, MemberId, Position, Revision, Term};
use holdfast_core::machine::{self, raise};
use holdfast_core::store::{Cause, View};
use holdfast_etcdfile::wal::CHANGE;
use holdfast_member::identity::Hex;
use holdfast_member::restore::{NewState, database, end};
use holdfast_member::telemetry::notation::took;
use holdfast_settings::config::Config;
use holdfast_storage::disk::FileDisk;
use holdfast_storage::engine::EngineIdentity;
use tracing::{info, warn};

use crate::datadir::cause::unfit;
use crate::datadir::etcd_dir::EtcdDir;
use crate::datadir::layout::{Layout, State};
use crate::datadir::log::is_marked;
use crate::datadir::volumes::Volumes;
use crate::datadir::{discard_import, origin, prefer_side};
use crate::restore::log::{MembersAfter, Replay};

mod several;

/// The pause between two log lines about the progress.
const TELL_AGAIN: Duration = Duration::from_secs(5);

const ONLY_LEARNERS: &str = "this etcd has the only vote, but its cluster still has a learner. Start this \
    member once with --force-new-cluster, which keeps all data and removes the learner. Stop the learner, too";

/// Looks for data of etcd to import. Changes nothing.
///
/// # Errors
/// There is data that cannot be imported. The text says what to do.
pub fn pending(config: &Config) -> Result<Option<EtcdDir>, Cause> {
    let (layout, wal_dir) = (Layout::of(&config.data_dir), config.wal_dir.as_deref());
    if !is_due(&layout, wal_dir)? {
        return Ok(None);
    }
    let Some(etcd) = origin::open(&layout, wal_dir)? else { return Ok(None) };
    // If the log has membership changes, the members are checked only after it is applied.
    if !may_change_members(&etcd) && !config.force_new_cluster {
        refuse_others(config, &etcd, &members_of(&etcd))?;
    }
    Ok(Some(etcd))
}

/// Makes the member's files from etcd's data. The directory must be opened again afterwards.
///
/// # Errors
/// The data is damaged, the disk fails, or the log adds other members.
pub fn perform(config: &Config, disk: &Arc<FileDisk>, etcd: &EtcdDir) -> Result<(), Cause> {
    let layout = Layout::of(&config.data_dir);
    let (start, place) = (Instant::now(), config.data_dir.display());
    let (data_dir, entries) = (place.to_string(), etcd.log.count());
    info!(data_dir, entries_behind_database = entries, "taking over the data of etcd");
    discard_import(&layout)?;
    let made = make(config, disk, etcd);
    if made.is_err() {
        // Free the space of the unfinished files. If that fails, the next start removes them.
        let _ = discard_import(&layout);
    }
    // A start gives no advice for a setting. Its advice for other kinds is about a member's own files.
    let (revision, records) = made.map_err(unfit)?;
    prefer_side(&layout, config.wal_dir.as_deref())?;
    etcd.warnings.iter().for_each(|warning| warn!("{warning}"));
    info!(
        revision,
        records,
        took = %took(start.elapsed()),
        "took over the data of etcd"
    );
    Ok(())
}

/// Returns the newest revision, and the number of records.
fn make(config: &Config, disk: &Arc<FileDisk>, etcd: &EtcdDir) -> Result<(i64, u64), Cause> {
    let identity = identity_of(etcd);
    let (index, term) = etcd.log.last();
    let term = term.max(etcd.log.hard_state().term).max(1);
    let at = Position { index: Index(index), term: Term(term) };
    let mut store = Volumes::begin_import(disk.clone(), identity, at)?;
    let members = members_of(etcd);
    let removed = &etcd.state.members_removed;
    let target = NewState { at, members: &members, removed, bump: None };
    let mut told = Instant::now();
    let mut progress = |done: u64, total: u64| {
        if told.elapsed() >= TELL_AGAIN {
            told = Instant::now();
            let percent = done.saturating_mul(100) / total.max(1);
            info!(percent, bytes = done, "taking over the data of etcd");
        }
    };
    let records =
        database::import(&etcd.database, &etcd.state, &target, &mut store, &mut progress)?;
    let fate = if config.force_new_cluster { MembersAfter::Alone } else { MembersAfter::Same };
    Replay { config, at, fate }.run(etcd, &mut store)?;
    if fate == MembersAfter::Same {
        refuse_others(config, etcd, &machine::members(&store))?;
    }
    let is_restore = origin::is_unused(etcd) && !raise::is_bumped(&store);
    if is_restore || fate == MembersAfter::Alone && may_have_other_voters(etcd) {
        raise::owe(&mut store, Revision(0), 0);
    }
    let revision = store.mark().revision.0;
    end(store)?;
    Ok((revision, records))
}

fn may_have_other_voters(etcd: &EtcdDir) -> bool {
    let own = etcd.log.metadata().member;
    etcd.state.members.iter().any(|member| !member.is_learner && member.id != own)
        || may_change_members(etcd)
}

fn may_change_members(etcd: &EtcdDir) -> bool {
    etcd.log.entries().flatten().any(|entry| entry.kind == CHANGE)
}

pub fn identity_of(etcd: &EtcdDir) -> EngineIdentity {
    let whose = etcd.log.metadata();
    EngineIdentity { cluster: ClusterId(whose.cluster), member: MemberId(whose.member) }
}

/// The members in etcd's database.
pub fn members_of(etcd: &EtcdDir) -> Vec<Member> {
    let mut members = database::members_of(&etcd.state);
    members.sort_by_key(|member| member.id);
    members
}

/// Refuses a member whose cluster has other members, or that was removed from its cluster (law 3).
fn refuse_others(config: &Config, etcd: &EtcdDir, members: &[Member]) -> Result<(), Cause> {
    let own = MemberId(etcd.log.metadata().member);
    if members.len() > 1 && !origin::is_unused(etcd) {
        if members.iter().all(|member| member.is_learner == (member.id != own)) {
            return Err(unfit(ONLY_LEARNERS));
        }
        return Err(unfit(several::advice(&config.data_dir, members, etcd.log.last())));
    }
    match members.iter().any(|member| member.id == own) {
        true => Ok(()),
        false => Err(unfit(format!(
            "the member {} was removed from its cluster. Remove {} to start a new member, or add \
             --force-new-cluster to go on with its data",
            Hex::from(own),
            config.data_dir.display()
        ))),
    }
}

/// Whether the directory may have data of etcd that Holdfast has not imported.
fn is_due(layout: &Layout, wal_dir: Option<&Path>) -> Result<bool, Cause> {
    Ok(match layout.state(wal_dir)? {
        State::ToImport => true,
        State::Replaced => layout.has_data_of_etcd()?,
        // Refuse an etcd log in `--wal-dir` without its database, unless already imported.
        State::InMember => {
            !layout.member.join("lock").exists() && wal_dir.is_some_and(|folder| !is_marked(folder))
        }
        State::ToMigrate | State::Migrated => false,
    })
}
