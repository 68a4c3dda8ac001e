//! Turns the facts and warnings of a member into log lines and metrics.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use holdfast_core::api::response::Event;
use holdfast_core::api::status::Status;
use holdfast_core::id::Revision;
use holdfast_core::node::fact::Fact;
use holdfast_core::time::Instant;
use holdfast_http_api::http::client_ports::log_serving;
use holdfast_member::config::MemberConfig;
use holdfast_member::driver::Driver;
use holdfast_member::identity::Hex;
use holdfast_member::telemetry::observer::{Observer, TurnTimes};
use holdfast_member::telemetry::slow_log::SlowDriver;
use holdfast_telemetry::metrics::Metrics;
use tracing::warn;

use super::control::Control;
use super::facts;

pub(super) struct MemberObserver {
    own: facts::Own,
    advised: facts::Advised,
    elections: facts::Elections,
    compactions: facts::Compactions,
    metrics: Rc<Metrics>,
    slow: SlowDriver,
    control: Arc<Control>,
}

impl MemberObserver {
    pub(super) fn new(
        member: &MemberConfig,
        metrics: Rc<Metrics>,
        control: Arc<Control>,
    ) -> MemberObserver {
        let own = facts::Own { cluster: member.boot.cluster, member: member.boot.member };
        let (elections, compactions) = Default::default();
        let advised = facts::Advised {
            name: member.name.clone(),
            id: Hex(own.member.0).to_string(),
            data_dir: member.data_dir.clone(),
            peer_urls: member.peer_urls.join(","),
        };
        let slow = SlowDriver::new(member.slow);
        MemberObserver { own, advised, elections, compactions, metrics, slow, control }
    }
}

impl Observer for MemberObserver {
    fn turned(&self, status: &Status, facts: &[Fact]) {
        self.metrics.observe(status, facts);
        for fact in facts {
            facts::log(self.own, fact);
            self.elections.log_fact(self.own, fact);
            match fact {
                Fact::LeaderChanged { leader, .. } => self.control.set_leader(*leader),
                Fact::Found(found) => self.advised.log(found),
                _ => {}
            }
        }
    }

    fn after_turn(&self, driver: &Driver) {
        driver.output.facts.iter().for_each(|fact| self.compactions.record(fact, driver.engine()));
    }

    fn published(&self, now: Instant, revision: Revision, events: &[Event]) {
        self.metrics.published(now, revision, events);
        self.slow.published(events);
    }

    fn measured(&self, status: &Status, turn: &TurnTimes) {
        if let Some(exceeded) = self.metrics.measure(status, turn) {
            self.slow.late(turn.ended, exceeded);
        }
        self.slow.measured(turn);
        self.compactions.end_turn(turn);
    }

    fn synced(&self, bytes: u64, took: Duration) {
        self.metrics.wal_synced(bytes, took);
        self.slow.synced(self.metrics.now(), took);
    }

    fn warn(&self, message: &str) {
        warn!("{message}");
    }

    fn ready(&self, addresses: &[String]) {
        addresses.iter().for_each(|address| log_serving("grpc+http", address));
    }
}
