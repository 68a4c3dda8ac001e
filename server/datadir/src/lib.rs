//! The files of a member on a real machine, and the ways to get its data back.
//!
//! [`datadir`] opens a data directory. [`restore`] makes one from a backup, and checks, salvages and
//! repairs a damaged one. [`import`] fills one with the data of a stopped etcd. `archive` stores the
//! objects of the archive.

#[cfg(feature = "archive")]
pub mod archive;
pub mod archive_folder;
pub mod datadir;
pub mod import;
pub mod restore;
#[cfg(test)]
mod scratch;
mod shell;
