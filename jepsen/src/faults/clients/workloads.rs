//! The requests of each workload. `watchers.rs` has the clients that watch.
//!
//! All clients wake at the same moments, and then make a few calls in a row. So their calls overlap
//! although the load is low. Registers, lists and sets get new keys every few seconds, which keeps
//! the values and the searches of the checkers small. Only the clients of the ledger work all the
//! time, so that kills meet writes under way.

use std::time::Duration;

use tokio::time::sleep;

use super::session::Session;
use super::wire::TTL;
use crate::faults::history::{Call, Consistency, Guard, Txn, area};
use crate::faults::kinds::Workload;

/// The number of clients that run [`run`].
pub(super) fn clients(workload: Workload) -> usize {
    match workload {
        Workload::Ledger => 12,
        Workload::Registers => 5,
        Workload::Lists | Workload::Sets | Workload::Locks | Workload::Leases => 3,
        Workload::Watches | Workload::Serializable | Workload::Kubernetes => 2,
    }
}

pub(super) async fn run(workload: Workload, mut session: Session) {
    let mut own_keys = Vec::new();
    while !session.is_ending() {
        let session = &mut session;
        // A step ends at its first call without an answer.
        let done = match workload {
            Workload::Registers => use_register(session).await,
            Workload::Lists => append(session).await,
            Workload::Sets => use_set(session).await,
            Workload::Watches => change(session, area::WATCHED).await,
            Workload::Leases => hold_lease(session).await,
            Workload::Locks => count_under_lock(session).await,
            Workload::Serializable => read_serializably(session).await,
            Workload::Kubernetes => update_pod(session).await,
            Workload::Ledger => use_ledger(session, &mut own_keys).await,
        };
        if workload != Workload::Ledger && (done.is_none() || session.dice.once_in(2)) {
            let beat = session.shared.setting.beat;
            let since_beat = (session.now().as_micros() % beat.as_micros()) as u64;
            sleep(beat - Duration::from_micros(since_beat)).await;
        }
    }
}

/// One of `count` keys that are in use at this time.
fn current_key(session: &mut Session, area: &str, count: u64) -> String {
    format!("{area}{}-{}", session.now().as_secs() / 3, session.dice.below(count))
}

async fn use_register(session: &mut Session) -> Option<()> {
    let (key, value) = (current_key(session, area::REGISTERS, 2), session.unique_value());
    let txn = match session.dice.below(16) {
        0 => Txn::delete(key),
        1..=4 => Txn::put(key, value),
        choice => {
            let found = session.call(Call::Get { key: key.clone() }).await?;
            let expected = found.value(&key).filter(|_| choice < 10);
            let Some(expected) = expected.map(str::to_owned) else { return Some(()) };
            let (guards, reads) = (vec![Guard::Value(key.clone(), expected)], vec![key.clone()]);
            Txn { guards, reads, ..Txn::put(key, value) }
        }
    };
    session.txn(txn).await.map(drop)
}

/// Appends to lists. etcd has no append, so one transaction reads the lists, and a second writes
/// longer ones if they are unchanged. Lists that the second one only reads have no guard.
async fn append(session: &mut Session) -> Option<()> {
    let mut reads = Vec::from_iter((0..3).map(|_| current_key(session, area::LISTS, 4)));
    reads.sort();
    reads.dedup();
    let mut txn = Txn { reads: reads.clone(), ..Txn::default() };
    let found = session.txn(txn.clone()).await?;
    for key in reads {
        if session.dice.once_in(2) {
            let revision = found.pair(&key).map_or(0, |list| list.revision);
            let list =
                format!("{} {}", found.value(&key).unwrap_or_default(), session.unique_value());
            txn.guards.push(Guard::Modified(key.clone(), revision));
            txn.writes.push((key, Some(list.trim_start().to_owned())));
        }
    }
    session.txn(txn).await.map(drop)
}

async fn use_set(session: &mut Session) -> Option<()> {
    let (set, element) = (current_key(session, area::SETS, 1), session.unique_value());
    match session.dice.once_in(2) {
        true => session.list(&format!("{set}/")).await.map(drop),
        false => session.txn(Txn::put(format!("{set}/{element}"), element)).await.map(drop),
    }
}

/// Writes or deletes up to three of six keys with one request.
async fn change(session: &mut Session, area: &str) -> Option<()> {
    let (first, count) = (session.dice.below(6), 1 + session.dice.below(3));
    let writes = (first..first + count).map(|number| {
        let is_delete = area == area::WATCHED && session.dice.once_in(5);
        (format!("{area}{}", number % 6), (!is_delete).then(|| session.unique_value()))
    });
    let txn = Txn { writes: writes.collect(), ..Txn::default() };
    session.txn(txn).await.map(drop)
}

async fn read_serializably(session: &mut Session) -> Option<()> {
    if session.dice.once_in(3) {
        return change(session, area::SERIALIZABLE).await;
    }
    let list = |consistency| Call::List { prefix: area::SERIALIZABLE.to_owned(), consistency };
    let newest = session.call(list(Consistency::Serializable)).await?.revision;
    if session.dice.once_in(3) {
        let earlier = (newest - session.dice.below(200) as i64).max(1);
        session.call(list(Consistency::AtRevision(earlier))).await?;
    }
    Some(())
}

/// Creates, updates or deletes an object with the guard that Kubernetes' API server uses.
async fn update_pod(session: &mut Session) -> Option<()> {
    let key = format!("{}{}", area::PODS, session.dice.below(10));
    let found = session.call(Call::Get { key: key.clone() }).await?;
    let revision = found.pair(&key).map_or(0, |pod| pod.revision);
    let value = (revision == 0 || !session.dice.once_in(3)).then(|| session.unique_value());
    let (guards, reads) = (vec![Guard::Modified(key.clone(), revision)], vec![key.clone()]);
    session.txn(Txn { guards, reads, writes: vec![(key, value)], lease: 0 }).await.map(drop)
}

/// Swaps one of twelve shared keys, or puts, reads or deletes a key that is written only once.
/// `own` has the keys of this client that were acknowledged, and that it has not tried to delete.
async fn use_ledger(session: &mut Session, own: &mut Vec<String>) -> Option<()> {
    // The pauses grow with the age of the round, so that a long history fits into memory.
    let pause = Duration::from_millis(8) + session.now() / 10_000;
    sleep(session.dice.within(pause)).await;
    let recent = if session.dice.once_in(4) { own.len() } else { own.len().min(50) };
    let chosen = (recent > 0).then(|| own.len() - 1 - session.dice.below(recent as u64) as usize);
    let value = session.unique_value();
    match (session.dice.below(20), chosen) {
        (0..=1, Some(at)) => session.call(Call::Get { key: own[at].clone() }).await.map(drop),
        (2, Some(at)) => session.txn(Txn::delete(own.remove(at))).await.map(drop),
        (3..=7, _) => {
            let key = format!("{}shared-{}", area::LEDGER, session.dice.below(12));
            let found = session.call(Call::Get { key: key.clone() }).await?;
            let revision = found.pair(&key).map_or(0, |pair| pair.revision);
            let guards = vec![Guard::Modified(key.clone(), revision)];
            session.txn(Txn { guards, ..Txn::put(key, value) }).await.map(drop)
        }
        _ => {
            let key = format!("{}{value}", area::LEDGER);
            let length = if session.dice.once_in(250) { 20_000 } else { session.dice.below(173) };
            let filler =
                format!(":{value}").chars().cycle().take(length as usize).collect::<String>();
            session.txn(Txn::put(key.clone(), value + &filler)).await.map(|_| own.push(key))
        }
    }
}

/// Gives a new lease two keys, and renews it for a while. Then it revokes or abandons the lease.
async fn hold_lease(session: &mut Session) -> Option<()> {
    let lease = session.unique_lease();
    let prefix = format!("{}{lease}/", area::LEASED);
    session.call(Call::Grant { lease }).await?;
    let writes = ["a", "b"].map(|name| (format!("{prefix}{name}"), Some(session.unique_value())));
    session.txn(Txn { writes: writes.to_vec(), lease, ..Txn::default() }).await?;
    let renewals = if session.dice.once_in(2) { session.dice.below(12) } else { 0 };
    for _ in 0..renewals {
        sleep(session.dice.within(Duration::from_millis(600))).await;
        let renewed = session.call(Call::KeepAlive { lease }).await;
        if session.is_ending() || renewed.is_some_and(|renewed| renewed.ttl <= 0) {
            break;
        }
    }
    if session.dice.once_in(2) {
        session.call(Call::Revoke { lease }).await?;
        session.move_on();
    }
    session.list(&prefix).await.map(drop)
}

async fn count_under_lock(session: &mut Session) -> Option<()> {
    let lease = session.unique_lease();
    session.call(Call::Grant { lease }).await?;
    let counted = count(session, lease).await;
    session.call(Call::Revoke { lease }).await.and(counted)
}

async fn count(session: &mut Session, lease: i64) -> Option<()> {
    session.call(Call::Lock { lease }).await?;
    // Changes the member, because only one that has not granted the lock can be out of date.
    session.move_on();
    let found = session.list(area::LOCKS).await?;
    let own = found.seen.iter().find(|pair| pair.lease == lease)?;
    let counter = found.value(area::COUNTER).and_then(|value| value.split(' ').next());
    let count: u64 = counter.map_or(Some(0), |count| count.parse().ok())?;
    if session.dice.once_in(150) {
        // The holder stalls until its lease has expired. The guard must then stop its write.
        sleep(Duration::from_secs(TTL as u64 + 1)).await;
    }
    let put = Txn::put(area::COUNTER.to_owned(), format!("{} {}", count + 1, own.created));
    session.txn(Txn { guards: vec![Guard::Created(own.key.clone(), own.created)], ..put }).await?;
    session.call(Call::Unlock { key: own.key.clone() }).await.map(drop)
}
