//! The commands of `pod`, which the Helm chart runs. Its image has no shell.
//!
//! Law: each command may be killed at any moment, and a second run continues its work.
//!
//! Worked example: the chart restores three members. `pod restore` fills the volume of the first
//! one, and `pod scale` adds the other two.

use std::sync::Arc;

use signal_hook::consts::SIGTERM;
use signal_hook::flag::register_conditional_shutdown;

use super::Failure;
use super::line::Line;

mod hook;
mod plan;
mod restore;
mod root;
mod scale;
mod upload;

pub(super) use restore::run as restore;
pub(super) use scale::run as scale;

pub(super) fn upload(line: &Line) -> Result<String, Failure> {
    line.no_operand()?;
    end_at_sigterm()?;
    upload::run()
}

/// The first process of a container ignores a signal that it has no handler for.
fn end_at_sigterm() -> Result<(), Failure> {
    let handler = register_conditional_shutdown(SIGTERM, 128 + SIGTERM, Arc::new(true.into()));
    handler.map(drop).map_err(|cause| format!("listening for signals: {cause}").into())
}
