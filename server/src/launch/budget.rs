//! One budget for the resident memory of a member (`--experimental-memory-bytes`).
//!
//! The key index, answers, the log, kept lists and connections take what they need, up to limits
//! that follow from the budget. The cache of values gets the rest: a thread compares the resident
//! memory with the budget ten times a second, and changes the cache's limit. So memory that nobody
//! counts, such as the allocator's, is within the budget, too.
//!
//! Laws:
//!  1. The cache grows while the process has less than 7/8 of the budget, and shrinks while it has
//!     more than 15/16.
//!  2. The cache may always have a sixteenth of the budget. A member whose index does not fit
//!     exceeds the budget and warns, and never refuses a request for that reason.
//!
//! Price: the allocator returns freed memory after a second. A sudden need can exceed the budget
//! for that long.
//!
//! Worked example: the budget is 16 GiB, the process has 5 GiB, and 3 GiB of them are cached values.
//! The cache may grow to 12 GiB.

use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

use holdfast_core::limits::Limits;
use holdfast_storage::engine::{CacheCounts, ValueCache};
use tracing::{info, warn};

use super::memory;
use crate::config::Config;
use crate::metrics::resident_bytes;

/// The least budget that is chosen if there is enough memory.
const CHOSEN_MIN: usize = 512 << 20;

/// How often the resident memory is compared with the budget.
const PERIOD: Duration = Duration::from_millis(100);

/// A warning follows when the budget was exceeded for this many periods in a row.
const WARNING_PERIODS: u32 = 300;

/// The budget in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Budget(pub usize);

impl Budget {
    /// The budget as configured or chosen.
    pub fn of(config: &Config) -> Budget {
        let chosen = || Budget::chosen(memory::available(Path::new("/")));
        config.memory_bytes.map_or_else(chosen, Budget)
    }

    /// A quarter of the memory that this process may use. On a small machine [`CHOSEN_MIN`], but at
    /// most three quarters. If the system does not say how much there is, a small machine is
    /// assumed.
    fn chosen(memory: Option<u64>) -> Budget {
        let Some(bytes) = memory else { return Budget(CHOSEN_MIN) };
        let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
        Budget((bytes / 4).max(CHOSEN_MIN).min(bytes / 4 * 3))
    }

    /// The configured limits, with those on memory fitted to the budget.
    pub fn limits(self, config: &Config) -> Limits {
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
            ..limits
        }
    }

    /// A cache whose limit a thread adjusts for as long as the cache exists.
    ///
    /// # Errors
    /// The system gives no thread.
    pub fn cache(self) -> std::io::Result<Arc<ValueCache>> {
        let cache = Arc::new(ValueCache::new(self.0 / 2));
        let kept = Arc::downgrade(&cache);
        std::thread::Builder::new()
            .name("holdfast-memory".into())
            .spawn(move || self.keep(&kept))?;
        Ok(cache)
    }

    fn keep(self, cache: &Weak<ValueCache>) {
        let mut exceeded = 0u32;
        while let (Some(cache), Some(resident)) = (cache.upgrade(), resident_bytes()) {
            let resident = usize::try_from(resident).unwrap_or(usize::MAX);
            cache.set_limit(self.cache_limit(resident, cache.counts()));
            drop(cache);
            exceeded = if resident > self.0 { exceeded.saturating_add(1) } else { 0 };
            if exceeded == WARNING_PERIODS {
                warn!(
                    resident,
                    budget = self.0,
                    "the member needs more memory than its budget, and caches few values; raise \
                     --experimental-memory-bytes"
                );
            }
            std::thread::sleep(PERIOD);
        }
    }

    /// The next limit of the cache. It shrinks by a part of the excess only, because the memory that
    /// earlier periods have freed is still resident.
    fn cache_limit(self, resident: usize, cache: CacheCounts) -> usize {
        let sixteenth = self.0 / 16;
        let limit = match resident.checked_sub(15 * sixteenth) {
            Some(excess) => cache.bytes.saturating_sub(excess / 8),
            None if resident > 14 * sixteenth => {
                cache.limit.min(cache.bytes + 15 * sixteenth - resident)
            }
            None => cache.bytes + 14 * sixteenth - resident,
        };
        limit.max(sixteenth)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_chooses_a_quarter_of_the_memory() {
        let chosen = |mebibytes: u64| Budget::chosen(Some(mebibytes << 20)).0 >> 20;
        assert_eq!([16 << 10, 1 << 10, 100].map(chosen), [4 << 10, 512, 75]);
        assert_eq!(Budget::chosen(None), Budget(CHOSEN_MIN));
    }

    #[test]
    fn the_cache_gets_what_the_rest_leaves() {
        let limit = |resident, bytes, limit| {
            Budget(1600)
                .cache_limit(resident, CacheCounts { bytes, limit, ..CacheCounts::default() })
        };
        assert_eq!(limit(500, 300, 800), 1200);
        assert_eq!(limit(1450, 1000, 1010), 1010, "near the budget it stays");
        assert_eq!(limit(1580, 1000, 1010), 990);
        assert_eq!(limit(9000, 100, 100), 100, "law 2");
    }
}
