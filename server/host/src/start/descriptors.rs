//! Divides the process's limit of open files among the parts of a member.
//!
//! Law: each kind of connection has a share of its own. So no flood of connections takes the
//! descriptors of the disk, of the peers, or of the metrics URLs.
//!
//! An embedded member does not know what its program needs. If the program takes the member's
//! descriptors, the disk uses its reserve (`storage/src/disk/descriptors.rs`).
//!
//! Worked example: with a limit of 1,024 the disk keeps 32 files open. 32 unidentified connections
//! at the peer URLs, 16 scrapers and about 850 clients may be connected.

use holdfast_core::store::{Fault, FaultKind};
use holdfast_settings::config::Config;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::sync::Semaphore;

use crate::edge_threads::{chosen, cores};

/// Descriptors for the standard streams, the event loop, the driver's timer, signals, the
/// directory's lock, io_uring, and a connection that is being refused.
const PROCESS: usize = 15;

/// The four open folders, and the disk's reserve for the files that operations open for a moment.
const DISK: usize = 9;

/// Two connections for each of six peers.
const PEERS: usize = 12;

/// `EDGE`: the descriptors of each additional edge's event loop. `UPLOADER`: those of the archive
/// or the trace exporter (event loop, connections and files).
const EDGE: usize = 3;
const UPLOADER: usize = 8;

/// The fewest client connections with which a member starts.
const CLIENTS_MIN: usize = 3;

/// A proxy withholds this many descriptors from clients, but at most half of the limit.
const LEFT_TO_OTHERS: usize = 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Shares {
    limit: usize,
    /// The files that the disk keeps open. A file that was written has two descriptors.
    pub files: usize,
    /// Connections at the peer URLs whose other end has not identified itself.
    pub strangers: usize,
    /// Connections to the metrics URLs.
    pub scrapers: usize,
}

impl Shares {
    pub(super) fn current() -> Shares {
        let limit = getrlimit(Resource::Nofile).current;
        Shares::of(limit.map_or(usize::MAX, |all| usize::try_from(all).unwrap_or(usize::MAX)))
    }

    fn of(limit: usize) -> Shares {
        Shares {
            limit,
            files: (limit / 32).clamp(4, 400),
            strangers: (limit / 32).clamp(4, 64),
            scrapers: (limit / 64).clamp(2, 256),
        }
    }

    /// The most client connections of a proxy. It also needs descriptors to reach the members.
    pub(super) fn connections(self) -> usize {
        (self.limit - LEFT_TO_OTHERS.min(self.limit / 2)).min(Semaphore::MAX_PERMITS)
    }

    /// The most client connections of a member.
    ///
    /// # Errors
    /// The limit is too low for a member with this configuration.
    pub(super) fn clients(self, config: &Config) -> Result<usize, Fault> {
        let listeners = [
            &config.listen_client,
            &config.listen_peer,
            &config.listen_metrics,
            &config.http.listen,
        ];
        let uploaders =
            usize::from(config.archive.is_some()) + usize::from(config.tracing.is_some());
        let configured = listeners.map(Vec::len).iter().sum::<usize>()
            + EDGE * config.edge_threads.unwrap_or_else(|| chosen(cores()))
            + UPLOADER * uploaders;
        self.clients_beside(configured).ok_or_else(|| {
            let fits = |limit: &usize| Shares::of(*limit).clients_beside(configured).is_some();
            let needed = (self.limit..).find(fits).expect("the shares are bounded");
            let cause = format!(
                "the process may have {} open files, and this member needs at least {needed}: raise \
                 the limit with `ulimit -n`, or with LimitNOFILE in a systemd unit; 65536 is a good \
                 value",
                self.limit
            );
            Fault::of(FaultKind::Setting, "cannot start the member", "the limit of open files", cause)
        })
    }

    /// The descriptors left for clients if the flags need `configured`; `None` if too few are left.
    fn clients_beside(self, configured: usize) -> Option<usize> {
        // A reserve for what is open only briefly: `/proc` files, certificates and DNS sockets.
        let brief = if self.limit < 128 { 0 } else { (self.limit / 64).min(LEFT_TO_OTHERS) };
        let shares = 2 * self.files + self.strangers + self.scrapers + brief;
        let left = self.limit.checked_sub(PROCESS + DISK + PEERS + configured + shares)?;
        (left >= CLIENTS_MIN).then(|| left.min(Semaphore::MAX_PERMITS))
    }
}

/// Raises the soft limit of open files, which is low on many systems, to the hard limit.
pub(crate) fn raise_limit() {
    let limit = getrlimit(Resource::Nofile);
    // If the system refuses this, the member accepts fewer connections.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_get_the_descriptors_that_the_other_parts_leave() {
        let clients = |limit| Shares::of(limit).clients_beside(2);
        assert_eq!([0, 54, 55].map(clients), [None, None, Some(3)]);
        assert_eq!([64, 256, 1024, 65_536].map(clients), [12, 186, 858, 63_354].map(Some));
        assert_eq!(clients(usize::MAX), Some(Semaphore::MAX_PERMITS));
    }
}
