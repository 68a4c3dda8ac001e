//! Reads the flags, with one module for each subject.

pub(super) mod archive;
pub(super) mod auth;
pub(super) mod checks;
pub(super) mod cluster;
pub(super) mod discovery;
pub(super) mod http;
pub(super) mod logs;
pub(super) mod places;
pub(super) mod tls;
pub(super) mod tracing;

/// The configuration of a command line, or the message of its error.
#[cfg(test)]
fn parse(args: &[&str]) -> Result<super::Config, String> {
    match super::tests::parse_with(args, &[]) {
        Ok(super::Command::Run(config)) => Ok(*config),
        Ok(other) => panic!("{other:?}"),
        Err(error) => Err(error.message),
    }
}
