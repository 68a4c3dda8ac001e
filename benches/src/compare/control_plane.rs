//! Runs a real Kubernetes control plane on each store in turn, and compares what the stores cost.
//!
//! kwok simulates the kubelets. Both stores begin from one snapshot of the finished cluster, which
//! the first run makes and keeps. Deployments roll all the time, a client lists all pods, and eight
//! [incidents](incident) happen at equal intervals. Each side's record is saved separately, so the
//! two long runs need not follow each other. The report uses the records that it finds.
//!
//! Law: the run fails if a member of Holdfast ends by itself, or if Holdfast's record has more memory,
//! nodes that were not ready, lost elections or repeated lists than etcd's. It also fails if a record
//! is incomplete, or if the stores did different amounts of work.
//!
//! Worked example: `compare control-plane --rows holdfast` takes 90 minutes, and writes
//! `control-plane-holdfast.json`. The same with `--rows etcd` then adds the second column of the table.

mod api;
mod cells;
mod incident;
mod metrics;
mod programs;
mod record;
mod report;
mod store;
mod volume;
mod workload;

use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::cluster::Server;
use super::rows::is_named;
use super::{Options, Setting, joined, write};
use crate::loadgen::Tls;
use holdfast_jepsen::harness::{at, retry};
use incident::INCIDENTS;
use programs::Programs;
use record::{Reading, Record, Recorder};
use store::Store;
use workload::Size;

pub(super) const IDS: [&str; 2] = ["etcd", "holdfast"];

struct Plane {
    programs: Programs,
    store: Store,
    recorder: Recorder,
}

/// Measures the chosen sides, and prints a table. Returns whether the run passes (see the law at the top).
pub(super) fn run(options: &Options, setting: &Setting) -> Result<bool, String> {
    programs::check_installed()?;
    let size = match options.quick {
        true => Size::new(options.nodes.unwrap_or(100), options.objects.unwrap_or(1_500)),
        false => Size::new(options.nodes.unwrap_or(1_000), options.objects.unwrap_or(30_000)),
    }?;
    let time = options.time_or(if options.quick { 120.0 } else { 5_400.0 })?;
    let run = Run { options, setting, size, tls: Tls::provide(&setting.certificates)? };
    let snapshot = run.snapshot()?;
    for server in setting.servers().filter(|it| is_named(it.side.name(), &options.rows)) {
        // Empty the file, so that the report does not use an old record if this run fails early.
        write(options, &Record::file_name(server.side), "")?;
        let record = run.measure(server, &snapshot, time)?;
        let text = serde_json::to_string(&record).map_err(|error| error.to_string())?;
        write(options, &Record::file_name(server.side), &text)?;
    }
    report::write_all(options, size, time.as_secs_f64())
}

struct Run<'a> {
    options: &'a Options,
    setting: &'a Setting,
    size: Size,
    tls: Tls,
}

impl Run<'_> {
    /// Returns the snapshot file of the full-size cluster. Builds the cluster if the file is missing.
    fn snapshot(&self) -> Result<PathBuf, String> {
        let Size { nodes, pods } = self.size;
        let file = self.options.out.join(format!("control-plane-{nodes}-{pods}.db"));
        if !file.exists() {
            let holdfast = self.setting.servers().last().expect("Holdfast is always a side");
            let mut plane = self.start(holdfast, None)?;
            workload::create_cell(plane.programs.api(), self.size)?;
            self.wait_until_ready(&mut plane, self.size.cell())?;
            let Plane { programs, store, .. } = plane;
            drop(programs);
            store.forget_leaders()?;
            cells::multiply(&mut store.copier()?, self.size.cells())?;
            store.compact()?;
            store.save(&file)?;
        }
        Ok(file)
    }

    fn start(&self, server: Server<'_>, snapshot: Option<&Path>) -> Result<Plane, String> {
        self.setting.say(&format!("starting the control plane on {}", server.side.name()));
        let logs = self.options.out.join(format!("control-plane-{}-logs", server.side.name()));
        let mut store = Store::place(server, self, &logs)?;
        store.begin(snapshot)?;
        let programs = Programs::start(&store.client_urls(), self, store.folder(), &logs)?;
        Ok(Plane { programs, store, recorder: Recorder::default() })
    }

    /// Waits until the wanted nodes and pods are ready. Fails if no pod becomes ready for [`STALL`].
    fn wait_until_ready(&self, plane: &mut Plane, wanted: Size) -> Result<(), String> {
        let (mut most, mut progressed) = (0, Instant::now());
        loop {
            plane.programs.restart_ended()?;
            let api = plane.programs.api();
            let (pods, nodes) = (workload::ready_pods(api)?, workload::ready_nodes(api)?);
            self.setting.say(&format!("{nodes} nodes and {pods} pods are ready"));
            if pods >= wanted.pods && nodes == wanted.nodes {
                return Ok(());
            } else if pods > most {
                (most, progressed) = (pods, Instant::now());
            } else if progressed.elapsed() > STALL {
                let logs = self.options.out.display();
                return Err(format!("no pod became ready in {STALL:?}; the logs are in {logs}"));
            }
            std::thread::sleep(Duration::from_secs(5));
        }
    }

    fn measure(
        &self,
        server: Server<'_>,
        snapshot: &Path,
        time: Duration,
    ) -> Result<Record, String> {
        let mut plane = self.start(server, Some(snapshot))?;
        plane.programs.wait_for_leaders()?;
        self.wait_until_ready(&mut plane, self.size)?;
        // Let the controllers finish the pass over all objects that follows their start.
        std::thread::sleep(Duration::from_millis(self.size.pods));
        plane.recorder.begin(&plane.store, &plane.programs)?;
        let (api, is_over) = (plane.programs.api().clone(), AtomicBool::new(false));
        let (plane, begun) = (Mutex::new(plane), Instant::now());
        let (ended, calls) = std::thread::scope(|scope| {
            let rolls = scope.spawn(|| workload::roll(&api, self.size, &is_over));
            let lists = scope.spawn(|| workload::list(&api, self.size, time, &is_over));
            scope.spawn(|| take_samples(&plane, time, &is_over));
            let restarts = scope.spawn(|| supervise(&plane, &is_over));
            let incidents = scope.spawn(|| self.cause_incidents(&plane, begun, time, &is_over));
            while !restarts.is_finished() && !incidents.is_finished() {
                std::thread::sleep(Duration::from_millis(100));
            }
            is_over.store(true, Relaxed);
            let [supervised, ended] = [restarts, incidents].map(joined);
            (supervised.and(ended), [rolls, lists].map(|calls| calls.join().unwrap_or_default()))
        });
        sample(&plane);
        let plane = plane.into_inner().unwrap_or_else(PoisonError::into_inner);
        Ok(Record { error: ended.err(), ..plane.recorder.finish(self.size, time, calls) })
    }

    fn cause_incidents(
        &self,
        plane: &Mutex<Plane>,
        begun: Instant,
        time: Duration,
        is_over: &AtomicBool,
    ) -> Result<(), String> {
        let wait_until = |due: Duration| {
            while begun.elapsed() < due && !is_over.load(Relaxed) {
                std::thread::sleep(Duration::from_millis(100));
            }
            if is_over.load(Relaxed) { Err("the run has failed".to_owned()) } else { Ok(()) }
        };
        let distance = time / (INCIDENTS.len() as u32 + 1);
        for (incident, nth) in INCIDENTS.into_iter().zip(1..) {
            wait_until(distance * nth)?;
            self.setting.say(incident.name());
            sample(plane);
            lock(plane).recorder.begin_period(incident.name());
            let has_happened = incident.cause(plane, distance / 5);
            if !has_happened.map_err(|what| format!("{}: {what}", incident.name()))? {
                println!("skipped: \"{}\" needs root and mkfs.ext4", incident.name());
                lock(plane).recorder.mark_skipped();
            }
        }
        wait_until(time.max(begun.elapsed() + distance / 2))
    }
}

/// Records a sample. Reads the metrics without holding the lock, because reading takes 20 s while a
/// member is down, and would delay the incidents.
fn sample(plane: &Mutex<Plane>) {
    let (api, server) = lock(plane).programs.api_server();
    let reading = Reading::take(&api, server);
    let plane = &mut *lock(plane);
    plane.recorder.sample(&plane.store, &plane.programs, reading);
}

/// Restarts the processes that have ended, as a kubelet does.
fn supervise(plane: &Mutex<Plane>, is_over: &AtomicBool) -> Result<(), String> {
    while !is_over.load(Relaxed) {
        std::thread::sleep(Duration::from_secs(1));
        let plane = &mut *lock(plane);
        plane.recorder.read_processes(&plane.store, &plane.programs);
        let (elections, ends) = (plane.programs.restart_ended()?, plane.store.restart_ended()?);
        plane.recorder.count_ends(elections, ends);
    }
    Ok(())
}

fn take_samples(plane: &Mutex<Plane>, time: Duration, is_over: &AtomicBool) {
    let (distance, mut sampled) = ((time / 180).max(Duration::from_secs(10)), Instant::now());
    while !is_over.load(Relaxed) {
        std::thread::sleep(Duration::from_millis(100));
        if sampled.elapsed() >= distance {
            sample(plane);
            sampled = Instant::now();
        }
    }
}

fn lock(plane: &Mutex<Plane>) -> MutexGuard<'_, Plane> {
    plane.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The longest time without progress, before a wait fails.
const STALL: Duration = Duration::from_secs(300);

/// Retries until an attempt succeeds, for at most [`STALL`].
fn patiently<T>(attempt: impl FnMut() -> Result<T, String>) -> Result<T, String> {
    retry(STALL, Duration::from_millis(500), attempt)
}
