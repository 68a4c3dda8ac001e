//! The commands of `pod`, which the Helm chart runs. Its image has no shell.
//!
//! Law: each command may be killed at any moment, and a second run continues its work.
//!
//! Worked example: the chart restores three members. `pod restore` fills the volume of the first
//! one, and `pod scale` adds the other two.

use std::sync::Arc;

use clap::Subcommand;
use signal_hook::consts::SIGTERM;
use signal_hook::flag::register_conditional_shutdown;

use super::Failure;

mod hook;
mod plan;
mod restore;
mod root;
mod scale;
mod upload;

/// `pod`
#[derive(Debug, Subcommand)]
pub enum Task {
    /// Restores a backup for the first member of --initial-cluster, if no member has data
    Restore(restore::Flags),
    /// Adds and removes members, one at a time, until the cluster has the wanted ones
    #[command(after_help = "The variables ETCDCTL_* give the endpoints, certificates and user.")]
    Scale(scale::Flags),
    /// Passes the snapshot on the standard input to a waiting `pod restore --upload`
    Upload,
}

/// Runs a task, and returns its final message.
pub fn run(task: Task) -> Result<String, Failure> {
    // The first process of a container ignores a signal that it has no handler for.
    register_conditional_shutdown(SIGTERM, 128 + SIGTERM, Arc::new(true.into()))
        .map_err(|cause| format!("listening for signals: {cause}"))?;
    match task {
        Task::Restore(flags) => restore::run(&flags),
        Task::Scale(flags) => scale::run(&flags),
        Task::Upload => upload::run(),
    }
}
