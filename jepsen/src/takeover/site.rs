//! The members of one run. They share four places (sets of URLs), so the endpoints of the clients
//! never change.
//!
//! Law: a removed member runs until it ends by itself, or until its place is needed.
//!
//! Worked example: e1 to e3 found the cluster, and h4 takes the fourth place. h5 gets the URLs of e3.

use std::fs;
use std::path::Path;

use holdfast_report::Role;

use super::Plan;
use super::terminal::shell;
use crate::faults::observer::{Endpoints, Observer};
use crate::harness::{Authority, Layout, Process, Scheme, Tls, at};

pub(super) const PLACES: usize = 4;

pub(super) const ROOT: &str = "root:secret";

/// With these flags, a member that was down for a second needs a snapshot, and all checks for
/// corruption are on.
pub(super) const TESTING_FLAGS: &str = "--heartbeat-interval=50 --election-timeout=500 --bcrypt-cost=4 \
    --snapshot-count=30 --snapshot-catchup-entries=30 --watch-progress-notify-interval=5s \
    --corrupt-check-time=3s --compact-hash-check-time=3s \
    --feature-gates=InitialCorruptCheck=true,CompactHashCheck=true";

/// Texts that must not appear in any member's log.
const FORBIDDEN: [&str; 5] =
    ["panicked", "panic:", "\"level\":\"panic\"", "differ from etcd's", "\"alarm\":\"CORRUPT\""];

/// etcd panics with this text if a client asks for its status just after its removal, even without
/// Holdfast. Ignoring the text is safe: the operator notices if any other member exits.
const REMOVED_ETCD: &str = "failed to find local ID in cluster members";

pub(super) struct Site {
    pub layout: Layout,
    pub endpoints: Endpoints,
    pub observer: Observer,
    pub places: [Member; PLACES],
    /// The names of all members so far. Each begins with the first letter of its program.
    pub names: Vec<String>,
    /// Flags for each later start of a member, in addition to its own flags and those for TLS.
    pub flags: String,
    has_users: bool,
}

#[derive(Default)]
pub(super) struct Member {
    pub name: String,
    command: String,
    process: Option<Process>,
}

impl Site {
    /// Starts three etcds.
    pub(super) fn new(
        plan: &Plan,
        holdfast: &Path,
        folder: &Path,
        flags: &str,
    ) -> Result<Site, String> {
        let mut layout = Layout::local(holdfast, folder, PLACES).map_err(at(holdfast))?;
        fs::create_dir(folder.join("bin")).map_err(at(folder))?;
        for (name, path) in [("bin/holdfast", holdfast), ("bin/etcd", &plan.etcd)] {
            let path = fs::canonicalize(path).map_err(at(path))?;
            std::os::unix::fs::symlink(path, folder.join(name)).map_err(at(folder))?;
        }
        let authority = Authority::new("holdfast");
        let tls = Some(Tls::make(&folder.join("client"), &authority)?.client_config());
        layout.flags = Tls::make(&layout.dir.join("member"), &authority)?.flags();
        // The clients' certificate names a user. The members' certificate must not name one.
        let (certificate, key) = authority.make("member", &["127.0.0.1"], 2);
        fs::write(folder.join("member/own.crt"), certificate).map_err(at(folder))?;
        fs::write(folder.join("member/own.key"), key).map_err(at(folder))?;
        let addresses = (0..PLACES).map(|place| layout.client_address(place)).collect();
        let (endpoints, observer) = (Endpoints { addresses, tls }, Observer::new(PLACES));
        let (places, names) = Default::default();
        let mut site = Site {
            layout,
            endpoints,
            observer,
            places,
            names,
            flags: flags.to_owned(),
            has_users: plan.has_users,
        };
        for place in 0..3 {
            site.install(place, &site.command("etcd", place, &site.founders()))?;
        }
        Ok(site)
    }

    /// The value of `--initial-cluster` for the first three members.
    pub(super) fn founders(&self) -> String {
        [0, 1, 2].map(|place| format!("e{}={}", place + 1, self.peer_url(place))).join(",")
    }

    pub(super) fn client_url(&self, place: usize) -> String {
        Scheme::Https.url(self.layout.ports[place].0)
    }

    pub(super) fn client_urls(&self, places: impl Iterator<Item = usize>) -> String {
        Vec::from_iter(places.map(|place| self.client_url(place))).join(",")
    }

    pub(super) fn peer_url(&self, place: usize) -> String {
        Scheme::Https.url(self.layout.ports[place].1)
    }

    pub(crate) fn next_name(&self, program: &str) -> String {
        format!("{program:.1}{}", self.names.len() + 1)
    }

    /// The start command of the next member, for the cases in which `ctl` prints none.
    pub(super) fn command(&self, program: &str, place: usize, cluster: &str) -> String {
        let (name, client, peer) =
            (self.next_name(program), self.client_url(place), self.peer_url(place));
        format!(
            "{program} --name={name} --initial-cluster={cluster} --listen-peer-urls={peer} \
             --initial-advertise-peer-urls={peer} --listen-client-urls={client} \
             --advertise-client-urls={client}"
        )
    }

    pub(super) fn install(&mut self, place: usize, command: &str) -> Result<(), String> {
        let name = self.next_name(command);
        self.names.push(name.clone());
        let command = format!("{command} --data-dir={name}");
        self.places[place] = Member { name, command, process: None };
        self.start(place)
    }

    pub(super) fn start(&mut self, place: usize) -> Result<(), String> {
        let member = &mut self.places[place];
        let mut command = shell(&self.layout.dir, &member.command);
        command.args(self.flags.split_whitespace()).args(&self.layout.flags);
        command.envs(self.has_users.then_some(("HOLDFAST_TAKEOVER_USER", ROOT)));
        let log = self.layout.dir.join(format!("{}.log", member.name));
        member.process = Some(Process::spawn(&mut command, &log).map_err(at(&log))?);
        self.observer.impose(place, None);
        Ok(())
    }

    pub(super) fn kill(&mut self, place: usize) {
        self.places[place].process = None;
        self.observer.impose(place, Some(Role::Down));
    }

    pub(super) fn process(&self, place: usize) -> Result<&Process, String> {
        self.places[place].process.as_ref().ok_or(format!("place {place} has no member"))
    }

    pub(super) fn check_alive(&mut self, place: usize) -> Result<(), String> {
        let Some(status) = self.places[place].process.as_mut().and_then(Process::ended) else {
            return Ok(());
        };
        let name = &self.places[place].name;
        let log = self.log(name);
        Err(format!("{name} has ended ({status}): {:.600}", log.lines().last().unwrap_or_default()))
    }

    /// Looks for forbidden lines in the logs, and counts the snapshots sent between etcd and Holdfast.
    pub(crate) fn read_logs(&self) -> Result<String, String> {
        let logs = Vec::from_iter(self.names.iter().map(|name| (name, self.log(name))));
        for (name, log) in &logs {
            if let Some(line) = log
                .lines()
                .filter(|line| !line.contains(REMOVED_ETCD))
                .find(|line| FORBIDDEN.iter().any(|it| line.contains(it)))
            {
                return Err(format!("{name} has logged: {line:.600}"));
            }
        }
        let count = |program: char, texts: &[&str]| {
            let logs = logs.iter().filter(|(name, _)| name.starts_with(program));
            let lines = logs.flat_map(|(_, log)| log.lines());
            match lines.filter(|line| texts.iter().all(|text| line.contains(text))).count() {
                0 => "NONE".to_owned(),
                count => count.to_string(),
            }
        };
        Ok(format!(
            "snapshots: {} from etcd to Holdfast, {} from Holdfast to etcd; corruption checks by etcd: {}",
            count('h', &["imported and installed database snapshot"]),
            count('h', &["sent database snapshot", "takeover/"]),
            count('e', &["finished peer corruption check"])
        ))
    }

    fn log(&self, name: &str) -> String {
        let log = fs::read(self.layout.dir.join(format!("{name}.log")));
        String::from_utf8_lossy(&log.unwrap_or_default()).into_owned()
    }
}
