//! Finds or builds the programs of a run, and finds out which faults this machine allows with them.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use clap::ValueEnum;

use super::kinds::Fault;
use super::options::{Network, Options, TlsUse};
use super::stock_clients::Language;
use super::testbed::volume::FileSystem;
use super::testbed::{clock, disk, mounts, namespaces};
use crate::harness::{Process, Side, at, version};

const WORKSPACE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// How long `--help` of the tested server may take.
const HELP_PATIENCE: Duration = Duration::from_secs(20);

pub(super) struct Program {
    pub path: PathBuf,
    pub side: Side,
    help: String,
}

pub(super) struct Programs {
    pub present: Program,
    /// The program from which a rolling upgrade begins.
    pub earlier: Option<Program>,
    /// The library that shifts clocks.
    pub clock: Option<PathBuf>,
    /// The command of each stock client that was asked for, or the reason why it is skipped.
    pub stock_clients: BTreeMap<Language, Result<Vec<OsString>, String>>,
    pub has_namespaces: bool,
    /// The file systems on which this machine can cut the power.
    pub file_systems: Vec<FileSystem>,
    /// The faults that were asked for and cannot be injected, each with the reason.
    pub skipped: BTreeMap<Fault, String>,
}

impl Program {
    fn at(path: &Path, scratch: &Path) -> Result<Program, String> {
        let unusable = |cause| format!("the server {} cannot be run: {cause}", path.display());
        let path = fs::canonicalize(path).map_err(unusable)?;
        let log = tempfile::NamedTempFile::new_in(scratch).map_err(at(scratch))?;
        let asked = Process::spawn(Command::new(&path).arg("--help"), log.path());
        let status = asked.map_err(unusable)?.wait(HELP_PATIENCE);
        let help = fs::read(log.path()).map_err(at(log.path()))?;
        let help = String::from_utf8_lossy(&help).into_owned();
        let Some(status) = status else {
            return Err(format!("{} --help has not ended after {HELP_PATIENCE:?}", path.display()));
        };
        if !help.contains("initial-cluster") {
            let (path, first) = (path.display(), help.lines().next().unwrap_or_default());
            return Err(format!(
                "{path} does not work as Holdfast or etcd: its --help lacks --initial-cluster, \
                 begins with {first:?}, and ends with {status}"
            ));
        }
        let is_holdfast = (version(&path) + &help).to_lowercase().contains("holdfast");
        Ok(Program { path, side: if is_holdfast { Side::Holdfast } else { Side::Etcd }, help })
    }

    pub(super) fn knows(&self, flag: &str) -> bool {
        self.help.contains(flag)
    }

    /// The command that runs `etcdutl`, or Holdfast's equivalent.
    pub(super) fn util(&self) -> Command {
        self.side.tool(&self.path, "etcdutl")
    }
}

impl Programs {
    /// `scratch` is a folder that lasts as long as the run.
    pub(super) fn prepare(options: &Options, scratch: &Path) -> Result<Programs, String> {
        let present = options.binary.clone().map_or_else(|| build(Path::new(WORKSPACE)), Ok)?;
        let present = Program::at(&present, scratch)?;
        let earlier = match &options.earlier_commit {
            Some(commit) => Some(build(&export(commit)?)?),
            None => options.earlier_binary.clone(),
        };
        let earlier = earlier.as_deref().map(|path| Program::at(path, scratch)).transpose()?;
        if earlier.as_ref().is_some_and(|earlier| earlier.side != present.side) {
            return Err(
                "the earlier program and the present one must both be Holdfast or both etcd".into(),
            );
        }
        let has_namespaces = match options.network {
            Network::Proxy => false,
            Network::Auto => namespaces::probe().is_ok(),
            Network::Namespaces => namespaces::probe().map(|()| true).map_err(|cause| {
                format!("{cause}. Namespaces need root and `ip`; --network proxy needs neither")
            })?,
        };
        let skipped = BTreeMap::new();
        if options.tls != TlsUse::No && options.stock_clients.iter().any(|it| *it != Language::Go) {
            return Err("only the stock client `go` has TLS: add --tls no".into());
        }
        let folder = fs::canonicalize(scratch).map_err(at(scratch))?;
        let stock_clients =
            options.stock_clients.iter().map(|it| (*it, it.build(&folder))).collect();
        let (clock, file_systems) = (None, Vec::new());
        let mut programs = Programs {
            present,
            earlier,
            clock,
            stock_clients,
            has_namespaces,
            file_systems,
            skipped,
        };
        for fault in options.faults() {
            if let Err(reason) = programs.enable(fault, scratch) {
                programs.skipped.insert(fault, reason);
            }
        }
        Ok(programs)
    }

    fn enable(&mut self, fault: Fault, scratch: &Path) -> Result<(), String> {
        match fault {
            Fault::ClockJump if self.present.side == Side::Etcd => {
                Err("programs in Go do not read the clock through the C library".into())
            }
            Fault::ClockJump => {
                let programs = self.earlier.iter().chain([&self.present]).map(|is| &*is.path);
                self.clock = Some(clock::compile(scratch, &Vec::from_iter(programs))?);
                Ok(())
            }
            Fault::PowerCut | Fault::PowerCutAll if self.file_systems.is_empty() => {
                let all = FileSystem::value_variants().iter().copied();
                self.file_systems.extend(all.filter(|kind| kind.probe(scratch).is_ok()));
                if self.file_systems.is_empty() { FileSystem::Ext4.probe(scratch) } else { Ok(()) }
            }
            Fault::SlowDisk | Fault::FullDisk => disk::probe(),
            Fault::LateMount if !self.present.knows("--auto-replace") => {
                Err("it needs a program with --auto-replace".into())
            }
            Fault::LateMount => mounts::probe(scratch),
            Fault::RunningCopy | Fault::UnpackedBackup => {
                output(Command::new("tar").arg("--version")).map(drop)
            }
            Fault::Restore => output(self.present.util().arg("--help")).map(drop),
            Fault::Upgrade if self.earlier.is_none() => {
                Err("it needs --earlier-commit or --earlier-binary".into())
            }
            _ => Ok(()),
        }
    }
}

/// Builds the server of a workspace, and returns its path.
fn build(workspace: &Path) -> Result<PathBuf, String> {
    let mut cargo = Command::new("cargo");
    cargo.args(["build", "--release", "--locked", "-p", "holdfast-server", "--bin", "holdfast"]);
    // Two workspaces in one target folder would overwrite each other's program.
    cargo.args(["--target-dir", "target"]).current_dir(workspace).stderr(Stdio::inherit());
    // Removes the variables that `cargo run` sets. Build scripts would see a change, and run again.
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            cargo.env_remove(&name);
        }
    }
    // The workspace's `rust-toolchain.toml` chooses the compiler.
    output(cargo.env_remove("RUSTUP_TOOLCHAIN"))?;
    Ok(workspace.join("target/release/holdfast"))
}

/// Writes the source of a commit into a folder below `target`, and returns the folder.
fn export(commit: &str) -> Result<PathBuf, String> {
    let git = |words: &[&str]| output(Command::new("git").current_dir(WORKSPACE).args(words));
    let id = git(&["rev-parse", "--verify", "--end-of-options", &format!("{commit}^{{commit}}")])?;
    let folder = Path::new(WORKSPACE).join("target/earlier").join(id.trim());
    fs::create_dir_all(&folder).map_err(at(&folder))?;
    git(&["archive", &format!("--output={}/source.tar", folder.display()), id.trim()])?;
    output(Command::new("tar").args(["-xf", "source.tar"]).current_dir(&folder))?;
    Ok(folder)
}

/// Runs a command, which must succeed. Returns its standard output.
pub(crate) fn output(command: &mut Command) -> Result<String, String> {
    let words = [command.get_program()].into_iter().chain(command.get_args());
    let line = Vec::from_iter(words.map(|word| word.to_string_lossy())).join(" ");
    let output = command.stdin(Stdio::null()).output();
    let program = command.get_program().display();
    let output = output.map_err(|cause| format!("{program} does not start: {cause}"))?;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        false => {
            let complaint = String::from_utf8_lossy(&output.stderr);
            Err(format!("{line}: {}: {}", output.status, complaint.trim()))
        }
    }
}
