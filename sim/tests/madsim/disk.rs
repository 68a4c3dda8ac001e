//! Runs a member's disk operations on a [`SimDisk`].
//!
//! Each takes as long as the disk says, and takes effect at its end.
//!
//! The operations of a killed member never complete. Its tasks have ended, and the disk has torn or
//! lost the operations in progress.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use holdfast_member::driver_loop::DiskQueue;
use holdfast_sim::hardware::disk::SimDisk;
use holdfast_storage::disk::{Completion, DiskOp, Token};
use tokio::sync::Notify;

/// A [`DiskQueue`] on a simulated disk, for one process of a member.
pub struct SimQueue {
    disk: Arc<SimDisk>,
    ended: Rc<RefCell<Vec<Completion>>>,
    wake: Arc<Notify>,
}

impl SimQueue {
    /// Creates a queue. It notifies `wake` when an operation has ended.
    pub fn new(disk: Arc<SimDisk>, wake: Arc<Notify>) -> SimQueue {
        SimQueue { disk, ended: Rc::default(), wake }
    }
}

impl DiskQueue for SimQueue {
    fn submit(&self, token: Token, op: DiskOp) {
        let takes = self.disk.begin(token, op);
        let (disk, ended, wake) = (self.disk.clone(), self.ended.clone(), self.wake.clone());
        madsim::task::spawn_local(async move {
            madsim::time::sleep(takes).await;
            if let Some(completion) = disk.finish(token) {
                ended.borrow_mut().push(completion);
                wake.notify_one();
            }
        });
    }

    fn reap(&self, into: &mut Vec<Completion>) {
        into.append(&mut self.ended.borrow_mut());
    }
}
