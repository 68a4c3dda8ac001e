//! Reads past changes from an archive.
//!
//! A log has requests, and not their effects. So a snapshot is restored into a work directory, and the
//! log is applied to it.
//!
//! Law: the memory holds the key index and one revision's changes. `stage.rs` bounds the index during a long log.
//!
//! Worked example: the snapshots have the revisions 100, 500 and 900, and the log lacks 700 to 900.
//! Reading from revision 600 restores the second snapshot, reports the gap, and restores the third one.

mod stage;

use std::cell::RefCell;
use std::rc::Rc;

use holdfast_archive::inventory::{Inventory, Object, Plan, Target};
use holdfast_archive::name::Timeline;
use holdfast_archive::time::Time;
use holdfast_client::exit::Exit;
use holdfast_core::api::response::Event;
use holdfast_core::id::{RevSub, Revision};
use holdfast_core::store::{Cause, FaultKind, View};
use holdfast_datadir::restore::archived::{Archived, RestoredState};
use holdfast_member::restore::damaged;
use holdfast_member::restore::replay::{Origin, Until};
use holdfast_net::proto::mvccpb::KeyValue;
use prost::Message;

use super::selection::{OPEN, Selection};
use super::{Change, Item, KeyChange, Unknown, Visit, refuse_flags};
use crate::bar::Bar;
use crate::ctl::flags::Flags;
use crate::work_dir::WorkDir;
use stage::Stage;

pub(super) struct Archive {
    pub archived: Archived,
    timeline: Timeline,
    inventory: Rc<Inventory>,
    work: WorkDir,
}

impl Archive {
    /// Opens the archive of `--from`, if that is given. It takes the timeline that a restore of the
    /// last selected moment takes.
    pub(super) fn of(flags: &Flags, selection: &Selection) -> Result<Option<Archive>, Exit> {
        if !flags.changed("from") {
            let why = "needs an archive: add --from URL. A cluster keeps no times and no users";
            return refuse_flags(flags, &["by", "archive-keys", "timeline"], why).map(|()| None);
        }
        let chosen = flags.decimal("timeline").map_err(Exit::bad_args)?.map(Timeline);
        let archived =
            Archived::open(flags.text("from"), flags.path("archive-keys")).map_err(Exit::error)?;
        let ends = [
            Target::Revision(Revision(selection.revisions.last())),
            Target::Time(*selection.times.end()),
        ];
        let is_archived = |end: &Target| {
            let mut timelines = archived.catalog.timelines();
            timelines.any(|(one, objects)| {
                chosen.is_none_or(|chosen| chosen == one) && objects.spans(*end)
            })
        };
        let target = ends.into_iter().find(is_archived).unwrap_or(Target::Newest);
        // A gap prevents a restore. It does not prevent the reading, if there is no timeline to choose.
        let all = Vec::from_iter(archived.catalog.timelines().map(|(one, _)| one));
        let only = chosen.or(all.first().copied().filter(|_| all.len() == 1));
        let only = only.filter(|one| all.contains(one) && !archived.readable(*one).is_empty());
        let planned = archived.plan(target, chosen).map(|plan| plan.base.name.timeline);
        let timeline = planned.or_else(|why| only.ok_or(why)).map_err(Exit::error)?;
        let work = WorkDir::new(flags.path("work-dir")).map_err(Exit::error)?;
        Ok(Some(Archive { inventory: archived.readable(timeline), archived, timeline, work }))
    }

    /// The last revision that the names of the objects show.
    pub(super) fn last_revision(&self) -> i64 {
        self.inventory.end().map_or(0, |end| end.revision.0)
    }

    /// Gives the changes of the selected keys, from before the first selected moment up to `last`. Only
    /// the selected changes have their previous values. Returns the state at the end.
    pub(super) fn read(
        &self,
        selection: &Selection,
        last: i64,
        visit: &mut Visit<'_>,
    ) -> Result<Option<RestoredState>, Exit> {
        let (bases, until) = (self.inventory.bases(), *selection.times.end());
        let is_early = |base: &&Object| {
            let moment = base.name.end();
            moment.revision.0 < selection.revisions.first()
                || moment.time < *selection.times.start()
        };
        let early = bases.iter().take_while(is_early).last();
        let mut known = early.map_or(Revision::EMPTY, |base| base.name.end().revision).0;
        let (mut next, mut state) = (early.or(bases.first()), None);
        while let Some(base) = next {
            let moment = base.name.end();
            if moment.revision.0 > known {
                let why = format!("{} lacks the changes up to {}", self.name(), moment.time);
                visit(Item::Unknown(Unknown { first: known + 1, last: moment.revision.0, why }))?;
            }
            if moment.revision.0 > last || moment.time > until {
                return Ok(None);
            }
            let Stage { plan, following, is_last } = Stage::of(&self.inventory, base, until);
            let end = match following.map(|base| base.name.end()) {
                Some(end) if end.revision.0 < last => Until::Entry(end.at.index),
                _ => Until::Revision(Revision(last)),
            };
            drop(state.take());
            known =
                state.insert(self.replay((&plan, end), selection, visit)?).store.mark().revision.0;
            if known >= last || is_last {
                return Ok(state);
            }
            next = following;
        }
        let end = self.inventory.stretches().last().map_or(Time(0), |stretch| stretch.last.time);
        if end < until {
            let why = format!("{} ends at {end}", self.name());
            visit(Item::Unknown(Unknown { first: known + 1, last: OPEN, why }))?;
        }
        Ok(state)
    }

    fn name(&self) -> String {
        match self.archived.catalog.timelines().count() {
            1 => "the archive".to_owned(),
            _ => format!("--timeline {} of the archive", self.timeline.0),
        }
    }

    fn replay(
        &self,
        (plan, until): (&Plan, Until),
        selection: &Selection,
        visit: &mut Visit<'_>,
    ) -> Result<RestoredState, Exit> {
        let folder = self.work.path().join("state");
        // The folder is missing before the first snapshot.
        let _ = std::fs::remove_dir_all(&folder);
        let (bar, visit, stop) =
            (RefCell::new(Bar::new()), RefCell::new(visit), RefCell::new(None));
        let progress = &mut |done, total| bar.borrow_mut().show(done, total);
        let observer = |origin, events: &[Event], store: &dyn View| {
            let Some(change) = change(origin, events, store, selection)? else { return Ok(()) };
            if selection.has_change(change.revision, change.origin.as_ref()) {
                bar.borrow_mut().clear();
            }
            visit.borrow_mut()(Item::Change(change)).map_err(|exit| {
                stop.replace(Some(exit));
                FaultKind::Other.because("the reader has stopped")
            })
        };
        let restored =
            self.archived.restore(&plan.base, &folder, progress).and_then(|mut state| {
                state
                    .observe_log(&self.archived, (plan, until), &observer, progress)
                    .map(|()| state)
            });
        bar.borrow_mut().clear();
        restored.map_err(|cause| stop.take().unwrap_or_else(|| Exit::error(cause)))
    }
}

/// The selected keys of a revision. `None` if it has none.
fn change(
    origin: Origin,
    events: &[Event],
    store: &dyn View,
    selection: &Selection,
) -> Result<Option<Change>, Cause> {
    let revision = events[0].at.main.0;
    let wants_before = selection.has_values && selection.has_change(revision, Some(&origin));
    let is_wanted =
        |event: &&Event| selection.has_key(&event.key) && (event.delete || !selection.only_deletes);
    let keys = events.iter().filter(is_wanted).map(|event| {
        let before = event.prev.filter(|_| wants_before).map(|at| pair(store, at)).transpose()?;
        let after = (!event.delete)
            .then(|| KeyValue::decode(event.kv.clone()))
            .transpose()
            .map_err(damaged)?;
        Ok(KeyChange { key: event.key.clone(), before, after })
    });
    let keys = keys.collect::<Result<Vec<_>, Cause>>()?;
    Ok((!keys.is_empty()).then_some(Change { revision, origin: Some(origin), keys }))
}

/// Reads a version of a key. It is copied, so that it does not keep its block of the value file in memory.
pub(super) fn pair(store: &dyn View, at: RevSub) -> Result<KeyValue, Cause> {
    KeyValue::decode(&store.record(at)?.kv[..]).map_err(damaged)
}
