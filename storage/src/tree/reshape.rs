//! Splits and joins pages of the writer's version of the key index.
//!
//! Laws:
//!  1. A page that lacks room first shares with a neighbour, then splits: two full pages become
//!     three. When keys are inserted in ascending order, pages are filled completely instead.
//!  2. A page that is less than a quarter full joins a neighbour if both fit into one page. No page
//!     is empty, except a leaf that is the root. A root with one child is replaced by that child.
//!  3. Nothing here changes an entry, or the live count of a whole subtree. So the counts above the
//!     branch whose children are replaced stay correct.
//!  4. A chain belongs to one entry. Separators are copied with their chains, and never share them.
//!
//! Worked example: a full leaf lies between two leaves with room. An insertion distributes the
//! leaf, its emptier neighbour and the new entry over two pages, and replaces one separator in the
//! parent.

use std::ops::Range;

use super::entry_list::{EntryList, common};
use super::frame::Frame;
use super::page::{CHILD, Child, Item, KEY_LONG, SIZE, Tail, inline_key};
use super::search::{Path, Step};
use super::{Tree, chain};

/// A new child for a branch, with the separator before it.
struct NewChild {
    separator: Vec<u8>,
    child: Child,
}

/// Neighbouring pages whose entries are distributed again.
struct Group<'a> {
    /// The positions of the pages in their branch.
    kids: Range<usize>,
    list: &'a EntryList,
    ends: &'a [usize],
}

impl Tree {
    /// Inserts `pending` into the full page at `depth`, at the slot that `path` names. Distributes
    /// the entries, perhaps with a neighbour's, over as many pages as needed (law 1).
    pub(super) fn make_room(&mut self, path: &mut Path, depth: usize, pending: &EntryList) {
        let step = path[depth];
        let mut list = std::mem::take(&mut self.scratch);
        list.clear();
        self.gather(&mut list, step.frame, Some((step.at, pending)));
        if list.fill(CAP_ALONE).len() == 1 {
            let level = self.page(step.frame).level();
            list.build(0..list.len(), level, self.frames.image_mut(step.frame));
            self.scratch = list;
            return;
        }
        let depth = self.ensure_parent(path, depth);
        let parent = path[depth - 1];
        let mut kids = parent.at..parent.at + 1;
        let ends = if self.is_rightmost(path, depth) && step.at == self.page(step.frame).count() {
            let mut ends = list.fill(SIZE);
            let before = list.len() - pending.len();
            if ends.len() == 1 || pending.len() == 1 {
                ends = vec![before, list.len()];
            }
            ends
        } else {
            if let Some(neighbour) = self.neighbour(parent.frame, parent.at) {
                kids = neighbour.min(parent.at)..neighbour.max(parent.at) + 1;
                list.clear();
                self.gather_kids(&mut list, parent, kids.start, Some((step.at, pending)));
            }
            list.layout(CAP_TOGETHER)
        };
        let group = Group { kids, list: &list, ends: &ends };
        self.lay_out(path, depth - 1, group);
        self.scratch = list;
    }

    /// Appends the entries of a branch's children `first` and `first + 1` to `list`. `extra` is
    /// inserted among the entries of the child that is on the path.
    fn gather_kids(
        &self,
        list: &mut EntryList,
        parent: Step,
        first: usize,
        extra: Option<(usize, &EntryList)>,
    ) {
        let branch = self.page(parent.frame);
        let extra_in = |kid: usize| extra.filter(|_| kid == parent.at);
        self.gather(list, branch.child(first).frame, extra_in(first));
        let middle = list.len();
        self.gather(list, branch.child(first + 1).frame, extra_in(first + 1));
        if branch.level() > 1 {
            // The first separator of a branch page is not a valid lower bound: after a removal it
            // may exceed some keys of its subtree. It now moves to the middle of a page, where it
            // must be valid. So use the parent's separator instead.
            let mut key = branch.prefix().to_vec();
            let entry = branch.entry(first + 1);
            entry.push_suffix(&mut key);
            list.set_key(middle, &key, entry.flags & KEY_LONG, entry.tail);
        }
    }

    /// Appends the entries of a page, with `extra` before the given slot.
    fn gather(&self, list: &mut EntryList, frame: Frame, extra: Option<(usize, &EntryList)>) {
        let page = self.page(frame);
        let split = extra.map_or(page.count(), |(at, _)| at);
        list.push_page(page, 0..split);
        if let Some((_, extra)) = extra {
            for index in 0..extra.len() {
                list.push(&extra.item(index));
            }
        }
        list.push_page(page, split..page.count());
    }

    /// If the page at `depth` is the root, adds a new root above it. Returns the page's new depth.
    fn ensure_parent(&mut self, path: &mut Path, depth: usize) -> usize {
        if depth > 0 {
            return depth;
        }
        let old = self.page(self.top.root);
        let (level, live) = (old.level(), old.live());
        let child = Child { frame: self.top.root, live }.encode();
        let root = self.frames.take();
        let mut page = self.page_mut(root);
        page.format(level + 1, &[]);
        let fits = page.insert(0, &Item { key: &[], flags: 0, value: &child, tail: &[] });
        assert!(fits, "an empty page holds one child");
        self.top.root = root;
        path.raise(root);
        1
    }

    fn is_rightmost(&self, path: &Path, depth: usize) -> bool {
        (0..depth).all(|above| path[above].at + 1 == self.page(path[above].frame).count())
    }

    /// The emptier one of the children beside `at`.
    fn neighbour(&self, parent: Frame, at: usize) -> Option<usize> {
        let page = self.page(parent);
        let used = |index: &usize| self.page(page.child(*index).frame).used();
        let left = at.checked_sub(1);
        let right = Some(at + 1).filter(|right| *right < page.count());
        left.into_iter().chain(right).min_by_key(used)
    }

    /// Writes a group's entries to children of the branch at `depth`, and updates the branch's
    /// entries for them. Allocates or frees frames as needed.
    fn lay_out(&mut self, path: &mut Path, depth: usize, group: Group<'_>) {
        let Group { kids, list, ends } = group;
        self.drop_separators(path[depth].frame, kids.clone());
        let branch = self.page(path[depth].frame);
        let level = branch.level() - 1;
        let mut frames: Vec<Frame> = kids.clone().map(|index| branch.child(index).frame).collect();
        for frame in frames.drain(ends.len().min(frames.len())..).collect::<Vec<_>>() {
            self.frames.retire(frame);
        }
        let mut sprouts = Vec::with_capacity(ends.len());
        let mut start = 0;
        for (page, &end) in ends.iter().enumerate() {
            let frame = match frames.get(page) {
                Some(frame) => self.frames.own_blank(*frame),
                None => self.frames.take(),
            };
            list.build(start..end, level, self.frames.image_mut(frame));
            let separator = if page == 0 { Vec::new() } else { self.separator(list, start, level) };
            let live = self.page(frame).live();
            sprouts.push(NewChild { separator, child: Child { frame, live } });
            start = end;
        }
        self.replace_children(path, depth, kids, sprouts);
    }

    /// Frees the overflow chains of the separators that the new layout of `kids` drops. Between
    /// leaves, the parent's separator is dropped. Between branches, the child's first separator is
    /// dropped, because the parent's replaces it.
    fn drop_separators(&mut self, parent: Frame, kids: Range<usize>) {
        for index in kids.start + 1..kids.end {
            let branch = self.page(parent);
            let tail = if branch.level() == 1 {
                branch.entry(index).key_tail()
            } else {
                self.page(branch.child(index).frame).entry(0).key_tail()
            };
            self.retire_chain(tail);
        }
    }

    pub(super) fn retire_chain(&mut self, tail: Option<Tail>) {
        if let Some(tail) = tail {
            chain::retire(&mut self.frames, tail);
        }
    }

    /// The separator before item `at`. For leaves, it is the shortest key that is greater than the
    /// previous item's and at most this item's. For branches, it is the item's own key.
    fn separator(&self, list: &EntryList, at: usize, level: u8) -> Vec<u8> {
        let (before, after) = (list.item(at - 1), list.item(at));
        let shared = common(before.key, after.key);
        let before_ends = shared == before.key.len() && before.flags & KEY_LONG != 0;
        if level == 0 && shared < after.key.len() && !before_ends {
            return after.key[..=shared].to_vec();
        }
        let after = self.whole_key(&after);
        if level > 0 {
            return after;
        }
        let shared = common(&self.whole_key(&before), &after);
        after[..=shared].to_vec()
    }

    fn whole_key(&self, item: &Item<'_>) -> Vec<u8> {
        let mut key = item.key.to_vec();
        if item.flags & KEY_LONG != 0 {
            chain::append(self.frames.view(), Tail::parse(item.tail), &mut key);
        }
        key
    }

    /// Replaces the children `kids` by `sprouts`. The first new child keeps the separator of the
    /// first old one.
    fn replace_children(
        &mut self,
        path: &mut Path,
        depth: usize,
        kids: Range<usize>,
        sprouts: Vec<NewChild>,
    ) {
        let frame = path[depth].frame;
        for index in (kids.start + 1..kids.end).rev() {
            self.page_mut(frame).remove(index);
        }
        self.page_mut(frame).overwrite(kids.start, 0, &sprouts[0].child.encode());
        let mut pending = EntryList::default();
        for sprout in &sprouts[1..] {
            self.push_child(&mut pending, sprout);
        }
        for index in 0..pending.len() {
            let at = kids.start + 1 + index;
            if !self.page_mut(frame).insert(at, &pending.item(index)) {
                let rest = pending.from(index);
                path[depth].at = at;
                self.make_room(path, depth, &rest);
                return;
            }
        }
    }

    fn push_child(&mut self, into: &mut EntryList, sprout: &NewChild) {
        let key = &sprout.separator[..];
        let inline = inline_key(key);
        let tail = (inline.len() < key.len())
            .then(|| chain::store(&mut self.frames, &key[inline.len()..]).encode());
        let value: [u8; CHILD] = sprout.child.encode();
        into.push(&Item {
            key: inline,
            flags: if tail.is_some() { KEY_LONG } else { 0 },
            value: &value,
            tail: tail.as_ref().map_or(&[], |tail| &tail[..]),
        });
    }

    /// Joins pages that have become small, from the leaf up (law 2).
    pub(super) fn shrink(&mut self, path: &mut Path) {
        for depth in (1..=path.depth()).rev() {
            let frame = path[depth].frame;
            let page = self.page(frame);
            if page.used() >= SMALL && page.count() > 0 {
                break;
            }
            let parent = path[depth - 1];
            let empty = page.count() == 0;
            match self.neighbour(parent.frame, parent.at) {
                Some(neighbour) => {
                    if !self.join(path, depth - 1, neighbour) {
                        break;
                    }
                }
                None if empty => {
                    let tail = self.page(parent.frame).entry(parent.at).key_tail();
                    self.retire_chain(tail);
                    self.frames.retire(frame);
                    self.page_mut(parent.frame).remove(parent.at);
                }
                None => break,
            }
        }
        self.lower_root();
    }

    /// Joins the child on the path with `neighbour` if one page has room for both.
    fn join(&mut self, path: &mut Path, depth: usize, neighbour: usize) -> bool {
        let parent = path[depth];
        let first = neighbour.min(parent.at);
        let page = self.page(parent.frame);
        let (left, right) = (page.child(first), page.child(first + 1));
        if self.page(left.frame).count() == 0 {
            self.drop_second(parent.frame, first, right, left.frame);
            return true;
        }
        if self.page(right.frame).count() == 0 {
            self.drop_second(parent.frame, first, left, right.frame);
            return true;
        }
        if self.page(left.frame).used() + self.page(right.frame).used() > SIZE + SIZE / 8 {
            return false;
        }
        let mut list = std::mem::take(&mut self.scratch);
        list.clear();
        self.gather_kids(&mut list, parent, first, None);
        let ends = list.fill(CAP_TOGETHER);
        let joined = ends.len() == 1;
        if joined {
            let group = Group { kids: first..first + 2, list: &list, ends: &ends };
            self.lay_out(path, depth, group);
        }
        self.scratch = list;
        joined
    }

    /// Replaces the children `first` and `first + 1`, one of which is `empty`, by `kept`.
    fn drop_second(&mut self, parent: Frame, first: usize, kept: Child, empty: Frame) {
        let tail = self.page(parent).entry(first + 1).key_tail();
        self.retire_chain(tail);
        let mut page = self.page_mut(parent);
        page.remove(first + 1);
        page.overwrite(first, 0, &kept.encode());
        self.frames.retire(empty);
    }

    fn lower_root(&mut self) {
        loop {
            let root = self.top.root;
            let page = self.page(root);
            if page.is_leaf() || page.count() > 1 {
                return;
            }
            if page.count() == 0 {
                self.page_mut(root).format(0, &[]);
                return;
            }
            let (child, tail) = (page.child(0).frame, page.entry(0).key_tail());
            self.retire_chain(tail);
            self.frames.retire(root);
            self.top.root = child;
        }
    }
}

/// A full page is only repacked, not split, if its entries fit into this many bytes. This is less
/// than a page, so that the next insertion does not repeat the work.
const CAP_ALONE: usize = SIZE - SIZE / 16;

/// The most bytes per page when entries are redistributed among neighbours. Beyond that, a page is added.
const CAP_TOGETHER: usize = SIZE - SIZE / 10;

/// A page with fewer bytes than this looks for a neighbour to join.
const SMALL: usize = SIZE / 4;
