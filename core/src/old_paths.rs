//! Earlier paths of public items, so that programs that use these paths keep compiling.

pub use crate::api::{
    alarm, answer_memory, audit, auth, key_range, kv, membership, query, rejection, request,
    response, status,
};
pub use crate::entry::{codec, command};
pub use crate::mvcc::{compactor, state_hash};
pub use crate::node::{fact, input, lessor, output};
#[cfg(feature = "mutants")]
pub use crate::support::mutant;
pub use crate::support::{arena, ascending, rng};

pub mod history {
    pub use crate::fencing::admission::{Admission, LogFacts};
    pub use crate::fencing::marker::History;
    pub use crate::fencing::standing::{Contents, Introduction, ListedMember, Standing};

    pub fn is_marker(id: crate::id::MemberId) -> bool {
        crate::fencing::marker::Marker::decode(id.0).is_some()
    }
}

mod finding_methods {
    use crate::fencing::advice::{Case, Finding, Remedy};

    #[doc(hidden)]
    impl Finding {
        pub fn likely_remedy(self, cause: &str) -> Remedy {
            match cause.starts_with("they were restored without this member") {
                true => self.remedy(Case::OthersWereRestored),
                false => self.usual_remedy(),
            }
        }
    }
}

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
            self.abdicate(least)
        }
    }
}

mod node_methods {
    use crate::node::repair::Losses;
    use crate::node::{Node, NodeConfig, Recovered};
    use crate::raft::Boot;
    use crate::store::{Fault, Store};
    use crate::time::Instant;

    #[doc(hidden)]
    impl Node {
        pub fn new(
            config: NodeConfig,
            boot: Boot,
            store: &impl Store,
            now: Instant,
        ) -> Result<Node, Fault> {
            Node::start(config, Recovered::intact(boot), store, now)
        }

        pub fn with_losses(
            config: NodeConfig,
            boot: Boot,
            losses: Losses,
            store: &impl Store,
            now: Instant,
        ) -> Result<Node, Fault> {
            Node::start(config, Recovered { losses, ..Recovered::intact(boot) }, store, now)
        }

        pub fn set_wall_clock(&mut self, now: u64) {
            self.take_wall_clock(now);
        }

        pub fn log_began_late(&mut self) {
            self.note_late_log();
        }
    }
}

impl crate::fencing::marker::History {
    #[doc(hidden)]
    pub fn of(known: &membership::Membership) -> Self {
        known.history()
    }
}
