//! What `--help` and `--version` print.

mod groups;

use std::fmt::Write;

use holdfast_net::wire::SERVER_VERSION;

use super::flags::{FLAGS, Support};

/// The commit of this build, if the variable `HOLDFAST_GIT_SHA` was set when it was built.
pub(crate) const GIT_SHA: &str = match option_env!("HOLDFAST_GIT_SHA") {
    Some(sha) => sha,
    None => "not recorded",
};

/// The text of `--version`: etcd's four lines, which tools parse, and one with Holdfast's own
/// version. The line for Go's version names Rust instead.
pub fn version() -> String {
    version_of_commit(GIT_SHA)
}

pub fn version_of_commit(commit: &str) -> String {
    format!(
        "etcd Version: {SERVER_VERSION}\n\
         Git SHA: {commit}\n\
         Go Version: none (Rust)\n\
         Go OS/Arch: {}/{}\n\
         Holdfast Version: {} ({})\n",
        std::env::consts::OS,
        go_arch(),
        env!("CARGO_PKG_VERSION"),
        if cfg!(debug_assertions) { "debug" } else { "release" },
    )
}

pub(super) fn help() -> String {
    let mut text = String::from(HEAD);
    let served = FLAGS.iter().filter(|flag| flag.standing == Support::Served);
    for (title, _) in groups::GROUPS {
        let _ = writeln!(text, "\n{title}:");
        for flag in served.clone().filter(|flag| groups::title_of(flag.name) == *title) {
            let _ =
                writeln!(text, "  --{} '{}'\n    {}", flag.name, flag.default, flag.description());
        }
    }
    text.push_str("\nAccepted with a warning until they take effect:\n");
    for flag in FLAGS.iter().filter(|flag| flag.standing == Support::Accepted) {
        let _ = writeln!(text, "  --{} '{}'", flag.name, flag.default);
    }
    text
}

fn go_arch() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

const HEAD: &str = "Usage:

  holdfast [flags]
    Start a member.

  holdfast ctl [command]
    Speak to a cluster, with etcdctl's commands.

  holdfast util [command]
    What there is of etcdutl's commands.

  holdfast gateway start [flags]
    Forward TCP connections to the members of a cluster.

  holdfast grpc-proxy start [flags]
    Serve a cluster's API to many clients over few connections.

  holdfast test-cluster [--faults] [--seed N] [-- COMMAND]
    Run a command against three temporary members.

  holdfast --version
    Show the version.

  holdfast -h | --help
    Show this.

  holdfast help [command]
    Show this, or the help of a command: holdfast help ctl get.

Each flag is also an environment variable: --data-dir is ETCD_DATA_DIR. One dash is as good as two.
A number of bytes may have a unit: 512MiB, 2GB, 8Gi. Each flag below is shown with its default.
";
