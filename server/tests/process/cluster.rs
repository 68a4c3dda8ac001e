//! Tests of several members: how they find each other, change, and survive faults.

mod discovery;
pub(crate) mod members;
mod peers;
mod short_faults;
