//! Finds the command that a command line means, and parses its flags.
//!
//! `table.rs` has ctl's commands, and `help.rs` the help texts. `util` and `test-cluster` have tables
//! of their own. Laws: 1. a word names a command exactly, or by a prefix that no other command of that
//! level has; 2. flags may stand before, between and after the words; 3. the global flags belong to
//! every command, and a group's shared flags to the commands of that group.
//!
//! Worked example: `--hex mem li -w json` is the command `member list` with `hex` true, `write-out`
//! json and no operand.

pub mod completion;
mod help;
mod table;

use holdfast_client::exit::Exit;
use holdfast_etcd_peer::steps::Program;
use holdfast_net::proto::etcdserverpb::downgrade_request::DowngradeAction;
use holdfast_settings::config::nearest;

use super::flags::{Flag, FlagError, Flags, Operands, first_word};
pub(crate) use help::unknown_topic;
pub use help::{options, page, usage};
use table::ROOT;
pub(crate) use table::watch_flags;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Get,
    Put,
    Del,
    /// Runs a transaction from the standard input.
    Txn,
    Watch,
    Compaction,
    LeaseGrant,
    LeaseRevoke,
    LeaseTimeToLive,
    LeaseList,
    LeaseKeepAlive,
    /// Asks each endpoint whether it can commit.
    EndpointHealth,
    EndpointStatus,
    EndpointHashKv,
    AlarmList,
    AlarmDisarm,
    Defrag,
    MoveLeader,
    SnapshotSave,
    CheckPerf,
    /// Tests how much memory data takes.
    CheckDatascale,
    Lock,
    /// Campaigns in an election, or observes it.
    Elect,
    MemberList,
    AuthEnable,
    AuthDisable,
    AuthStatus,
    UserAdd,
    UserDelete,
    UserGet,
    UserList,
    UserPasswd,
    UserGrantRole,
    UserRevokeRole,
    RoleAdd,
    RoleDelete,
    RoleGet,
    RoleList,
    RoleGrantPermission,
    RoleRevokePermission,
    MemberAdd,
    MemberRemove,
    MemberUpdate,
    MemberPromote,
    /// Copies keys to another cluster, and follows their changes.
    MakeMirror,
    /// Prepares the cluster for an older version, or stops that.
    Downgrade(DowngradeAction),
    Version,
    /// Reports that `help` was given an unknown command. A known one gives [`Parsed::Help`].
    Help,
    Completion,
    Options,
    /// Replaces a member that has lost its data.
    MemberReplace,
    /// `takeover status`, or a step towards a cluster in which all members run this program.
    Takeover(Option<Program>),
    Top,
    /// Serves the console on this machine.
    Console,
    History,
    Undo,
}

/// A command or a group of commands. `A` tells its tool what to do.
#[derive(Debug)]
pub struct Command<A: 'static = Action> {
    pub name: &'static str,
    /// An abbreviation that is valid although other names begin with it.
    alias: Option<&'static str>,
    /// The command's operands, for the help text.
    usage: &'static str,
    help: &'static str,
    /// Further paragraphs of the help text.
    details: &'static str,
    pub flags: &'static [Flag],
    /// Flags that all subcommands share.
    shared: &'static [Flag],
    pub(crate) below: &'static [Command<A>],
    /// `None` for a group of commands.
    pub(crate) action: Option<A>,
}

pub const fn leaf<A>(
    name: &'static str,
    usage: &'static str,
    help: &'static str,
    flags: &'static [Flag],
    action: A,
) -> Command<A> {
    let action = Some(action);
    Command { name, alias: None, usage, help, details: "", flags, shared: &[], below: &[], action }
}

pub(crate) const fn group<A>(
    name: &'static str,
    help: &'static str,
    shared: &'static [Flag],
    below: &'static [Command<A>],
) -> Command<A> {
    Command {
        name,
        alias: None,
        usage: "",
        help,
        details: "",
        flags: &[],
        shared,
        below,
        action: None,
    }
}

impl<A> Command<A> {
    pub const fn details(mut self, details: &'static str) -> Command<A> {
        self.details = details;
        self
    }

    pub(crate) const fn or(mut self, alias: &'static str) -> Command<A> {
        self.alias = Some(alias);
        self
    }
}

/// A command with the groups above it, from the root.
type Path<A> = Vec<&'static Command<A>>;

#[derive(Debug)]
pub struct Invocation {
    pub action: Action,
    pub flags: Flags,
    /// The flags that environment variables may set.
    pub inherited: Vec<&'static str>,
    pub operands: Operands,
}

#[derive(Debug)]
pub enum Parsed {
    Run(Invocation),
    Help(String),
}

pub fn parse(args: &[Vec<u8>]) -> Result<Parsed, Exit> {
    let (path, rest) = find(&ROOT, args)?;
    let command = path[path.len() - 1];
    let mut flags = Flags::new(known(&path));
    let operands = match flags.parse(&rest) {
        Ok(operands) => operands,
        Err(FlagError::Help) => return Ok(Parsed::Help(page(&path))),
        Err(FlagError::Bad(text)) => {
            return Err(Exit::with_usage(text, usage(&path)));
        }
    };
    let Some(action) = command.action else { return Ok(Parsed::Help(page(&path))) };
    let inherited = path.iter().flat_map(|above| above.shared).map(|flag| flag.name).collect();
    Ok(Parsed::Run(Invocation { action, flags, inherited, operands }))
}

pub(crate) fn is_command(word: &str) -> bool {
    ROOT.below.iter().any(|command| command.name == word)
}

pub(super) fn root_usage() -> String {
    usage(&[&ROOT])
}

/// Parses one operation of a transaction: `put`, `get` or `del`, with flags and operands, but
/// without global flags.
pub(crate) fn parse_op(words: &[Vec<u8>]) -> Option<(Action, Flags, Operands)> {
    let word = std::str::from_utf8(words.first()?).ok()?;
    let ops = ROOT
        .below
        .iter()
        .filter(|command| matches!(command.action, Some(Action::Get | Action::Put | Action::Del)));
    let command = pick(ops, word)?;
    let mut flags = Flags::new(command.flags.to_vec());
    let operands = flags.parse(&words[1..]).ok()?;
    Some((command.action?, flags, operands))
}

/// Returns the path of subcommands that `args` selects, from the root, and the other arguments.
pub(crate) fn find<A>(
    root: &'static Command<A>,
    args: &[Vec<u8>],
) -> Result<(Path<A>, Vec<Vec<u8>>), Exit> {
    let mut path = vec![root];
    let mut rest = args.to_vec();
    let mut help = None;
    loop {
        let here = path[path.len() - 1];
        let Some(at) = first_word(&known(&path), &rest) else { return Ok((path, rest)) };
        if here.below.is_empty() {
            return Ok((path, rest));
        }
        let word = String::from_utf8_lossy(&rest[at]).into_owned();
        match pick(here.below.iter(), &word) {
            Some(command) if command.name == "help" => {
                rest.remove(at);
                rest.insert(0, b"--help".to_vec());
                help = Some(command);
            }
            Some(command) => {
                rest.remove(at);
                path.push(command);
            }
            None if path.len() > 1 => return Ok((path, rest)),
            None if let Some(help) = help => {
                rest.retain(|arg| arg != b"--help");
                return Ok((vec![root, help], rest));
            }
            None => {
                let (tool, quoted) = (root.name, holdfast_settings::go_notation::quote(&word));
                let text = format!("unknown command {quoted} for \"{tool}\"");
                let meant = nearest(&word, here.below.iter().map(|command| command.name));
                let hint = meant.map(|meant| format!("\nDid you mean this?\n\t{meant}\n\n"));
                let hint = hint.unwrap_or_default();
                return Err(Exit::with_usage(
                    text,
                    format!("{hint}Run '{tool} --help' for usage."),
                ));
            }
        }
    }
}

/// The flags of the last command of a path.
pub(crate) fn known<A>(path: &[&Command<A>]) -> Vec<Flag> {
    path.iter().rev().flat_map(|it| it.flags.iter().chain(it.shared)).copied().collect()
}

fn pick<A>(
    mut commands: impl Iterator<Item = &'static Command<A>> + Clone,
    word: &str,
) -> Option<&'static Command<A>> {
    if let Some(exact) = commands.clone().find(|it| it.name == word || it.alias == Some(word)) {
        return Some(exact);
    }
    let found = commands.find(|command| command.name.starts_with(word))?;
    let other = commands.any(|command| command.name.starts_with(word));
    (!other && !word.is_empty()).then_some(found)
}

/// The program's name in messages, which is etcdctl's because scripts compare messages.
pub const NAME: &str = "etcdctl";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ctl::flags::Kind;

    fn all_flags<A>(command: &Command<A>) -> Vec<Flag> {
        let own = command.flags.iter().chain(command.shared).copied();
        own.chain(command.below.iter().flat_map(all_flags)).collect()
    }

    #[test]
    fn boolean_and_numeric_flags_accept_the_notations_of_go() {
        let proxies = [crate::proxy::tcp::FLAGS, crate::proxy::grpc::FLAGS].concat();
        for flag in [all_flags(&ROOT), all_flags(&crate::etcdutl::ROOT), proxies].concat() {
            let forms: &[(&str, &str)] = match flag.kind {
                Kind::Switch => {
                    &[("", "true"), ("=1", "true"), ("=T", "true"), ("=False", "false")]
                }
                Kind::Number | Kind::Count => &[("=0x10", "16"), ("=1_6", "16"), ("=020", "16")],
                Kind::Span => &[("=90s", "1m30s")],
                Kind::Decimal | Kind::Text | Kind::List => &[],
            };
            for (given, meant) in forms {
                let (mut flags, arg) = (Flags::new(vec![flag]), format!("--{}{given}", flag.name));
                flags.parse(&[arg.clone().into_bytes()]).expect(&arg);
                assert_eq!(flags.printed(flag.name), *meant, "{arg}");
            }
        }
    }
}
