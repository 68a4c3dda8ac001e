//! The program `holdfast`. Its parts are the crates `holdfast-member`, `holdfast-host` and
//! `holdfast-cli`.

mod old_paths;
#[doc(hidden)]
pub use old_paths::*;
