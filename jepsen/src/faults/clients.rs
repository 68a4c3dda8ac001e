//! Runs the clients of one operation history on their own thread, so that injecting a fault never
//! delays them.
//!
//! An operation history ends in four steps: the writers stop, all leases expire, every member is
//! read, and the watchers catch up with that read.

mod session;
mod watchers;
mod wire;
mod workloads;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::task::{JoinSet, LocalSet};
use tokio::time::{sleep, timeout};

use super::history::{Call, Consistency, Operation, area};
use super::kinds::Workload;
use super::observer::{Endpoints, Observer};
use crate::dice::Dice;
use session::Session;

/// The timeout for each step at the end of an operation history.
const PATIENCE: Duration = Duration::from_secs(30);

/// The settings that all clients of an operation history share.
#[derive(Clone)]
pub(crate) struct Setting {
    pub endpoints: Endpoints,
    pub observer: Observer,
    /// The number of the operation history in its round. Each history has keys and leases of its own.
    pub history: usize,
    pub dice: Dice,
    /// The interval at which the clients wake.
    pub beat: Duration,
}

pub(crate) struct Clients {
    /// Tells the clients to end. The value says whether the cluster is serving requests.
    stop: oneshot::Sender<bool>,
    ended: oneshot::Receiver<(Vec<Operation>, Result<(), String>)>,
}

struct Shared {
    setting: Setting,
    operations: RefCell<Vec<Operation>>,
    /// The first "compacted" error that no requested compaction explains.
    false_refusal: RefCell<Option<String>>,
    is_ending: Cell<bool>,
    /// The revision at which the watchers may stop.
    last_revision: Cell<i64>,
}

impl Clients {
    pub(crate) fn start(setting: Setting, workloads: Vec<Workload>) -> Result<Clients, String> {
        let ((stop, stopped), (end, ended)) = (oneshot::channel(), oneshot::channel());
        let runtime = super::event_loop()?;
        std::thread::spawn(move || {
            let shared = Shared::new(setting);
            let outcome = LocalSet::new().block_on(&runtime, run(&shared, &workloads, stopped));
            let outcome = shared.false_refusal.take().map_or(outcome, Err);
            drop(end.send((shared.operations.take(), outcome)));
        });
        Ok(Clients { stop, ended })
    }

    /// Ends the operation history, with the final reads if the cluster serves. Returns the
    /// operations. The error is an unexplained "compacted" refusal, or the step that timed out.
    pub(crate) async fn finish(self, is_serving: bool) -> (Vec<Operation>, Result<(), String>) {
        // If sending fails, the clients have panicked, and the next line reports that.
        let _ = self.stop.send(is_serving);
        self.ended.await.expect("the clients do not panic")
    }
}

impl Shared {
    fn new(setting: Setting) -> Rc<Shared> {
        let (is_ending, last_revision) = (Cell::new(false), Cell::new(i64::MAX));
        let (operations, false_refusal) = Default::default();
        Rc::new(Shared { setting, operations, false_refusal, is_ending, last_revision })
    }
}

async fn run(
    shared: &Rc<Shared>,
    workloads: &[Workload],
    stopped: oneshot::Receiver<bool>,
) -> Result<(), String> {
    let (mut writers, mut watchers, mut observers) =
        (JoinSet::new(), JoinSet::new(), JoinSet::new());
    let Setting { endpoints, observer, .. } = &shared.setting;
    for at in 0..endpoints.addresses.len() {
        observers.spawn_local(observer.clone().observe(endpoints.clone(), at));
    }
    let mut sessions = (1..).map(|client| Session::new(shared.clone(), client));
    for workload in workloads {
        for session in sessions.by_ref().take(workloads::clients(*workload)) {
            writers.spawn_local(workloads::run(*workload, session));
        }
        for (prefix, session) in watchers::prefixes(*workload).iter().zip(&mut sessions) {
            watchers.spawn_local(watchers::run(prefix, session));
        }
    }
    let is_serving = stopped.await.unwrap_or(false);
    shared.is_ending.set(true);
    // Waits for the writers, whose calls all time out. Cancelling one would lose the record of its
    // last write.
    writers.join_all().await;
    if !is_serving {
        return Ok(());
    }
    let mut last = Session::new(shared.clone(), 0);
    within("an abandoned lease has not expired", wait_for_expiry(&mut last)).await?;
    let revision = read_every_member(&mut last, Consistency::Linearizable).await?;
    shared.last_revision.set(revision);
    within("a watcher has not caught up", watchers.join_all()).await.map(drop)
}

/// Reads all keys of an operation history from every member.
pub(super) async fn read_all(
    setting: Setting,
    consistency: Consistency,
) -> (Vec<Operation>, Result<i64, String>) {
    let shared = Shared::new(setting);
    let mut session = Session::new(shared.clone(), 0);
    let outcome = read_every_member(&mut session, consistency).await;
    (shared.operations.take(), outcome)
}

async fn wait_for_expiry(session: &mut Session) {
    for prefix in [area::LEASED, area::LOCK_QUEUE] {
        while !session.list(prefix).await.is_some_and(|answer| answer.seen.is_empty()) {
            sleep(Duration::from_millis(100)).await;
        }
    }
}

/// Returns the revision of the last read.
async fn read_every_member(session: &mut Session, consistency: Consistency) -> Result<i64, String> {
    let mut revision = 0;
    let observer = session.shared.setting.observer.clone();
    // Skips members that are down: after a take-over, one endpoint has no member.
    for at in (0..session.members()).filter(|at| !observer.is_down(*at)) {
        let read = async {
            loop {
                session.move_to(at);
                match session.call(Call::List { prefix: String::new(), consistency }).await {
                    Some(answer) => return answer.revision,
                    None => sleep(Duration::from_millis(100)).await,
                }
            }
        };
        revision = within(&format!("m{} has not answered the final read", at + 1), read).await?;
    }
    Ok(revision)
}

async fn within<T>(complaint: &str, step: impl Future<Output = T>) -> Result<T, String> {
    timeout(PATIENCE, step).await.map_err(|_| format!("{complaint} after {PATIENCE:?}"))
}
