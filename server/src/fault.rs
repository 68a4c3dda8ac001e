//! The library's [`Fault`], and its conversion from and to the member's own, which also has a kind.
//!
//! Programs build this struct and take it apart by its three fields, so it cannot gain another one.
//!
//! Worked example: a removed member ends. Its fault loses the kind here, and
//! [`Error::Removed`](crate::Error::Removed) says the same.

use std::fmt;

use holdfast_core::fencing::advice::Finding;
use holdfast_core::store;

/// A local fault. It tells the operator what has failed, where and why.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// What could not be done.
    pub what: String,
    /// The file, and the offset where it matters.
    pub place: String,
    /// The cause, as the system or the check gave it.
    pub cause: String,
}

impl Fault {
    /// `what` at `place` failed for `cause`.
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

    /// Whether [`Fault::damage`] has made this fault.
    pub fn is_damage(&self) -> bool {
        store::Fault::from(self.clone()).is_damage()
    }
}

impl From<store::Fault> for Fault {
    fn from(store::Fault { what, place, cause, .. }: store::Fault) -> Fault {
        Fault { what, place, cause }
    }
}

/// Damage and findings get their kinds back, because each has a fixed `what`.
impl From<Fault> for store::Fault {
    fn from(Fault { what, place, cause }: Fault) -> store::Fault {
        let damage = store::Fault::damage(&place, &cause);
        match Finding::named(&what) {
            Some(finding) => store::Fault::found(finding, place, cause),
            None if what == damage.what => damage,
            None => store::Fault::new(what, place, cause),
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({}): {}", self.what, self.place, self.cause)
    }
}

impl std::error::Error for Fault {}
