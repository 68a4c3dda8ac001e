//! Tells whether the member's state is current, and otherwise since when it may be stale.
//!
//! Law: only a linearizable read confirms the state. A member may name a leader that is long gone.
//!
//! Worked example: a member is cut off at 10:00. Its read gets no answer at 10:05, so the web page
//! says that changes since 10:00 may be missing.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_core::api::key_range::KeyRange;
use holdfast_core::api::query::Query;
use holdfast_core::api::request::Range;
use holdfast_member::archive::wall_clock;
use holdfast_member::auth::Credential;
use holdfast_member::services::EdgeServices;
use holdfast_telemetry::monitor::Samples;
use serde_json::{Value, json};
use tokio::time::timeout;

const PATIENCE: Duration = Duration::from_secs(2);

pub(super) struct Freshness {
    services: Rc<RefCell<EdgeServices>>,
    samples: Rc<RefCell<Samples>>,
    election_timeout: Duration,
    /// When the last successful read began, in milliseconds since 1970.
    confirmed: Cell<Option<u64>>,
}

impl Freshness {
    pub(super) fn new(
        services: Rc<RefCell<EdgeServices>>,
        samples: Rc<RefCell<Samples>>,
        election_timeout: Duration,
    ) -> Rc<Freshness> {
        Rc::new(Freshness { services, samples, election_timeout, confirmed: Cell::new(None) })
    }

    /// Null if the member has all changes from before this call. Otherwise says why it may be stale.
    pub(super) async fn check(&self) -> Value {
        let Freshness { services, samples, .. } = self;
        let (status, began) = (|| services.borrow().view().status(), wall_clock().0);
        if status().leader.is_some() && status().refusal().is_none() {
            let keys = KeyRange::single(Bytes::from_static(b"a"));
            let count = Query::Range(Range { count_only: true, ..Range::of(keys) });
            let read = services.borrow_mut().query_as(Credential::System, count);
            if let Ok(Ok(Ok(_))) = timeout(PATIENCE, read).await {
                self.confirmed.set(Some(began));
                return Value::Null;
            }
        }
        let (reason, contact) = match (status().refusal(), status().leader) {
            (Some(_), _) => ("serves no clients", None),
            (None, Some(_)) => ("is behind its leader, or cannot reach it", None),
            (None, None) => ("has no leader", samples.borrow().leader.last(self.election_timeout)),
        };
        json!({ "reason": reason, "confirmed": self.confirmed.get(), "contact": contact })
    }
}
