//! Reads one version of the key index: lookups, scans, and counts of live entries.
//!
//! Laws:
//!  1. In a branch, a search follows the last child whose separator is at most the key. For keys
//!     below every separator it follows the first child.
//!  2. `rank(k)` is the number of live entries with keys below `k`. A count is the difference of
//!     two ranks. The live counts of the branches also lead to the live entry with a given rank.
//!
//! Worked example: the separators are the empty key, `f` and `m`. A search for `g` follows the
//! second child. Its rank includes the live count of the first child, and continues below.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::hint::black_box;
use std::ops::{ControlFlow, Deref};

use super::frame::{Frame, View};
use super::page::{Entry, KEY_LONG, Page, SLOT, Tail, head_of};
use super::{Top, Value, Visit, chain};

/// `Ok` with the slot of `key`, or `Err` with the slot where it would be inserted.
pub(super) fn find(view: View<'_>, page: Page<'_>, key: &[u8]) -> Result<usize, usize> {
    let prefix = page.prefix();
    let common = prefix.len().min(key.len());
    match key[..common].cmp(&prefix[..common]) {
        Ordering::Less => return Err(0),
        Ordering::Greater => return Err(page.count()),
        Ordering::Equal if common < prefix.len() => return Err(0),
        Ordering::Equal => {}
    }
    let suffix = &key[common..];
    let wanted = head_of(suffix);
    let slots = page.slots();
    let (mut low, mut high) = (0, page.count());
    while low < high {
        let middle = (low + high) / 2;
        let head = slots[middle * SLOT..].first_chunk().expect("slots have six bytes");
        let order = match u32::from_be_bytes(*head).cmp(&wanted) {
            Ordering::Equal => compare(view, page, middle, suffix),
            order => order,
        };
        match order {
            Ordering::Less => low = middle + 1,
            Ordering::Greater => high = middle,
            Ordering::Equal => return Ok(middle),
        }
    }
    Err(low)
}

/// Compares an entry's key suffix with `suffix`. Their first four bytes, zero-padded, must be equal.
fn compare(view: View<'_>, page: Page<'_>, index: usize, suffix: &[u8]) -> Ordering {
    let (flags, suffix_len, inside) = page.key_rest(index);
    let rest = suffix.get(4..).unwrap_or(&[]);
    if flags & KEY_LONG == 0 {
        return inside.cmp(rest).then(suffix_len.cmp(&suffix.len()));
    }
    // At least four bytes of a long key's suffix are in the page (`PREFIX_MAX`), so the entry's
    // head has no padding.
    if suffix.len() < suffix_len {
        return inside.cmp(rest).then(Ordering::Greater);
    }
    let (part, beyond) = rest.split_at(inside.len());
    let tail = Tail::parse(page.entry(index).tail);
    inside.cmp(part).then_with(|| chain::compare(view, tail, beyond))
}

/// The child of a branch that a search for `key` follows (law 1).
pub(super) fn child_slot(view: View<'_>, page: Page<'_>, key: &[u8]) -> usize {
    match find(view, page, key) {
        Ok(at) => at,
        Err(at) => at.saturating_sub(1),
    }
}

/// The child in slot `at` of a branch. Checks that its level is lower, because a cycle of pages
/// would make the member hang instead of restarting.
fn descend<'a>(view: View<'a>, branch: Page<'_>, at: usize) -> Page<'a> {
    let child = Page(view.image(branch.child(at).frame));
    assert!(child.level() < branch.level(), "a child in the key index is not below its parent");
    child
}

pub(super) fn get<'a>(view: View<'a>, top: Top, key: &[u8]) -> Option<Value<'a>> {
    let mut page = Page(view.image(top.root));
    while !page.is_leaf() {
        page = descend(view, page, child_slot(view, page, key));
    }
    let at = find(view, page, key).ok()?;
    Some(value_of(view, &page.entry(at)))
}

/// Visits the values of some keys, in their order. The searches are interleaved, so that their CPU
/// cache misses overlap. These misses dominate the time of a lookup.
pub(super) fn get_each<K: Deref<Target = [u8]>>(
    view: View<'_>,
    top: Top,
    keys: &[K],
    visit: &mut dyn FnMut(Option<Value<'_>>),
) {
    for keys in keys.chunks(TOGETHER) {
        for (key, frame) in keys.iter().zip(leaves(view, top, keys)) {
            let page = Page(view.image(frame));
            let at = find(view, page, key).ok();
            visit(at.map(|at| value_of(view, &page.entry(at))));
        }
    }
}

/// Finds the leaves of at most [`TOGETHER`] keys, and prefetches their first bytes into the CPU cache.
fn leaves<K: Deref<Target = [u8]>>(view: View<'_>, top: Top, keys: &[K]) -> [Frame; TOGETHER] {
    let mut frames = [top.root; TOGETHER];
    for level in (1..=Page(view.image(top.root)).level()).rev() {
        for (key, frame) in keys.iter().zip(&mut frames) {
            let page = Page(view.image(*frame));
            assert_eq!(page.level(), level, "a page of the key index is on a wrong level");
            *frame = page.child(child_slot(view, page, key)).frame;
            touch(view.image(*frame));
        }
    }
    frames
}

/// The number of searches that are interleaved.
const TOGETHER: usize = 16;

/// Loads the beginning of a page into the CPU cache, because the search in a page begins there. No
/// instruction waits for these loads, so they do not delay those that follow.
fn touch(page: &[u8]) {
    let lines = page.chunks(64).take(8);
    black_box(lines.fold(0, |sum, line| sum ^ line[0]));
}

pub(super) fn value_of<'a>(view: View<'a>, entry: &Entry<'a>) -> Cow<'a, [u8]> {
    match entry.value_tail() {
        None => Cow::Borrowed(entry.value),
        Some(tail) => {
            let mut value = Vec::new();
            chain::append(view, tail, &mut value);
            Cow::Owned(value)
        }
    }
}

pub(super) fn count_live(view: View<'_>, top: Top, from: &[u8], below: Option<&[u8]>) -> u64 {
    let end = below.map_or(top.live, |below| rank(view, top, below));
    if end == 0 { 0 } else { end.saturating_sub(rank(view, top, from)) }
}

/// The key of the live entry number `place` (from 0) in `from .. below` (law 2).
pub(super) fn nth_live(
    view: View<'_>,
    top: Top,
    from: &[u8],
    below: &[u8],
    place: u64,
) -> Option<Vec<u8>> {
    let mut left = rank(view, top, from).checked_add(place)?;
    if left >= rank(view, top, below) {
        return None;
    }
    let mut page = Page(view.image(top.root));
    while !page.is_leaf() {
        let mut children = (0..page.count()).map(|at| (at, page.child(at).live));
        let (mut at, mut live) = children.next()?;
        while left >= live {
            left -= live;
            (at, live) = children.next()?;
        }
        page = descend(view, page, at);
    }
    let index = (0..page.count()).filter(|index| page.entry_is_live(*index)).nth(left as usize)?;
    let mut key = Vec::new();
    push_key(view, page, index, &mut key);
    Some(key)
}

/// The number of live entries whose keys are less than `key` (law 2).
fn rank(view: View<'_>, top: Top, key: &[u8]) -> u64 {
    if key.is_empty() {
        return 0;
    }
    let mut page = Page(view.image(top.root));
    let mut rank = 0;
    while !page.is_leaf() {
        let at = child_slot(view, page, key);
        rank += sum(page, at, |index| page.child(index).live);
        page = descend(view, page, at);
    }
    let (Ok(at) | Err(at)) = find(view, page, key);
    rank + sum(page, at, |index| u64::from(page.entry_is_live(index)))
}

/// The sum of `live` over the entries before `at`, computed from the nearer end of the page.
fn sum(page: Page<'_>, at: usize, live: impl Fn(usize) -> u64) -> u64 {
    if at * 2 <= page.count() {
        (0..at).map(live).sum()
    } else {
        page.live() - (at..page.count()).map(live).sum::<u64>()
    }
}

#[derive(Clone, Copy)]
struct Bounds<'k> {
    from: Option<&'k [u8]>,
    below: Option<&'k [u8]>,
}

pub(super) fn scan(
    view: View<'_>,
    top: Top,
    from: &[u8],
    below: Option<&[u8]>,
    visit: &mut Visit<'_>,
) {
    let bounds = Bounds { from: Some(from), below };
    let mut key = Vec::with_capacity(256);
    let _ = walk(view, Page(view.image(top.root)), bounds, &mut key, visit);
}

fn walk(
    view: View<'_>,
    page: Page<'_>,
    bounds: Bounds<'_>,
    key: &mut Vec<u8>,
    visit: &mut Visit<'_>,
) -> ControlFlow<()> {
    if page.is_leaf() {
        return walk_leaf(view, page, bounds, key, visit);
    }
    let first = bounds.from.map_or(0, |from| child_slot(view, page, from));
    let last = bounds.below.map_or(page.count() - 1, |below| child_slot(view, page, below));
    for index in first..=last {
        let part = Bounds {
            from: bounds.from.filter(|_| index == first),
            below: bounds.below.filter(|_| index == last),
        };
        walk(view, descend(view, page, index), part, key, visit)?;
    }
    ControlFlow::Continue(())
}

fn walk_leaf(
    view: View<'_>,
    page: Page<'_>,
    bounds: Bounds<'_>,
    key: &mut Vec<u8>,
    visit: &mut Visit<'_>,
) -> ControlFlow<()> {
    let slot = |key: &[u8]| find(view, page, key).unwrap_or_else(|at| at);
    let first = bounds.from.map_or(0, slot);
    let last = bounds.below.map_or(page.count(), slot);
    key.clear();
    key.extend_from_slice(page.prefix());
    for index in first..last {
        let entry = page.entry(index);
        key.truncate(page.prefix_len());
        entry.push_suffix(key);
        if let Some(tail) = entry.key_tail() {
            chain::append(view, tail, key);
        }
        visit(key, &value_of(view, &entry))?;
    }
    ControlFlow::Continue(())
}

pub(super) fn push_key(view: View<'_>, page: Page<'_>, index: usize, key: &mut Vec<u8>) {
    let entry = page.entry(index);
    key.extend_from_slice(page.prefix());
    entry.push_suffix(key);
    if let Some(tail) = entry.key_tail() {
        chain::append(view, tail, key);
    }
}

/// The overflow chains of an entry.
pub(super) fn tails(entry: &Entry<'_>) -> impl Iterator<Item = Tail> {
    entry.key_tail().into_iter().chain(entry.value_tail())
}

/// One page of a path, and the slot that was taken or found there.
#[derive(Clone, Copy)]
pub(super) struct Step {
    pub(super) frame: Frame,
    pub(super) at: usize,
}

/// The path from the root to the leaf where a key is or would be.
pub(super) struct Path {
    steps: [Step; LEVELS_MAX],
    len: usize,
    pub(super) found: bool,
}

impl Path {
    pub(super) fn leaf(&self) -> Step {
        self.steps[self.len - 1]
    }

    /// The depth of the leaf; the root has depth 0.
    pub(super) fn depth(&self) -> usize {
        self.len - 1
    }

    /// Adds a new root to the path, above the others.
    pub(super) fn raise(&mut self, frame: Frame) {
        self.steps.copy_within(..self.len, 1);
        self.steps[0] = Step { frame, at: 0 };
        self.len += 1;
    }
}

impl std::ops::Index<usize> for Path {
    type Output = Step;

    fn index(&self, depth: usize) -> &Step {
        &self.steps[depth]
    }
}

impl std::ops::IndexMut<usize> for Path {
    fn index_mut(&mut self, depth: usize) -> &mut Step {
        &mut self.steps[depth]
    }
}

pub(super) fn locate(view: View<'_>, top: Top, key: &[u8]) -> Path {
    let mut path =
        Path { steps: [Step { frame: top.root, at: 0 }; LEVELS_MAX], len: 0, found: false };
    let mut frame = top.root;
    loop {
        let page = Page(view.image(frame));
        let leaf = page.is_leaf();
        let at = if leaf {
            let found = find(view, page, key);
            path.found = found.is_ok();
            found.unwrap_or_else(|at| at)
        } else {
            child_slot(view, page, key)
        };
        path.steps[path.len] = Step { frame, at };
        path.len += 1;
        if leaf {
            return path;
        }
        frame = page.child(at).frame;
        touch(view.image(frame));
    }
}

/// An upper bound for a tree's levels. A split leaves each branch at least two children, so a root
/// of level 31 would have 2^31 pages, or 8 TiB, below it.
pub(super) const LEVELS_MAX: usize = 32;
