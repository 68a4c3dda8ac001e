//! The library's [`Fault`], and its conversion from the member's internal fault, which also has a kind.
//!
//! Programs construct and destructure this struct by its three fields, so no field can be added.
//!
//! Worked example: a removed member ends. The conversion drops the kind of its fault, which
//! [`Error::Removed`](crate::Error::Removed) expresses instead.

use std::fmt;

use holdfast_core::store;

/// A local fault. It tells the operator what has failed, where and why.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// What could not be done.
    pub what: String,
    /// The file, with the offset if that is relevant.
    pub place: String,
    /// The cause, as the system or the check gave it.
    pub cause: String,
}

impl Fault {
    /// A fault that says what failed, at which place, and why.
    pub fn new(
        what: impl Into<String>,
        place: impl Into<String>,
        cause: impl fmt::Display,
    ) -> Fault {
        store::Fault::new(what, place, cause).into()
    }

    /// A value at `place` cannot be read now. The store is being repaired, so the same read may
    /// succeed later.
    pub fn damage(place: impl Into<String>, cause: impl fmt::Display) -> Fault {
        store::Fault::damage(place, cause).into()
    }

    /// Whether this fault reports damage, as made by [`Fault::damage`].
    pub fn is_damage(&self) -> bool {
        self.what == Fault::damage("", "").what
    }
}

impl From<store::Fault> for Fault {
    fn from(store::Fault { what, place, cause, .. }: store::Fault) -> Fault {
        Fault { what, place, cause }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({}): {}", self.what, self.place, self.cause)
    }
}

impl std::error::Error for Fault {}
