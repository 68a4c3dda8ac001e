//! The requests of a scripted run. Clients put new keys and read all keys. Nobody deletes.

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_core::api::query::{Answer, AnswerBody, Query, Write};
use holdfast_core::api::request::{Op, Range};
use holdfast_core::id::Revision;
use holdfast_sim::clients::history::OpId;
use holdfast_sim::clients::pair::Pair;
use holdfast_sim::shared::{all_keys, put};
use madsim::time::timeout;

use crate::clients::{Call, Channel, User};
use crate::world::World;

pub(crate) type Key = usize;
pub(crate) type Keys = BTreeSet<Key>;

/// Connects to a host if it serves.
pub(crate) async fn connect(world: &World, host: usize) -> Option<Channel> {
    world.hosts[host].is_serving().then_some(())?;
    Channel::open(world, host).await
}

/// Sends a request. `None` if it fails, or if the channel's process has ended.
pub(crate) async fn ask(
    world: &World,
    channel: &Channel,
    query: &Query,
    patience: Duration,
) -> Option<Answer> {
    is_current(world, channel).then_some(())?;
    let call = Call { client: 0, user: User::default(), multi_step: false, patience };
    timeout(patience, call.exchange(world, channel, query, OpId(0))).await.ok()?.ok()
}

pub(crate) fn is_current(world: &World, channel: &Channel) -> bool {
    world.hosts[channel.host].process() == Some(channel.process)
}

/// Returns the revision of the put if it is acknowledged.
pub(crate) async fn put_key(
    world: &World,
    channel: &Channel,
    key: Key,
    patience: Duration,
) -> Option<Revision> {
    let Op::Put(put) = put(&format!("{PREFIX}{key:0DIGITS$}")) else {
        unreachable!("it makes a put")
    };
    let at = ask(world, channel, &Query::Write(Write::Put(put)), patience).await?.header.revision;
    world.note(format_args!("h{} acknowledges key {key} at {at}", channel.host));
    Some(at)
}

/// Reads linearizably. Returns the revision of the answer, and each key with its own revision. A raise
/// may put several keys again at one revision.
pub(crate) async fn read_keys(
    world: &World,
    channel: &Channel,
    patience: Duration,
) -> Option<(Revision, Vec<(Revision, Key)>)> {
    let Answer { header, body } =
        ask(world, channel, &Query::Range(Range::of(all_keys())), patience).await?;
    let AnswerBody::Range(range) = body else { unreachable!("the query chooses the decoder") };
    let pairs = range.kvs.iter().map(|pair| Pair::decode(pair).expect("pairs are well formed"));
    let numbered = |pair: Pair| Some((Revision(pair.modified), keys_in(&pair.key).next()?));
    Some((header.revision, pairs.filter_map(numbered).collect()))
}

const PREFIX: &str = "key-";
const DIGITS: usize = 6;

/// The keys that occur in some bytes. The search needs no decoder of the product.
pub(crate) fn keys_in(bytes: &[u8]) -> impl Iterator<Item = Key> {
    let digits = bytes.windows(PREFIX.len() + DIGITS);
    let digits = digits.filter_map(|window| window.strip_prefix(PREFIX.as_bytes()));
    digits.filter_map(|digits| str::from_utf8(digits).ok()?.parse().ok())
}
