//! Tells a leader when the etcds have applied its revocations of leases
//! (`core/src/node/takeover/pace.rs`).
//!
//! An etcd answers a linearizable read only when it has applied all that was committed before.
//!
//! Law: the leader waits for the fastest etcd, as etcd's own leader waits only for itself. Then it waits
//! as long again, plus [`GRACE`], for the other etcds. So one etcd that hangs cannot keep leases alive.

use std::rc::Rc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use holdfast_core::node::input::Input;
use holdfast_member::driver::Driver;
use holdfast_net::runtime::Runtime;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep, timeout};

use super::Takeover;
use super::calls::LINEARIZABLE;
use super::client::SILENCE;

const GRACE: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Default)]
pub(super) enum Round {
    #[default]
    Idle,
    Asking,
    Answered,
}

pub(super) fn after_turn(takeover: &Rc<Takeover>, driver: &mut Driver) {
    match takeover.pace.get() {
        Round::Idle if driver.node().awaits_etcds() => {
            takeover.pace.set(Round::Asking);
            let takeover = takeover.clone();
            spawn_local(async move {
                _ = timeout(SILENCE, await_etcds(&takeover)).await;
                takeover.pace.set(Round::Answered);
                takeover.wake.notify_one();
            });
        }
        Round::Answered => {
            takeover.pace.set(Round::Idle);
            driver.step(takeover.runtime.now(), Input::EtcdsCaughtUp);
        }
        Round::Idle | Round::Asking => {}
    }
}

async fn await_etcds(takeover: &Takeover) {
    let (links, began) = (takeover.links.borrow().clone(), Instant::now());
    let etcds = links.values().filter(|link| link.is_etcd() && link.is_connected.get());
    let mut reads: FuturesUnordered<_> =
        etcds.map(|it| it.client.get(takeover, LINEARIZABLE)).collect();
    while let Some(read) = reads.next().await {
        if read.is_ok() {
            _ = timeout(began.elapsed() + GRACE, reads.count()).await;
            return;
        }
    }
    sleep(GRACE).await;
}
