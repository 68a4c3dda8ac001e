//! A firewall around one member, and a clone beside it.
//!
//! | law | what must hold |
//! |---|---|
//! | N2 | A member serves although connections with its peers can be dialled in one direction only. |
//! | N3 | A clone gets no message unless a peer has dialled it, and does not displace an original that cannot be dialled. |
//!
//! The first clone may have the name or the URL of its original, so that only its peers can tell that it
//! is a clone. It starts while the original serves. In half of the runs, another clone starts while the
//! original is down. That clone has either the name or the URL, and nobody can dial it. A firewall against
//! inbound dials stays during the later mistakes, until the operator reads the messages.
//!
//! Worked example: nobody can dial m1. Its disk starts on m3 with the flags of m1, and is refused. Then m1 stops.
//! m3 still gets no message. m1 starts again, and serves.

use std::time::Duration;

use super::MEETING;
use super::mistakes::clone_disk;
use super::site::{Site, advertised};

/// Which connection attempts a machine's firewall blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Firewall {
    Inbound,
    Outbound,
}

/// The longest time until a member serves again.
const PATIENCE: Duration = Duration::from_secs(30);

pub(super) fn raise(site: &mut Site) {
    if site.config.seed % 8 != 5 || site.founders() < 2 {
        return;
    }
    let (at, spare) = (site.rng.below(site.founders() as u64) as usize, site.founders());
    expect_service(site, at, "N2", "before its firewall");
    let firewall = if site.rng.chance(75) { Firewall::Inbound } else { Firewall::Outbound };
    site.say(|| format!("m{at} gets a firewall: {firewall:?}"));
    site.stop(at);
    site.machines[at].firewall = Some(firewall);
    site.start(at);
    expect_service(site, at, "N2", "behind its firewall");

    clone_disk(site, at, spare);
    let original = advertised(at);
    match site.rng.below(3) {
        0 => site.machines[spare].flags = original,
        1 => site.machines[spare].flags.name = original.name,
        _ => {}
    }
    site.say(|| format!("a clone of m{at} starts with {:?}", site.machines[spare].flags));
    site.start(spare);
    site.run_for(MEETING / 3);
    expect_service(site, at, "N3", "beside its clone");
    site.stop(at);
    site.run_for(MEETING / 3);
    if site.config.seed % 16 == 13 {
        start_undialled_clone(site, at, spare);
    }
    site.start(at);
    expect_service(site, at, "N3", "again after a restart beside its clone");

    site.change_disk(spare, None);
    (site.machines[spare].flags, site.machines[spare].is_in_use) = (advertised(spare), false);
    site.machines[spare].firewall = None;
    site.machines[at].firewall.take_if(|firewall| *firewall == Firewall::Outbound);
}

/// Replaces the clone by one with either the name or the URL of the stopped original.
fn start_undialled_clone(site: &mut Site, original: usize, spare: usize) {
    clone_disk(site, original, spare);
    let (mut flags, own) = (advertised(original), advertised(spare));
    match site.rng.chance(50) {
        true => flags.name = own.name,
        false => flags.peer_urls = own.peer_urls,
    }
    site.say(|| format!("a clone of m{original} starts behind a firewall with {flags:?}"));
    (site.machines[spare].flags, site.machines[spare].firewall) = (flags, Some(Firewall::Inbound));
    site.start(spare);
    site.run_for(MEETING / 3);
}

/// Ends all firewalls. From now on the operator may give a clone the place of its original.
pub(super) fn lower(site: &mut Site) {
    for machine in &mut site.machines {
        (machine.firewall, machine.is_undialled_clone) = (None, false);
    }
}

fn expect_service(site: &mut Site, at: usize, law: &'static str, when: &str) {
    let began = site.now;
    let serves =
        |site: &Site| site.process(at).is_some_and(|it| it.observed.served_at > Some(began));
    while !serves(site) && site.now.since(began) < PATIENCE {
        site.put(at);
        site.wait(Duration::from_secs(1), serves);
    }
    if !serves(site) {
        site.broke(law, format!("m{at} does not serve {when}"));
    }
    site.count(if law == "N2" { "N2:served" } else { "N3:served" });
}

impl Site {
    /// Checks, for an arriving message, that its receiver is not a clone that no peer has dialled (N3).
    pub(crate) fn check_receiver(&mut self, from: usize, to: usize) {
        if self.machines[to].is_undialled_clone {
            self.broke(
                "N3",
                format!("the clone m{to} gets a message of m{from}, and nobody has dialled it"),
            );
        }
    }
}
