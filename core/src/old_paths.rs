//! Earlier paths of public items, so that programs that use these paths keep compiling.

pub use crate::api::{
    alarm, answer_memory, auth, key_range, kv, membership, query, rejection, request, response,
    status,
};
pub use crate::entry::{codec, command};
pub use crate::mvcc::{compactor, state_hash};
pub use crate::node::lease_expiry as lessor;
pub use crate::node::{fact, input, output};
#[cfg(feature = "mutants")]
pub use crate::support::mutant;
pub use crate::support::{arena, ascending, rng};
