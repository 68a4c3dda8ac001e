//! Runs clusters of real processes on this machine.

pub mod process;
