//! The metrics of the memory budget: what uses it, and what a larger one would bring.
//!
//! Worked example: of 1,000 reads from the disk, 900 were avoidable. So a cache of twice the size
//! would leave about 100.

use std::sync::Arc;

use holdfast_core::api::answer_memory::AnswerMemory;
use holdfast_member::telemetry::series::Page;
use holdfast_storage::engine::ValueCache;

use super::{StoreFacts, resident_bytes};

/// The budget, and those of its users that count for themselves.
#[derive(Clone, Debug)]
pub struct MemorySources {
    /// `--memory-bytes`, as configured or chosen.
    pub budget_bytes: usize,
    pub cache: Arc<ValueCache>,
    pub answers: AnswerMemory,
}

pub(super) fn render(page: &mut Page<'_>, sources: &MemorySources, store: &StoreFacts) {
    let cache = sources.cache.counts();
    page.gauge("holdfast_memory_budget_bytes", "The budget for resident memory.")
        .value(sources.budget_bytes);
    let counted = [
        ("index", store.index_bytes),
        ("unsaved", store.unsaved_bytes),
        ("cache", cache.bytes as u64),
        ("answers", sources.answers.used() as u64),
    ];
    let sum = counted.iter().map(|(_, bytes)| bytes).sum();
    let other = resident_bytes().unwrap_or(0).saturating_sub(sum);
    let mut family = page.gauge("holdfast_memory_used_bytes", "Resident memory by its use.");
    for (name, bytes) in counted.into_iter().chain([("other", other)]) {
        family.labelled(&format!("{{use=\"{name}\"}}"), bytes);
    }
    page.gauge("holdfast_cache_limit_bytes", "The part of the budget that is left for the cache.")
        .value(cache.limit);
    page.counter("holdfast_cache_hits_total", "Successful look-ups in the cache of values.")
        .value(cache.hits);
    page.counter("holdfast_cache_disk_reads_total", "Blocks read for values that were not cached.")
        .value(cache.disk_reads);
    let help = "Estimated disk reads that a cache of twice the size would have avoided.";
    page.counter("holdfast_cache_avoidable_reads_total", help).value(cache.avoidable_reads);
}
