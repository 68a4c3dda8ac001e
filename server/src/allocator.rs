//! The program's allocator: mimalloc, with a count of the bytes that are in use.
//!
//! Often one thread frees the memory that another one has allocated, and the sizes change with each
//! batch. Under this load mimalloc takes 7 to 14 % less CPU than glibc's allocator (the Kubernetes
//! mix of `benches`). It returns memory to the system one second after it was freed. mimalloc 2
//! does so after 10 ms and takes 10 % more CPU.
//!
//! mimalloc's own statistics are too slow for a release build.
#![expect(unsafe_code, reason = "an allocator is an unsafe trait; proofs below")]

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::sync::atomic::AtomicIsize;
use std::sync::atomic::Ordering::Relaxed;

use holdfast_telemetry::metrics::{HEAP, Heap};
use mimalloc::MiMalloc;

/// A thread adds its net allocations to the shared count at this size, and when it ends.
const STEP_BYTES: isize = 64 << 10;

static USED_BYTES: AtomicIsize = AtomicIsize::new(0);

#[global_allocator]
static ALLOCATOR: Counting = Counting;

// SAFETY: this is the declaration of `mimalloc.h`. Any thread may call the function at any time.
unsafe extern "C" {
    safe fn mi_collect(force: bool);
}

/// Turns huge pages off, because the kernel clears each as a whole while clients wait, and keeps it
/// as a whole. mimalloc's `no_thp` only stops asking for them, and some systems give them unasked.
/// Child processes inherit the setting, so the commands that run a user's program do not call this.
pub(crate) fn refuse_huge_pages() {
    // An error is ignored, because a sandbox may forbid the call.
    let _ = rustix::thread::disable_transparent_huge_pages(true);
}

/// Lets the member measure the heap, and return its free memory.
pub(crate) fn register() {
    let used_bytes = || USED_BYTES.load(Relaxed).max(0) as u64;
    // mimalloc returns memory to the OS only during later frees, so an idle member needs these.
    let (release, collect) = (|| mi_collect(true), || mi_collect(false));
    HEAP.get_or_init(|| Heap { used_bytes, release, collect });
}

struct Counting;

// SAFETY: each function passes its arguments to mimalloc, and returns the result unchanged. Counting neither
// allocates nor panics.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size().cast_signed());
        // SAFETY: the caller keeps the same contract.
        unsafe { MiMalloc.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        count(layout.size().cast_signed());
        // SAFETY: the caller keeps the same contract.
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }

    unsafe fn dealloc(&self, memory: *mut u8, layout: Layout) {
        count(-layout.size().cast_signed());
        // SAFETY: the caller keeps the same contract.
        unsafe { MiMalloc.dealloc(memory, layout) }
    }

    unsafe fn realloc(&self, memory: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        count(bytes.cast_signed() - layout.size().cast_signed());
        // SAFETY: the caller keeps the same contract.
        unsafe { MiMalloc.realloc(memory, layout, bytes) }
    }
}

/// A thread's net allocated bytes that are not in the shared count yet.
struct Uncounted(Cell<isize>);

impl Drop for Uncounted {
    fn drop(&mut self) {
        USED_BYTES.fetch_add(self.0.get(), Relaxed);
    }
}

thread_local!(static UNCOUNTED: Uncounted = const { Uncounted(Cell::new(0)) });

#[inline]
fn count(bytes: isize) {
    let due = UNCOUNTED.try_with(|Uncounted(uncounted)| {
        uncounted.set(uncounted.get().wrapping_add(bytes));
        (!(-STEP_BYTES..STEP_BYTES).contains(&uncounted.get())).then(|| uncounted.take())
    });
    if let Some(bytes) = due.unwrap_or(Some(bytes)) {
        USED_BYTES.fetch_add(bytes, Relaxed);
    }
}
