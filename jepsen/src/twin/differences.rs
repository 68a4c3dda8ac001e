//! Decides which differences between two answers count, and shows them.
//!
//! Values that each server chooses are replaced by placeholder [`names`]. The [`rules`] remove the
//! other values that differ between any two servers. The intended differences are in [`known`]. All
//! others go into the [`report`].

pub mod known;
pub mod names;
pub(super) mod output;
pub mod report;
pub mod rules;
