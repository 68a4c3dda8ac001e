//! A library for `LD_PRELOAD` that shifts the wall clock of a process. It is not a module of this
//! crate: `clock.rs` compiles it with `rustc` when a run begins.
//!
//! The variable `HOLDFAST_CLOCK_FILE` names a file with the shift in seconds, as a little-endian
//! i64. The library allocates nothing, because allocators read the clock.

use std::ffi::{c_char, c_int, c_void};
use std::sync::atomic::{AtomicPtr, Ordering::Relaxed};

const CLOCK_REALTIME: c_int = 0;
const CLOCK_REALTIME_COARSE: c_int = 5;
const RTLD_NEXT: isize = -1;

type ClockGettime = unsafe extern "C" fn(c_int, *mut [i64; 2]) -> c_int;

unsafe extern "C" {
    fn dlsym(handle: isize, name: *const c_char) -> *mut c_void;
    fn getenv(name: *const c_char) -> *const c_char;
    fn open(path: *const c_char, flags: c_int, ...) -> c_int;
    fn read(file: c_int, buffer: *mut c_void, length: usize) -> isize;
    fn close(file: c_int) -> c_int;
}

/// # Safety
/// `time` points to a `timespec`, as for the function of the C library.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn clock_gettime(clock: c_int, time: *mut [i64; 2]) -> c_int {
    static REAL: AtomicPtr<c_void> = AtomicPtr::new(std::ptr::null_mut());
    // SAFETY: the C library has this function with this signature. `time` is valid if it succeeds.
    unsafe {
        if REAL.load(Relaxed).is_null() {
            REAL.store(dlsym(RTLD_NEXT, c"clock_gettime".as_ptr()), Relaxed);
        }
        let result = std::mem::transmute::<*mut c_void, ClockGettime>(REAL.load(Relaxed))(clock, time);
        if result == 0 && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE) {
            (*time)[0] += shift();
        }
        result
    }
}

fn shift() -> i64 {
    let mut bytes = [0_u8; 8];
    // SAFETY: both strings end with a zero byte, and `bytes` has room for what is read.
    unsafe {
        let path = getenv(c"HOLDFAST_CLOCK_FILE".as_ptr());
        let file = if path.is_null() { -1 } else { open(path, 0) };
        if file >= 0 {
            read(file, bytes.as_mut_ptr().cast(), bytes.len());
            close(file);
        }
    }
    i64::from_le_bytes(bytes)
}
