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
//! Worked example: nobody can dial h1. Its disk starts on h3 with the flags of h1, and is refused. Then h1 stops.
//! h3 still gets no message. h1 starts again, and serves.

use std::time::Duration;

use holdfast_sim::config::VARIATION;

use super::MEETING;
use super::operator::Operator;
use crate::network::Firewall;
use crate::site::Site;
use crate::world::truth;

/// The longest time until a member serves again.
const PATIENCE: Duration = Duration::from_secs(30);

pub(super) async fn start_behind_firewall(operator: &mut Operator) {
    let (site, spare) = (operator.site.clone(), operator.founders());
    let seed = site.world.config.seed % VARIATION;
    if seed % 8 != 5 || spare < 2 {
        return;
    }
    let at = operator.rng.below(spare as u64) as usize;
    expect_service(operator, at, "N2", "before its firewall").await;
    let firewall =
        Firewall { is_inbound: operator.rng.chance(75), is_silent: operator.rng.chance(50) };
    site.say(format_args!("gives h{at} a {firewall:?}"));
    operator.stop(at).await;
    operator.set_firewall(at, Some(firewall));
    operator.start(at).await;
    expect_service(operator, at, "N2", "behind its firewall").await;

    let likeness = [(true, true), (true, false), (false, false)][operator.rng.below(3) as usize];
    start_clone(operator, at, likeness).await;
    expect_service(operator, at, "N3", "beside its clone").await;
    operator.stop(at).await;
    operator.run_for(MEETING / 3).await;
    if seed % 16 == 13 {
        let has_name = operator.rng.chance(50);
        operator.set_firewall(spare, Some(Firewall { is_inbound: true, ..firewall }));
        start_clone(operator, at, (has_name, !has_name)).await;
    }
    operator.start(at).await;
    expect_service(operator, at, "N3", "again after a restart beside its clone").await;

    operator.change_disk(spare, None).await;
    (site.unit(spare).advertises, operator.machines[spare].is_in_use) = (None, false);
    operator.set_firewall(spare, None);
    if !firewall.is_inbound {
        operator.set_firewall(at, None);
    }
}

/// Starts a copy of a disk on the first spare machine, perhaps with the name or the URL of the original.
async fn start_clone(operator: &mut Operator, original: usize, (has_name, has_url): (bool, bool)) {
    let (site, spare) = (operator.site.clone(), operator.founders());
    operator.clone_disk(original, spare).await;
    site.unit(spare).name = has_name.then(|| format!("h{original}"));
    site.unit(spare).advertises = has_url.then_some(original);
    operator.start(spare).await;
    site.say(format_args!("has cloned h{original}, with its name: {has_name}, its URL: {has_url}"));
    operator.run_for(MEETING / 3).await;
}

/// Ends all firewalls. From now on the operator may give a clone the place of its original.
pub(super) fn lower_firewalls(operator: &mut Operator) {
    for host in operator.site.hosts() {
        operator.set_firewall(host, None);
        operator.site.unit(host).is_undialled_clone = false;
    }
}

async fn expect_service(operator: &Operator, at: usize, law: &'static str, when: &str) {
    let began = truth();
    let serves = |site: &Site| site.member(at).is_some_and(|it| it.served_at > Some(began));
    while !serves(&operator.site) && truth().since(began) < PATIENCE {
        operator.clients.put(at);
        operator.wait(Duration::from_secs(1), serves).await;
    }
    if !serves(&operator.site) {
        operator.site.broke(law, format!("h{at} does not serve {when}"));
    }
    operator.site.count(if law == "N2" { "N2:served" } else { "N3:served" }, 1);
}
