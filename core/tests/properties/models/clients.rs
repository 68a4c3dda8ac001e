//! Judges the answers that clients get, by the answers that had been given before their calls.
//!
//! Worked example: a put is answered with revision 2. A read that begins later must not get revision 1.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_core::api::response::{Body, Response};
use holdfast_core::id::{LeaseId, Revision};

use super::member::Call;

#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Clients {
    count: u8,
    /// The open calls, each with what the clients knew when it began.
    open: BTreeMap<u8, (Call, Known)>,
    known: Known,
    /// The leases whose revocation has been asked for. Each lease is granted once.
    revoking: BTreeSet<LeaseId>,
}

#[derive(Clone, Debug, Default, Hash)]
struct Known {
    revision: Revision,
    /// For each lease, whether the last answer says that it lives.
    leases: BTreeMap<LeaseId, bool>,
}

impl Clients {
    /// Returns the number of a new call.
    pub(super) fn begin(&mut self, call: Call) -> u8 {
        if let Call::Revoke(lease) = call {
            self.revoking.insert(lease);
        }
        self.count += 1;
        self.open.insert(self.count, (call, self.known.clone()));
        self.count
    }

    /// Takes an answer. Returns whether it agrees with all that was known when its call began.
    pub(super) fn end(&mut self, number: u8, response: &Response) -> bool {
        let (call, before) = self.open.remove(&number).expect("a call is answered once");
        match call {
            Call::Put | Call::Read => {
                self.known.revision = self.known.revision.max(response.revision);
                return response.revision >= before.revision;
            }
            Call::Grant(lease) => drop(self.known.leases.entry(lease).or_insert(true)),
            Call::Revoke(lease) => drop(self.known.leases.insert(lease, false)),
            Call::Renew(lease) => {
                let lives = !matches!(response.body, Body::LeaseKeepAlive { ttl: 0 });
                return match before.leases.get(&lease) {
                    Some(true) => lives || self.revoking.contains(&lease),
                    Some(false) => !lives,
                    None => true,
                };
            }
        }
        true
    }
}
