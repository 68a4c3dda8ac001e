//! The helpers that work beside an edge: the vault for passwords and the readers for long reads.
//!
//! Worked example: `HelperThreads::start(|| bell.ring())` prepares their threads, which ring when a
//! result is ready. The edge's thread turns them into [`Helpers`].

use std::io;
use std::sync::Arc;

use holdfast_core::mvcc::Budget;

use super::readers::{InlineReaders, Readers, ThreadReaders};
use crate::auth::vault::{InlineVault, ThreadVault, Vault};

/// Wakes an edge from any thread.
pub type ThreadWake = Arc<dyn Fn() + Send + Sync>;

/// An edge gives its slow work to these.
pub struct Helpers {
    /// Password hashes and random bytes.
    pub vault: Box<dyn Vault>,
    /// Long reads.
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
    /// Prepares the helper threads of an edge, which they wake by `wake`. Each starts when it gets work.
    ///
    /// # Errors
    /// None. If the system gives no thread later, the edge's thread does the work.
    pub fn start(wake: impl Fn() + Clone + Send + Sync + 'static) -> io::Result<HelperThreads> {
        let vault = ThreadVault::start(wake.clone())?;
        let readers = ThreadReaders::start(wake.clone())?;
        Ok(HelperThreads { vault, readers, wake: Arc::new(wake) })
    }
}

impl From<HelperThreads> for Helpers {
    fn from(threads: HelperThreads) -> Helpers {
        let HelperThreads { vault, readers, wake } = threads;
        Helpers { vault: Box::new(vault), readers: Box::new(readers), wake: Some(wake) }
    }
}
