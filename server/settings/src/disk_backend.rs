//! Chooses how disk operations are carried out: by io_uring or by a pool of threads.
//!
//! `auto` uses io_uring if the kernel allows it, and the pool otherwise, because containers often
//! forbid io_uring. One log line gives the choice and its reason. Leaves out the queues themselves.
//!
//! Worked example: in a container whose seccomp profile forbids `io_uring_setup`, `auto` logs `disk
//! driver` with `driver: pool` and the kernel's error, and `io_uring` refuses to start.

use std::rc::Rc;
use std::sync::Arc;

use holdfast_core::store::{Fault, FaultKind};
use holdfast_storage::disk::{DiskQueue, FileDisk, Pool};
use tokio::sync::Notify;
use tracing::info;

/// `--disk-driver`
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DiskBackend {
    /// io_uring if it works, otherwise the pool.
    #[default]
    Auto,
    /// io_uring. The start fails if it does not work.
    IoUring,
    Pool,
}

impl DiskBackend {
    pub fn parse(name: &str) -> Option<DiskBackend> {
        match name {
            "auto" => Some(DiskBackend::Auto),
            "io_uring" => Some(DiskBackend::IoUring),
            "pool" => Some(DiskBackend::Pool),
            _ => None,
        }
    }

    /// Starts the chosen queue. It notifies `wake` when an operation has ended. Call it in a local
    /// task of the runtime that will drive the queue.
    ///
    /// # Errors
    /// The flag demands io_uring, which does not work.
    pub fn start(
        self,
        disk: Arc<FileDisk>,
        wake: &Arc<Notify>,
    ) -> Result<Rc<dyn DiskQueue>, Fault> {
        let reason = match self {
            DiskBackend::Pool => "chosen by --disk-driver".to_owned(),
            DiskBackend::Auto | DiskBackend::IoUring => match ring(disk.clone(), wake) {
                Ok(queue) => {
                    info!(driver = "io_uring", reason = "a test write succeeded", "disk driver");
                    return Ok(queue);
                }
                Err(error) if self == DiskBackend::IoUring => {
                    return Err(Fault::of(
                        FaultKind::Setting,
                        "cannot start the disk driver",
                        "--disk-driver=io_uring",
                        format!("{error}; choose auto or pool"),
                    ));
                }
                Err(error) => format!("io_uring is not to be had: {error}"),
            },
        };
        info!(driver = "pool", reason, "disk driver");
        Ok(Rc::new(Pool::new(disk, ringer(wake))))
    }
}

fn ringer(wake: &Arc<Notify>) -> Box<dyn Fn() + Send + Sync> {
    let wake = wake.clone();
    Box::new(move || wake.notify_one())
}

/// An io_uring queue. The runtime waits for its completions as it waits for sockets.
#[cfg(target_os = "linux")]
fn ring(disk: Arc<FileDisk>, wake: &Arc<Notify>) -> std::io::Result<Rc<dyn DiskQueue>> {
    use holdfast_storage::disk::Uring;
    use tokio::io::Interest;
    use tokio::io::unix::AsyncFd;

    let uring = Rc::new(Uring::new(disk, ringer(wake))?);
    #[expect(deprecated, reason = "its successor wants a proof that an OwnedFd gives by its type")]
    let event = AsyncFd::with_interest(uring.event()?, Interest::READABLE)?;
    let (watched, wake) = (Rc::downgrade(&uring), wake.clone());
    tokio::task::spawn_local(async move {
        while let Ok(mut rung) = event.readable().await {
            // The eventfd need not be read, because the runtime is notified of each new event.
            rung.clear_ready();
            let Some(uring) = watched.upgrade() else { return };
            if uring.look() {
                wake.notify_one();
            }
        }
    });
    Ok(uring)
}

#[cfg(not(target_os = "linux"))]
fn ring(_: Arc<FileDisk>, _: &Arc<Notify>) -> std::io::Result<Rc<dyn DiskQueue>> {
    Err(std::io::Error::new(std::io::ErrorKind::Unsupported, "this system has none"))
}
