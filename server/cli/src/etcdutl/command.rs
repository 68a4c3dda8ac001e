//! The table of etcdutl's commands and flags.

use super::line::Line;
use super::{Failure, NAME, archive, damage, hash, pod, restore, status, storage};
use crate::ctl::command_line::{self, group, leaf};
use crate::ctl::flags::{Flag, Kind};

/// A command's function returns the text for the standard output.
type Command = command_line::Command<fn(&Line) -> Result<String, Failure>>;

/// The aliases keep the abbreviations working that etcdutl has.
pub(crate) const ROOT: Command = group(
    NAME,
    "Commands for which no server needs to run",
    GLOBAL,
    &[
        CHECK.details(CHECK_CODES),
        COMPLETION.or("c"),
        leaf(
            "defrag",
            "",
            "Does nothing: a running member gives back space by itself",
            &[DATA_DIR],
            storage::defrag,
        ),
        leaf(
            "hashkv",
            "<filename>",
            "Shows the hash of the keys in a snapshot, or in the data directory of a stopped Holdfast",
            &[Flag::number("rev", "The last revision to include; 0 for all")],
            hash::run,
        ),
        HELP,
        leaf(
            "migrate",
            "",
            "Checks that a data directory can be used by a version",
            MIGRATE,
            storage::migrate,
        ),
        group(
            "pod",
            "The tasks of the Helm chart's pods. Unlike the other commands, they talk to running members",
            &[],
            POD,
        ),
        SALVAGE.details(SALVAGE_CODES),
        SNAPSHOT.or("s"),
        leaf(
            "version",
            "",
            "Shows the version of etcdutl that this stands for",
            &[],
            super::version,
        ),
    ],
);

const CHECK: Command = leaf(
    "check",
    "<data-dir>",
    "Verifies all files of a stopped Holdfast, and says what to do about damage. Changes no file",
    &[],
    damage::check,
);

const COMPLETION: Command = leaf(
    "completion",
    "[bash|zsh|fish|powershell]",
    "Writes a script with which a shell completes commands",
    &[],
    super::script,
);

const HELP: Command = leaf("help", "[command]", "Shows the page of a command", &[], super::help);

const SALVAGE: Command = leaf(
    "salvage",
    "<data-dir>",
    "Writes a snapshot of all that can be read from a damaged Holdfast, and lists what is lost. Changes no file",
    SALVAGE_FLAGS,
    damage::salvage,
);

const SNAPSHOT: Command = group(
    "snapshot",
    "Looks at snapshots, and restores them",
    &[],
    &[
        HELP,
        leaf(
            "list",
            "",
            "Shows which moments an archive can restore",
            &[FROM, KEYS],
            archive::list,
        ),
        leaf(
            "restore",
            "<filename>",
            "Makes the data directory of a new member from a snapshot, an archive, or the data directory of a stopped etcd or Holdfast",
            RESTORE,
            restore::run,
        ),
        leaf(
            "status",
            "<filename>",
            "Shows hash, revision, number of keys and size of a snapshot, or of the data directory of a stopped Holdfast",
            &[],
            status::run,
        ),
        leaf(
            "verify",
            "",
            "Checks an archive by restoring it into a temporary directory. No server is needed",
            VERIFY,
            archive::verify,
        ),
    ],
);

const POD: &[Command] = &[
    HELP,
    leaf(
        "restore",
        "-- <the member's flags>",
        "Restores a backup for the first member of --initial-cluster, if no member has data. The member's variables ETCD_* count, too",
        POD_RESTORE,
        pod::restore,
    ),
    leaf(
        "scale",
        "",
        "Adds and removes members, one at a time, until the cluster has the wanted ones. The variables ETCDCTL_* give the endpoints, certificates and user",
        POD_SCALE,
        pod::scale,
    ),
    leaf(
        "upload",
        "",
        "Passes the snapshot on the standard input to a waiting `pod restore --upload`",
        &[],
        pod::upload,
    ),
];

const CHECK_CODES: &str = "Exit codes:
  0  no damage
  1  the files could not be checked
  2  damage, but the member starts with all its data
  3  the member lacks data, or refuses to start";

const SALVAGE_CODES: &str = "Exit codes:
  0  the snapshot has everything
  1  no snapshot was written, or the report could not be printed
  3  the snapshot was written, and something is lost";

const GLOBAL: &[Flag] = &[
    Flag::text("write-out", "simple", "The form of the output: fields, json, simple or table")
        .or('w'),
    Flag::span(
        "timeout",
        "",
        "Has no effect: no command waits for a data directory that is in use",
    ),
];

const DATA_DIR: Flag =
    Flag::text("data-dir", "", "The data directory of a member that does not run");
const FROM: Flag = Flag::text("from", "", "The archive: the URL of the members' --archive-url");
const KEYS: Flag =
    Flag::text("archive-keys", "", "The file with the secret key, if the archive is encrypted");
const TO_REVISION: Flag = Flag::of(
    "to-revision",
    Kind::Decimal,
    "Restores the state right after this revision (default: the newest)",
);
const TO_TIME: Flag =
    Flag::text("to-time", "", "Restores the state at this time, such as 2026-12-24T08:00:00Z");
const TIMELINE: Flag = Flag::of(
    "timeline",
    Kind::Decimal,
    "Restores this timeline of the archive (default: the newest one with the wanted moment, unless two clusters wrote at the same time)",
);

const MIGRATE: &[Flag] = &[
    DATA_DIR,
    Flag::text("target-version", "", "A version from 3.5 on, such as 3.6"),
    Flag::switch("force", "Has no effect: there is nothing that could fail"),
];

const SALVAGE_FLAGS: &[Flag] = &[
    Flag::text("output", "salvaged.db", "The snapshot, a new file outside of the data directory")
        .or('o'),
    Flag::switch(
        "keep-doubtful",
        "Also keeps the keys whose last readable value may be outdated or deleted. They are still listed",
    ),
    Flag::switch("without-auth", "Writes the snapshot even if the damage turns authentication off"),
];

const VERIFY: &[Flag] = &[
    FROM,
    KEYS,
    Flag::switch(
        "all",
        "Checks the whole archive, not only the part since the last snapshot but one",
    ),
    Flag::text(
        "work-dir",
        "",
        "A directory with room for three copies of the data (default: that for temporary files)",
    ),
];

const RESTORE: &[Flag] = &[
    FROM,
    KEYS,
    TO_REVISION,
    TO_TIME,
    TIMELINE,
    Flag::text("data-dir", "", "The new data directory (default: NAME.etcd)"),
    Flag::text("wal-dir", "", "A directory of its own for the log"),
    Flag::text(
        "initial-cluster",
        "default=http://localhost:2380",
        "The members of the new cluster",
    ),
    Flag::text(
        "initial-cluster-token",
        "etcd-cluster",
        "Tells clusters apart that begin with the same members",
    ),
    Flag::text(
        "initial-advertise-peer-urls",
        "http://localhost:2380",
        "Where the other members reach this one",
    ),
    Flag::text("name", "default", "The name of this member"),
    Flag::switch(
        "skip-hash-check",
        "Takes a file without a checksum, such as a copy of member/snap/db, the checkpoint of a Holdfast whose log is damaged, or an archive that mixes two histories",
    ),
    Flag::text("initial-memory-map-size", "", "Has no effect: files are not mapped into memory"),
    Flag::of(
        "bump-revision",
        Kind::Count,
        "Adds this number to the revision, and needs --mark-compacted; 0 keeps the revision (default: the cluster goes on above every revision that clients may have seen)",
    ),
    Flag::switch("mark-compacted", "Compacts the store at the raised revision"),
];

const POD_RESTORE: &[Flag] = &[
    FROM,
    KEYS,
    TO_REVISION,
    TO_TIME,
    TIMELINE,
    Flag::text(
        "installing",
        "",
        "Whether the cluster is being installed. With false, nothing is restored",
    ),
    Flag::text("snapshot", "", "A snapshot file of etcd or Holdfast"),
    Flag::switch("upload", "Waits for a snapshot from `pod upload`"),
    Flag::of(
        "bump-revision",
        Kind::Count,
        "Raises the revision by this number, and marks all earlier ones as compacted; 0 keeps the revision",
    ),
];

const POD_SCALE: &[Flag] = &[
    Flag::of(
        "peer-urls",
        Kind::List,
        "The peer URL of each wanted member. All other members are removed",
    ),
    Flag::text("only", "", "Does only one half of the work: add or remove"),
    Flag::switch(
        "before-restart",
        "Also waits until all voters but the last are healthy. A rolling update restarts the last one first",
    ),
    Flag::switch(
        "enable-auth",
        "First enables authentication if it is off, and gives root the password in ETCDCTL_PASSWORD",
    ),
    Flag::span("give-up-after", "4m", "The time limit of the whole command"),
];
