//! Earlier paths of public items, so that programs that use these paths keep compiling.

pub use crate::clients::{history, http2 as caller, pair, tls, wire};
pub use crate::config as swarm;
pub use crate::faults::{schedule as nemesis, shrink};
pub use crate::hardware::{clock, disk, network, pipe};
pub use crate::world::{report, watchdog};

/// Now [`crate::laws`].
pub mod checker {
    pub use crate::laws::kv::k1b_register_search;
    pub use crate::laws::*;
}

/// Now [`crate::clients::workload`].
pub mod workload {
    pub use crate::clients::workload::{KnownRevisions as Told, *};

    /// Now [`crate::clients::workload::lock`].
    pub mod lock {
        pub use crate::clients::workload::lock::{LockResult as Told, result_of as told, *};
    }

    /// Now [`crate::clients::workload::watch`].
    pub mod watch {
        pub use crate::clients::workload::watch::{ReceivedEvent as Told, *};
    }
}

mod methods {
    use holdfast_core::api::query::Query;

    use crate::clients::history::lock::{Event, Lock};
    use crate::clients::history::{OpId, Outcome};
    use crate::clients::workload::lock::Contender;
    use crate::clients::workload::users::Account;
    use crate::hardware::network::Link;

    #[doc(hidden)]
    impl Lock {
        pub fn learn(&mut self, event: Event) -> Result<(), String> {
            self.add(event)
        }
    }

    #[doc(hidden)]
    impl Contender {
        pub fn learn(&mut self, query: &Query, outcome: &Outcome) {
            self.record_outcome(query, outcome);
        }
    }

    #[doc(hidden)]
    impl Account {
        pub fn learn(&mut self, op: OpId, query: &Query, outcome: &Outcome) {
            self.record_outcome(op, query, outcome);
        }
    }

    #[doc(hidden)]
    impl Link {
        pub fn mend(&mut self) {
            self.undo_cut();
        }
    }
}
