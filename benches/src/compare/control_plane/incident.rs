//! The things that happen to the control plane during a run. Each ends when all members answer again.
//!
//! An incident locks the control plane only for single steps. So samples and restarts go on during an outage.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use holdfast_jepsen::harness::Signal;

use super::{Plane, at, lock, patiently};
use crate::compare::trials::output_of;

#[derive(Clone, Copy)]
pub(super) enum Incident {
    LeaderKilled,
    MemberRestarts,
    ApiServerRestarts,
    DiskLost,
    /// The disk that `DiskLost` has replaced fills up.
    DiskFills,
    SnapshotSaved,
}

pub(super) const INCIDENTS: [Incident; 8] = [
    Incident::LeaderKilled,
    Incident::MemberRestarts,
    Incident::ApiServerRestarts,
    Incident::SnapshotSaved,
    Incident::LeaderKilled,
    Incident::DiskLost,
    Incident::DiskFills,
    Incident::MemberRestarts,
];

impl Incident {
    pub(super) fn name(self) -> &'static str {
        match self {
            Incident::LeaderKilled => "the leader is killed",
            Incident::MemberRestarts => "a follower restarts",
            Incident::ApiServerRestarts => "the API server restarts",
            Incident::DiskLost => "a follower loses its disk",
            Incident::DiskFills => "a disk fills",
            Incident::SnapshotSaved => "a snapshot is saved",
        }
    }

    /// Causes the incident. A member stays down, or a disk stays full, for `outage`. Returns false
    /// if this user lacks the privileges.
    pub(super) fn cause(self, plane: &Mutex<Plane>, outage: Duration) -> Result<bool, String> {
        let follower = patiently(|| lock(plane).store.follower())?;
        let member = match self {
            Incident::LeaderKilled => {
                let leader = patiently(|| lock(plane).store.leader())?;
                restart(plane, leader, Signal::KILL, outage)?
            }
            Incident::MemberRestarts => restart(plane, follower, Signal::TERM, outage)?,
            Incident::ApiServerRestarts => {
                lock(plane).programs.kill_and_start_api_server()?;
                let api = lock(plane).programs.api().clone();
                patiently(|| api.text("/readyz")).map(|_| follower)?
            }
            Incident::DiskLost => replace(plane, follower)?,
            Incident::DiskFills => match fill(plane, outage)? {
                Some(member) => member,
                None => return Ok(false),
            },
            Incident::SnapshotSaved => {
                let file = lock(plane).store.folder().join("snapshot.db");
                let mut save = lock(plane).store.save_command(follower, &file);
                patiently(|| output_of(&mut save))?;
                std::fs::remove_file(&file).map_err(at(&file)).map(|()| follower)?
            }
        };
        patiently(|| lock(plane).store.answers(member)).map(|()| true)
    }
}

fn restart(
    plane: &Mutex<Plane>,
    member: usize,
    signal: Signal,
    outage: Duration,
) -> Result<usize, String> {
    lock(plane).store.stop(member, signal)?;
    std::thread::sleep(outage);
    lock(plane).store.start(member).map(|()| member)
}

fn replace(plane: &Mutex<Plane>, member: usize) -> Result<usize, String> {
    let commands = lock(plane).store.lose_disk(member)?;
    // The cluster refuses a change of its members until it has seen them healthy for a while.
    for mut command in commands {
        patiently(|| output_of(&mut command))?;
    }
    lock(plane).store.start(member).map(|()| member)
}

/// Keeps the mounted volume full for `outage`. Returns its member; `None` if there is no volume.
fn fill(plane: &Mutex<Plane>, outage: Duration) -> Result<Option<usize>, String> {
    let begun = Instant::now();
    loop {
        let locked = lock(plane);
        let Some((member, volume)) = locked.store.volume() else { return Ok(None) };
        if begun.elapsed() >= outage {
            return volume.free().map(|()| Some(*member));
        }
        volume.fill()?;
        drop(locked);
        std::thread::sleep(Duration::from_secs(1));
    }
}
