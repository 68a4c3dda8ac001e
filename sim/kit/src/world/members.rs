//! Starts, freezes, isolates and ends the members. They have the default flags of the program, and small log files.

mod machine;

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use holdfast_core::api::status::{Role, Status};
use holdfast_core::node;
use holdfast_core::store::Fault;
use holdfast_core::support::rng::Rng;
use holdfast_host::start::control::{Control, Failure, Stop};
use holdfast_sim_common::disk::{Latency, SimDisk};
use holdfast_sim_host::{CLIENT_PORT, PEER_PORT, address};
use tokio::task::{AbortHandle, spawn_local};
use tokio::time::{sleep, timeout};

use super::world;

pub(crate) const MEMBERS: usize = 3;

const DISK_BYTES: u64 = 8 << 30;

/// The longest wait for a leader or for a start. The test may keep other members down meanwhile.
const PATIENCE: Duration = Duration::from_secs(30);
const CHECK_EVERY: Duration = Duration::from_millis(10);

/// The machine of the member with this index.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Host(pub usize);

pub(super) struct HostState {
    rng: Rng,
    disk: Arc<SimDisk>,
    mark: Option<Fault>,
    /// Counts the boots of the machine.
    boot_id: u128,
    /// The number of faults that keep the member down.
    holds: usize,
    /// The number of faults that keep the member's tasks frozen.
    freezes: usize,
    frozen_tasks: Vec<Waker>,
    process: Option<(AbortHandle, Arc<Control>)>,
    tasks: Vec<AbortHandle>,
    status: Option<Status>,
}

impl HostState {
    pub(super) fn new(mut rng: Rng) -> HostState {
        let (disk, tasks) = (empty_disk(&mut rng), Vec::new());
        HostState {
            rng,
            disk,
            mark: None,
            boot_id: 1,
            holds: 0,
            freezes: 0,
            frozen_tasks: Vec::new(),
            process: None,
            tasks,
            status: None,
        }
    }
}

fn empty_disk(rng: &mut Rng) -> Arc<SimDisk> {
    Arc::new(SimDisk::new(Rng::new(rng.next()), Latency::default(), DISK_BYTES))
}

pub(super) fn hosts() -> impl Iterator<Item = Host> {
    (0..MEMBERS).map(Host)
}

/// Starts the cluster, and waits until it serves.
pub(crate) async fn start() {
    hosts().for_each(Host::start);
    assert!(ready().await, "the simulated cluster does not start: this is a bug of Holdfast");
}

/// Waits until all members that no fault affects are serving and follow the same leader.
pub(super) async fn ready() -> bool {
    let leader_of = |state: &mut HostState| {
        let (_, control) = state.process.as_ref()?;
        let status = state.status.filter(|_| control.is_serving());
        Some(status.and_then(|status| Some((status.term, status.leader?))))
    };
    let is_ready = || {
        let leaders = Vec::from_iter(working().filter_map(|host| host.with(leader_of)));
        leaders.iter().all(|leader| leader.is_some() && *leader == leaders[0]).then_some(())
    };
    within(PATIENCE, is_ready).await.is_some()
}

/// The members that are neither frozen nor isolated.
fn working() -> impl Iterator<Item = Host> {
    hosts().filter(|host| {
        host.with(|state| state.freezes == 0) && !world().network.is_isolated(address(host.0))
    })
}

/// Waits for a leader, and returns the one with the highest term.
pub(crate) async fn leader() -> Option<Host> {
    within(PATIENCE, || {
        let statuses = working().filter_map(|host| Some((host.with(|state| state.status)?, host)));
        let leaders = statuses.filter(|(status, _)| status.role == Role::Leader);
        leaders.max_by_key(|(status, _)| status.term).map(|(_, host)| host)
    })
    .await
}

pub(super) async fn within<T>(patience: Duration, find: impl Fn() -> Option<T>) -> Option<T> {
    let search = async {
        loop {
            match find() {
                Some(found) => return found,
                None => sleep(CHECK_EVERY).await,
            }
        }
    };
    timeout(patience, search).await.ok()
}

/// Kills the members, and starts them again after this time.
pub(super) async fn take_down(victims: &[Host], lasts: Duration, cuts_power: bool) {
    for host in victims {
        host.end_process();
        host.with(|state| {
            state.holds += 1;
            state.boot_id += u128::from(cuts_power);
            if cuts_power { state.disk.crash() } else { state.disk.kill() }
        });
        if cuts_power {
            world().network.cut_power(address(host.0), lasts);
        }
    }
    // Sleep at least 1 ms, so that the killed tasks are dropped.
    sleep(lasts.max(Duration::from_millis(1))).await;
    for host in victims {
        host.with(|state| state.holds -= 1);
        if host.with(|state| state.holds == 0) {
            host.start();
        }
    }
    ready().await;
}

impl Host {
    /// Stops the member gracefully, and starts it again after this time.
    pub(super) async fn restart(self, lasts: Duration) {
        let control = || self.with(|state| state.process.as_ref().map(|(_, it)| it.clone()));
        if let Some(stopping) = control() {
            stopping.stop(Stop::Orderly);
            let has_ended = || control().is_none_or(|now| !Arc::ptr_eq(&now, &stopping));
            within(PATIENCE, || has_ended().then_some(())).await;
        }
        take_down(&[self], lasts, false).await;
    }

    pub(super) async fn freeze(self, lasts: Duration) {
        self.with(|state| state.freezes += 1);
        world().record().freeze(self.0);
        sleep(lasts).await;
        let (status, tasks) = self.with(|state| {
            state.freezes -= 1;
            (state.status, std::mem::take(&mut state.frozen_tasks))
        });
        if self.with(|state| state.freezes == 0) {
            world().record().role(self.0, status.as_ref());
        }
        tasks.into_iter().for_each(Waker::wake);
        ready().await;
    }

    pub(super) async fn isolate(self, lasts: Duration) {
        world().network.isolate(address(self.0), lasts);
        sleep(lasts).await;
        ready().await;
    }

    /// Starts a task of the member, which stands still while the member is frozen.
    fn spawn_task(self, task: impl Future<Output = ()> + 'static) -> AbortHandle {
        let task = spawn_local(async move {
            let mut task = pin!(task);
            poll_fn(|context| match self.with(|state| state.freezes) {
                0 => task.as_mut().poll(context),
                _ => {
                    self.with(|state| state.frozen_tasks.push(context.waker().clone()));
                    Poll::Pending
                }
            })
            .await;
        });
        task.abort_handle()
    }

    fn with<T>(self, work: impl FnOnce(&mut HostState) -> T) -> T {
        work(&mut world().hosts[self.0].borrow_mut())
    }

    fn start(self) {
        let control = Arc::new(Control::default());
        let process = self.spawn_task(self.run_process(control.clone()));
        self.with(|state| state.process = Some((process, control)));
    }

    async fn run_process(self, control: Arc<Control>) {
        let url = |host: Host, port| format!("http://{}:{port}", address(host.0));
        let peers =
            Vec::from_iter(hosts().map(|host| format!("m{}={}", host.0, url(host, PEER_PORT))));
        let (name, flags) =
            (format!("m{}", self.0), vec![format!("--initial-cluster={}", peers.join(","))]);
        let config =
            holdfast_sim_host::config(&name, &url(self, PEER_PORT), &url(self, CLIENT_PORT), flags);
        let ended = holdfast_sim_host::run(self, &config, &control).await;
        if let Err(Failure::InUse(fault) | Failure::Refused(fault) | Failure::Halted(fault)) = ended
        {
            assert!(node::is_removal(&fault), "the member {name} has failed: {fault}");
        }
        self.end_process();
    }

    fn end_process(self) {
        self.abort_tasks();
        self.with(|state| {
            state.status = None;
            state.process.take().inspect(|(process, _)| process.abort());
        });
        world().record().role(self.0, None);
    }

    fn abort_tasks(self) {
        self.with(|state| std::mem::take(&mut state.tasks)).iter().for_each(AbortHandle::abort);
    }
}
