//! Carries out the steps of one procedure with one program, in a folder of its own.
//!
//! The folder has the members' logs, and the output of the commands in `commands.log`.

use std::path::Path;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use super::keys::{self, Expected};
use super::table::{Procedure, Step};
use crate::harness::etcd::gateway::Gateway;
use crate::harness::{Cluster, Layout, Process, Side, Signal, at};

/// The timeout for a member to answer or to exit.
const PATIENCE: Duration = Duration::from_secs(20);

/// The timeout for a command.
const COMMAND_PATIENCE: Duration = Duration::from_secs(180);

/// The flags of all members. A procedure's own flags come later, and override these.
const FLAGS: &str = "--data-dir=$PWD/a/$m --heartbeat-interval=50 --election-timeout=500";

/// The shell's exit code for a program that it does not find.
const NOT_FOUND: i32 = 127;

pub(super) struct Failure {
    /// The index of the step in the procedure.
    pub step: usize,
    pub why: String,
    pub lacks_tool: bool,
}

pub(super) struct Site<'a> {
    procedure: &'a Procedure,
    side: Side,
    members: Members,
    flags: String,
    /// The keys that the last backup must have.
    saved: Expected,
    lacks_tool: bool,
}

/// A cluster, and the keys that it must have.
struct Members {
    cluster: Cluster,
    expected: Expected,
}

impl<'a> Site<'a> {
    pub(super) fn new(
        procedure: &'a Procedure,
        side: Side,
        program: &Path,
        folder: &Path,
    ) -> Result<Site<'a>, String> {
        let members = Members::new(program, folder, procedure.members)?;
        let (flags, saved) = (String::new(), Expected::default());
        Ok(Site { procedure, side, members, flags, saved, lacks_tool: false })
    }

    pub(super) fn run(mut self) -> Result<(), Failure> {
        for (step, (_, what)) in self.procedure.steps.iter().enumerate() {
            self.take(what).map_err(|why| Failure { step, why, lacks_tool: self.lacks_tool })?;
        }
        Ok(())
    }

    fn take(&mut self, step: &Step) -> Result<(), String> {
        match step {
            Step::Flags(flags) => self.flags.clone_from(flags),
            Step::Start => self.members.start(&self.flags)?,
            Step::Stop => self.members.end(Signal::TERM)?,
            Step::Kill => self.members.end(Signal::KILL)?,
            Step::Write { count, bytes } => {
                (0..*count).try_for_each(|_| self.members.write(0, *bytes))?;
            }
            Step::Run(command) => self.command(command, false)?,
            Step::Save(command) | Step::SaveBusy(command) => {
                let least = self.members.expected.least;
                self.command(command, matches!(step, Step::SaveBusy(_)))?;
                self.saved = Expected { least, ..self.members.expected.clone() };
            }
            Step::Rewind => self.members.expected = self.saved.clone(),
            Step::Beside(flags) => {
                let Layout { binary, dir, .. } = &self.members.cluster.layout;
                let mut copy = Members::new(binary, &dir.join("beside"), self.procedure.members)?;
                copy.cluster.working_dir.clone_from(dir);
                copy.expected = self.saved.clone();
                let served = copy.start(flags).and_then(|()| copy.end(Signal::TERM));
                served.map_err(|why| format!("the copy: {why}"))?;
                self.members.check()?;
            }
            Step::Differs | Step::EtcdMayFail => {}
        }
        Ok(())
    }

    /// Runs a line of the shell. If `is_busy`, a client writes until the line has ended.
    fn command(&mut self, line: &str, is_busy: bool) -> Result<(), String> {
        let Cluster { layout, .. } = &self.members.cluster;
        let (log, functions) = (layout.dir.join("commands.log"), &self.procedure.functions);
        let util = match self.side {
            Side::Etcd => r#""${0%/*}/etcdutl""#,
            Side::Holdfast => r#""$0" util"#,
        };
        let script = format!("etcdutl() {{ {util} \"$@\"; }}\n{functions}{line}");
        let mut shell = Command::new("sh");
        shell.args(["-ec", &script]).arg(&layout.binary).current_dir(&layout.dir);
        shell.env("PEER_URL", self.members.cluster.peer_url(0));
        let mut shell = Process::spawn(&mut shell, &log).map_err(at(&log))?;
        let began = Instant::now();
        let status = loop {
            if is_busy {
                self.members.write(0, 1_000)?;
            }
            match shell.wait(Duration::from_millis(5)) {
                Some(status) => break status,
                None if began.elapsed() < COMMAND_PATIENCE => {}
                None => return Err(format!("`{line}` has not ended after {COMMAND_PATIENCE:?}")),
            }
        };
        if status.success() {
            return Ok(());
        }
        self.lacks_tool = status.code() == Some(NOT_FOUND);
        let said = std::fs::read_to_string(&log).unwrap_or_default();
        Err(format!("`{line}`: {status}: {:.600}", said.lines().last().unwrap_or_default()))
    }
}

impl Members {
    fn new(program: &Path, folder: &Path, count: usize) -> Result<Members, String> {
        let layout = Layout::local(program, folder, count).map_err(at(folder))?;
        let mut cluster = Cluster::new(layout);
        cluster.patience = PATIENCE;
        Ok(Members { cluster, expected: Expected::default() })
    }

    /// Starts all members. Each must have the expected keys, and take a write.
    fn start(&mut self, flags: &str) -> Result<(), String> {
        let folder = self.cluster.working_dir.display().to_string();
        for at in 0..self.cluster.size() {
            let (mut command, name) = (self.cluster.command(at), self.cluster.layout.name(at));
            let words = FLAGS.split_whitespace().chain(flags.split_whitespace());
            command.args(words.map(|word| word.replace("$m", &name).replace("$PWD", &folder)));
            self.cluster.start_as(at, &mut command)?;
        }
        self.check()?;
        (0..self.cluster.size()).try_for_each(|at| self.write(at, 10))
    }

    fn check(&mut self) -> Result<(), String> {
        for at in self.cluster.started() {
            let (found, name) = (self.insist(at, keys::read)?, self.cluster.layout.name(at));
            self.expected.check_read(&found).map_err(|why| format!("{name} {why}"))?;
        }
        Ok(())
    }

    fn write(&mut self, at: usize, bytes: usize) -> Result<(), String> {
        let pair = keys::next_pair(bytes);
        self.insist(at, |member| keys::put(member, &pair))?;
        self.expected.acknowledge(pair);
        Ok(())
    }

    fn end(&mut self, signal: Signal) -> Result<(), String> {
        self.check_alive()?;
        Ok(self.cluster.blocking_stop(signal)?)
    }

    /// Repeats a request until the member answers it.
    fn insist<T>(
        &mut self,
        at: usize,
        request: impl Fn(&Gateway) -> Result<T, String>,
    ) -> Result<T, String> {
        let (member, began) = (Gateway::new(self.cluster.layout.ports[at].0, None), Instant::now());
        loop {
            let answer = request(&member);
            self.check_alive()?;
            match answer {
                Ok(answer) => return Ok(answer),
                Err(_) if began.elapsed() < PATIENCE => sleep(Duration::from_millis(50)),
                Err(why) => {
                    let name = self.cluster.layout.name(at);
                    return Err(format!("{name} does not serve after {PATIENCE:?}: {why:.300}"));
                }
            }
        }
    }

    fn check_alive(&mut self) -> Result<(), String> {
        for at in self.cluster.started() {
            let Some(status) = self.cluster.exit_status(at) else { continue };
            let (name, log) = (self.cluster.layout.name(at), self.cluster.layout.log_text(at));
            // A backtrace may follow the last message.
            let is_message = |line: &&str| line.starts_with('{') || line.starts_with("panic:");
            let last = log.lines().rfind(is_message).or(log.lines().last());
            return Err(format!("{name} has ended: {status}: {:.600}", last.unwrap_or_default()));
        }
        Ok(())
    }
}
