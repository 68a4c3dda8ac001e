//! Tests of a member's data directory and of its disk.

mod copies;
mod descriptors;
mod disk_driver;
mod during_repair;
mod faults;
mod left_behind;
mod links;
pub(crate) mod member_folder;
mod moved_folders;
mod neighbours;
mod repair;
mod salvage;
mod seccomp;
mod small_volumes;
mod transfer;
