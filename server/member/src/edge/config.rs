//! The settings of an edge. The server makes them from the flags, and the simulator from its seed.

use holdfast_core::id::{Incarnation, MemberId};
use holdfast_core::inspector::CompactionHashes;
use holdfast_core::limits::Limits;
use holdfast_core::mvcc::compactor::AutoCompaction;
use holdfast_core::support::answer_memory::AnswerMemory;
use holdfast_core::watch::HubOptions;

use super::{HashChecks, WriteMemory};
use crate::archive::ArchiveFailure;
use crate::auth::AuthOptions;

#[derive(Clone, Debug)]
pub struct EdgeConfig {
    pub member: MemberId,
    pub incarnation: Incarnation,
    /// The first request number minus one. The edges of one run use disjoint ranges of numbers.
    pub sequence_base: u64,
    pub limits: Limits,
    pub hub: HubOptions,
    /// Seeds the generator of lease ids.
    pub seed: u64,
    /// The quota that Status reports, in bytes.
    pub quota: i64,
    pub archive_failure: ArchiveFailure,
    pub auto_compaction: Option<AutoCompaction>,
    pub hash_checks: HashChecks,
    pub compaction_hashes: CompactionHashes,
    pub auth: AuthOptions,
    /// The memory for answers, shared by all edges of the member.
    pub answers: AnswerMemory,
    /// The memory for waiting writes, shared by all edges of the member.
    pub writes: WriteMemory,
    /// Makes the id of a member that is added now with these peer URLs.
    pub member_id: fn(&[String]) -> MemberId,
}
