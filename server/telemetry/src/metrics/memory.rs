//! The metrics of the memory budget: what uses it, and what a larger one would bring.
//!
//! Worked example: of 1,000 reads from the disk, 900 were avoidable. So a cache of twice the size
//! would leave about 100.

use std::sync::{Arc, OnceLock};

use holdfast_core::support::answer_memory::AnswerMemory;
use holdfast_member::telemetry::series::Exposition;
use holdfast_net::grpc::Ceiling;
use holdfast_storage::engine::ValueCache;

use super::process::program_bytes;
use super::{StoreFacts, resident_bytes};

/// The memory budget, and the components that count their own use of it.
#[derive(Clone, Debug)]
pub struct MemorySources {
    /// `--memory-bytes`, as configured or chosen.
    pub budget_bytes: usize,
    pub cache: Arc<ValueCache>,
    pub answers: AnswerMemory,
    pub connections: Ceiling,
}

/// What the program's allocator offers.
pub struct Heap {
    /// The bytes of all allocations that are not freed.
    pub used_bytes: fn() -> u64,
    /// Returns free memory to the system.
    pub release: fn(),
    /// Frees those pages of the calling thread that have become empty.
    pub collect: fn(),
}

/// Unset in a program that embeds a member as a library.
pub static HEAP: OnceLock<Heap> = OnceLock::new();

pub(super) fn render(exposition: &mut Exposition<'_>, sources: &MemorySources, store: &StoreFacts) {
    let cache = sources.cache.counts();
    exposition
        .gauge("holdfast_memory_budget_bytes", "The budget for resident memory.")
        .value(sources.budget_bytes);
    let answers = sources.answers.used() as u64;
    let (resident, program) = (resident_bytes().unwrap_or(0), program_bytes().unwrap_or(0));
    // The key index is not on the heap, so it is subtracted separately.
    let unused =
        |heap: &Heap| resident.saturating_sub(program + store.index_bytes + (heap.used_bytes)());
    let counted = [
        ("index", store.index_bytes),
        ("unsaved", store.unsaved_bytes),
        ("cache", cache.bytes as u64),
        ("answers", answers),
        // The connections' counter includes unsent answers, so those are subtracted to count them once.
        ("connections", (sources.connections.used() as u64).saturating_sub(answers)),
        ("program", program),
        ("allocator", HEAP.get().map_or(0, unused)),
    ];
    let sum = counted.iter().map(|(_, bytes)| bytes).sum();
    let other = resident.saturating_sub(sum);
    let mut family = exposition.gauge("holdfast_memory_used_bytes", "Resident memory by its use.");
    for (name, bytes) in counted.into_iter().chain([("other", other)]) {
        family.labelled(&format!("{{use=\"{name}\"}}"), bytes);
    }
    let help = "The memory that the connections of clients may hold before some are refused.";
    exposition.gauge("holdfast_connections_ceiling_bytes", help).value(sources.connections.bytes());
    exposition
        .gauge("holdfast_cache_limit_bytes", "The part of the budget that is left for the cache.")
        .value(cache.limit);
    exposition
        .counter("holdfast_cache_hits_total", "Successful look-ups in the cache of values.")
        .value(cache.hits);
    exposition
        .counter("holdfast_cache_disk_reads_total", "Blocks read for values that were not cached.")
        .value(cache.disk_reads);
    let help = "Estimated disk reads that a cache of twice the size would have avoided.";
    exposition.counter("holdfast_cache_avoidable_reads_total", help).value(cache.avoidable_reads);
}
