//! Tests of snapshots, of the archive, and of restores from both.

mod archive;
mod bucket;
mod restore;
mod revisions;
