//! Tests of the log's laws, on a disk in memory whose content can be torn and damaged.
//!
//! `world` has the tools and a simple model of the log. `crash` makes random runs with crashes,
//! `scenes` has single situations, `damage` has damage that must be detected, `loss` has lost files
//! and lost ends, `room` has full disks, and `growth` has the lengths of segments. `checks` tests
//! single conditions and bounds of batches and of the witness file.

mod checks;
mod crash;
mod damage;
mod growth;
mod loss;
mod room;
mod scenes;
mod world;
