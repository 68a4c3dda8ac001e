//! Tests of flags, variables and configuration files.

mod flags;
mod settings;
