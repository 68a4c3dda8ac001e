//! The three members of one side, with mutual TLS, and what an operator does to them.
//!
//! Holdfast gets the memory of the Helm chart. With `--control-group`, the kernel enforces that
//! limit, which then also bounds the page cache. Otherwise a flag sets the budget that the limit
//! would give. etcd has no limit.

use std::fs;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use holdfast_jepsen::Relay;
use holdfast_jepsen::harness::{self, Folder, Signal};

use super::volume::Volume;
use super::{Run, at, patiently};
use crate::compare::cluster::{Server, Side, delay_peers};
use crate::compare::disk;
use crate::compare::trials::output_of;
use crate::loadgen;
use crate::loadgen::copier::Copier;

const MEMBERS: usize = 3;
const MEMORY_LIMIT: u64 = 1 << 30;

/// A kubelet waits this long before it starts a container again.
const RESTART_DELAY: Duration = Duration::from_secs(10);

pub(super) struct Store {
    side: Side,
    members: harness::Cluster,
    volume: Option<(usize, Volume)>,
    /// The control group of each member, if control groups are used.
    groups: Vec<PathBuf>,
    /// When each member was found to have ended by itself.
    ended: [Option<Instant>; MEMBERS],
    logs: PathBuf,
    _relay: Option<Relay>,
    /// Declared last, so that it is removed after the members have ended and the volume is unmounted.
    _folder: Folder,
}

impl Store {
    /// Chooses folders and addresses. Empties `logs`, which receives the members' logs at the end.
    pub(super) fn place(server: Server<'_>, run: &Run<'_>, logs: &Path) -> Result<Store, String> {
        let Server { side, binary, data } = server;
        harness::remove(logs)?;
        fs::create_dir_all(logs).map_err(at(logs))?;
        let folder = Folder::replacing(&data.join(side.name()))?;
        let inner = Folder::at(&folder.path().join("members"))?;
        let mut members = harness::Cluster::for_comparison(binary, inner, MEMBERS)?;
        members.use_tls(run.tls.clone());
        members.layout.flags.push("--log-level=info".to_owned());
        // kubeadm sets this interval.
        members.layout.flags.push("--watch-progress-notify-interval=5s".to_owned());
        let groups = match (side, &run.options.control_group) {
            (Side::Etcd, _) => {
                // Otherwise each election renews all leases in etcd, so Kubernetes' events would
                // expire only in Holdfast.
                members.layout.flags.push("--feature-gates=LeaseCheckpoint=true".to_owned());
                Vec::new()
            }
            (Side::Holdfast, Some(parent)) => {
                let group = |at| limited_group(parent, &members.layout.name(at));
                (0..MEMBERS).map(group).collect::<Result<_, _>>()?
            }
            (Side::Holdfast, None) => {
                members.layout.flags.push(format!("--memory-bytes={}", MEMORY_LIMIT / 2));
                Vec::new()
            }
        };
        let (ended, logs) = ([None; MEMBERS], logs.to_owned());
        let round_trip = run.options.round_trip.map(|ms| Duration::from_millis(ms.into()));
        let _relay = round_trip.map(|time| delay_peers(&members, time)).transpose()?;
        Ok(Store { side, members, volume: None, groups, ended, logs, _relay, _folder: folder })
    }

    /// Starts a new cluster, which is empty or has the content of a snapshot.
    pub(super) fn begin(&mut self, snapshot: Option<&Path>) -> Result<(), String> {
        for (at, snapshot) in (0..MEMBERS).filter_map(|at| Some((at, snapshot?))) {
            let mut restore = self.side.tool(&self.members.layout.binary, "etcdutl");
            restore.args(["snapshot", "restore"]).arg(snapshot).args(self.members.identity(at));
            output_of(&mut restore)?;
        }
        (0..MEMBERS).try_for_each(|at| self.start(at))?;
        (0..MEMBERS).try_for_each(|at| patiently(|| self.answers(at)))
    }

    pub(super) fn client_urls(&self) -> String {
        Vec::from_iter((0..MEMBERS).map(|at| self.members.client_url(at))).join(",")
    }

    pub(super) fn pids(&self) -> Vec<u32> {
        self.members.pids()
    }

    /// The disk space of the largest member.
    pub(super) fn disk_bytes(&self) -> u64 {
        (0..MEMBERS).map(|at| disk::bytes_below(&self.data_dir(at))).max().unwrap_or(0)
    }

    /// The highest revision that a member knows.
    pub(super) fn revision(&self) -> Option<u64> {
        (0..MEMBERS).filter_map(|at| self.status(at).ok()).map(|status| status.revision).max()
    }

    pub(super) fn leader(&self) -> Result<usize, String> {
        let leads = |at: &usize| self.status(*at).is_ok_and(|it| it.member == it.leader);
        (0..MEMBERS).find(leads).ok_or("no member leads".to_owned())
    }

    pub(super) fn follower(&self) -> Result<usize, String> {
        Ok((self.leader()? + 1) % MEMBERS)
    }

    /// Succeeds if a member answers a linearizable read.
    pub(super) fn answers(&self, at: usize) -> Result<(), String> {
        let address = self.members.layout.client_address(at);
        loadgen::wait_ready(address, self.members.tls(), Duration::ZERO)
    }

    /// Sends a signal, and waits for the end of the member.
    pub(super) fn stop(&mut self, at: usize, signal: Signal) -> Result<(), String> {
        self.members.signal(at, signal)?;
        let status = self.members.blocking_wait_for_end(at)?;
        match status.success() || status.signal() == Some(signal.as_raw()) {
            true => Ok(()),
            false => Err(format!("{} has ended with {status}", self.members.layout.name(at))),
        }
    }

    pub(super) fn start(&mut self, at: usize) -> Result<(), String> {
        let mut command = match self.groups.get(at) {
            // The member reads its memory limit at startup, so it must join the cgroup first.
            Some(group) => {
                let mut shell = Command::new("sh");
                shell.args(["-c", "echo $$ >\"$0\" && exec \"$@\""]);
                shell.arg(group.join("cgroup.procs")).arg(&self.members.layout.binary);
                shell
            }
            None => Command::new(&self.members.layout.binary),
        };
        command.args(self.members.arguments(at)).arg("--data-dir").arg(self.data_dir(at));
        Ok(self.members.start_as(at, &mut command)?)
    }

    /// Restarts the members that have ended by themselves. Returns how many have just ended.
    pub(crate) fn restart_ended(&mut self) -> Result<u64, String> {
        let mut count = 0;
        for at in 0..MEMBERS {
            if self.members.exit_status(at).is_some() {
                self.members.take(at);
                (self.ended[at], count) = (Some(Instant::now()), count + 1);
            } else if self.ended[at].take_if(|since| since.elapsed() > RESTART_DELAY).is_some() {
                self.start(at)?;
            }
        }
        Ok(count)
    }

    /// Kills a member and deletes its data. Its new disk is a volume, if this user can mount one.
    /// Returns the commands that replace the member in the cluster.
    pub(super) fn lose_disk(&mut self, member: usize) -> Result<[Command; 2], String> {
        let (id, folder) = (self.status(member)?.member, self.data_dir(member));
        self.stop(member, Signal::KILL)?;
        fs::remove_dir_all(&folder).map_err(at(&folder))?;
        let place = self.members.layout.dir.with_file_name("volume");
        self.volume = Volume::mount(&place).map(|volume| (member, volume));
        self.members.layout.flags.push("--initial-cluster-state=existing".to_owned());
        let [mut remove, mut add] = [(); 2].map(|()| self.ctl((member + 1) % MEMBERS));
        remove.args(["member", "remove", &format!("{id:x}")]);
        add.args(["member", "add", &self.members.layout.name(member)]);
        add.args(["--peer-urls", &self.members.peer_url(member)]);
        Ok([remove, add])
    }

    pub(super) fn volume(&self) -> Option<&(usize, Volume)> {
        self.volume.as_ref()
    }

    pub(crate) fn copier(&self) -> Result<Copier, String> {
        Copier::connect(self.members.layout.client_address(0), self.members.tls())
    }

    /// Deletes Kubernetes' leases, so that newly started programs need not wait for them to expire.
    pub(crate) fn forget_leaders(&self) -> Result<(), String> {
        output_of(self.ctl(0).args(["del", "--prefix", "/registry/leases/"])).map(drop)
    }

    pub(super) fn compact(&self) -> Result<(), String> {
        let revision = self.revision().ok_or("no member answers")?.to_string();
        output_of(self.ctl(0).args(["compact", "--physical", &revision])).map(drop)
    }

    pub(super) fn save(&self, file: &Path) -> Result<(), String> {
        output_of(&mut self.save_command(0, file)).map(drop)
    }

    pub(crate) fn save_command(&self, at: usize, file: &Path) -> Command {
        let mut command = self.ctl(at);
        command.args(["--command-timeout=10m", "snapshot", "save"]).arg(file);
        command
    }

    /// A folder that is removed with the members.
    pub(super) fn folder(&self) -> &Path {
        &self.members.layout.dir
    }

    /// The `etcdctl` command of this side, addressed to one member.
    fn ctl(&self, at: usize) -> Command {
        let mut command = self.side.tool(&self.members.layout.binary, "etcdctl");
        command.args(self.members.tls().iter().flat_map(|tls| tls.client_flags()));
        command.args(["--endpoints", &self.members.client_url(at), "--command-timeout=30s"]);
        command
    }

    fn status(&self, at: usize) -> Result<loadgen::Status, String> {
        loadgen::status_of(self.members.layout.client_address(at), self.members.tls())
    }

    fn data_dir(&self, at: usize) -> PathBuf {
        match &self.volume {
            Some((member, volume)) if *member == at => volume.data_dir(),
            _ => self.members.layout.data_dir(at),
        }
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        self.members.kill_together(&Vec::from_iter(0..MEMBERS));
        // Errors are ignored: a missing log or a leftover control group does not change the run's result.
        for (at, layout) in (0..MEMBERS).map(|at| (at, &self.members.layout)) {
            let _ = fs::copy(layout.log(at), self.logs.join(format!("{}.log", layout.name(at))));
            let _ = self.groups.get(at).map(fs::remove_dir);
        }
    }
}

/// Makes a control group with the Helm chart's memory limit. Cgroup v1 and v2 name that limit differently.
fn limited_group(parent: &Path, name: &str) -> Result<PathBuf, String> {
    let group = parent.join(name);
    fs::create_dir_all(&group).map_err(at(&group))?;
    let files = ["memory.max", "memory.limit_in_bytes"].map(|file| group.join(file));
    let file = files.into_iter().find(|file| file.exists()).ok_or_else(|| {
        format!("{}: write +memory to its cgroup.subtree_control first", parent.display())
    })?;
    fs::write(&file, MEMORY_LIMIT.to_string()).map_err(at(&file)).map(|()| group)
}
