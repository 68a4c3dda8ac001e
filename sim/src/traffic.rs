//! Carries the requests of the simulated clients to the members, and the answers back.
//!
//! In most seeds, [`requests`] and [`watches`] call the edges directly, over simulated links. In the
//! others they use [`http2`], over the byte streams of [`connections`]. The [`operator`] is a client
//! that changes the membership.
//!
//! Leaves out what the clients send ([`crate::clients`]).

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_core::api::query::Answered;
use holdfast_core::time::Instant;
use holdfast_net::call::StreamId;

use crate::clients::history::OpId;
use crate::clients::workload::Client;
use crate::clients::workload::watch::WatchClient;
use crate::cluster::Cluster;
use crate::cluster::endpoint::Endpoint;
use crate::cluster::slot::{OWN_CALL, Slot, is_own_call};
use crate::config::{RngPurpose, SeedConfig, WorkMix};
use crate::context::Context;
use crate::context::event::Event;
use crate::hardware::clock::Moment;
use connections::Connections;
use links::ClientLinks;
use operator::Operator;
use requests::show_compaction;
use watches::StreamState;

mod connections;
pub(crate) mod http2;
mod links;
pub(crate) mod operator;
pub(crate) mod requests;
mod watches;

/// The clients of a run, and the state of their requests, streams and connections.
pub(crate) struct Traffic {
    clients: Vec<Client>,
    watchers: Vec<WatchClient>,
    operator: Operator,
    streams: Vec<StreamState>,
    /// The links of clients that call the edges directly.
    links: ClientLinks,
    connections: Connections,
    /// The number of answered requests that went through the log.
    writes_answered: u64,
    /// The answers to the numbered calls of a script, each with its time.
    pub script_answers: BTreeMap<StreamId, (Moment, Answered)>,
}

/// Handles the events of clients. It borrows the parts of a run that these events change.
pub(crate) struct TrafficHandler<'a> {
    pub traffic: &'a mut Traffic,
    pub cluster: &'a mut Cluster,
    pub cx: &'a mut Context,
}

impl Traffic {
    pub(crate) fn new(config: &SeedConfig) -> Traffic {
        let WorkMix { clients, watchers, .. } = config.work;
        Traffic {
            clients: (0..clients).map(|n| Client::new(config, n)).collect(),
            watchers: (0..watchers).map(|n| WatchClient::new(config, n)).collect(),
            operator: Operator::new(RngPurpose::Membership.rng(config.seed).fork(1)),
            streams: vec![StreamState::default(); watchers],
            links: ClientLinks::new(config),
            connections: Connections::new(config),
            writes_answered: 0,
            script_answers: BTreeMap::new(),
        }
    }

    /// Schedules the first step of each client.
    pub(crate) fn prepare(&self, cx: &mut Context) {
        for client in 0..self.clients.len() {
            let delay = Duration::from_micros(500_000 + cx.chance.below(500_000));
            cx.after(delay, Event::NextRequest { client });
        }
        for client in 0..self.watchers.len() {
            let delay = Duration::from_micros(500_000 + cx.chance.below(1_500_000));
            cx.after(delay, Event::WatchAct { client });
        }
        cx.after(Duration::from_secs(2), Event::Operate);
    }

    pub(crate) fn writes_answered(&self) -> u64 {
        self.writes_answered
    }

    pub(crate) fn operator(&mut self) -> &mut Operator {
        &mut self.operator
    }

    pub(crate) fn is_operator_idle(&self) -> bool {
        self.operator.is_idle()
    }

    /// Whether the operator is about to remove a member.
    pub(crate) fn may_shrink_cluster(&self) -> bool {
        self.operator.may_shrink_cluster()
    }

    /// Half of the clients send their next requests to this member.
    pub(crate) fn redirect_every_second_client(&mut self, member: usize) {
        self.clients.iter_mut().step_by(2).for_each(|client| client.member = member);
    }

    /// Breaks all client connections of a member.
    pub(crate) fn break_connections(
        &mut self,
        member: usize,
        cluster: &mut Cluster,
        cx: &mut Context,
    ) {
        self.connections.break_connections(member, cluster, cx);
    }

    /// Ends all losses and long delays between clients and members.
    pub(crate) fn calm_links(&mut self) {
        self.links.calm();
        self.connections.calm_links();
    }

    pub(crate) fn deliver(
        &mut self,
        slot: &Slot,
        endpoint: &mut Endpoint,
        now: Instant,
        cx: &mut Context,
    ) {
        match endpoint {
            Endpoint::Direct(direct) => {
                let mut answers = Vec::new();
                direct.edge.take_answers(now, &mut answers);
                for (call, answered) in answers {
                    if !is_own_call(call) {
                        let op = OpId(call.0 as usize);
                        show_compaction(op, &answered, direct.edge.snapshot(), cx);
                        self.send_answer(slot, op, answered, cx);
                    } else if call != OWN_CALL {
                        self.script_answers.insert(call, (cx.now(), answered));
                    }
                }
                self.serve_watches(slot.number, direct, now, cx);
            }
            Endpoint::Grpc(server) => server.deliver(now),
        }
    }
}
