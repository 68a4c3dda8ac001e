//! A control experiment for the take-over. A new member joins three etcds under load and faults. It is an
//! etcd in the first run, and Holdfast in the second. `jepsen/README.md` is its manual.
//!
//! Law: in each phase, the etcds' clients wait no longer and fail no more often in the Holdfast run than
//! in the etcd run, apart from noise. No alarm is raised, and Holdfast finds no difference in the data.
//!
//! Worked example: the new member is killed while it leads. If it is an etcd, the clients pause for
//! 1.2 s. Then up to 3.4 s are accepted for Holdfast, because an election takes one or two election
//! timeouts, and may be repeated.

mod past;
mod phases;
mod writers;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;

use super::site::Site;
use super::terminal::Terminal;
use super::{Plan, patiently};
use crate::harness::{Folder, at, check_built, default_holdfast};
use crate::runs::{exit_code, print};
use past::Past;
use phases::PHASES;
use writers::{Service, Writers};

/// The flags that kubeadm sets, apart from names, URLs and certificates.
const KUBEADM_FLAGS: &str = "--feature-gates=InitialCorruptCheck=true --snapshot-count=10000 \
    --watch-progress-notify-interval=5s";

/// The flags of the control experiment.
#[derive(Debug, Args)]
pub struct Options {
    /// The program holdfast.
    #[arg(long, value_name = "PATH", default_value_os_t = default_holdfast())]
    binary: PathBuf,
    /// The folder with the programs etcd and etcdutl.
    #[arg(long, value_name = "FOLDER")]
    etcd: PathBuf,
    /// A folder with the previous version of etcd. The cluster begins with it, and is upgraded.
    #[arg(long, value_name = "FOLDER")]
    upgraded_from: Option<PathBuf>,
    /// What has happened to the cluster before the newcomer joins, in this order.
    #[arg(long, value_delimiter = ',')]
    past: Vec<Past>,
    /// Folder for data and logs. Only a failed run keeps them.
    #[arg(long, value_name = "DIR", default_value = "target/takeover")]
    out: PathBuf,
}

/// The cluster of one of the two runs.
struct Trial<'a> {
    options: &'a Options,
    /// `etcd` or `holdfast`.
    newcomer: &'a str,
    site: Site,
    terminal: Terminal,
}

/// Runs the test, and prints its table.
pub fn main(options: &Options) -> ExitCode {
    let outcome = compare(options);
    let (Ok(text) | Err(text)) = &outcome;
    print(text);
    exit_code(outcome.is_ok())
}

fn compare(options: &Options) -> Result<String, String> {
    check_built(&options.binary)?;
    let mut folder = Folder::within(&options.out, "control")?;
    let run = |newcomer| {
        let played = play(options, newcomer, &folder.path().join(newcomer));
        played.map_err(|why| format!("with {newcomer} as the newcomer: {why}"))
    };
    let outcome = run("etcd").and_then(|control| table(&control, &run("holdfast")?));
    folder.keep_if(outcome.is_err());
    outcome.map_err(|why| {
        format!("{why}\nFAILED: the logs and the data are in {}", folder.path().display())
    })
}

fn play(options: &Options, newcomer: &str, folder: &Path) -> Result<Vec<Service>, String> {
    fs::create_dir(folder).map_err(at(folder))?;
    let etcd = options.upgraded_from.as_ref().unwrap_or(&options.etcd).join("etcd");
    let plan = Plan { seed: 0, etcd, goes_back: false, has_users: false };
    let site = Site::new(&plan, &options.binary, folder, KUBEADM_FLAGS)?;
    let mut terminal = Terminal::new(&site.layout.dir, site.observer.clone(), &[])?;
    terminal.variables.insert("ETCDCTL_ENDPOINTS", site.client_urls(0..2));
    let mut trial = Trial { options, newcomer, site, terminal };
    trial.make_past()?;
    trial.let_lead(0)?;
    let (writers, mut ends) = (Writers::start(&trial.site)?, Vec::new());
    for (name, phase) in PHASES {
        trial.terminal.note(name);
        phase(&mut trial).map_err(|why| format!("{name}: {why}"))?;
        trial.await_service(0..2)?;
        std::thread::sleep(phases::SETTLING);
        ends.push(trial.site.observer.now());
    }
    let services = writers.finish(&ends);
    trial.check_end().map(|()| services)
}

fn table(control: &[Service], ours: &[Service]) -> Result<String, String> {
    let mut text = "| phase | longest pause: etcd | Holdfast | failed puts: etcd | Holdfast |\n|---|---|---|---|---|".to_owned();
    let mut has_passed = true;
    for (((name, _), control), ours) in PHASES.iter().zip(control).zip(ours) {
        let [before, after] = [control, ours].map(|it| it.pause.as_secs_f64());
        text += &format!(
            "\n| {name} | {before:.2} s | {after:.2} s | {} | {} |",
            control.errors, ours.errors
        );
        if ours.is_worse_than(control) {
            (text, has_passed) = (text + " WORSE", false);
        }
    }
    if has_passed { Ok(text) } else { Err(text) }
}

impl Trial<'_> {
    /// Repeats a command at one member until it succeeds.
    fn ask(&mut self, place: usize, words: &str) -> Result<String, String> {
        let url = self.site.client_url(place);
        patiently(|| self.terminal.run(&format!("ETCDCTL_ENDPOINTS={url} holdfast ctl {words}")))
    }

    /// Returns a number from a member's status, selected by a JSON pointer.
    fn status(&mut self, place: usize, pointer: &str) -> Result<u64, String> {
        let status = super::operator::json(&self.ask(place, "endpoint status -w json")?)?;
        status[0]["Status"]
            .pointer(pointer)
            .and_then(|it| it.as_u64())
            .ok_or(format!("no {pointer} in {status}"))
    }

    fn await_service(&mut self, mut places: impl Iterator<Item = usize>) -> Result<(), String> {
        places.try_for_each(|place| self.ask(place, "get none").map(drop))
    }
}
