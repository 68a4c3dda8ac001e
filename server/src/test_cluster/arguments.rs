//! The command line of `holdfast test-cluster`.
//!
//! Law: a flag that would have no effect is refused.
//!
//! Worked example: `--only pause --repeat 5 go test -count=1` gives `-count=1` to `go`.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use holdfast_cli::ctl::command_line::{Command, leaf};
use holdfast_cli::ctl::flags::{self, Flag, FlagError, Flags, first_word};
use holdfast_fault_relay::schedule::Kind;

pub(super) const LINE: Command<()> =
    leaf("holdfast test-cluster", "[-- <COMMAND>]", HELP, FLAGS, ());

const HELP: &str =
    "Runs a command against three members on free ports, and then removes their data.
Without a command, the cluster runs until ctrl-c.

The command finds the members' URLs, separated by commas, in ETCD_ENDPOINTS and ETCDCTL_ENDPOINTS.
Give etcdctl no --endpoints there: it refuses a flag whose variable is set.
The members have fixed settings, so a variable such as ETCD_AUTO_TLS is refused.
The exit code is that of the command, or 125 if the cluster has failed.

docs/TESTING.md describes the faults: lose_answer, delay_answers, cut_off, leave_half_open,
break_stream, compact_during_reconnect, pause, crash, freeze_member, isolate_member, kill_leader,
restart_member and restart_all.";

const FLAGS: &[Flag] = &[
    Flag::switch("faults", "Play all faults but crash"),
    Flag::list("only", "", "Play only these faults, such as pause,kill_leader"),
    Flag::switch(
        "crash",
        "Also kill the command and its children with SIGKILL now and then, and start it again. A long command ends only if it keeps its progress",
    ),
    Flag::of(
        "seed",
        flags::Kind::Decimal,
        "The seed that chooses the faults (default: a random one)",
    ),
    Flag::of(
        "repeat",
        flags::Kind::Decimal,
        "Run the command until it fails, at most this often. Each run has a new cluster and the next seed",
    ),
    Flag::switch(
        "tls",
        "Demand TLS with a client certificate. ETCDCTL_CACERT, ETCDCTL_CERT and ETCDCTL_KEY name the files",
    ),
    Flag::list(
        "user",
        "",
        "NAME:PASSWORD of a user who may read and write all keys. Turns authentication on. Repeat it for more users; only root may administer. With --tls, one NAME without a password is the certificate's user",
    ),
    Flag::text("snapshot", "", "Begin with the keys, leases and users of this snapshot file"),
];

pub(super) struct Arguments {
    pub faults: BTreeSet<Kind>,
    pub seed: Option<u64>,
    pub runs: u64,
    pub has_tls: bool,
    /// Names and passwords. The certificate's user has no password.
    pub users: Vec<(String, Option<String>)>,
    pub snapshot: Option<PathBuf>,
    pub command: Vec<OsString>,
}

pub(super) fn parse(args: Vec<OsString>) -> Result<Arguments, FlagError> {
    if args == ["help"] {
        return Err(FlagError::Help);
    }
    let mut args = Vec::from_iter(args.into_iter().map(OsString::into_vec));
    // The flags after the command's name are the command's.
    if let Some(at) = first_word(FLAGS, &args) {
        args.insert(at, b"--".to_vec());
    }
    let mut flags = Flags::new(FLAGS.to_vec());
    let command = Vec::from_iter(flags.parse(&args)?.all.into_iter().map(OsString::from_vec));
    Arguments::of(&flags, command).map_err(FlagError::Bad)
}

impl Arguments {
    fn of(flags: &Flags, command: Vec<OsString>) -> Result<Arguments, String> {
        let mut faults: BTreeSet<Kind> =
            flags.list("only").iter().map(|name| fault(name)).collect::<Result<_, _>>()?;
        if flags.switch("faults") && faults.is_empty() {
            faults.extend(Kind::ALL.into_iter().filter(|kind| *kind != Kind::Crash));
        }
        let (seed, runs) = (flags.decimal("seed")?, flags.decimal("repeat")?);
        if faults.is_empty() && (flags.switch("crash") || seed.is_some()) {
            return Err("--crash and --seed need --faults or --only".into());
        }
        faults.extend(flags.switch("crash").then_some(Kind::Crash));
        if command.is_empty() && (faults.contains(&Kind::Crash) || runs.is_some()) {
            return Err("crashes and --repeat need a <COMMAND>".into());
        }
        if runs == Some(0) {
            return Err("--repeat needs a number of runs above 0".into());
        }
        // An unset variable of a script must not turn a flag off.
        let is_blank =
            |name: &&str| flags.changed(name) && ["", "[]"].contains(&&*flags.printed(name));
        if let Some(name) = ["only", "user", "snapshot"].into_iter().find(is_blank) {
            return Err(format!("--{name} is empty: give it a value, or leave it out"));
        }
        let users: Vec<_> =
            flags.list("user").iter().map(|it| user(it)).collect::<Option<_>>().ok_or(USER)?;
        let has_tls = flags.switch("tls");
        if users.iter().filter(|(_, password)| password.is_none()).count() > usize::from(has_tls) {
            return Err(USER.into());
        }
        Ok(Arguments {
            faults,
            seed,
            runs: runs.unwrap_or(1),
            has_tls,
            users,
            snapshot: flags.path("snapshot").map(Path::to_owned),
            command,
        })
    }
}

fn fault(name: &str) -> Result<Kind, String> {
    Kind::ALL.into_iter().find(|kind| kind.name() == name.trim().replace('-', "_")).ok_or_else(
        || {
            format!(
                "--only: {name:?} is no fault: choose among {}",
                Kind::ALL.map(Kind::name).join(", ")
            )
        },
    )
}

const USER: &str = "--user takes NAME:PASSWORD, without a comma in either. With --tls, one user may be only a NAME";

fn user(text: &str) -> Option<(String, Option<String>)> {
    let (name, password) =
        text.split_once(':').map_or((text, None), |(name, rest)| (name, Some(rest)));
    (!name.is_empty() && password != Some("")).then(|| (name.into(), password.map(Into::into)))
}
