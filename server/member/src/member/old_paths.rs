//! Earlier signatures of public methods, so that programs that use them keep compiling.

use std::rc::Rc;
use std::time::Duration;

use holdfast_archive::time::Time;
use holdfast_core::api::query::{Answered, Query};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::id::Position;
use holdfast_core::limits::Limits;
use holdfast_core::node::input::Input;
use holdfast_core::store::{Fault, Store};
use holdfast_core::time::Instant;
use holdfast_core::watch::{WatchResponse, WatchStreamId};
use holdfast_etcdfile::State;
use holdfast_net::runtime::Runtime;
use holdfast_storage::snapshot::Snapshot;
use tokio::sync::oneshot;

use crate::archive::Archive;
use crate::auth::Credential;
use crate::backup::Backup;
use crate::driver::{Driver, DriverInput};
use crate::edge::{Arrival, CallQuery, Edge, ThreadWake};
use crate::further_edge::FurtherEdge;
use crate::reception::Accepted;
use crate::restore::Progress;
use crate::restore::replay::Logs;
use crate::services::EdgeServices;

#[doc(hidden)]
impl Driver {
    pub fn set_wall_clock(&mut self, now: Time) {
        // This input does not read the monotonic clock.
        self.step(Instant(0), Input::WallClock { unix_ms: now.0 });
    }
}

#[doc(hidden)]
impl Edge {
    pub fn ask(&mut self, now: Instant, asked: CallQuery, inbox: &mut Vec<DriverInput>) {
        self.take_query(now, asked, Arrival::default(), inbox);
    }

    pub fn poll_watch(
        &mut self,
        stream: WatchStreamId,
        out: &mut Vec<WatchResponse>,
    ) -> Result<(), Fault> {
        self.poll_watch_within(stream, usize::MAX, out)
    }
}

#[doc(hidden)]
impl<R: Runtime> FurtherEdge<R> {
    pub async fn serve(self: Rc<Self>, accepted: Accepted<R::Stream>) {
        self.serve_through(accepted, |own| own).await;
    }
}

#[doc(hidden)]
impl EdgeServices {
    pub fn query(&mut self, query: Query) -> oneshot::Receiver<Answered> {
        self.query_as(Credential::System, query)
    }
}

#[doc(hidden)]
impl Backup {
    pub fn new(snapshot: Snapshot, wake: Option<ThreadWake>) -> Result<Backup, Rejection> {
        Backup::begin(snapshot, wake, Duration::ZERO)
    }
}

#[doc(hidden)]
impl Logs<'_> {
    pub fn apply(
        &self,
        (limits, at): (&Limits, Position),
        state: &State,
        store: &mut impl Store,
        progress: &mut Progress<'_>,
    ) -> Result<Position, String> {
        let replayed = self.replay((limits, at, true), state, store, progress);
        replayed.map(|(last, ..)| last).map_err(|error| error.to_string())
    }
}

#[doc(hidden)]
impl Archive {
    pub fn tend(&mut self, now: Instant, driver: &mut Driver) {
        self.start_due_work(now, driver);
    }
}
