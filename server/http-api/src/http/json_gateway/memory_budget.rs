//! One budget of memory for the large messages of all requests to the gateway.
//!
//! Worked example: an answer of 20 MiB waits until this much memory is free, and returns it when it
//! has been sent.

use std::sync::Arc;
use std::time::Duration;

use holdfast_core::api::rejection::Rejection;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::Status;

/// Messages up to this size take no memory from the budget.
pub(super) const SMALL_BYTES: usize = 64 << 10;

const UNIT_BYTES: usize = 1 << 10;

/// How long a message waits for memory.
const PATIENCE: Duration = Duration::from_secs(5);

/// A budget of memory, which all clones share.
#[derive(Clone)]
pub struct MemoryBudget {
    units: Arc<Semaphore>,
    all: u32,
}

/// JSON that returns its memory to the budget when it has been sent.
pub(crate) struct Held {
    pub json: Vec<u8>,
    pub _room: Option<OwnedSemaphorePermit>,
}

impl AsRef<[u8]> for Held {
    fn as_ref(&self) -> &[u8] {
        &self.json
    }
}

impl MemoryBudget {
    pub fn new(bytes: usize) -> MemoryBudget {
        let all = u32::try_from(bytes / UNIT_BYTES).unwrap_or(u32::MAX).max(1);
        MemoryBudget { units: Arc::new(Semaphore::new(all as usize)), all }
    }

    pub(crate) fn fits(&self, bytes: usize) -> bool {
        bytes / UNIT_BYTES <= self.all as usize
    }

    /// Takes memory from the budget as soon as it is free. A message that is larger than the budget
    /// takes all of it.
    ///
    /// # Errors
    /// The memory does not become free in time.
    pub async fn take(&self, bytes: usize) -> Result<Option<OwnedSemaphorePermit>, Status> {
        if bytes <= SMALL_BYTES {
            return Ok(None);
        }
        let units = u32::try_from(bytes / UNIT_BYTES).unwrap_or(u32::MAX).min(self.all);
        match tokio::time::timeout(PATIENCE, self.units.clone().acquire_many_owned(units)).await {
            Ok(taken) => Ok(Some(taken.expect("nobody closes it"))),
            Err(_) => Err(Status::resource_exhausted(Rejection::NoAnswerMemory.to_string())),
        }
    }
}
