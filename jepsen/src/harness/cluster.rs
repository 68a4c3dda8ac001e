//! The processes of a cluster's members: their commands, starts and signals.
//!
//! No method here waits until a member serves. `wait.rs` has the methods that wait.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::Duration;

use super::layout::free_ports;
use super::{Error, Folder, Layout, Process, Scheme, Signal, Tls};

/// The members of a [`Layout`], of which any number may run.
pub struct Cluster {
    /// The paths, ports and flags of the members. A change takes effect at a member's next start.
    pub layout: Layout,
    pub scheme: Scheme,
    /// The directory in which the processes run. At first it is the directory of the layout.
    pub working_dir: PathBuf,
    /// The timeout for each wait. The default is a minute.
    pub patience: Duration,
    tls: Option<Tls>,
    processes: Vec<Option<Process>>,
    /// Declared last, so that the processes have ended when the folder is removed.
    _folder: Option<Folder>,
}

impl Cluster {
    /// A cluster in which no member runs yet. Its files stay when it is dropped.
    pub fn new(layout: Layout) -> Cluster {
        Cluster {
            scheme: Scheme::Http,
            working_dir: layout.dir.clone(),
            patience: Duration::from_secs(60),
            tls: None,
            processes: layout.ports.iter().map(|_| None).collect(),
            layout,
            _folder: None,
        }
    }

    /// Like [`Cluster::new`], with free ports. The folder is dropped with the cluster.
    pub fn in_folder(binary: &Path, folder: Folder, members: usize) -> Result<Cluster, Error> {
        let ports = free_ports(members).map_err(|cause| Error(cause.to_string()))?;
        let (binary, dir) = (binary.to_owned(), folder.path().to_owned());
        let layout = Layout { binary, dir, ports, flags: Vec::new() };
        Ok(Cluster { _folder: Some(folder), ..Cluster::new(layout) })
    }

    /// Enables mutual TLS with these certificates, for members and for clients.
    pub fn use_tls(&mut self, tls: Tls) {
        self.scheme = Scheme::Https;
        self.layout.flags.extend(tls.flags());
        self.tls = Some(tls);
    }

    pub fn tls(&self) -> Option<&Tls> {
        self.tls.as_ref()
    }

    /// The number of members, whether they run or not.
    pub fn size(&self) -> usize {
        self.processes.len()
    }

    pub fn client_url(&self, at: usize) -> String {
        self.scheme.url(self.layout.ports[at].0)
    }

    pub fn peer_url(&self, at: usize) -> String {
        self.scheme.url(self.layout.ports[at].1)
    }

    /// The client addresses of all members, beginning with the member `first`.
    pub fn client_addresses(&self, first: usize) -> Vec<SocketAddr> {
        let order = (first..self.size()).chain(0..first);
        order.map(|at| self.layout.client_address(at)).collect()
    }

    pub fn initial_cluster(&self, members: &[usize]) -> String {
        self.layout.initial_cluster(self.scheme, members)
    }

    /// The flags that name a member, its data directory and its cluster. `snapshot restore` takes
    /// the same flags.
    pub fn identity(&self, at: usize) -> Vec<String> {
        self.layout.identity(self.scheme, at)
    }

    pub fn arguments(&self, at: usize) -> Vec<String> {
        self.layout.arguments_with(self.scheme, at)
    }

    /// The command that starts a member. A flag added to it overrides an earlier one of the same name.
    pub fn command(&self, at: usize) -> Command {
        let mut command = Command::new(&self.layout.binary);
        command.args(self.arguments(at));
        command
    }

    /// Starts a member. Kills the member's earlier process first.
    ///
    /// # Errors
    /// The program cannot be started, or its log file cannot be written.
    pub fn start(&mut self, at: usize) -> Result<(), Error> {
        self.start_as(at, &mut self.command(at))
    }

    /// Like [`Cluster::start`], with another command.
    ///
    /// # Errors
    /// As [`Cluster::start`].
    pub fn start_as(&mut self, at: usize, command: &mut Command) -> Result<(), Error> {
        self.processes[at] = None;
        let started = Process::spawn(command.current_dir(&self.working_dir), &self.layout.log(at));
        let program = Path::new(command.get_program());
        self.processes[at] = Some(started.map_err(|cause| Error::at(program, cause))?);
        Ok(())
    }

    /// Starts the members that have no process.
    ///
    /// # Errors
    /// As [`Cluster::start`].
    pub fn start_missing(&mut self) -> Result<(), Error> {
        for at in 0..self.size() {
            if self.processes[at].is_none() {
                self.start(at)?;
            }
        }
        Ok(())
    }

    /// The members that have a process. A process that has ended by itself counts, too.
    pub fn started(&self) -> Vec<usize> {
        (0..self.size()).filter(|at| self.processes[*at].is_some()).collect()
    }

    pub fn process(&self, at: usize) -> Option<&Process> {
        self.processes[at].as_ref()
    }

    /// Removes the process of a member from the cluster, and does not end it.
    pub fn take(&mut self, at: usize) -> Option<Process> {
        self.processes[at].take()
    }

    pub fn pids(&self) -> Vec<u32> {
        self.processes.iter().flatten().map(Process::pid).collect()
    }

    pub fn signal(&self, at: usize, signal: Signal) -> Result<(), Error> {
        let sent = self.process(at).ok_or_else(|| self.not_started(at))?.signal(signal);
        sent.map_err(|cause| Error(format!("a signal to {}: {cause}", self.layout.name(at))))
    }

    /// Sends a signal to all members that have a process.
    ///
    /// # Errors
    /// A process has ended already.
    pub fn signal_all(&self, signal: Signal) -> Result<(), Error> {
        self.started().into_iter().try_for_each(|at| self.signal(at, signal))
    }

    /// Kills a member like `kill -9`, and waits until it has ended.
    ///
    /// # Errors
    /// The member has no process.
    pub fn kill(&mut self, at: usize) -> Result<(), Error> {
        self.take(at).map(Process::kill).ok_or_else(|| self.not_started(at))
    }

    /// Kills these members at the same moment, and waits until they have ended.
    pub fn kill_together(&mut self, members: &[usize]) {
        let victims: Vec<Process> = members.iter().filter_map(|at| self.take(*at)).collect();
        victims.iter().for_each(Process::signal_kill);
    }

    /// The exit status of a member's process, if that has ended by itself or by a signal.
    pub fn exit_status(&mut self, at: usize) -> Option<ExitStatus> {
        self.processes[at].as_mut()?.ended()
    }

    /// Checks that no process has ended.
    ///
    /// # Errors
    /// A process has ended. The text has the member's name, its exit status and its last message.
    pub fn check_alive(&mut self) -> Result<(), Error> {
        for at in 0..self.size() {
            let Some(status) = self.exit_status(at) else { continue };
            let log = self.layout.log_text(at);
            let words = match log.lines().rfind(|line| !line.trim().is_empty()) {
                Some(line) => format!("its last words: {line:.300}"),
                None => "it said nothing".to_owned(),
            };
            return Err(Error(format!("{} died: {status}; {words}", self.layout.name(at))));
        }
        Ok(())
    }

    /// The path and the last lines of a member's log, and the messages of its panics.
    pub fn log_excerpt(&self, at: usize) -> String {
        const LINES: usize = 30;
        let layout = &self.layout;
        let (name, log, lines) = (layout.name(at), layout.log(at), layout.last_lines(at, LINES));
        format!("--- the last lines of {name} ({})\n{lines}\n{}", log.display(), layout.panics(at))
    }

    pub(super) fn not_started(&self, at: usize) -> Error {
        Error(format!("{} has no process", self.layout.name(at)))
    }
}
