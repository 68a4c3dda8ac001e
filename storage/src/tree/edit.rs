//! Inserts, replaces and removes entries in the writer's version of the key index.
//!
//! Pages that a published root may see are copied first. The others change in place. Left out:
//! pages that become too full or too empty (see `reshape`).
//!
//! Laws:
//!  1. The live counts along the path are corrected before pages are split or joined. So rewritten
//!     pages find correct counts below them, and need not change the counts above them.
//!  2. The chains of an entry are removed with the entry. An overwritten entry keeps the chain of
//!     its key.
//!
//! Worked example: a live value is replaced by another one of the same length. If a root was
//! published since the last change, the path is copied. Then the bytes of the value are written. No
//! count changes.

use super::entry_list::EntryList;
use super::frame::Frame;
use super::page::{
    Item, KEY_INLINE_MAX, KEY_LONG, LIVE, Page, PageMut, TAIL, Tail, VALUE_INLINE_MAX, VALUE_LONG,
    inline_key,
};
use super::search::{self, Path};
use super::{Tree, chain};

/// The flags and the value of a new entry, encoded as in the page.
struct Stored<'a> {
    flags: u8,
    value: &'a [u8],
    tail: [u8; TAIL],
}

impl Stored<'_> {
    fn bytes(&self) -> &[u8] {
        if self.flags & VALUE_LONG == 0 { self.value } else { &self.tail }
    }
}

impl Tree {
    /// Inserts or replaces the value of `key`. `count_live` counts the entry only if it is `live`.
    pub fn insert(&mut self, key: &[u8], value: &[u8], live: bool) {
        let mut path = self.way(key);
        self.own(&mut path);
        let mut stored = Stored { flags: if live { LIVE } else { 0 }, value, tail: [0; TAIL] };
        if value.len() > VALUE_INLINE_MAX {
            stored.flags |= VALUE_LONG;
            stored.tail = chain::store(&mut self.frames, value).encode();
        }
        if path.found {
            self.overwrite(&mut path, key, &stored);
        } else {
            self.add(&mut path, key, &stored);
        }
    }

    /// Removes `key`. Returns whether it was there.
    pub fn remove(&mut self, key: &[u8]) -> bool {
        let mut path = self.way(key);
        if !path.found {
            return false;
        }
        self.own(&mut path);
        let leaf = path.leaf();
        let entry = self.page(leaf.frame).entry(leaf.at);
        let live = entry.flags & LIVE != 0;
        let tails: Vec<Tail> = search::tails(&entry).collect();
        for tail in tails {
            chain::retire(&mut self.frames, tail);
        }
        self.add_to_counts(&path, -i64::from(live));
        self.page_mut(leaf.frame).remove(leaf.at);
        self.top.keys -= 1;
        self.shrink(&mut path);
        true
    }

    pub(super) fn page(&self, frame: Frame) -> Page<'_> {
        Page(self.frames.view().image(frame))
    }

    pub(super) fn page_mut(&mut self, frame: Frame) -> PageMut<'_> {
        PageMut(self.frames.image_mut(frame))
    }

    /// Makes every page of the path writable, by copying those that a published root may see.
    fn own(&mut self, path: &mut Path) {
        for depth in 0..=path.depth() {
            let frame = path[depth].frame;
            let owned = self.frames.own(frame);
            if owned == frame {
                continue;
            }
            path[depth].frame = owned;
            match depth.checked_sub(1) {
                None => self.top.root = owned,
                Some(above) => {
                    let parent = path[above];
                    self.page_mut(parent.frame).set_child(parent.at, owned);
                }
            }
        }
    }

    /// Adds to the live counts of the branches on the path (law 1).
    fn add_to_counts(&mut self, path: &Path, delta: i64) {
        self.top.live = self.top.live.wrapping_add_signed(delta);
        if delta == 0 {
            return;
        }
        for depth in 0..path.depth() {
            let step = path[depth];
            self.page_mut(step.frame).bump_child(step.at, delta);
        }
    }

    fn overwrite(&mut self, path: &mut Path, key: &[u8], stored: &Stored<'_>) {
        let leaf = path.leaf();
        let entry = self.page(leaf.frame).entry(leaf.at);
        let was_live = entry.flags & LIVE != 0;
        let same_size = entry.value.len() == stored.bytes().len();
        let (old_value, key_tail) = (entry.value_tail(), entry.key_tail());
        self.retire_chain(old_value);
        self.add_to_counts(path, i64::from(stored.flags & LIVE != 0) - i64::from(was_live));
        if same_size {
            self.page_mut(leaf.frame).overwrite(leaf.at, stored.flags, stored.bytes());
        } else {
            self.page_mut(leaf.frame).remove(leaf.at);
            self.insert_item(path, key, stored, key_tail);
        }
    }

    fn add(&mut self, path: &mut Path, key: &[u8], stored: &Stored<'_>) {
        let tail = (key.len() > KEY_INLINE_MAX)
            .then(|| chain::store(&mut self.frames, &key[inline_key(key).len()..]));
        self.add_to_counts(path, i64::from(stored.flags & LIVE != 0));
        self.top.keys += 1;
        self.insert_item(path, key, stored, tail);
    }

    fn insert_item(&mut self, path: &mut Path, key: &[u8], stored: &Stored, tail: Option<Tail>) {
        let leaf = path.leaf();
        let long = if tail.is_some() { KEY_LONG } else { 0 };
        let encoded = tail.map(Tail::encode);
        let item = Item {
            key: inline_key(key),
            flags: stored.flags | long,
            value: stored.bytes(),
            tail: encoded.as_ref().map_or(&[], |tail| &tail[..]),
        };
        if !self.page_mut(leaf.frame).insert(leaf.at, &item) {
            let mut pending = EntryList::default();
            pending.push(&item);
            let depth = path.depth();
            self.make_room(path, depth, &pending);
        }
    }
}
