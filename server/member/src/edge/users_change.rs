//! What a new state means for the users that open streams have identified.
//!
//! A new user with the name of a deleted one must not inherit its streams. The permissions alone
//! cannot tell, because one state may bring both changes.
//!
//! Worked example: a member installs a snapshot in which bob has another password. bob may be a new
//! user, so his streams must log in again.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use bytes::Bytes;
use holdfast_core::api::auth::TokenChange;
use holdfast_core::machine;
use holdfast_core::store::{Table, View};
use holdfast_storage::snapshot::Snapshot;

use crate::driver::Publication;

pub(super) struct UsersChange {
    /// Whether authentication was on before the change, and is on after it.
    pub was_enabled: bool,
    pub is_enabled: bool,
    pub deleted: BTreeSet<Bytes>,
    /// The users who may have been deleted in the entries that a snapshot has replaced.
    pub doubtful: BTreeSet<Bytes>,
}

impl UsersChange {
    pub(super) fn of(previous: &Snapshot, publication: &Publication) -> UsersChange {
        let Publication { snapshot, tokens, restored, .. } = publication;
        let deleted = tokens.iter().filter_map(|change| match change {
            TokenChange::Revoked { user, is_deleted: true } => Some(user.clone().into()),
            _ => None,
        });
        let mut doubtful = BTreeSet::new();
        if *restored {
            previous.table_scan(Table::Users, b"", &mut |name, _| {
                let password = |view: &Snapshot| Some(machine::user(view, name)?.password);
                if password(previous) != password(snapshot) {
                    doubtful.insert(Bytes::copy_from_slice(name));
                }
                ControlFlow::Continue(())
            });
        }
        let [was_enabled, is_enabled] =
            [previous, snapshot].map(|it| machine::auth_state(it).enabled);
        UsersChange { was_enabled, is_enabled, deleted: deleted.collect(), doubtful }
    }
}
