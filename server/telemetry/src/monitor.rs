//! Keeps what the console and `ctl top` show of the recent past: the requests of the last hour, and
//! a report of the current load.
//!
//! The monitor always runs, so the past is there when somebody begins to look. It keeps nothing on
//! disk.
//!
//! Law: a report is made only if somebody asks, and at most once in a period.
//!
//! Worked example: every two seconds the monitor takes the load of all edges, and adds one point to
//! the samples. The next report is about the last five periods.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use holdfast_member::archive::wall_clock;
use holdfast_member::services::EdgeServices;
use holdfast_net::runtime::Runtime;
use holdfast_net::runtime::tokio_runtime::TokioRuntime;

use crate::edge_reports::EdgeReports;
use crate::metrics::Metrics;
use report::Reporter;
pub use samples::Samples;

pub mod key_text;
mod leader_contact;
pub mod leases;
mod report;
mod samples;

const PERIOD: Duration = Duration::from_secs(2);

/// The parts of a member that the monitor reads.
pub struct Monitor {
    pub services: Rc<RefCell<EdgeServices>>,
    pub threads: Rc<dyn EdgeReports>,
    pub metrics: Rc<Metrics>,
    pub runtime: TokioRuntime,
}

impl Monitor {
    /// Starts the monitor's task, and returns the samples that it fills.
    pub fn start(self) -> Rc<RefCell<Samples>> {
        let samples = Rc::<RefCell<Samples>>::default();
        tokio::task::spawn_local(self.run(samples.clone()));
        samples
    }

    async fn run(self, samples: Rc<RefCell<Samples>>) {
        let (reporter, mut began) = (Arc::<Mutex<Reporter>>::default(), self.runtime.now());
        let source = reporter.clone();
        self.services.borrow().load_report().set_source(Box::new(move |state| {
            source.lock().expect("nothing panics with the lock").json(state)
        }));
        loop {
            tokio::time::sleep(PERIOD).await;
            let own = self.services.borrow_mut().take_load();
            let mut loads = self.threads.take_loads().await;
            loads.push(own);
            let now = self.runtime.now();
            let length = now.since(std::mem::replace(&mut began, now));
            samples.borrow_mut().add(self.metrics.calls(), length);
            let has_leader = self.services.borrow().view().status().leader.is_some();
            samples.borrow_mut().leader.observe(wall_clock().0, has_leader);
            let mut reporter = reporter.lock().expect("nothing panics with the lock");
            reporter.add(loads, now, length, &self.metrics);
        }
    }
}
