//! Slows down checkpoint writes, so that the flushes of the log stay fast.
//!
//! A flush of the log waits for everything that the device was given before it. So while the log is
//! being written, the writer of a checkpoint, or of zeros for the log's next segment, pauses after
//! each piece for as long as the piece took. Then every other flush finds the device idle.
//!
//! Checkpoints are written with O_DIRECT, so each piece reaches the device when it is written.
//!
//! There is no pause while the log is idle, or waits for the segment that is being zeroed. There is
//! no pause either while the writer lags behind the log, because checkpoints must keep up: they
//! store all new data, and free the space of the data that it replaces.
//!
//! A flush of the log also flushes the pieces before it. If the log makes none for a while, the
//! writer itself flushes now and then. Otherwise the device would gather tens of megabytes, and the
//! next client would wait for all of them.
//!
//! Left out: the size of a piece. The price: under load a checkpoint takes twice as long, and the
//! memory that it will free stays in use meanwhile.
//!
//! Worked example: the log writes 4 KiB every millisecond, and a piece of 256 KiB takes 2 ms. A
//! pause of 2 ms follows it. If the log stops, the pauses end 20 ms later. If the log writes 32 KiB
//! every millisecond, one piece every 6.4 ms just keeps up with it.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

#[derive(Debug)]
pub(super) struct Pace {
    since: Instant,
    /// Time of the last write to the log, in milliseconds after `since`, plus one; 0 before the
    /// first write.
    log: AtomicU64,
    /// Bytes written to the log so far.
    log_bytes: AtomicU64,
    /// The bytes of checkpoint pieces written since the last flush.
    unflushed: AtomicU64,
    run: Mutex<Run>,
}

/// A series of checkpoint pieces that are written without a long gap.
#[derive(Debug)]
struct Run {
    ended: Instant,
    bytes: u64,
    /// The value of `Pace::log_bytes` when the run began.
    log_bytes: u64,
}

/// The longest pause after a piece. Up to this limit, a pause lasts as long as the piece took.
///
/// Measured with 64 and 256 clients, as the 99th percentile of the log's flushes, and of puts in
/// parentheses: 4.1 ms (5.6) with this pause, 6.2 ms (7.7) without one, 3.4 ms (5.2) with twice the
/// pause, and 3.4 ms (5.1) with four times the pause. The longer pauses cost up to a tenth of the
/// throughput.
const REST_MAX: Duration = Duration::from_millis(20);

/// The log is idle if it has not been written for this many milliseconds.
const IDLE_MS: u64 = 20;

/// The bytes that checkpoints must write while the log writes `log_bytes`: a quarter more, because
/// a checkpoint also writes an index. In a long run it is over twice as many, because such a run
/// has more to write than the log's new records.
///
/// Measured with puts of 1 KiB by 256 clients, and a compaction every two seconds: without this
/// minimum, checkpoints fell behind, and the server's memory grew from 240 MB to 1.5 GB in 45
/// seconds. With a quarter more it grew to 820 MB in 30 seconds; with twice as many bytes, or with
/// this rule, to 460 MB. Without compactions, 256 clients made 8 % (±3) more puts with this rule
/// than with twice as many bytes.
fn bytes_due(log_bytes: u64) -> u64 {
    log_bytes + log_bytes / 4 + log_bytes.saturating_sub(SHORT_RUN_BYTES)
}

/// Roughly how many bytes the log writes during a checkpoint that stores only the log's new records.
const SHORT_RUN_BYTES: u64 = 64 << 20;

/// The most bytes that may be unflushed. Flushing them takes some ten milliseconds.
///
/// Measured with the first put 50 ms after 256 clients have stopped, while a checkpoint is written:
/// the slowest of 14 took 30 to 74 ms without this limit, and 8 to 20 ms with it.
const UNFLUSHED_MAX: u64 = 4 << 20;

/// After a gap of this length, a piece begins a new run.
const RUN_ENDS: Duration = Duration::from_millis(100);

impl Pace {
    pub(super) fn new() -> Pace {
        let since = Instant::now();
        let run = Mutex::new(Run { ended: since, bytes: 0, log_bytes: 0 });
        let [log, log_bytes, unflushed] = [0; 3].map(AtomicU64::new);
        Pace { since, log, log_bytes, unflushed, run }
    }

    /// Records that this many bytes are being written to the log and flushed.
    pub(crate) fn log_writes(&self, bytes: usize) {
        self.unflushed.store(0, Ordering::Relaxed);
        self.log.store(self.now_ms() + 1, Ordering::Relaxed);
        self.log_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Writes a piece of this many bytes. Then flushes if too many bytes are unflushed, and pauses
    /// for the log if necessary.
    pub(super) fn piece<E>(
        &self,
        bytes: usize,
        write: impl FnOnce() -> Result<(), E>,
        flush: impl FnOnce() -> Result<(), E>,
    ) -> Result<(), E> {
        let began = Instant::now();
        write()?;
        if self.unflushed.fetch_add(bytes as u64, Ordering::Relaxed) + bytes as u64 > UNFLUSHED_MAX
        {
            flush()?;
            self.unflushed.store(0, Ordering::Relaxed);
        }
        if !self.is_behind(bytes, began) && self.is_log_busy() {
            std::thread::sleep(began.elapsed().min(REST_MAX));
        }
        Ok(())
    }

    /// Adds a piece to the run. Returns whether the run has written too little to keep up with the log.
    fn is_behind(&self, bytes: usize, began: Instant) -> bool {
        let log_bytes = self.log_bytes.load(Ordering::Relaxed);
        let mut run = self.run.lock().expect("nothing in here panics");
        if began.duration_since(run.ended) > RUN_ENDS {
            (run.bytes, run.log_bytes) = (0, log_bytes);
        }
        (run.ended, run.bytes) = (Instant::now(), run.bytes + bytes as u64);
        run.bytes < bytes_due(log_bytes - run.log_bytes)
    }

    fn is_log_busy(&self) -> bool {
        let last = self.log.load(Ordering::Relaxed);
        last > 0 && self.now_ms() < last + IDLE_MS
    }

    fn now_ms(&self) -> u64 {
        self.since.elapsed().as_millis() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checkpoint_piece_is_followed_by_a_pause_only_while_the_log_is_busy() {
        let (pace, piece) = (Pace::new(), Duration::from_millis(5));
        let took = |pace: &Pace| {
            let began = Instant::now();
            let write = || {
                std::thread::sleep(piece);
                Ok(())
            };
            pace.piece(4096, write, || Err("it is little")).expect("it is written");
            began.elapsed()
        };
        assert!(!pace.is_log_busy());
        pace.log_writes(0);
        assert!(pace.is_log_busy() && took(&pace) >= 2 * piece);
        std::thread::sleep(Duration::from_millis(IDLE_MS + 1));
        assert!(!pace.is_log_busy());
    }

    #[test]
    fn checkpoint_pieces_are_flushed_periodically_if_the_log_does_not_flush() {
        let pace = Pace::new();
        let flushes = |pieces: usize, log: bool| {
            let mut flushes = 0;
            for _ in 0..pieces {
                let flush = || {
                    flushes += 1;
                    Ok::<(), ()>(())
                };
                pace.piece(1 << 20, || Ok(()), flush).expect("it is written");
                if log {
                    pace.log_writes(1 << 20);
                }
            }
            flushes
        };
        assert_eq!(flushes(12, false), 2, "one for each five");
        assert_eq!(flushes(20, true), 0);
    }

    #[test]
    fn a_checkpoint_is_behind_until_it_has_written_enough_more_than_the_log() {
        let pace = Pace::new();
        let behind = |bytes| pace.is_behind(bytes, Instant::now());
        pace.log_writes(1000);
        assert!(behind(750));
        assert!(behind(0) && !behind(500), "a quarter more than the log");
        pace.log_writes(2 << 30);
        assert!(behind(3 << 30) && !behind(2 << 30), "then more than twice as much");
    }
}
