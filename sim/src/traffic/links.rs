//! The network links between clients and members: one for each client, member and direction.

use crate::config::{RngPurpose, SeedConfig};
use crate::hardware::network::{Link, Quality};

/// The links of all clients. Ordinary clients are numbered first, then watching clients, and the
/// operator last.
pub(super) struct ClientLinks {
    links: Vec<Link>,
    members: usize,
}

impl ClientLinks {
    pub(super) fn new(config: &SeedConfig) -> ClientLinks {
        let rng = RngPurpose::ClientLinks.rng(config.seed);
        let members = config.members + config.spares;
        let clients = config.work.clients + config.work.watchers + 1;
        let link = |n: usize| Link::new(rng.fork(n as u64), config.clients.clone());
        ClientLinks { links: (0..clients * members * 2).map(link).collect(), members }
    }

    /// The link from a client to a member, or with `back` the link in the other direction.
    pub(super) fn get(&mut self, client: usize, member: usize, back: bool) -> &mut Link {
        &mut self.links[(client * self.members + member) * 2 + usize::from(back)]
    }

    /// Ends all losses and long delays.
    pub(super) fn calm(&mut self) {
        self.links.iter_mut().for_each(|link| link.set_quality(Quality::calm()));
    }
}
