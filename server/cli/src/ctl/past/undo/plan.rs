//! The keys of an undo: the version that each of them shall get, and whether it was written since.
//!
//! Law: the plan equals undoing the selected changes one by one, the newest first. A key goes back until
//! it meets a change that is not selected.
//!
//! Worked example: alice puts `a=1`, bob puts `a=2`, and alice puts `a=3` and `a=4`. The undo of all
//! changes of alice leads to `a=2`.

use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_client::exit::Exit;
use holdfast_net::proto::mvccpb::KeyValue;

use crate::ctl::past::selection::{OPEN, Revisions, Selection};
use crate::ctl::past::{Item, KeyChange, Unknown};

#[derive(Default)]
pub(super) struct Plan {
    pub keys: BTreeMap<Bytes, Wish>,
    /// The last revision whose changes the plan includes. A watch of the cluster gives the later ones.
    pub read_until: i64,
    /// Revisions after the selected ones whose changes are unknown.
    pub unknown: Vec<(i64, i64)>,
}

pub(super) struct Wish {
    /// The version to go back to. `None` if the key did not exist.
    pub wanted: Option<KeyValue>,
    /// The key's modification revision after the selected changes. 0 if they have deleted it.
    pub left_at: i64,
    /// The revision of the first later change.
    pub written_since: Option<i64>,
}

impl Wish {
    /// Whether a key has the wanted value and lease.
    pub(super) fn is_met_by(&self, current: Option<&KeyValue>) -> bool {
        let content = |pair: &KeyValue| (pair.value.clone(), pair.lease);
        self.wanted.as_ref().map(content) == current.map(content)
    }
}

impl Plan {
    /// Takes the next item of the history.
    ///
    /// # Errors
    /// The source lacks a selected change, or the version before it.
    pub(super) fn take(&mut self, item: Item, selection: &Selection) -> Result<(), Exit> {
        match item {
            Item::Change(change)
                if selection.has_change(change.revision, change.origin.as_ref()) =>
            {
                let is_meant = |key: &KeyChange| {
                    !key.before.iter().chain(&key.after).any(|pair| selection.is_mistaken(pair))
                };
                change
                    .keys
                    .into_iter()
                    .filter(is_meant)
                    .try_for_each(|key| self.reverse(change.revision, key))?;
            }
            Item::Change(change) => {
                for KeyChange { key, .. } in &change.keys {
                    if let Some(wish) = self.keys.get_mut(key) {
                        wish.written_since.get_or_insert(change.revision);
                    }
                }
            }
            Item::Unknown(Unknown { first, last, why })
                if selection.revisions.overlaps(first, last) =>
            {
                return Err(lacking(&Revisions::of([(first, last)]), &why));
            }
            Item::Unknown(Unknown { first, last, .. }) => self.unknown.push((first, last)),
        }
        Ok(())
    }

    fn reverse(&mut self, revision: i64, change: KeyChange) -> Result<(), Exit> {
        if change.lacks_before() {
            let why = "the cluster has compacted the previous values";
            return Err(lacking(&Revisions::of([(revision, revision)]), why));
        }
        let left_at = if change.after.is_some() { revision } else { 0 };
        // If the revisions do not fit, another client has changed the key during a gap in the history.
        let follows = |wish: &Wish| {
            let before = change.before.as_ref().map_or(0, |before| before.mod_revision);
            wish.written_since.is_none() && (wish.left_at == before || wish.left_at == revision)
        };
        match self.keys.get_mut(&change.key) {
            Some(wish) if follows(wish) => wish.left_at = left_at,
            _ => {
                // Without copies, the plan would keep each whole watch response in memory.
                let key = Bytes::copy_from_slice(&change.key);
                let copy = |pair: KeyValue| KeyValue {
                    key: key.clone(),
                    value: Bytes::copy_from_slice(&pair.value),
                    ..pair
                };
                let wish = Wish { wanted: change.before.map(copy), left_at, written_since: None };
                self.keys.insert(key, wish);
            }
        }
        Ok(())
    }
}

fn lacking(revisions: &Revisions, why: &str) -> Exit {
    let advice = match revisions.last() {
        OPEN => "Wait a few seconds, or leave out --from",
        _ => {
            "An archive (--from URL) keeps changes after a compaction. A snapshot (--snapshot FILE --prefix KEY) \
              can bring back deleted keys"
        }
    };
    Exit::error(format!(
        "nothing is undone, because revision {revisions} is missing: {why}. {advice}"
    ))
}
