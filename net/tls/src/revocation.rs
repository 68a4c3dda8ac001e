//! Closes the open connections whose certificates get revoked.
//!
//! A handshake checks the revocation list only once, and a watch or a peer keeps its connection for
//! weeks. So each connection with a certificate is noted here, if its port has a list.
//!
//! Law: a connection is refused or cut off once the list has a certificate of its chain, whichever
//! comes first: the end of its handshake, or the new list.
//!
//! Worked example: a handshake begins, and then a new list revokes its certificate. rustls still has
//! the old list and accepts it. [`OpenConnections::admit`] refuses it.

use std::sync::{Arc, Mutex, PoisonError, Weak};

use holdfast_net::tls::Cutoff;
use rustls::Connection;

use crate::names::Names;
use crate::verify::{Serials, check_serials};

/// Has a lock of its own, because the lock of the files is held while they are read.
pub(crate) struct OpenConnections(Mutex<Noted>);

struct Noted {
    revoked: Serials,
    connections: Vec<Open>,
}

struct Open {
    /// The serial numbers of the chain that the other side has sent.
    serials: Vec<Vec<u8>>,
    cutoff: Weak<Cutoff>,
}

impl OpenConnections {
    pub(crate) fn new(revoked: Serials) -> OpenConnections {
        OpenConnections(Mutex::new(Noted { revoked, connections: Vec::new() }))
    }

    /// Notes a connection after its handshake. Its stream must obey the result.
    ///
    /// # Errors
    /// One of its certificates is revoked.
    pub(crate) fn admit(&self, connection: &Connection) -> Result<Arc<Cutoff>, String> {
        let chain = connection.peer_certificates().unwrap_or_default().iter();
        let serials = Vec::from_iter(chain.flat_map(|der| Names::of(der)).map(|it| it.serial));
        let mut noted = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        check_serials(&serials, &noted.revoked)?;
        let connections = &mut noted.connections;
        if connections.len() == connections.capacity() {
            connections.retain(|open| open.cutoff.strong_count() > 0);
            // Without spare room, each further connection could cause a search.
            connections.reserve(connections.len());
        }
        let cutoff = Arc::default();
        connections.push(Open { serials, cutoff: Arc::downgrade(&cutoff) });
        Ok(cutoff)
    }

    /// Takes a new list, and cuts off the connections that it revokes. Returns their number.
    pub(crate) fn revoke(&self, revoked: &Serials) -> usize {
        let mut noted = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        noted.revoked = revoked.clone();
        let mut count = 0;
        noted.connections.retain(|open| {
            let Some(cutoff) = open.cutoff.upgrade() else { return false };
            let Err(why) = check_serials(&open.serials, revoked) else { return true };
            cutoff.cut(why);
            count += 1;
            false
        });
        count
    }
}
