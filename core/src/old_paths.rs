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

mod raft_methods {
    use crate::id::{Index, MemberId};
    use crate::limits::Limits;
    use crate::raft::{Boot, Raft};
    use crate::store::Fault;
    use crate::support::rng::Rng;

    #[doc(hidden)]
    impl Raft {
        pub fn new(member: MemberId, limits: &Limits, rng: Rng, boot: Boot) -> Result<Raft, Fault> {
            let mut raft = Raft::open(member, limits, rng, boot)?;
            raft.start(None, false).map(|()| raft)
        }

        pub fn transfer_leadership(&mut self, least: Index) -> Option<MemberId> {
            self.hand_over(least, &[])
        }
    }
}
