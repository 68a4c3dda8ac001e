//! Each host has a client that puts a new key and reads all keys, in turn, whenever the host serves.

use std::cell::RefCell;
use std::time::Duration;

use holdfast_core::id::Revision;
use holdfast_core::support::rng::Rng;
use madsim::time::sleep;

use super::laws::{Breach, Ledger, NO_SILENT_LOSS, ONE_MEANING};
use crate::clients::Channel;
use crate::site::Site;
use crate::site::clients::{Key, Keys, connect, is_current, put_key, read_keys};

/// The longest wait for an answer.
pub(super) const CALL: Duration = Duration::from_secs(1);

pub(super) async fn run(site: &Site, ledger: &RefCell<Ledger>, host: usize, mut rng: Rng) {
    let mut pause = || sleep(Duration::from_millis(rng.between(100, 500)));
    loop {
        pause().await;
        let Some(channel) = connect(&site.world, host).await else { continue };
        let mut shown = None;
        while write(site, ledger, &channel).await.is_some() {
            let Some(keys) = read(site, ledger, &channel).await else { break };
            // A member may show an entry before its own disk has it. One round later, the disk has it.
            if let Some(earlier) = shown.replace(keys).filter(|_| is_current(&site.world, &channel))
            {
                ledger.borrow_mut().hosts[host].holds = earlier;
            }
            pause().await;
        }
    }
}

/// Puts a new key. Returns it and its revision if the put is acknowledged.
pub(super) async fn write(
    site: &Site,
    ledger: &RefCell<Ledger>,
    channel: &Channel,
) -> Option<(Key, Revision)> {
    let side = ledger.borrow().hosts[channel.host].side;
    let key = ledger.borrow_mut().new_key(side);
    let at = put_key(&site.world, channel, key, CALL).await?;
    report(site, channel, ledger.borrow_mut().acknowledged(side, key, at));
    Some((key, at))
}

async fn read(site: &Site, ledger: &RefCell<Ledger>, channel: &Channel) -> Option<Keys> {
    let owed = ledger.borrow().owed(ledger.borrow().hosts[channel.host].side);
    let (at, found) = read_keys(&site.world, channel, CALL).await?;
    let keys = found.iter().map(|(_, key)| *key).collect();
    let found = found.into_iter().collect();
    report(site, channel, ledger.borrow_mut().check_revisions(at, &found));
    report(site, channel, Ledger::check_keys(&owed, &keys));
    site.count(ONE_MEANING, found.len());
    site.count(NO_SILENT_LOSS, owed.len());
    Some(keys)
}

fn report(site: &Site, channel: &Channel, verdict: Result<(), Breach>) {
    if let Err((law, what)) = verdict {
        site.broke(law, format_args!("at h{}, {what}", channel.host));
    }
}
