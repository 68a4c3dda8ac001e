//! The helpers of an edge: the vault, which hashes passwords, and the readers, which do long reads.
//!
//! Worked example: `HelperThreads::start(|| bell.ring())` prepares the helper threads, which call
//! the closure when a result is ready. The edge's thread turns them into [`Helpers`].

use std::sync::Arc;

use holdfast_core::mvcc::Budget;

use super::readers::{InlineReaders, Readers, ThreadReaders};
use crate::auth::vault::{InlineVault, ThreadVault, Vault};

/// Wakes an edge from any thread.
pub type ThreadWake = Arc<dyn Fn() + Send + Sync>;

/// The workers that do an edge's slow work.
pub struct Helpers {
    /// Password hashes and random bytes.
    pub vault: Box<dyn Vault>,
    pub readers: Box<dyn Readers>,
    /// Lets services start threads for long work. `None` where runs must be repeatable.
    pub wake: Option<ThreadWake>,
}

impl Helpers {
    /// Helpers without threads, for tests. Long reads continue in each turn, and password work
    /// takes a random time.
    pub fn inline(seed: u64) -> Helpers {
        let readers = InlineReaders::new(seed, Budget::new(256, 1 << 20), 0);
        let vault = Box::new(InlineVault::new(seed));
        Helpers { vault, readers: Box::new(readers), wake: None }
    }
}

pub struct HelperThreads {
    vault: ThreadVault,
    readers: ThreadReaders,
    wake: ThreadWake,
}

impl HelperThreads {
    /// Prepares the helper threads of an edge. Each starts when it gets work, and calls `wake` to
    /// wake the edge.
    /// If a thread cannot be started later, the edge's thread does the work.
    pub fn start(wake: impl Fn() + Clone + Send + Sync + 'static) -> HelperThreads {
        let vault = ThreadVault::start(wake.clone());
        let readers = ThreadReaders::start(wake.clone());
        HelperThreads { vault, readers, wake: Arc::new(wake) }
    }
}

impl From<HelperThreads> for Helpers {
    fn from(threads: HelperThreads) -> Helpers {
        let HelperThreads { vault, readers, wake } = threads;
        Helpers { vault: Box::new(vault), readers: Box::new(readers), wake: Some(wake) }
    }
}
