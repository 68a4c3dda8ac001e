//! Selects the program that the binary runs: the server, one of etcd's two command-line tools, or a
//! proxy.
//!
//! Law: the name of a command-line tool never starts a server, whatever arguments follow.
//!
//! Worked example: links named `etcdctl`, `etcdctl-3.7` and `holdfast-ctl` start the client, as
//! `holdfast ctl` does. A link named `etcd` starts the server.

use std::ffi::{OsStr, OsString};
use std::path::Path;

use holdfast_settings::config::nearest;

use crate::ctl::commands::lock::guard;
use crate::proxy::command::Proxy;
use crate::{ctl, etcdutl};

/// A program and its arguments. The server reads the arguments of the process itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Program {
    Server,
    /// etcd's client, `etcdctl`.
    Ctl(Vec<OsString>),
    /// etcd's tool for files, `etcdutl`.
    Util(Vec<OsString>),
    Proxy(Proxy, Vec<OsString>),
    TestCluster(Vec<OsString>),
    /// The process that `ctl lock` puts between itself and its command.
    LockGuard,
}

/// Selects the program by the name of the file that was called, and by the arguments.
pub fn chosen(called: &OsStr, args: &[OsString]) -> Program {
    let name = OsStr::new(tool(called).unwrap_or_default());
    if let Some(args) = ctl::requested(name, args) {
        return Program::Ctl(args);
    }
    if name == etcdutl::NAME {
        return Program::Util(args.to_vec());
    }
    if let [help, topic, rest @ ..] = args
        && help == "help"
        && topic != "help"
    {
        return chosen(called, &[&[topic.clone(), help.clone()], rest].concat());
    }
    let first = args.first().and_then(|word| word.to_str());
    match first.and_then(Proxy::of) {
        Some(proxy) => Program::Proxy(proxy, args[1..].to_vec()),
        None if first == Some("util") => Program::Util(args[1..].to_vec()),
        None if first == Some("test-cluster") => Program::TestCluster(args[1..].to_vec()),
        None if first == Some(guard::ARGUMENT) => Program::LockGuard,
        None => Program::Server,
    }
}

/// What to type instead of a command that the server has refused. `None` if the arguments do not
/// begin with a command.
pub fn advice(args: &[OsString]) -> Option<String> {
    let (help, word) = match args {
        [help, topic, ..] if help == "help" => ("help ", topic),
        _ => ("", args.first()?),
    };
    let word = word.to_string_lossy();
    let commands = ["ctl", "util", "gateway", "grpc-proxy", "test-cluster", "help", "--version"];
    let meant = match nearest(word.trim_start_matches("etcd"), commands.into_iter()) {
        _ if word.starts_with('-') => return None,
        Some(command) => command.to_owned(),
        None if ctl::command_line::is_command(&word) => format!("ctl {word}"),
        None => return Some("Run 'holdfast help' for usage.".to_owned()),
    };
    Some(format!("Did you mean 'holdfast {help}{meant}'?"))
}

/// etcd's name for the tool that a file name stands for. The file name may contain more words, such
/// as a version.
fn tool(called: &OsStr) -> Option<&'static str> {
    let name = Path::new(called).file_name()?.to_str()?;
    name.split(['-', '_', '.']).find_map(|word| {
        let word = word.trim_end_matches(|end: char| end.is_ascii_digit());
        match word {
            _ if word.ends_with("ctl") => Some("etcdctl"),
            _ if word.ends_with("utl") || word.ends_with("util") => Some(etcdutl::NAME),
            _ => None,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn args(words: &[&str]) -> Vec<OsString> {
        words.iter().map(OsString::from).collect()
    }

    #[test]
    fn a_tool_s_name_never_starts_a_server() {
        for arguments in [&[][..], &["get", "a"], &["--name=m1"]] {
            let arguments = args(arguments);
            let (ctl, util) = (Program::Ctl(arguments.clone()), Program::Util(arguments.clone()));
            for name in
                ["etcdctl", "/usr/bin/etcdctl", "./etcdctl-v3.7.1", "etcdctl3", "holdfast-ctl"]
            {
                assert_eq!(chosen(name.as_ref(), &arguments), ctl, "{name}");
            }
            for name in ["etcdutl", "bin/etcdutl_3.7", "etcdutl.real", "holdfast-util"] {
                assert_eq!(chosen(name.as_ref(), &arguments), util, "{name}");
            }
        }
    }

    #[test]
    fn the_first_argument_selects_the_program_unless_the_file_name_is_a_tool() {
        for name in ["holdfast", "/opt/etcd", "etcd-v3.7.1", "holdfast.old", ""] {
            for (words, program) in [
                (&[][..], Program::Server),
                (&["--name", "ctl"], Program::Server),
                (&["ctl"], Program::Ctl(vec![])),
                (&["util", "-h"], Program::Util(args(&["-h"]))),
                (&["gateway", "start"], Program::Proxy(Proxy::Gateway, args(&["start"]))),
            ] {
                assert_eq!(chosen(name.as_ref(), &args(words)), program, "{name}");
            }
        }
    }
}
