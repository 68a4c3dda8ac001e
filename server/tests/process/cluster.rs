//! Tests of several members: how they find each other, change, and survive faults.

mod discovery;
pub mod members;
mod short_faults;
mod short_kill;
