//! The memory of the key index: frames of 4 KiB, protected while a published root may see them.
//!
//! Left out: keys, and the content of pages.
//!
//! Time is counted in epochs. The writer works in epoch `e`. A publication adds a *pin* with the
//! epoch `e`, and the writer continues in `e + 1`. A frame is *born* in the epoch in which it is
//! handed out. Each pin has a list of the frames that the writer has retired while this pin was the
//! newest. When a pin is released, each frame of its list goes to the next older pin if that one
//! can see the frame, and is free otherwise.
//!
//! Laws:
//!  1. A frame is written only while `birth > sealed`, where `sealed` is the epoch of the newest
//!     pin. So no pinned root was published since the frame was handed out.
//!  2. A retired frame is reused only when no pin's epoch lies in `birth .. death`, the epochs from
//!     its allocation to its retirement.
//!  3. A retired frame cannot be reached from any root published later. The tree guarantees this
//!     (its `check` counts every frame). The other laws are enforced here.
//!  4. Maps are never moved, and never unmapped while a pin or the writer exists.
//!  5. The memory of free frames returns to the system while they outnumber the writer's frames by
//!     more than [`SPARE_FRAMES`]. Fewer than that are freed after a checkpoint, and the next
//!     checkpoint needs them again. Frames that were unused for [`IDLE_CALLS`] calls of
//!     [`Frames::free_unused_pages`] return, too.
//!
//! Readers on other threads rely on a consequence of these laws: while a pin of epoch `p` exists,
//! no byte of a frame reachable from its root is written. Such a frame was handed out at or before
//! `p`. So `birth <= p <= sealed` forbids writes (law 1), and the frame is not handed out again
//! (laws 2 and 3).
//!
//! Worked example: frame 7 is born in epoch 4, and `publish` pins 4. A change of page 7 in epoch 5
//! takes frame 9, copies the page, and retires 7 to the list of pin 4. When the reader drops its
//! root, 7 is free.
#![expect(unsafe_code, reason = "owns the maps and hands out references into them; proofs below")]

use std::collections::VecDeque;
use std::sync::Arc;

use memmap2::{Advice, MmapMut, MmapRaw, UncheckedAdvice};

use super::Top;
use super::page::{Image, SIZE};

/// The number of a frame. It always comes from `Frames`, or from a reachable page.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Frame(pub(super) u32);

/// The memory maps and their addresses. Readers keep the list that existed when their root was published.
struct Chunks {
    bases: Vec<*mut u8>,
    maps: Vec<Arc<MmapRaw>>,
}

// SAFETY: the pointers are the bases of `maps`, which live as long as this value and are never
// moved or unmapped before (law 4). They are turned into references only by `Chunks::image`, under
// its contract; holding or sharing the addresses themselves touches no memory.
unsafe impl Send for Chunks {}
// SAFETY: as above; nothing here changes through a shared reference.
unsafe impl Sync for Chunks {}

impl Chunks {
    fn address(&self, frame: Frame) -> *mut u8 {
        let base = self.bases[frame.0 as usize / CHUNK_FRAMES];
        // SAFETY: every map is CHUNK_FRAMES * SIZE bytes long, so the offset stays inside it.
        unsafe { base.add(frame.0 as usize % CHUNK_FRAMES * SIZE) }
    }

    /// # Safety
    /// For as long as the result lives, no byte of the frame may be written.
    unsafe fn image(&self, frame: Frame) -> &Image {
        // SAFETY: the address is inside a live map (law 4: `self` holds it), anonymous memory is
        // initialised, `Image` is a byte array of alignment 1 and SIZE long. The caller promises
        // that nobody writes.
        unsafe { &*self.address(frame).cast::<Image>() }
    }
}

/// The data that a published root keeps alive.
pub(super) struct Pinned {
    epoch: u64,
    chunks: Arc<Chunks>,
    top: Top,
}

impl Pinned {
    pub(super) fn top(&self) -> Top {
        self.top
    }

    pub(super) fn view(&self) -> View<'_> {
        View { chunks: &self.chunks }
    }
}

/// Reads the pages of one version: the writer's version while it is borrowed, or a published one.
#[derive(Clone, Copy)]
pub(super) struct View<'a> {
    chunks: &'a Chunks,
}

impl<'a> View<'a> {
    /// The bytes of a frame that is reachable from the root this view belongs to.
    pub(super) fn image(self, frame: Frame) -> &'a Image {
        // SAFETY: a view borrows either `Frames` or a `Pinned`. The borrow of `Frames` is shared,
        // so `image_mut` cannot be called until it ends. The frames that a `Pinned` reaches are not
        // written while it exists (see the module's laws). Frame numbers come from the root's top,
        // or from a page read through this view, so they are reachable. `load` checks them before
        // any page is used.
        unsafe { self.chunks.image(frame) }
    }
}

struct Pin {
    root: Arc<Pinned>,
    /// The frames that were retired while this pin was the newest, or that it inherited from a
    /// released newer pin.
    dead: Vec<Frame>,
}

/// The writer's side: hands out frames, knows which may be written, and takes them back.
pub(super) struct Frames {
    chunks: Arc<Chunks>,
    births: Vec<u64>,
    free: Vec<Frame>,
    /// The number of frames at the beginning of `free` whose memory was returned to the system.
    returned: usize,
    /// The minimum length of `free` in the current and in the previous period. Frames are taken
    /// from the end of `free`, so those below both minima stayed unused. `tended` counts the calls
    /// of `free_unused_pages` in the current period.
    least_free: [usize; 2],
    tended: usize,
    epoch: u64,
    sealed: u64,
    pins: VecDeque<Pin>,
    dead: usize,
    touched: usize,
}

impl Frames {
    pub(super) fn new() -> Frames {
        Frames {
            chunks: Arc::new(Chunks { bases: Vec::new(), maps: Vec::new() }),
            births: Vec::new(),
            free: Vec::new(),
            returned: 0,
            least_free: [0; 2],
            tended: 0,
            epoch: 1,
            sealed: 0,
            pins: VecDeque::new(),
            dead: 0,
            touched: 0,
        }
    }

    /// The number of frames of the writer's own version.
    pub(super) fn current(&self) -> usize {
        self.in_use() - self.dead
    }

    /// The number of frames that are not free: those of the writer, and older ones that pinned
    /// roots may see.
    pub(super) fn in_use(&self) -> usize {
        self.births.len() - self.free.len()
    }

    /// The number of frames that were ever handed out. All frame numbers are below it.
    pub(super) fn ever(&self) -> usize {
        self.births.len()
    }

    pub(super) fn view(&self) -> View<'_> {
        View { chunks: &self.chunks }
    }

    /// Hands out a frame. Its content is arbitrary.
    pub(super) fn take(&mut self) -> Frame {
        if let Some(frame) = self.free.pop() {
            self.returned = self.returned.min(self.free.len());
            self.least_free[0] = self.least_free[0].min(self.free.len());
            self.births[frame.0 as usize] = self.epoch;
            return frame;
        }
        if self.births.len() == self.touched {
            self.touch_ahead();
        }
        let number =
            u32::try_from(self.births.len()).expect("16 TiB of frames do not fit in memory");
        self.births.push(self.epoch);
        Frame(number)
    }

    /// Returns the frame itself if it may be written. Otherwise returns a copy, and retires the
    /// original.
    pub(super) fn own(&mut self, frame: Frame) -> Frame {
        if self.writable(frame) {
            return frame;
        }
        let copy = self.take();
        let from: *const u8 = self.chunks.address(frame);
        let to = self.chunks.address(copy);
        // SAFETY: both are whole frames inside live maps, and different ones: `frame` is in use and
        // `take` returns only frames that are not. No reference into `copy` exists: it was free, so
        // no root reaches it (laws 2, 3), and `&mut self` excludes views of the writer.
        unsafe { std::ptr::copy_nonoverlapping(from, to, SIZE) };
        self.retire(frame);
        copy
    }

    /// Like [`own`](Frames::own), for a page that will be written completely: nothing is copied.
    pub(super) fn own_blank(&mut self, frame: Frame) -> Frame {
        if self.writable(frame) {
            return frame;
        }
        let fresh = self.take();
        self.retire(frame);
        fresh
    }

    /// The writable bytes of a frame. [`take`](Frames::take) or [`own`](Frames::own) must have
    /// returned the frame since the last publication.
    pub(super) fn image_mut(&mut self, frame: Frame) -> &mut Image {
        let birth = self.births[frame.0 as usize];
        assert!(birth > self.sealed, "frame {} is visible to a published root", frame.0);
        // SAFETY: the address is inside a live map and the bytes are initialised, as in `image`.
        // There is no other reference to this frame: views of the writer borrow `self`, which is
        // borrowed exclusively here, and no pinned root reaches the frame, because it was born
        // after the newest pin (law 1, just asserted).
        unsafe { &mut *self.chunks.address(frame).cast::<Image>() }
    }

    /// Takes back a frame that the writer's version does not reach any more.
    pub(super) fn retire(&mut self, frame: Frame) {
        if self.births[frame.0 as usize] > self.sealed {
            self.free.push(frame);
            return;
        }
        let newest = self.pins.back_mut().expect("sealed is the epoch of the newest pin");
        newest.dead.push(frame);
        self.dead += 1;
    }

    /// Publishes the writer's current version. Its frames stay unchanged while the result is held.
    pub(super) fn publish(&mut self, top: Top) -> Arc<Pinned> {
        self.sweep();
        let surplus = self.free.len().saturating_sub(self.current() + SPARE_FRAMES);
        self.return_memory(surplus);
        let root = Arc::new(Pinned { epoch: self.epoch, chunks: self.chunks.clone(), top });
        self.pins.push_back(Pin { root: root.clone(), dead: Vec::new() });
        self.sealed = self.epoch;
        self.epoch += 1;
        root
    }

    /// Returns the memory of long-unused frames to the system (law 5), even if nothing is
    /// published. Call it about twice a second.
    pub(super) fn free_unused_pages(&mut self) {
        self.sweep();
        self.tended += 1;
        if self.tended == IDLE_CALLS {
            (self.tended, self.least_free) = (0, [self.free.len(), self.least_free[0]]);
        }
        let unneeded = self.least_free[0].min(self.least_free[1]);
        (0..RETURNS_PER_CALL).for_each(|_| self.return_memory(unneeded));
    }

    /// Returns the memory of some of the first `unneeded` free frames (law 5). It takes less than a
    /// millisecond.
    fn return_memory(&mut self, unneeded: usize) {
        let surplus = unneeded.saturating_sub(self.returned);
        // If a system page is larger than a frame, freeing it would also free frames that are in use.
        if surplus < RETURNED_FRAMES || rustix::param::page_size() != SIZE {
            return;
        }
        let mut frames = self.free[self.returned..][..RETURNED_FRAMES].to_vec();
        self.returned += RETURNED_FRAMES;
        frames.sort_unstable();
        let place =
            |frame: &Frame| (frame.0 as usize / CHUNK_FRAMES, frame.0 as usize % CHUNK_FRAMES);
        for run in frames.chunk_by(|a, b| a.0 + 1 == b.0 && place(a).0 == place(b).0) {
            let (chunk, first) = place(&run[0]);
            let map = &self.chunks.maps[chunk];
            // Otherwise the kernel would refill the freed ranges to make huge pages. An error here
            // or below only leaves the memory resident.
            let _ = map.advise(Advice::NoHugePage);
            // SAFETY: the range consists of whole pages of the system, which are exactly the frames of
            // `run`. They are free, so no reference into them exists (laws 2 and 3). They stay mapped,
            // and read as zeros afterwards.
            let _ = unsafe {
                map.unchecked_advise_range(
                    UncheckedAdvice::DontNeed,
                    first * SIZE,
                    run.len() * SIZE,
                )
            };
        }
    }

    /// Releases the pins that nobody else holds. Costs one check for each pin, and one step for
    /// each frame in the list of a released pin.
    fn sweep(&mut self) {
        for index in (0..self.pins.len()).rev() {
            self.release(index);
        }
    }

    fn writable(&mut self, frame: Frame) -> bool {
        let birth = self.births[frame.0 as usize];
        while birth <= self.sealed {
            // A pin exists here. `sealed` is the newest pin's epoch, or 0 without pins. It is not
            // 0, because it is at least `birth`, which is above 0.
            if !self.release(self.pins.len() - 1) {
                return false;
            }
        }
        true
    }

    /// Releases a pin if nobody else holds it. Each of its retired frames passes to the next older
    /// pin if that pin can see the frame, and is freed otherwise.
    fn release(&mut self, index: usize) -> bool {
        // `get_mut` succeeds only if ours is the last reference. It synchronises with the drop of
        // the others, so the reads of their owners happened before our next step. No new reference
        // can appear, because references are cloned from existing ones.
        if Arc::get_mut(&mut self.pins[index].root).is_none() {
            return false;
        }
        let pin = self.pins.remove(index).expect("indexed just now");
        for frame in pin.dead {
            let birth = self.births[frame.0 as usize];
            match index.checked_sub(1).map(|older| &mut self.pins[older]) {
                Some(older) if older.root.epoch >= birth => older.dead.push(frame),
                _ => {
                    self.dead -= 1;
                    self.free.push(frame);
                }
            }
        }
        self.sealed = self.pins.back().map_or(0, |pin| pin.root.epoch);
        true
    }

    /// Makes the next frames resident, a limited number at once. Adds a map if necessary.
    fn touch_ahead(&mut self) {
        let chunk = self.touched / CHUNK_FRAMES;
        if chunk == self.chunks.maps.len() {
            self.grow();
        }
        let offset = self.touched % CHUNK_FRAMES * SIZE;
        // Kernels before 5.14 do not know this advice. There, the first write makes a page
        // resident.
        advise(&self.chunks.maps[chunk], Advice::PopulateWrite, offset, TOUCH_FRAMES * SIZE);
        self.touched += TOUCH_FRAMES;
    }

    /// Adds a memory map. Published roots keep the old list of maps, which covers all their frames.
    fn grow(&mut self) {
        let map = MmapMut::map_anon(CHUNK_FRAMES * SIZE).expect("anonymous memory can be mapped");
        // The start of the first map gets no huge pages, so that a small tree takes little memory.
        let from = if self.chunks.maps.is_empty() { HUGE_BYTES } else { 0 };
        let map = Arc::new(MmapRaw::from(map));
        advise(&map, Advice::HugePage, from, CHUNK_FRAMES * SIZE - from);
        let mut bases = self.chunks.bases.clone();
        let mut maps = self.chunks.maps.clone();
        bases.push(map.as_mut_ptr());
        maps.push(map);
        self.chunks = Arc::new(Chunks { bases, maps });
    }
}

/// This advice only saves time, so an error is ignored. Miri does not know the call.
fn advise(map: &MmapRaw, advice: Advice, offset: usize, len: usize) {
    if !cfg!(miri) {
        let _ = map.advise_range(advice, offset, len);
    }
}

/// The frames in one memory map: 16 MiB of address space. They take memory only when they are touched.
const CHUNK_FRAMES: usize = 4096;

/// Frames that are made resident at once: 64 KiB, or one huge page where the kernel has them.
const TOUCH_FRAMES: usize = 16;

/// Free frames that always keep their memory: 16 MiB.
const SPARE_FRAMES: usize = 4096;

/// A frame counts as idle after this many calls of [`Frames::free_unused_pages`] (law 5). Each call
/// returns up to `RETURNS_PER_CALL` groups of frames.
const IDLE_CALLS: usize = 20;
const RETURNS_PER_CALL: usize = 8;

/// The number of frames whose memory one publication returns to the system.
const RETURNED_FRAMES: usize = 128;

/// The part of the first map that uses small pages, in bytes.
const HUGE_BYTES: usize = 2 << 20;

#[cfg(test)]
mod tests {
    use super::super::Tree;
    use super::*;

    #[test]
    fn the_memory_of_deleted_keys_is_returned_and_the_other_keys_stay() {
        let (mut tree, value) = (Tree::new(), [7; 200]);
        let insert = |tree: &mut Tree| {
            (0..200_000_u32).for_each(|key| tree.insert(&key.to_be_bytes(), &value, true));
        };
        insert(&mut tree);
        let (before, frames) = (tree.publish(), tree.frames.current());
        for key in (0..200_000_u32).filter(|key| key % 1_000 != 0) {
            tree.remove(&key.to_be_bytes());
        }
        (0..200).for_each(|_| drop(tree.publish()));
        assert_eq!(before.count_live(&[], None), 200_000, "a root keeps its frames");
        assert!(before.get(&77_u32.to_be_bytes()).is_some_and(|found| *found == value));
        drop(before);
        (0..200).for_each(|_| drop(tree.publish()));
        assert_eq!((tree.check(), tree.count_live(&[], None)), (Ok(()), 200));
        let view = tree.frames.view();
        let blank = tree.frames.free.iter().filter(|frame| *view.image(**frame) == [0; SIZE]);
        if rustix::param::page_size() == SIZE {
            assert!(blank.count() > frames - SPARE_FRAMES - 1_000, "the system has them");
        }
        insert(&mut tree);
        assert_eq!((tree.check(), tree.count_live(&[], None)), (Ok(()), 200_000));
    }
}
