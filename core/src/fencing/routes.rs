//! Remembers in which directions messages travel between this member and each peer.
//!
//! Law: a voter counts as connected in a log line only if messages travel both ways.
//!
//! Worked example: n3 stands behind a firewall, and may be a clone. It has dialled both peers.
//! It logs that 1 of 3 voters are connected, and that n1 and n2 cannot dial it.

use std::collections::BTreeMap;

use crate::id::MemberId;
use crate::message::Route;

/// The route of each peer whose route is not `Route::Usual`.
#[derive(Debug, Default)]
pub(crate) struct Routes(BTreeMap<MemberId, Route>);

impl Routes {
    pub(crate) fn set(&mut self, peer: MemberId, route: Route) {
        match route {
            Route::Usual => self.0.remove(&peer),
            _ => self.0.insert(peer, route),
        };
    }

    pub(crate) fn of(&self, peer: MemberId) -> Route {
        self.0.get(&peer).copied().unwrap_or_default()
    }

    /// Text for a log line: one clause for each peer that is connected in only one direction.
    pub(crate) fn missing(&self) -> String {
        let clause = |(peer, route): (&MemberId, &Route)| match route {
            Route::OnlyOut => Some(format!("; {:x} cannot dial this member", peer.0)),
            Route::OnlyIn => Some(format!("; this member cannot dial {:x}", peer.0)),
            Route::Usual | Route::Shared => None,
        };
        self.0.iter().filter_map(clause).collect()
    }
}
