//! One budget for the resident memory of a member (`--memory-bytes`).
//!
//! The key index, answers, the log, cached lists and connections take what they need, up to limits
//! that follow from the budget. The cache of values gets the rest: a thread compares the resident
//! memory with the budget ten times a second, and changes the cache's limit. So the budget also
//! covers memory that is not tracked, such as the allocator's overhead.
//!
//! An embedded member cannot tell its own resident memory from that of its program. Its cache has a
//! fixed quarter of the budget instead.
//!
//! Laws:
//!  1. The cache grows freely until the process has 7/8 of the budget, and slowly up to 15/16.
//!     Above that it shrinks.
//!  2. The cache may always have a sixteenth of the budget. A member whose index does not fit
//!     exceeds the budget and warns, and never refuses a request for that reason. So for law 5, the
//!     index counts with half of the budget at most.
//!  3. Values that no checkpoint has saved get a quarter of the budget. Writers wait for the
//!     checkpoint before that is used up (`core/src/node/checkpoints/unsaved.rs`).
//!  4. While the process has less than an eighth of the budget, the thread checks only once a second,
//!     which saves an idle member's CPU time. The cache leaves room for the growth during that second.
//!  5. Client connections get half of the budget, but at most what the process leaves free, not counting
//!     its cache (`net/src/grpc/ceiling.rs`). A larger memory for answers raises this ceiling.
//!
//! Price: the allocator returns freed memory after a second, or at once when the budget is exceeded by a
//! quarter. So a sudden need can exceed the budget. For example, recovery reads a whole log file into memory. A small budget must not
//! shrink the log files: the member would delete its large spare file, and a nearly full disk would
//! refuse a new one.
//!
//! Worked example: the budget is 16 GiB, the process has 5 GiB, and 3 GiB of them are cached values.
//! The cache may grow to 12 GiB.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_core::limits::Limits;
use holdfast_core::support::answer_memory::AnswerMemory;
use holdfast_net::grpc::Ceiling;
use holdfast_net::runtime::thread::PeriodicThread;
use holdfast_settings::config::Config;
use holdfast_storage::engine::ValueCache;
use holdfast_telemetry::metrics::{HEAP, resident_bytes};
use tracing::{info, warn};

use super::memory;

/// The smallest default budget, if the machine has enough memory.
const CHOSEN_MIN: usize = 512 << 20;

/// The approximate memory of an idle TLS connection, and the number of connections that even the
/// smallest budget allows.
const CONNECTION_BYTES: usize = 16 << 10;
const CONNECTIONS_MIN: usize = 4096;

/// How often the resident memory is compared with the budget.
const PERIOD: Duration = Duration::from_millis(100);
const SLOW_PERIOD: Duration = Duration::from_secs(1);

/// About the most that memory outside the cache grows in one `SLOW_PERIOD`.
const SLOW_PERIOD_BYTES: usize = 1 << 30;

/// A warning follows when the budget was exceeded for this many periods in a row.
const WARNING_PERIODS: u32 = 300;

/// The budget in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Budget(pub usize);

impl Budget {
    pub(super) fn of(config: &Config) -> Budget {
        let chosen = || Budget::chosen(memory::available(Path::new("/")));
        config.memory_bytes.map_or_else(chosen, Budget)
    }

    /// The default budget: a quarter of the memory that this process may use. A small machine gets
    /// [`CHOSEN_MIN`], but at most half of its memory, because answers can briefly exceed the
    /// budget. If the memory is unknown, a small machine is assumed.
    fn chosen(memory: Option<u64>) -> Budget {
        let Some(bytes) = memory else { return Budget(CHOSEN_MIN) };
        let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
        Budget((bytes / 4).max(CHOSEN_MIN).min(bytes / 2))
    }

    /// The configured limits, with those on memory fitted to the budget.
    pub(super) fn limits(self, config: &Config) -> Limits {
        let (Budget(bytes), limits) = (self, config.limits.clone());
        let answer_bytes_max = config.answer_memory_bytes.unwrap_or((bytes / 2).max(1));
        info!(bytes, "memory budget");
        info!(bytes = answer_bytes_max, "memory for answers");
        Limits {
            answer_bytes_max,
            list_cache_bytes: limits.list_cache_bytes.min(answer_bytes_max / 4).min(bytes / 16),
            log_cache_bytes: limits.log_cache_bytes.min(bytes / 16),
            // Records stay in memory until the checkpoint after them is complete.
            checkpoint_bytes: limits.checkpoint_bytes.min((bytes as u64 / 16).max(1 << 20)),
            unsaved_bytes_max: (bytes as u64 / 4).max(4 << 20),
            ..limits
        }
    }

    /// The memory for answers. One that cannot be sent in pieces may take half of the budget, or
    /// the configured limit for all answers if that is larger.
    pub(super) fn answer_memory(self, limits: &Limits) -> AnswerMemory {
        let all = limits.answer_bytes_max;
        AnswerMemory::with_hold_limit(all, all.max(self.0 / 2))
    }

    /// The ceiling for the memory of all clients' connections (law 5).
    pub(super) fn ceiling(self, limits: &Limits) -> Ceiling {
        Ceiling::new(limits.answer_bytes_max.max(self.0 / 2))
    }

    /// The most client connections. The ceiling does not count the buffers that each one has.
    pub(super) fn connections_max(self) -> usize {
        (self.0 / CONNECTION_BYTES).max(CONNECTIONS_MIN)
    }

    /// The cache of a member that shares its process.
    pub(crate) fn fixed_cache(self) -> Arc<ValueCache> {
        Arc::new(ValueCache::new(self.0 / 4))
    }

    /// Starts the thread that drops unused values from a cache of fixed size.
    pub(super) fn age(cache: Arc<ValueCache>) -> std::io::Result<PeriodicThread> {
        PeriodicThread::spawn("holdfast-memory", ValueCache::AGEING_PERIOD, move || cache.age())
    }

    /// The cache of a member that owns its process, and the thread that adjusts the cache's limit.
    pub(crate) fn adjusted_cache(
        self,
        answers: AnswerMemory,
        ceiling: Ceiling,
    ) -> std::io::Result<(Arc<ValueCache>, PeriodicThread)> {
        let cache = Arc::new(ValueCache::new(self.0 / 2));
        let (adjusted, mut exceeded) = (cache.clone(), 0);
        self.adjust(&cache, 0, &ceiling, &mut exceeded);
        let mut aged_at = Instant::now();
        let adjust = move || {
            if aged_at.elapsed() >= ValueCache::AGEING_PERIOD {
                aged_at = Instant::now();
                adjusted.age();
                release_free_memory();
            }
            self.adjust(&adjusted, answers.used(), &ceiling, &mut exceeded)
        };
        Ok((cache, PeriodicThread::with_pauses("holdfast-memory", PERIOD, adjust)?))
    }

    /// Adjusts the cache's limit and the ceiling, and returns the pause until the next call.
    /// `answers` is the memory of answers. `exceeded` counts consecutive periods over budget.
    fn adjust(
        self,
        cache: &ValueCache,
        answers: usize,
        ceiling: &Ceiling,
        exceeded: &mut u32,
    ) -> Duration {
        // The reading fails while the process has no file descriptor left.
        let resident = resident_bytes().map_or(0, |bytes| bytes as usize);
        let counted = self.counted(resident, cache.index_bytes());
        if resident > 0 {
            let cached = cache.counts().bytes;
            cache.set_limit(self.cache_limit(resident, cached).min(self.beside(answers)));
            ceiling.leave((self.0 + cached + ceiling.used()).saturating_sub(counted), answers);
        }
        let is_over = counted > self.0.saturating_add(self.0 / 4);
        ceiling.set_over_budget(is_over);
        if is_over {
            release_free_memory();
        }
        *exceeded = if resident > self.0 { exceeded.saturating_add(1) } else { 0 };
        if *exceeded == WARNING_PERIODS {
            warn!(
                resident,
                budget = self.0,
                "the member needs more memory than its budget, and caches few values; raise \
                 --memory-bytes"
            );
        }
        if self.is_far_above(resident) { SLOW_PERIOD } else { PERIOD }
    }

    /// The resident memory that is deducted from the clients' share. The index is counted only up
    /// to half of the budget (law 2).
    fn counted(self, resident: usize, index_bytes: usize) -> usize {
        resident.saturating_sub(index_bytes.saturating_sub(self.0 / 2))
    }

    fn is_far_above(self, resident: usize) -> bool {
        (1..self.0 / 8).contains(&resident)
    }

    /// The cache's maximum size while answers take `answers` bytes. A large answer reserves its
    /// memory before using it, so the cache can make room in time.
    fn beside(self, answers: usize) -> usize {
        let sixteenth = self.0 / 16;
        (14 * sixteenth).saturating_sub(answers).max(sixteenth)
    }

    /// The next limit of a cache that has `cached` bytes. The limit shrinks by only a part of the
    /// excess, because memory that was freed earlier is still resident. Near the budget it grows
    /// slowly, so that the cache can use memory that the allocator holds unused.
    fn cache_limit(self, resident: usize, cached: usize) -> usize {
        let sixteenth = self.0 / 16;
        let room = (14 * sixteenth).saturating_sub(resident);
        let limit = match resident.checked_sub(15 * sixteenth) {
            Some(excess) => cached.saturating_sub(excess / 8),
            None if self.is_far_above(resident) => {
                room.saturating_sub(SLOW_PERIOD_BYTES).max(self.0 / 4)
            }
            None => cached + room.max(sixteenth / 100),
        };
        limit.max(sixteenth)
    }
}

fn release_free_memory() {
    HEAP.get().into_iter().for_each(|heap| (heap.release)());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_chooses_a_quarter_of_the_memory() {
        let chosen = |mebibytes: u64| Budget::chosen(Some(mebibytes << 20)).0 >> 20;
        assert_eq!([16 << 10, 1 << 10, 100].map(chosen), [4 << 10, 512, 50]);
        assert_eq!(Budget::chosen(None), Budget(CHOSEN_MIN));
    }

    #[test]
    fn an_index_that_exceeds_the_budget_leaves_half_of_it_to_the_clients() {
        let counted = |index| Budget(1600).counted(index + 100, index);
        assert_eq!([0, 800, 9000].map(counted), [100, 900, 900]);
    }

    #[test]
    fn the_cache_gets_the_part_of_the_budget_that_is_otherwise_unused() {
        let limit = |resident, cached| Budget(1600).cache_limit(resident, cached);
        assert_eq!(limit(500, 300), 1200);
        assert_eq!(limit(1450, 1000), 1001, "near the budget it grows slowly");
        assert_eq!(limit(1580, 1000), 990);
        assert_eq!(limit(9000, 100), 100, "law 2");
        assert_eq!(limit(199, 100), 400, "law 4");
        assert_eq!(
            Budget(16 << 30).cache_limit(1 << 30, 0),
            12 << 30,
            "a large store fits at once"
        );
        assert_eq!([0, 1000, 2000].map(|answers| Budget(1600).beside(answers)), [1400, 400, 100]);
    }
}
