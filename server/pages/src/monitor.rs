//! Keeps what the console and `ctl top` show of the recent past: the requests of the last hour, and
//! a report of the current load.
//!
//! The monitor always runs, so the past is there when somebody begins to look. It keeps nothing on
//! disk.
//!
//! Law: the cost of the monitor does not depend on the number of people who look.
//!
//! Worked example: every two seconds the monitor takes the load of all edges. It adds one point to
//! the history, and replaces the report by one about the last five periods.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use holdfast_member::services::EdgeServices;
use holdfast_net::runtime::Runtime;
use holdfast_net::runtime::tokio_runtime::TokioRuntime;

use crate::edge_reports::EdgeReports;
use crate::metrics::Metrics;
pub use history::History;
use report::Reporter;

mod history;
pub(crate) mod key_text;
pub(crate) mod leases;
mod report;

const PERIOD: Duration = Duration::from_secs(2);

/// The parts of a member that the monitor reads.
pub struct Monitor {
    pub services: Rc<RefCell<EdgeServices>>,
    pub threads: Rc<dyn EdgeReports>,
    pub metrics: Rc<Metrics>,
    pub runtime: TokioRuntime,
}

impl Monitor {
    /// Starts the monitor's task, and returns the history that it fills.
    pub fn start(self) -> Rc<RefCell<History>> {
        let history = Rc::<RefCell<History>>::default();
        tokio::task::spawn_local(self.run(history.clone()));
        history
    }

    async fn run(self, history: Rc<RefCell<History>>) {
        let (mut reporter, mut began) = (Reporter::default(), self.runtime.now());
        loop {
            self.publish(&reporter);
            tokio::time::sleep(PERIOD).await;
            let own = self.services.borrow_mut().take_load();
            let mut loads = self.threads.take_loads().await;
            loads.push(own);
            let now = self.runtime.now();
            let length = now.since(std::mem::replace(&mut began, now));
            history.borrow_mut().add(self.metrics.calls(), length);
            reporter.add(loads, (now, length), &self.metrics);
        }
    }

    fn publish(&self, reporter: &Reporter) {
        let services = self.services.borrow();
        let json = reporter.report(services.view().snapshot()).to_string();
        *services.load_report().lock().expect("nothing panics with the lock") = json.into();
    }
}
