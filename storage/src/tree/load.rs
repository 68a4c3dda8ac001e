//! Loads the key index from the pages of a checkpoint, and verifies everything.
//!
//! This includes checksums, page numbers, the checksums in parents, layout, levels, counts, and the
//! order and bounds of keys.
//!
//! Children come directly before their parents (see `write`). So the pages that no page has
//! referred to yet form a stack, and the references of a page are exactly the top of that stack, in
//! order.
//!
//! Laws:
//!  1. Any bytes give a tree whose invariants hold, or a [`Fault`] that names page and cause.
//!  2. Each page that is read takes at most one frame and one stack item of memory.
//!
//! Worked example: pages 0 and 1 are leaves. Page 2 is a branch that refers to them with their
//! checksums. The stack is first `0`, then `0 1`, then `2`, and page 2 is the root.

use holdfast_core::store::{Fault, FaultKind};

use super::check::inspect;
use super::frame::{Frame, Frames, View};
use super::page::{
    HEADER, Image, KEY_HEAD, KEY_INLINE_MAX, KEY_LONG, Kind, LIVE, Page, VALUE_INLINE_MAX,
    VALUE_LONG, field, get_u16, get_u32, get_u64, put_u32,
};
use super::search::{LEVELS_MAX, push_key};
use super::write::{low_head, places};
use super::{PageRef, Top, Tree, chain};

/// Loads the pages of a tree one by one, so that a caller can spread the work over several steps.
pub(crate) struct TreeLoader {
    loader: Loader,
    root: PageRef,
    next: u32,
    place: String,
}

impl TreeLoader {
    /// Begins the tree with this root. Faults name `place`.
    pub(crate) fn new(root: PageRef, place: &str) -> Result<TreeLoader, Fault> {
        if root.page >= u64::from(chain::END) {
            return Err(fault(place, root.page, "the root's number is impossible"));
        }
        let loader = Loader { frames: Frames::new(), stack: Vec::new() };
        Ok(TreeLoader { loader, root, next: 0, place: place.into() })
    }

    /// Whether the root page, which comes last, was loaded.
    pub(crate) fn is_complete(&self) -> bool {
        u64::from(self.next) > self.root.page
    }

    /// Loads the next page. Modifies `image`.
    pub(crate) fn push(&mut self, image: &mut Image) -> Result<(), Fault> {
        let number = u64::from(self.next);
        let page = self.loader.page(image, self.next, number == self.root.page);
        self.next += 1;
        page.map_err(|cause| fault(&self.place, number, cause))
    }

    pub(crate) fn into_tree(self) -> Result<Tree, Fault> {
        let root = self.root;
        if !self.is_complete() {
            let cause = format!("the pages end here, but the root is page {}", root.page);
            return Err(fault(&self.place, u64::from(self.next), cause));
        }
        self.loader.finish(root).map_err(|cause| fault(&self.place, root.page, cause))
    }
}

fn fault(place: &str, page: u64, cause: impl std::fmt::Display) -> Fault {
    let place = format!("{place}, page {page}");
    Fault::of(FaultKind::DamagedState, "cannot load the key index", place, cause)
}

struct Loader {
    frames: Frames,
    stack: Vec<Part>,
}

/// A loaded subtree or overflow chain whose parent page has not been loaded yet.
struct Part {
    number: u32,
    crc: u32,
    frame: Frame,
    what: What,
}

enum What {
    /// A chain with this many bytes.
    Chain(u64),
    Subtree {
        level: u8,
        keys: u64,
        live: u64,
    },
}

impl Loader {
    fn page(&mut self, image: &mut Image, number: u32, last: bool) -> Result<(), String> {
        let crc = crc32fast::hash(&image[field::NUMBER..]);
        if get_u32(image, field::CRC) != crc {
            return Err(format!("checksum is {crc:08x}, header says {:08x}", get_u32(image, 0)));
        }
        if get_u32(image, field::NUMBER) != number {
            return Err(format!("header says page {}", get_u32(image, field::NUMBER)));
        }
        let what = if image[field::KIND] == Kind::Overflow as u8 {
            self.link(image)?
        } else {
            self.adopt(image, last)?
        };
        let frame = self.frames.take();
        *self.frames.image_mut(frame) = *image;
        self.stack.push(Part { number, crc, frame, what });
        match self.stack.last().map(|part| &part.what) {
            Some(What::Subtree { .. }) => self.order(frame),
            _ => Ok(()),
        }
    }

    /// Handles an overflow page, and prepends it to the chain that it refers to.
    fn link(&mut self, image: &mut Image) -> Result<What, String> {
        let bytes = get_u16(image, field::COUNT);
        if image[field::LEVEL] != 0 || bytes == 0 || bytes > chain::ROOM {
            return Err(format!("overflow page of {bytes} bytes"));
        }
        if image[HEADER + bytes..].iter().any(|byte| *byte != 0) {
            return Err("overflow page with bytes after its end".into());
        }
        if get_u32(image, field::NEXT) == chain::END {
            return Ok(What::Chain(bytes as u64));
        }
        let part = self.stack.pop().ok_or("refers to a page that is not there")?;
        let What::Chain(len) = part.what else {
            return Err(format!("goes on in page {}, which is not an overflow page", part.number));
        };
        claim(image, field::NEXT, &part)?;
        if bytes != chain::ROOM {
            return Err("a chain goes on after a page that is not full".into());
        }
        Ok(What::Chain(bytes as u64 + len))
    }

    /// Handles a leaf or branch, and pops all pages that it refers to from the stack.
    fn adopt(&mut self, image: &mut Image, last: bool) -> Result<What, String> {
        inspect(image)?;
        let page = Page(image);
        let (level, count) = (page.level(), page.count());
        if usize::from(level) >= LEVELS_MAX / 2 {
            return Err(format!("level {level} is higher than a tree can grow"));
        }
        let fewest = if last { 2 * usize::from(level > 0) } else { 1 };
        if count < fewest || page.garbage() > 0 || image[field::LOW..HEADER] != low_head(page) {
            return Err(format!("{count} entries, or a low key that is not the header's"));
        }
        let wanted = (0..count).map(|index| references(page, index)).sum::<usize>();
        if wanted == 0 {
            let live = (0..count).filter(|index| page.entry_is_live(*index)).count() as u64;
            return whole(image, What::Subtree { level, keys: count as u64, live });
        }
        let from =
            self.stack.len().checked_sub(wanted).ok_or("refers to pages that are not there")?;
        let mut parts = self.stack.split_off(from).into_iter();
        let (mut keys, mut live) = (0, 0);
        for index in 0..count {
            let (more_keys, more_live) = adopt_entry(image, index, &mut parts)?;
            keys += more_keys;
            live += more_live;
        }
        whole(image, What::Subtree { level, keys, live })
    }

    /// Checks the order of the keys in a page. For a branch, also compares them with its subtrees' keys.
    fn order(&self, frame: Frame) -> Result<(), String> {
        let view = self.frames.view();
        let page = Page(view.image(frame));
        let (mut before, mut key) = (Vec::new(), Vec::new());
        for index in 1..page.count() {
            // If the heads (first four bytes of the suffixes) ascend, so do the keys. Only
            // otherwise are the whole keys built and compared.
            if page.is_leaf() && page.head(index - 1) < page.head(index) {
                continue;
            }
            before.clear();
            key.clear();
            push_key(view, page, index - 1, &mut before);
            push_key(view, page, index, &mut key);
            if before >= key {
                return Err(format!("key {index} is not above the one before"));
            }
            if !page.is_leaf() {
                let below = edge_key(view, page.child(index - 1).frame, Edge::High);
                if below >= key || edge_key(view, page.child(index).frame, Edge::Low) < key {
                    return Err(format!("separator {index} does not separate its neighbours"));
                }
            }
        }
        Ok(())
    }

    fn finish(mut self, root: PageRef) -> Result<Tree, String> {
        let part = self.stack.pop().ok_or("no page")?;
        if !self.stack.is_empty() {
            return Err(format!("{} pages before it belong to nothing", self.stack.len()));
        }
        if part.crc != root.crc {
            return Err(format!("checksum is {:08x}, expected {:08x}", part.crc, root.crc));
        }
        let What::Subtree { keys, live, .. } = part.what else {
            return Err("the root is an overflow page".into());
        };
        let pages = self.frames.current() as u64;
        let top = Top { root: part.frame, keys, live, pages };
        Ok(Tree::of(self.frames, top))
    }
}

/// Checks the live count in the page's header against the computed one.
fn whole(image: &Image, what: What) -> Result<What, String> {
    let stored = get_u64(image, field::LIVE);
    match what {
        What::Subtree { live, .. } if live != stored => {
            Err(format!("{live} live, header says {stored}"))
        }
        what => Ok(what),
    }
}

/// The number of pages that an entry refers to.
fn references(page: Page<'_>, index: usize) -> usize {
    let flags = page.flags(index);
    let chains = u32::count_ones(u32::from(flags & (KEY_LONG | VALUE_LONG))) as usize;
    chains + usize::from(!page.is_leaf())
}

/// Replaces an entry's page references by frames. Returns how many keys and live entries it covers.
fn adopt_entry(
    image: &mut Image,
    index: usize,
    parts: &mut impl Iterator<Item = Part>,
) -> Result<(u64, u64), String> {
    let page = Page(image);
    let (leaf, level, flags) = (page.is_leaf(), page.level(), page.entry(index).flags);
    let value = page.value_at(index);
    let counted = if leaf { 0 } else { page.child(index).live };
    let mut places = places(page, index).collect::<Vec<_>>().into_iter();
    if flags & KEY_LONG != 0 {
        let at = places.next().expect("a long key has a reference");
        adopt_chain(image, at, parts, KEY_INLINE_MAX - KEY_HEAD)?;
    }
    if let Some(at) = places.next() {
        adopt_chain(image, at, parts, VALUE_INLINE_MAX)?;
    }
    if leaf {
        return Ok((1, u64::from(flags & LIVE)));
    }
    let part = parts.next().ok_or("refers to pages that are not there")?;
    claim(image, value, &part)?;
    match part.what {
        What::Subtree { level: below, keys, live } if below + 1 == level && live == counted => {
            Ok((keys, live))
        }
        _ => Err(format!("page {} is not the child that entry {index} describes", part.number)),
    }
}

fn adopt_chain(
    image: &mut Image,
    at: usize,
    parts: &mut impl Iterator<Item = Part>,
    over: usize,
) -> Result<(), String> {
    let part = parts.next().ok_or("refers to pages that are not there")?;
    let len = u64::from(get_u32(image, at + 8));
    claim(image, at, &part)?;
    match part.what {
        What::Chain(bytes) if bytes == len && bytes > over as u64 => Ok(()),
        _ => Err(format!("page {} is not a chain of {len} bytes", part.number)),
    }
}

/// Checks that the reference at `at` names the page of `part`, and replaces it by that page's frame.
fn claim(image: &mut Image, at: usize, part: &Part) -> Result<(), String> {
    let (number, crc) = (get_u32(image, at), get_u32(image, at + 4));
    if (number, crc) != (part.number, part.crc) {
        let (there, found) = (part.number, part.crc);
        return Err(format!(
            "refers to page {number} with checksum {crc:08x}, but page {there} has {found:08x}"
        ));
    }
    put_u32(image, at, part.frame.0);
    put_u32(image, at + 4, 0);
    Ok(())
}

#[derive(Clone, Copy, PartialEq)]
enum Edge {
    Low,
    High,
}

/// The lowest or highest key in a page's subtree.
fn edge_key(view: View<'_>, mut frame: Frame, edge: Edge) -> Vec<u8> {
    loop {
        let page = Page(view.image(frame));
        let index = if edge == Edge::Low { 0 } else { page.count() - 1 };
        if page.is_leaf() {
            let mut key = Vec::new();
            push_key(view, page, index, &mut key);
            return key;
        }
        frame = page.child(index).frame;
    }
}
