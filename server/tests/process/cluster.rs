//! Tests of several members: how they find each other, change, and survive kills.

mod discovery;
pub mod members;
mod short_kill;
