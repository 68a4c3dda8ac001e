//! The part of a member between its driver and its clients.
//!
//! This is an edge alone, or an edge with the shipped services and HTTP/2 transport.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_core::api::query::Query;
use holdfast_core::node::input::Input;
use holdfast_core::time::Instant;
use holdfast_core::watch::{WatchRequest, WatchStreamId};
use holdfast_member::auth::Credential;
use holdfast_member::driver::DriverInput;
use holdfast_member::edge::{Arrival, CallQuery, Edge};
use holdfast_net::call::StreamId;

use super::grpc_server::GrpcServer;
use super::slot::is_own_call;
use crate::clients::history::OpId;
use crate::laws::Requests;

pub(crate) enum Endpoint {
    /// Clients call the edge directly.
    Direct(Box<Direct>),
    Grpc(Box<GrpcServer>),
}

/// An edge that clients call directly, with their waiting requests.
pub(crate) struct Direct {
    pub edge: Edge,
    /// Requests for the next turn.
    pub asks: Vec<(OpId, Query, Credential)>,
    /// Requests of watch streams for the next turn.
    pub watch_asks: Vec<(WatchStreamId, bool, Vec<WatchRequest>)>,
    /// The client and the stream number of each watch stream.
    pub streams: BTreeMap<WatchStreamId, (usize, u64)>,
    /// Watch streams with slow clients.
    pub blocked: BTreeSet<WatchStreamId>,
}

impl Direct {
    pub(crate) fn new(edge: Edge) -> Direct {
        Direct {
            edge,
            asks: Vec::new(),
            watch_asks: Vec::new(),
            streams: BTreeMap::new(),
            blocked: BTreeSet::new(),
        }
    }

    /// Passes the waiting requests to the edge, and maps the edge's requests to these client requests.
    fn collect(&mut self, now: Instant, inbox: &mut Vec<DriverInput>, requests: &mut Requests) {
        let before = inbox.len();
        for (op, query, by) in std::mem::take(&mut self.asks) {
            let call = StreamId(op.0 as u64);
            self.edge.take_query(now, CallQuery { call, query, by }, Arrival::default(), inbox);
        }
        self.edge.flush(now, inbox);
        for event in &inbox[before..] {
            if let DriverInput::Core(Input::Request(request)) = event
                && let Some(call) = self.edge.asker(request.id).filter(|call| !is_own_call(*call))
            {
                requests.ops.insert(request.id, OpId(call.0 as usize));
            }
        }
    }
}

impl Endpoint {
    /// Begins a turn: passes the clients' requests to the driver.
    pub(crate) fn collect(
        &mut self,
        now: Instant,
        inbox: &mut Vec<DriverInput>,
        requests: &mut Requests,
    ) {
        match self {
            Endpoint::Direct(direct) => direct.collect(now, inbox, requests),
            Endpoint::Grpc(server) => {
                server.run(now);
                server.collect(inbox, requests);
            }
        }
    }

    pub(crate) fn with_edge<T>(&mut self, look: impl FnOnce(&mut Edge) -> T) -> T {
        match self {
            Endpoint::Direct(direct) => look(&mut direct.edge),
            Endpoint::Grpc(server) => server.with_edge(look),
        }
    }

    pub(crate) fn is_woken(&self) -> bool {
        matches!(self, Endpoint::Grpc(server) if server.is_woken())
    }

    /// The time at which the edge needs a turn, even if nothing arrives.
    pub(crate) fn deadline(&self) -> Instant {
        match self {
            Endpoint::Direct(direct) => direct.edge.deadline(),
            Endpoint::Grpc(server) => server.deadline(),
        }
    }
}
