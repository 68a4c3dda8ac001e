//! Each host has a client that puts a new key and reads all keys, in turn, whenever the host serves.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use holdfast_core::api::key_range::{KeyRange, RangeEnd};
use holdfast_core::api::query::{Answer, AnswerBody, Query, Write};
use holdfast_core::api::request::{Op, Range};
use holdfast_core::id::Revision;
use holdfast_core::support::rng::Rng;
use holdfast_sim::clients::history::OpId;
use holdfast_sim::clients::pair::Pair;
use holdfast_sim::shared::put;
use madsim::time::{sleep, timeout};

use super::laws::{Breach, Key, Keys, keys_in, name_of};
use super::site::Site;
use crate::clients::{Call, Channel, User};
use crate::world::World;

const PATIENCE: Duration = Duration::from_secs(1);

pub(super) async fn run(world: &World, site: &Site, host: usize, mut rng: Rng) {
    let mut pause = || sleep(Duration::from_millis(rng.between(100, 500)));
    loop {
        pause().await;
        let Some(channel) = connect(world, host).await else { continue };
        let mut shown = None;
        while write(world, site, &channel).await.is_some() {
            let Some(keys) = read(world, site, &channel).await else { break };
            // A member may show an entry before its own disk has it. One round later, the disk has it.
            if let Some(earlier) = shown.replace(keys).filter(|_| is_current(world, &channel)) {
                site.unit(host).holds = earlier;
            }
            pause().await;
        }
    }
}

/// Connects to a host if it serves.
pub(super) async fn connect(world: &World, host: usize) -> Option<Channel> {
    world.hosts[host].is_serving().then_some(())?;
    Channel::open(world, host).await
}

/// Sends a request. `None` if it fails, or if the channel's process has ended.
pub(super) async fn ask(world: &World, channel: &Channel, query: &Query) -> Option<Answer> {
    is_current(world, channel).then_some(())?;
    let call = Call { client: 0, user: User::default(), multi_step: false, patience: PATIENCE };
    timeout(PATIENCE, call.exchange(world, channel, query, OpId(0))).await.ok()?.ok()
}

fn is_current(world: &World, channel: &Channel) -> bool {
    world.hosts[channel.host].process() == Some(channel.process)
}

/// Puts a new key. Returns it and its revision if the put is acknowledged.
pub(super) async fn write(
    world: &World,
    site: &Site,
    channel: &Channel,
) -> Option<(Key, Revision)> {
    let side = site.unit(channel.host).side;
    let key = site.ledger.borrow_mut().new_key(side);
    let Op::Put(put) = put(&name_of(key)) else { unreachable!("it makes a put") };
    let at = ask(world, channel, &Query::Write(Write::Put(put))).await?.header.revision;
    world.note(format_args!("h{} acknowledges key {key} at {at}", channel.host));
    report(world, site, channel, site.ledger.borrow_mut().acknowledged(side, key, at));
    Some((key, at))
}

async fn read(world: &World, site: &Site, channel: &Channel) -> Option<Keys> {
    let owed = site.ledger.borrow().owed(site.unit(channel.host).side);
    let all = KeyRange { start: Bytes::from_static(b"\0"), end: RangeEnd::Open };
    let Answer { header, body } = ask(world, channel, &Query::Range(Range::of(all))).await?;
    let AnswerBody::Range(range) = body else { unreachable!("the query chooses the decoder") };
    let pairs = range.kvs.iter().map(|pair| Pair::decode(pair).expect("pairs are well formed"));
    let numbered = |pair: Pair| Some((Revision(pair.modified), keys_in(&pair.key).next()?));
    let found: BTreeMap<Revision, Key> = pairs.filter_map(numbered).collect();
    let (keys, mut ledger) = (found.values().copied().collect(), site.ledger.borrow_mut());
    report(world, site, channel, ledger.check_revisions(header.revision, &found));
    report(world, site, channel, ledger.check_keys(&owed, &keys));
    Some(keys)
}

fn report(world: &World, site: &Site, channel: &Channel, verdict: Result<(), Breach>) {
    if let Err((law, what)) = verdict
        && site.only.is_none_or(|only| only == law)
    {
        let doing = site.doing.borrow();
        world.broke(law, format!("at h{}, {what}. The operator {doing}", channel.host));
    }
}
