//! The rules by which etcd applies a command, where they differ from Holdfast's.
//!
//! | command | rule of etcd | releases |
//! |---|---|---|
//! | compaction, lease grant, alarm, change of members | The user is not checked. | all |
//! | lease revocation | A lease without keys needs no user. | all |
//! | update of a learner | It cannot be promoted afterwards (`takeover/members.rs`). | before 3.6.12 |
//! | login | The token names the entry before the login's entry. | all |
//! | permission | A grant replaces only the first permission with its key (`takeover/grants.rs`). | all |
//! | deletion, transaction | The permission for an inverted range can be missed (`takeover/inverted.rs`). | all |
//! | cluster version | It may fall. | all |
//! | transaction | Nested transactions need no permission. | before 3.6.9 |
//! | transaction | A put needs no permission for its lease or its previous value. | before 3.6.11 |
//! | transaction | The NOSPACE alarm lets nested puts pass. | before 3.6.14, and 3.7.0 |
//! | transaction | An error in a top-level range read does not refuse it. | 3.6 |
//!
//! The last rule describes the members that did not get the client's request. The etcd 3.6 that got
//! the request refuses such a transaction, and its data differ from the cluster's from then on.

use std::fmt;

use super::grants;
use crate::api::auth::Permission;
use crate::api::membership::Version;
use crate::api::request::{Txn, TxnOp};
use crate::id::LeaseId;

/// A release of etcd: its major, minor and patch number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Release(pub u8, pub u8, pub u8);

impl Release {
    /// The oldest release whose rules Holdfast knows.
    pub const OLDEST: Release = Release(3, 6, 0);

    /// The newest patch release of each minor version that has passed the tests of `.ci/outside`.
    const TESTED: [Release; 2] = [Release(3, 6, 18), Release(3, 7, 5)];

    /// The newest tested release of this or an earlier minor version, if `self` is newer. Even a
    /// patch release can change the rules.
    pub fn newer_than_tested(self) -> Option<Release> {
        let tested = Release::TESTED.into_iter().rfind(|it| it.version() <= self.version())?;
        (self > tested).then_some(tested)
    }

    /// Reads a text such as `3.7.1` or `3.7.0-rc.1`.
    pub fn parse(text: &str) -> Option<Release> {
        let mut numbers = text.split(['-', '+']).next()?.split('.').map(|part| part.parse().ok());
        let release = Release(numbers.next()??, numbers.next()??, numbers.next()??);
        numbers.next().is_none().then_some(release)
    }

    /// The release without its patch number.
    pub fn version(self) -> Version {
        Version { major: self.0, minor: self.1 }
    }

    /// Adds a permission to a role's list, as etcd's own build of this release does.
    pub fn grant(self, list: &mut Vec<Permission>, new: &Permission) {
        let go = if self < Release(3, 6, 5) { grants::GO_1_23 } else { grants::LATER_GO };
        grants::grant(list, new, go);
    }

    pub(crate) fn mislabels_learners(self) -> bool {
        self < Release(3, 6, 12)
    }

    pub(crate) fn ignores_ranges(self) -> bool {
        self < Release(3, 7, 0)
    }

    pub(super) fn checks_nested(self) -> bool {
        self >= Release(3, 6, 9)
    }

    /// Whether this release's quota check misses all puts of `txn`, because none is at the top level.
    pub(crate) fn overlooks_puts(self, txn: &Txn) -> bool {
        (self < Release(3, 6, 14) || self == Release(3, 7, 0))
            && !txn.success.iter().chain(&txn.failure).any(|op| matches!(op, TxnOp::Put(_)))
    }

    /// The part of a transaction whose permissions this release checks. `None` if it checks all.
    pub(crate) fn checked_part(self, txn: &Txn) -> Option<Txn> {
        let mut part = (self < Release(3, 6, 11)).then(|| txn.clone())?;
        self.drop_unchecked(&mut part);
        Some(part)
    }

    fn drop_unchecked(self, txn: &mut Txn) {
        for op in txn.success.iter_mut().chain(&mut txn.failure) {
            match op {
                TxnOp::Put(put) => (put.lease, put.prev_kv) = (LeaseId::NONE, false),
                TxnOp::Txn(inner) if !self.checks_nested() => **inner = Txn::default(),
                TxnOp::Txn(inner) => self.drop_unchecked(inner),
                TxnOp::Range(_) | TxnOp::DeleteRange(_) => {}
            }
        }
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.0, self.1, self.2)
    }
}
