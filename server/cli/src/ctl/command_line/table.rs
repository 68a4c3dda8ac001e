//! The table of all commands, with their flags.
//!
//! `command_line.rs` parses command lines with it. Names, flags and defaults are etcdctl's.
//!
//! Worked example: `endpoint` has the shared flag `--cluster` and three commands; `status` has no
//! flag of its own.

use holdfast_etcd_peer::steps::Program;
use holdfast_net::proto::etcdserverpb::downgrade_request::DowngradeAction;

use super::{Action, Command, NAME, group, leaf};
use crate::ctl::flags::{Flag, Flags, Kind};
use crate::ctl::past;

/// The flags that a line of input may have in an interactive watch.
pub(crate) fn watch_flags() -> Flags {
    Flags::new(WATCH_FLAGS.to_vec())
}

/// The top-level commands, grouped by purpose for the main help text.
pub(crate) const SECTIONS: [(&str, &[&str]); 5] = [
    (
        "Key-value commands",
        &["compaction", "del", "get", "history", "lease", "put", "txn", "undo", "watch"],
    ),
    (
        "Cluster maintenance commands",
        &[
            "alarm",
            "console",
            "defrag",
            "downgrade",
            "endpoint",
            "member",
            "move-leader",
            "snapshot",
            "takeover",
            "top",
        ],
    ),
    ("Concurrency commands", &["elect", "lock"]),
    ("Authentication commands", &["auth", "role", "user"]),
    ("Utility commands", &["check", "completion", "help", "make-mirror", "options", "version"]),
];

const NONE: &[Flag] = &[];

pub(super) const ROOT: Command =
    group(NAME, "Reads, writes and watches keys, and looks after a cluster.", GLOBAL, COMMANDS);

const COMMANDS: &[Command] = &[
    group("alarm", "Shows and clears alarms", NONE, ALARM),
    group("check", "Judges a cluster by a load of puts", NONE, CHECK),
    leaf(
        "compaction",
        "[options] <revision>",
        "Drops history",
        COMPACTION_FLAGS,
        Action::Compaction,
    ),
    leaf("del", "[options] <key> [range_end]", "Deletes a key or a range", DEL_FLAGS, Action::Del),
    group("auth", "Switches authentication on and off", NONE, AUTH),
    leaf(
        "completion",
        "[bash|zsh|fish|powershell]",
        "Writes a script with which a shell completes commands and flags",
        NONE,
        Action::Completion,
    )
    .details(COMPLETION),
    leaf(
        "console",
        "[options]",
        "Shows members, keys and load in a browser",
        CONSOLE_FLAGS,
        Action::Console,
    )
    .details(CONSOLE),
    leaf("defrag", "", "Gives back space", CLUSTER_FLAGS, Action::Defrag),
    group("downgrade", "Prepares a cluster for an older version", NONE, DOWNGRADE),
    leaf(
        "elect",
        "<election-name> [proposal]",
        "Campaigns and leads, or observes with -l",
        ELECT_FLAGS,
        Action::Elect,
    ),
    group("endpoint", "Asks single endpoints", CLUSTER_FLAGS, ENDPOINT),
    leaf("get", "[options] <key> [range_end]", "Reads a key or a range", GET_FLAGS, Action::Get),
    leaf("help", "[command]", "Shows the page of a command", NONE, Action::Help).or("h"),
    past::HISTORY,
    group("lease", "Makes, renews and ends leases", NONE, LEASE),
    leaf(
        "lock",
        "<lockname> [exec-command arg1 arg2 ...]",
        "Takes a lock and holds it until a signal or the end of the command",
        LOCK_FLAGS,
        Action::Lock,
    ),
    leaf(
        "make-mirror",
        "[options] <destination>",
        "Copies keys to another cluster, and follows their changes",
        MIRROR_FLAGS,
        Action::MakeMirror,
    )
    .details(MIRROR),
    group("member", "Looks after the members", NONE, MEMBER),
    leaf("move-leader", "<name or id>", "Hands leadership over", NONE, Action::MoveLeader),
    group("role", "Makes roles, and says what they may do", NONE, ROLE),
    group("user", "Makes users, and grants them roles", NONE, USER).or("u"),
    past::UNDO,
    leaf("options", "", "Lists the options of every command", NONE, Action::Options),
    leaf(
        "put",
        "[options] <key> <value>",
        "Writes a key; without a value reads it from the standard input",
        PUT_FLAGS,
        Action::Put,
    )
    .details(PUT),
    group("snapshot", "Saves a member's data", NONE, SNAPSHOT),
    group("takeover", "Moves a running cluster of etcd to Holdfast", NONE, TAKEOVER),
    leaf(
        "top",
        "[options]",
        "Shows which clients and prefixes cause the load",
        TOP_FLAGS,
        Action::Top,
    ),
    leaf(
        "txn",
        "[options]",
        "Runs conditions and operations of the standard input as one transaction",
        TXN_FLAGS,
        Action::Txn,
    )
    .details(TXN),
    leaf("version", "", "Shows the version", NONE, Action::Version),
    leaf(
        "watch",
        "[options] [key or prefix] [range_end] [--] [exec-command arg1 arg2 ...]",
        "Shows changes as they happen",
        WATCH_FLAGS,
        Action::Watch,
    )
    .details(WATCH),
];

const CONSOLE_FLAGS: &[Flag] = &[Flag::number("port", "the port on 127.0.0.1; 0 takes a free one")];

const CONSOLE: &str = "\
The command prints an address on 127.0.0.1, and serves the console there until ctrl-c. It asks the first endpoint that
answers, with the certificates and the user of its flags. The browser needs no certificate, and the members need no flag.
The console only reads. Its address contains a random token, so keep the address secret. From another machine, forward
the port, for example with ssh -L. etcdctl does not have this command.";

const TOP_FLAGS: &[Flag] = &[
    Flag::switch("cluster", "ask all members, also for JSON; false asks only the endpoints"),
    Flag::switch("once", "print once, also on a terminal"),
    Flag::number("limit", "the most rows of each table"),
];

const COMPLETION: &str = "\
In bash, this makes the tab key complete commands until the shell ends:

  source <(etcdctl completion bash)

To have it in every shell, write the script where the shell looks for it:

  etcdctl completion bash > /etc/bash_completion.d/etcdctl
  etcdctl completion zsh > \"${fpath[1]}/_etcdctl\"
  etcdctl completion fish > ~/.config/fish/completions/etcdctl.fish
  etcdctl completion powershell >> $PROFILE";

const MIRROR: &str = "\
It first copies all keys, then each change as it happens, until it is stopped. Every 30 seconds it prints how many
keys it has written. When a connection is lost it goes on where it was. If the source was compacted meanwhile it
copies all keys again, and deletes those that are gone. With --rev it cannot know which are gone, and ends.

The destination is one endpoint, or several with commas between them. These are not copied: leases, revisions, and
keys that were deleted before the start.";

const REPLACE: &str = "\
It removes the member, and adds a learner with the same peer URLs. Start that member with an empty data directory and
the printed flags. The command waits until the member has caught up, and gives it a vote. It refuses if the old member
still runs, if no majority of the voters answers, or if another member is a learner.

After an interruption, run it again. It needs --peer-urls only if it was interrupted right after the removal, or if
the member moves to other URLs. With both --name and --peer-urls, the id may be one that was removed: the command
then replaces the member that has these URLs, or adds one. etcdctl does not have this command.";

const PUT: &str = "\
A value that begins with a dash needs two dashes before it: put <key> -- <value>";

const TXN: &str = "\
The input has three blocks, each of which ends with an empty line: the conditions, what to do if all of them hold,
and what to do otherwise. A condition compares the value, version, create revision, modification revision or lease
of a key. For example:

  mod(\"a\") > \"0\"

  put a changed

  put a new
  put b new

The conditions are val, ver, c (or create), mod and lease, with =, !=, < or >. The operations are put, get and del
with their flags.";

const WATCH: &str = "\
A command behind -- is run for each change. It finds the change in the variables ETCD_WATCH_REVISION,
ETCD_WATCH_EVENT_TYPE, ETCD_WATCH_KEY and ETCD_WATCH_VALUE. The key may also be given by ETCDCTL_WATCH_KEY, and the end
of the range by ETCDCTL_WATCH_RANGE_END.";

const MIRROR_FLAGS: &[Flag] = &[
    Flag::text("prefix", "", "copy only keys that start with this"),
    Flag::number("rev", "copy only changes from this revision on"),
    Flag::of("max-txn-ops", Kind::Count, "how many keys one transaction may write (0: any number)")
        .by_default("128"),
    Flag::text("dest-prefix", "", "write this in place of the prefix"),
    Flag::switch("no-dest-prefix", "leave the prefix out"),
    Flag::text("dest-cert", "", "certificate to show to the destination"),
    Flag::text("dest-key", "", "key of that certificate"),
    Flag::text("dest-cacert", "", "who may have signed the destination's certificate"),
    Flag::switch("dest-insecure-transport", "talk to the destination without TLS")
        .by_default("true"),
    Flag::text("dest-user", "", "name[:password] to authenticate with there"),
    Flag::text("dest-password", "", "password of that user"),
];

const DOWNGRADE: &[Command] = &[
    leaf("cancel", "", "Stops a downgrade", NONE, Action::Downgrade(DowngradeAction::Cancel)),
    leaf(
        "enable",
        "<TARGET_VERSION>",
        "Begins a downgrade",
        NONE,
        Action::Downgrade(DowngradeAction::Enable),
    ),
    leaf(
        "validate",
        "<TARGET_VERSION>",
        "Tells whether the cluster could be downgraded",
        NONE,
        Action::Downgrade(DowngradeAction::Validate),
    ),
];

const ALARM: &[Command] = &[
    leaf("disarm", "", "Clears all alarms", NONE, Action::AlarmDisarm),
    leaf("list", "", "Shows all alarms", NONE, Action::AlarmList),
];

const SNAPSHOT: &[Command] =
    &[leaf("save", "<filename>", "Saves a snapshot to a file", SAVE_FLAGS, Action::SnapshotSave)];

const SAVE_FLAGS: &[Flag] =
    &[Flag::switch("stdout", "write to the standard output, not to a file")];

const CHECK: &[Command] = &[
    leaf(
        "datascale",
        "[options]",
        "Tells what data takes in the first endpoint's memory",
        DATASCALE_FLAGS,
        Action::CheckDatascale,
    ),
    leaf("perf", "[options]", "Tells whether the cluster is fast", PERF_FLAGS, Action::CheckPerf),
];

const LOAD: Flag = Flag::text("load", "s", "s(mall), m(edium), l(arge) or xl (xLarge)");
const AUTO_COMPACT: Flag = Flag::switch("auto-compact", "drop the history of it in the end");
const AUTO_DEFRAG: Flag = Flag::switch("auto-defrag", "give back its space in the end");

const PERF_FLAGS: &[Flag] = &[
    LOAD,
    Flag::text("prefix", "/etcdctl-check-perf/", "where keys are written"),
    AUTO_COMPACT,
    AUTO_DEFRAG,
];

const DATASCALE_FLAGS: &[Flag] = &[
    LOAD,
    Flag::text("prefix", "/etcdctl-check-datascale/", "where keys are written"),
    AUTO_COMPACT,
    AUTO_DEFRAG,
];

const ELECT_FLAGS: &[Flag] = &[Flag::switch("listen", "show who leads, and every change").or('l')];

const LOCK_FLAGS: &[Flag] =
    &[Flag::number("ttl", "seconds that the lock outlives its holder").by_default("10")];

const HASH_FLAGS: &[Flag] = &[Flag::number("rev", "hash up to this revision (0: the newest)")];

const ENDPOINT: &[Command] = &[
    leaf(
        "hashkv",
        "",
        "Shows the hash of each endpoint's keys",
        HASH_FLAGS,
        Action::EndpointHashKv,
    ),
    leaf("health", "", "Tells whether each endpoint can commit", NONE, Action::EndpointHealth),
    leaf("status", "", "Shows what each endpoint says of itself", NONE, Action::EndpointStatus),
];

const LEASE: &[Command] = &[
    leaf("grant", "<ttl>", "Makes a lease", NONE, Action::LeaseGrant),
    leaf(
        "keep-alive",
        "[options] <leaseID>",
        "Renews a lease",
        KEEP_ALIVE_FLAGS,
        Action::LeaseKeepAlive,
    ),
    leaf("list", "", "Shows all leases", NONE, Action::LeaseList),
    leaf("revoke", "<leaseID>", "Ends a lease and deletes its keys", NONE, Action::LeaseRevoke),
    leaf("timetolive", "<leaseID> [options]", "Shows a lease", TTL_FLAGS, Action::LeaseTimeToLive),
];

const TAKEOVER: &[Command] = &[
    leaf(
        "back",
        "[options]",
        "Does one step back to etcd",
        STEP_FLAGS,
        Action::Takeover(Some(Program::Etcd)),
    )
    .details(STEPS),
    leaf(
        "next",
        "[options]",
        "Does the next step towards Holdfast",
        NEXT_FLAGS,
        Action::Takeover(Some(Program::Holdfast)),
    )
    .details(STEPS),
    leaf(
        "status",
        "[options]",
        "Shows the members of both kinds, their comparisons, and the next step",
        WAIT_FLAGS,
        Action::Takeover(None),
    )
    .details(WAIT),
];

const WAIT_FLAGS: &[Flag] = &[
    Flag::span(
        "wait",
        "",
        "Waits until the next step is possible, and asks no more after this time, such as 10m",
    ),
    Flag::switch("back", "Lets --wait wait for the step back to etcd"),
];

const WAIT: &str = "\
The exit code is 9 if no step has become possible within --wait. It is 1 if a member differs from etcd, unless --back is
given. A comparison can name keys and permissions. So with authentication, the command needs the role root.";

const NEXT_FLAGS: &[Flag] = &[
    Flag::switch("confirm-switch", "Allows the last step, after which no etcd can join"),
    Flag::switch("dry-run", "Tells the step, and changes nothing"),
    Flag::text("member", "", "Name or id of the member to remove, or to give the leadership"),
    Flag::text("name", "", "Name of a new member"),
    Flag::text("peer-urls", "", "Peer URLs of a new member, with commas between"),
    Flag::text("client-urls", "", "Client URLs of a new member, with commas between"),
];

const STEP_FLAGS: &[Flag] = NEXT_FLAGS.split_at(1).1;

const STEPS: &str = "\
A step adds a learner, promotes it, removes a member, or moves the leadership. The command checks all members at their
client URLs before and after the step. It prints the command that starts a new learner. The members show which steps are
done, so an interrupted command loses nothing. With authentication, it needs the role root. docs/MIGRATION.md has the whole
way. etcdctl does not have this command.";

const MEMBER: &[Command] = &[
    leaf("add", "<memberName> [options]", "Adds a member", MEMBER_ADD_FLAGS, Action::MemberAdd),
    leaf("list", "", "Shows the members", MEMBER_LIST_FLAGS, Action::MemberList),
    leaf("promote", "<name or id>", "Gives a learner its vote", NONE, Action::MemberPromote),
    leaf("remove", "<name or id>", "Removes a member", NONE, Action::MemberRemove),
    leaf(
        "replace",
        "<name or id> [options]",
        "Replaces a member that has lost its data",
        MEMBER_REPLACE_FLAGS,
        Action::MemberReplace,
    )
    .details(REPLACE),
    leaf(
        "update",
        "<name or id> [options]",
        "Gives a member other peer URLs",
        MEMBER_UPDATE_FLAGS,
        Action::MemberUpdate,
    ),
];

const AUTH: &[Command] = &[
    leaf("disable", "", "Switches authentication off", NONE, Action::AuthDisable),
    leaf("enable", "", "Switches authentication on", NONE, Action::AuthEnable),
    leaf("status", "", "Tells whether it is on", NONE, Action::AuthStatus),
];

const USER: &[Command] = &[
    leaf(
        "add",
        "<user name or user:password> [options]",
        "Makes a user",
        USER_ADD_FLAGS,
        Action::UserAdd,
    ),
    leaf("delete", "<user name>", "Removes a user", NONE, Action::UserDelete),
    leaf("get", "<user name> [options]", "Shows a user's roles", USER_GET_FLAGS, Action::UserGet),
    leaf(
        "grant-role",
        "<user name> <role name>",
        "Gives a user a role",
        NONE,
        Action::UserGrantRole,
    ),
    leaf("list", "", "Shows all users", NONE, Action::UserList),
    leaf(
        "passwd",
        "<user name> [options]",
        "Changes a user's password",
        PASSWD_FLAGS,
        Action::UserPasswd,
    ),
    leaf(
        "revoke-role",
        "<user name> <role name>",
        "Takes a role from a user",
        NONE,
        Action::UserRevokeRole,
    ),
];

const ROLE: &[Command] = &[
    leaf("add", "<role name>", "Makes a role", NONE, Action::RoleAdd),
    leaf("delete", "<role name>", "Removes a role", NONE, Action::RoleDelete),
    leaf("get", "<role name>", "Shows what a role may do", NONE, Action::RoleGet),
    leaf(
        "grant-permission",
        "[options] <role name> <permission type> <key> [endkey]",
        "Lets a role read or write keys",
        PERMISSION_FLAGS,
        Action::RoleGrantPermission,
    ),
    leaf("list", "", "Shows all roles", NONE, Action::RoleList),
    leaf(
        "revoke-permission",
        "<role name> <key> [endkey]",
        "Takes keys from a role",
        PERMISSION_FLAGS,
        Action::RoleRevokePermission,
    ),
];

const INTERACTIVE: Flag = Flag::switch(
    "interactive",
    "ask for the password on the terminal instead of the standard input",
)
.by_default("true");

const USER_ADD_FLAGS: &[Flag] = &[
    INTERACTIVE,
    Flag::text("new-user-password", "", "the password"),
    Flag::switch("no-password", "a user that only a certificate can identify"),
];

const PASSWD_FLAGS: &[Flag] = &[INTERACTIVE];

const USER_GET_FLAGS: &[Flag] = &[Flag::switch("detail", "show what each role may do")];

const PERMISSION_FLAGS: &[Flag] = &[
    Flag::switch("prefix", "all keys that start with the key"),
    Flag::switch("from-key", "all keys from the key on"),
];

const GET_FLAGS: &[Flag] = &[
    Flag::text("consistency", "l", "l: linearizable, s: serializable"),
    Flag::text("order", "", "ASCEND or DESCEND"),
    Flag::text("sort-by", "", "CREATE, KEY, MODIFY, VALUE or VERSION"),
    Flag::number("limit", "at most so many keys"),
    Flag::switch("prefix", "all keys that start with the key"),
    Flag::switch("from-key", "all keys from the key on"),
    Flag::number("rev", "read at this revision"),
    Flag::switch("keys-only", "leave the values out"),
    Flag::switch("count-only", "answer only how many there are"),
    Flag::switch("print-value-only", "print only values, with --write-out=simple"),
    Flag::number("min-create-rev", "created at or after this revision"),
    Flag::number("max-create-rev", "created at or before this revision"),
    Flag::number("min-mod-rev", "last written at or after this revision"),
    Flag::number("max-mod-rev", "last written at or before this revision"),
    Flag::switch("stream", "take the answer in pieces, by RangeStream"),
    Flag::switch("decode", "print Kubernetes objects as YAML, with --write-out=simple"),
    Flag::switch("show-secrets", "print the values of Secrets, with --decode"),
];

const PUT_FLAGS: &[Flag] = &[
    Flag::text("lease", "0", "lease to attach the key to, in hexadecimal"),
    Flag::switch("prev-kv", "answer what was there before"),
    Flag::switch("ignore-value", "keep the value that is there"),
    Flag::switch("ignore-lease", "keep the lease that is there"),
];

const DEL_FLAGS: &[Flag] = &[
    Flag::switch("prefix", "all keys that start with the key"),
    Flag::switch("prev-kv", "answer what was there before"),
    Flag::switch("from-key", "all keys from the key on"),
    Flag::switch("range", "two operands are a range: do not wait before deleting it"),
];

const TXN_FLAGS: &[Flag] = &[Flag::switch("interactive", "say what is read next").or('i')];

const WATCH_FLAGS: &[Flag] = &[
    Flag::switch("interactive", "read watch and progress commands from the standard input").or('i'),
    Flag::switch("prefix", "all keys that start with the key"),
    Flag::number("rev", "start at this revision"),
    Flag::switch("prev-kv", "show what was there before each change"),
    Flag::switch("progress-notify", "show the server's progress from time to time"),
];

const COMPACTION_FLAGS: &[Flag] = &[Flag::switch("physical", "wait until the space is free")];

const PEER_URLS: Flag = Flag::text("peer-urls", "", "comma-separated peer URLs of the member");

const MEMBER_ADD_FLAGS: &[Flag] = &[PEER_URLS, Flag::switch("learner", "without a vote at first")];

const MEMBER_UPDATE_FLAGS: &[Flag] = &[PEER_URLS];

const MEMBER_REPLACE_FLAGS: &[Flag] =
    &[Flag::text("name", "", "name of the new member, instead of the old one's"), PEER_URLS];

const CLUSTER_FLAGS: &[Flag] = &[Flag::switch("cluster", "ask every member of the cluster")];

const KEEP_ALIVE_FLAGS: &[Flag] = &[Flag::switch("once", "renew once and end")];

const TTL_FLAGS: &[Flag] = &[Flag::switch("keys", "show the attached keys")];

const MEMBER_LIST_FLAGS: &[Flag] =
    &[Flag::text("consistency", "l", "l: linearizable, s: serializable")];

pub(crate) const GLOBAL: &[Flag] = &[
    Flag::list("endpoints", "127.0.0.1:2379", "servers to talk to"),
    Flag::switch("debug", "print the options in use"),
    Flag::text("write-out", "simple", "output format: fields, json, protobuf, simple or table")
        .or('w'),
    Flag::switch("hex", "print bytes, and member ids in json, in hexadecimal"),
    Flag::span("dial-timeout", "2s", "limit of an attempt to connect, if above 20s; 0 for none"),
    Flag::span("command-timeout", "5s", "how long a command may take; watch has no end"),
    Flag::span("keepalive-time", "2s", "how often to ask whether the connection lives"),
    Flag::span("keepalive-timeout", "6s", "how long to wait for the answer"),
    Flag::number("max-request-bytes", "largest request to send (0: 2 MiB)"),
    Flag::number("max-recv-bytes", "largest answer to take (0: 2 GiB)"),
    Flag::switch("insecure-transport", "talk without TLS").by_default("true"),
    Flag::switch("insecure-discovery", "accept endpoints without TLS from DNS").by_default("true"),
    Flag::switch("insecure-skip-tls-verify", "do not check the server's certificate"),
    Flag::text("cert", "", "certificate to show to the server"),
    Flag::text("key", "", "key of that certificate"),
    Flag::text("cacert", "", "who may have signed the server's certificate"),
    Flag::text("auth-jwt-token", "", "token to authenticate with"),
    Flag::text("user", "", "name[:password] to authenticate with"),
    Flag::text("password", "", "password of the user"),
    Flag::text("discovery-srv", "", "domain whose SRV records name the endpoints").or('d'),
    Flag::text("discovery-srv-name", "", "service name in those records"),
];
