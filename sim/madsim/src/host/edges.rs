//! The edges of a process. Further edges run as tasks beside the driver, and not on threads.
//!
//! Each call of a client passes through this file, so that the checkers learn which requests of an
//! edge belong to it.

use std::cell::{OnceCell, RefCell};
use std::rc::Rc;

use holdfast_core::store::Fault;
use holdfast_host::start::serving::FurtherEdges;
use holdfast_member::edge::Helpers;
use holdfast_member::further_edge::{Counted, DormantEdge, FurtherEdge};
use holdfast_member::member::Member;
use holdfast_member::reception::{Accepted, Spread};
use holdfast_member::router::least_loaded;
use holdfast_member::services::EdgeServices;
use holdfast_net::call::FromClient;
use holdfast_net::grpc::Services;
use holdfast_net::runtime::Runtime;
use holdfast_sim::laws::Requests;
use holdfast_sim::shared::Asked;

use crate::network::Stream;
use crate::runtime::HostRuntime;

pub(crate) struct Edges {
    runtime: HostRuntime,
    /// One recorder for each edge, including the one on the driver's thread.
    recorders: RefCell<Vec<Rc<Recorder>>>,
    further: RefCell<Vec<Further>>,
}

struct Further {
    dormant: DormantEdge,
    helpers_seed: u64,
    running: OnceCell<(Rc<FurtherEdge<HostRuntime>>, Rc<Recorder>)>,
}

/// Records which client request caused each request that one edge sends to the driver.
struct Recorder {
    services: Rc<RefCell<EdgeServices>>,
    asked: RefCell<Asked>,
}

struct Recorded(Rc<RefCell<dyn Services>>, Rc<Recorder>);

impl Edges {
    pub(crate) fn new(runtime: HostRuntime) -> Edges {
        Edges { runtime, recorders: RefCell::default(), further: RefCell::default() }
    }

    /// Takes the further edges of a member, and begins to record the calls of all edges.
    pub(crate) fn start(&self, member: &mut Member<HostRuntime>, seed: u64) {
        let first = Recorded(member.services.clone(), self.record(&member.sessions));
        member.services = Rc::new(RefCell::new(first));
        for own in member.take_further() {
            let (helpers_seed, running) = (seed ^ own.number as u64, OnceCell::new());
            let dormant = DormantEdge::new(own, member.sessions.clone());
            self.further.borrow_mut().push(Further { dormant, helpers_seed, running });
        }
    }

    fn wake(&self, further: &Further) -> (Rc<FurtherEdge<HostRuntime>>, Rc<Recorder>) {
        let helpers = Helpers::inline(further.helpers_seed);
        let edge = FurtherEdge::new(further.dormant.wake(), self.runtime.clone(), helpers);
        let (running, recorder) = (edge.clone(), self.record(edge.services()));
        self.runtime.spawn(async move { running.run().await });
        (edge, recorder)
    }

    fn record(&self, services: &Rc<RefCell<EdgeServices>>) -> Rc<Recorder> {
        let asked = RefCell::new(Asked::new(services.borrow().view().last_request()));
        let recorder = Rc::new(Recorder { services: services.clone(), asked });
        self.recorders.borrow_mut().push(recorder.clone());
        recorder
    }

    /// Tells the checkers which client request caused each new request of the edges.
    pub(crate) fn report(&self, requests: &mut Requests) {
        for Recorder { services, asked } in self.recorders.borrow().iter().map(Rc::as_ref) {
            asked.borrow_mut().report(&services.borrow(), requests);
        }
    }
}

impl Services for Recorded {
    fn handle(&mut self, event: FromClient) {
        let Recorded(services, recorder) = self;
        recorder.asked.borrow_mut().hear(&event);
        // Records the requests first, because the event may cancel a call, and the services then
        // forget its requests.
        recorder.asked.borrow_mut().note(&recorder.services.borrow(), None);
        services.borrow_mut().handle(event);
    }

    fn batch_end(&mut self) {
        self.0.borrow_mut().batch_end();
    }
}

impl Spread<Stream> for Edges {
    fn give(&self, _: usize, accepted: Accepted<Stream>) -> Option<Accepted<Stream>> {
        let further = self.further.borrow();
        let counts = further.iter().map(|edge| edge.dormant.mailboxes.connections());
        let Some(chosen) = further.get(least_loaded(counts)) else {
            return Some(accepted);
        };
        let counted = Counted::new(&chosen.dormant.mailboxes);
        let (edge, recorder) = chosen.running.get_or_init(|| self.wake(chosen)).clone();
        self.runtime.spawn(async move {
            let wrap = |services| Rc::new(RefCell::new(Recorded(services, recorder))) as _;
            edge.serve_through(accepted, wrap).await;
            drop(counted);
        });
        None
    }
}

impl FurtherEdges for Edges {
    fn stop(&self) {
        self.further.borrow().iter().for_each(|edge| edge.dormant.mailboxes.stop());
    }

    fn connections(&self) -> usize {
        self.further.borrow().iter().map(|edge| edge.dormant.mailboxes.connections()).sum()
    }

    /// Never returns, because a panic of a task ends the whole run.
    async fn failed(&self) -> Fault {
        std::future::pending().await
    }
}
