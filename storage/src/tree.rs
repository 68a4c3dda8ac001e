//! The key index: an ordered map from byte keys to small values, which is completely in memory.
//!
//! It is a copy-on-write B+tree of 4 KiB pages. Only `row` knows the meaning of its entries. Left
//! out: the place of the keys' values, and the decision when to write a checkpoint.
//!
//! [`Tree`] is the writer's own version. [`Root`] is a published version, which never changes: any
//! thread may read it while the writer continues. A page is copied only if a published root that is
//! still in use may see it. Otherwise the writer changes it in place.
//!
//! ```text
//!  Tree ── top ──► branch ──► leaf   ◄── written in place while no root sees them
//!    │ publish        ▲         ▲
//!    ▼                │         │
//!  Root ── top ──► branch'──► leaf'  ◄── shared until the writer changes them, then kept
//! ```
//!
//! Price: the first change of a key after a publication copies one page per level (about 150 ns
//! each). Further changes before the next publication share the copies of the upper pages.
//!
//! Worked example: insert `a` and `b`, which are live, and `c`, which is not.
//! `count_live("a", None)` is 2. Publish, and remove `b`: the tree counts 1, the root still 2.

use std::borrow::Cow;
use std::cell::RefCell;
use std::ops::{ControlFlow, Deref};
use std::sync::Arc;

use holdfast_core::store::Fault;

mod chain;
mod check;
mod dead;
mod edit;
mod entry_list;
mod frame;
mod load;
mod page;
mod reshape;
pub(crate) mod row;
mod search;
mod write;

pub(crate) use load::TreeLoader;
pub use write::{PageRef, PageWriter};

use entry_list::EntryList;
use frame::{Frame, Frames, Pinned, View};
use page::{PageMut, SIZE};
use search::Path;

/// The writer's version of the key index.
///
/// Invariants, which [`Tree::check`] asserts under the same numbers:
///  1. Keys ascend strictly. In a branch, the keys of child `i` are at least separator `i` (for
///     `i > 0`) and below separator `i + 1`.
///  2. All leaves have level 0, and a child is one level below its parent.
///  3. The live count of a page is the sum over its entries. A branch entry has the live count of
///     its child. The tree's counts of keys and live entries are those of its leaves.
///  4. No page is empty, except a leaf that is the root. A root branch has at least two children.
///  5. Each page has the layout that its module describes.
///  6. Each frame in use is reached once, or waits for a published root that may still see it.
pub struct Tree {
    frames: Frames,
    top: Top,
    scratch: EntryList,
    /// The path of the last search, because a caller often reads the same key again, or writes it next.
    memo: RefCell<Memo>,
}

/// The cached path to a key. Any change of the tree invalidates it.
#[derive(Default)]
struct Memo {
    key: Vec<u8>,
    path: Option<Path>,
}

/// A published version of the key index: immutable, cheap to clone, readable from any thread.
#[derive(Clone)]
pub struct Root(Arc<Pinned>);

/// The value of a key. A long value is put together from overflow pages.
pub type Value<'a> = Cow<'a, [u8]>;

/// The function that a scan calls with each key and value. The scan ends early when it breaks.
pub type Visit<'v> = dyn FnMut(&[u8], &[u8]) -> ControlFlow<()> + 'v;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TreeStats {
    pub keys: u64,
    pub live: u64,
    /// The number of pages of this version, including overflow pages.
    pub pages: u64,
    /// The bytes of memory in use. For a [`Tree`], this includes older versions that published
    /// roots may still see.
    pub bytes: u64,
}

/// The root page of a version, and totals.
#[derive(Clone, Copy)]
struct Top {
    root: Frame,
    keys: u64,
    live: u64,
    pages: u64,
}

impl Tree {
    pub fn new() -> Tree {
        let mut frames = Frames::new();
        let root = frames.take();
        PageMut(frames.image_mut(root)).format(0, &[]);
        let top = Top { root, keys: 0, live: 0, pages: 1 };
        Tree::of(frames, top)
    }

    fn of(frames: Frames, top: Top) -> Tree {
        Tree { frames, top, scratch: EntryList::default(), memo: RefCell::default() }
    }

    pub fn get(&self, key: &[u8]) -> Option<Value<'_>> {
        let mut memo = self.memo.borrow_mut();
        let Memo { key: last, path } = &mut *memo;
        let known = path.take().filter(|_| last == key);
        let path = path.insert(known.unwrap_or_else(|| {
            last.clear();
            last.extend_from_slice(key);
            search::locate(self.view(), self.top, key)
        }));
        let (found, leaf) = (path.found, path.leaf());
        found.then(|| search::value_of(self.view(), &self.page(leaf.frame).entry(leaf.at)))
    }

    /// Returns the path to `key` for a change. Uses up the cached path, if that is for this key.
    fn way(&mut self, key: &[u8]) -> Path {
        let memo = self.memo.get_mut();
        let known = memo.path.take().filter(|_| memo.key == key);
        known.unwrap_or_else(|| search::locate(self.frames.view(), self.top, key))
    }

    /// Visits the entries with keys in `from .. below` in order, until `visit` breaks.
    pub fn scan(&self, from: &[u8], below: Option<&[u8]>, visit: &mut Visit<'_>) {
        search::scan(self.view(), self.top, from, below, visit);
    }

    /// The number of live entries with keys in `from .. below`, in O(log n).
    pub fn count_live(&self, from: &[u8], below: Option<&[u8]>) -> u64 {
        search::count_live(self.view(), self.top, from, below)
    }

    /// Visits the entries that are not live, in order from `from` on. Each one uses up one of the
    /// `steps`, and so does each leaf without one. Returns the key to continue with if the steps run out.
    pub(crate) fn scan_dead(
        &self,
        from: &[u8],
        steps: usize,
        visit: &mut dyn FnMut(&[u8], &[u8]),
    ) -> Option<Vec<u8>> {
        dead::scan(self.view(), self.top, from, steps, visit)
    }

    /// Publishes the current version. The cost does not depend on the size, because nothing is
    /// copied before the next change.
    pub fn publish(&mut self) -> Root {
        self.top.pages = self.frames.current() as u64;
        Root(self.frames.publish(self.top))
    }

    /// Returns the memory of long-unused pages to the system. Call it about twice a second.
    pub(crate) fn free_unused_pages(&mut self) {
        self.frames.free_unused_pages();
    }

    /// Loads the pages that [`Root::write_pages`] has emitted. `next_page` fills its buffer with
    /// page 0, 1, … and returns false if there is none. Faults name `place`.
    pub fn load(
        next_page: &mut dyn FnMut(&mut [u8; SIZE]) -> Result<bool, Fault>,
        root: PageRef,
        place: &str,
    ) -> Result<Tree, Fault> {
        let (mut loader, mut image) = (TreeLoader::new(root, place)?, [0; SIZE]);
        while !loader.is_complete() && next_page(&mut image)? {
            loader.push(&mut image)?;
        }
        loader.into_tree()
    }

    pub fn stats(&self) -> TreeStats {
        TreeStats {
            keys: self.top.keys,
            live: self.top.live,
            pages: self.frames.current() as u64,
            bytes: (self.frames.in_use() * SIZE) as u64,
        }
    }

    /// The size in bytes that the current version would have as a page file.
    pub(crate) fn image_bytes(&self) -> u64 {
        (self.frames.current() * SIZE) as u64
    }

    /// Checks the invariants. The error names the first one that does not hold, and the place.
    pub fn check(&self) -> Result<(), String> {
        check::tree(self)
    }

    fn view(&self) -> View<'_> {
        self.frames.view()
    }
}

impl Default for Tree {
    fn default() -> Tree {
        Tree::new()
    }
}

impl Root {
    pub fn get(&self, key: &[u8]) -> Option<Value<'_>> {
        search::get(self.0.view(), self.0.top(), key)
    }

    /// Visits the values of some keys, in their order. This is faster than one lookup after the
    /// other.
    pub(crate) fn get_each<K: Deref<Target = [u8]>>(
        &self,
        keys: &[K],
        visit: &mut dyn FnMut(Option<Value<'_>>),
    ) {
        search::get_each(self.0.view(), self.0.top(), keys, visit);
    }

    /// Visits the entries with keys in `from .. below` in order, until `visit` breaks.
    pub fn scan(&self, from: &[u8], below: Option<&[u8]>, visit: &mut Visit<'_>) {
        search::scan(self.0.view(), self.0.top(), from, below, visit);
    }

    /// The number of live entries with keys in `from .. below`, in O(log n).
    pub fn count_live(&self, from: &[u8], below: Option<&[u8]>) -> u64 {
        search::count_live(self.0.view(), self.0.top(), from, below)
    }

    /// The key of the live entry number `place` (from 0) in `from .. below`, in O(log n).
    pub fn nth_live(&self, from: &[u8], below: &[u8], place: u64) -> Option<Vec<u8>> {
        search::nth_live(self.0.view(), self.0.top(), from, below, place)
    }

    pub fn stats(&self) -> TreeStats {
        let top = self.0.top();
        let bytes = top.pages * SIZE as u64;
        TreeStats { keys: top.keys, live: top.live, pages: top.pages, bytes }
    }
}
