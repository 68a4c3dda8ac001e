//! Short runs with members that are up and connected, but cannot follow the log. They check the
//! laws C1 to C5, and V7 for slow disks.
//!
//! | script | laws |
//! |---|---|
//! | [`clients`]: Go clients with all endpoints call and watch | C1, C2 |
//! | [`deletes`]: a full member that the cluster needs | C3 |
//! | [`changes`]: an operator changes the membership | C4 |
//! | [`left_behind`]: the member whose disk has filled first returns | C5 |
//! | [`slow_disks`]: flushes take up to 1.5 s | V7 |
//!
//! A member is *troubled* if the script has given it a [`Trouble`]. The checks never ask a member
//! for its condition. The laws apply once [`Run::grace`] has passed since the member could know of
//! its trouble. The checkers of the other laws run, too.
//!
//! Leaves out members that are cut off. Such a member keeps its clients, as in etcd.
//!
//! Worked example: the election timeout is 1 s, and m2 is fenced from 3 s on. Each call that a
//! client begins after 8 s must succeed.

mod changes;
mod clients;
mod deletes;
mod left_behind;
mod slow_disks;
mod trouble;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use holdfast_core::api::query::Query;
use holdfast_core::api::request::Op;
use holdfast_core::support::rng::Rng;
use holdfast_net::http2::Http2Options;

use super::RunOptions;
use super::report::Report;
use super::scenario::{PATIENCE, REPEAT, Scenario, Verdict, bare, put_of};
use crate::clients::go_client::GoClient;
use crate::cluster::reception::Reception;
use crate::config::transport::TransportMix;
use crate::config::{SeedConfig, VARIATION};
use crate::hardware::clock::Moment;
use trouble::Trouble;

/// The time between two steps of the clients.
const STEP: Duration = Duration::from_millis(5);

/// The size of a value that fills disks.
const BALLAST_BYTES: usize = 8 << 10;

pub(super) enum Script {
    Clients,
    Deletes,
    Changes,
    LeftBehind,
    SlowDisks,
}

pub(super) fn play(script: Script, options: &RunOptions, report: &mut Report) {
    let play = match script {
        Script::Clients => clients::play,
        Script::Deletes => deletes::play,
        Script::Changes => changes::play,
        Script::LeftBehind => left_behind::play,
        Script::SlowDisks => slow_disks::play,
    };
    let run = play(options, Rng::new(options.seed % VARIATION).fork(94));
    run.scenario.finish("the run beside a troubled member", report);
}

/// A cluster whose client connections pass through the shipped code that accepts them.
struct Run {
    scenario: Scenario,
    rng: Rng,
    clients: Vec<GoClient>,
    /// The reception of each member, with the number of its process.
    receptions: BTreeMap<usize, (u64, Reception)>,
    troubled: BTreeMap<usize, Trouble>,
    /// The number of keys that the script itself has written.
    written: usize,
}

/// The settings of a seed, with HTTP/2 and the server's usual limits for connections.
fn config(seed: u64, members: usize, spares: usize) -> SeedConfig {
    let drawn = SeedConfig::draw_over_http2(seed);
    let transport = drawn.transport.map(|mix| TransportMix {
        hostile: None,
        stream_bytes_max: 1 << 20,
        options: Http2Options::default(),
        ..mix
    });
    let edges = drawn.edges.into_iter().cycle().take(members + spares).collect();
    let mut config = SeedConfig { transport, edges, ..bare(seed, members, spares) };
    config.limits.strict_reconfig_check = true;
    // Writers must not wait for checkpoints, because the laws limit the time of a call.
    config.limits.unsaved_bytes_max = config.limits.unsaved_bytes_max.max(16 << 20);
    config
}

impl Run {
    /// Starts a cluster, and plays a script. An error of the script breaks `law`.
    fn play(
        options: &RunOptions,
        config: SeedConfig,
        rng: Rng,
        law: &'static str,
        script: impl FnOnce(&mut Run) -> Verdict,
    ) -> Run {
        let members = config.members;
        let mut run = Run {
            scenario: Scenario::start(options.clone(), config),
            rng,
            clients: Vec::new(),
            receptions: BTreeMap::new(),
            troubled: BTreeMap::new(),
            written: 0,
        };
        // R8 (only requested commands are applied) needs the operation history, which lacks the
        // requests of these runs.
        run.scenario.world.cx.verifier.leave_out(&["R8"]);
        if let Err(what) = run.scenario.know_births(0..members).and_then(|()| script(&mut run)) {
            run.broke(law, &what);
        }
        run
    }

    fn broke(&mut self, law: &'static str, what: &str) {
        self.scenario.world.cx.broke(law, format!("{what}; troubled members: {:?}", self.troubled));
    }

    fn count(&mut self, what: &'static str) {
        *self.scenario.world.cx.counts.compared.entry(what).or_default() += 1;
    }

    fn now(&self) -> Moment {
        self.scenario.world.cx.now()
    }

    fn election_timeout(&self) -> Duration {
        self.scenario.world.cx.config.limits.election_timeout
    }

    /// The time that a troubled member gets to notice that, give up any leadership, and tell the leader.
    fn grace(&self) -> Duration {
        Duration::from_secs(1) + self.election_timeout() * 4
    }

    fn choose(&mut self, among: &[usize]) -> usize {
        among[self.rng.below(among.len() as u64) as usize]
    }

    /// Adds a client with these endpoints, and returns its number.
    fn add_client(&mut self, members: impl IntoIterator<Item = usize>) -> usize {
        self.clients.push(GoClient::new(members, Rng::new(self.rng.next())));
        self.clients.len() - 1
    }

    /// Lets [`STEP`] pass. Then the clients read and write.
    fn step(&mut self) {
        self.scenario.run_for(STEP);
        self.keep_disks_full();
        let (now, world) = (self.now(), &mut self.scenario.world);
        let mut dialled = Vec::new();
        for client in &mut self.clients {
            if let Err(breach) = client.step(now) {
                world.cx.broke("H2", breach);
            }
            dialled.append(&mut client.dialled);
        }
        for member in 0..world.cluster.len() {
            let slot = &mut world.cluster[member];
            let Some(process) = &mut slot.process else { continue };
            let (of, reception) = self.receptions.entry(member).or_default();
            if std::mem::replace(of, slot.process_number) != slot.process_number {
                *reception = Reception::default();
            }
            reception.hand_over_connections(member, &mut process.edges, now);
            for (_, socket) in dialled.extract_if(.., |(to, _)| *to == member) {
                reception.receive(socket, &mut process.edges);
            }
            world.cluster.wake_ready_edges(member, &mut world.cx);
        }
    }

    /// Returns whether the condition has come true in time.
    fn wait(&mut self, most: Duration, is_done: impl Fn(&Run) -> bool) -> bool {
        let end = self.now().after(most);
        while !is_done(self) && self.now() < end {
            self.step();
        }
        is_done(self)
    }

    fn pause(&mut self, time: Duration) {
        self.wait(time, |_| false);
    }

    /// Makes a call from an idle client, and waits for the result.
    fn call(&mut self, client: usize, query: Query, patience: Duration) -> Result<i64, String> {
        let now = self.now();
        self.clients[client].call(query, now, patience);
        loop {
            self.step();
            if let Some(finished) = self.clients[client].finished.pop() {
                return finished.result;
            }
        }
    }

    /// Puts a new key with an incompressible value. Returns whether the member applies the put
    /// within a short wait.
    fn try_put(&mut self, member: usize, bytes: usize) -> bool {
        self.written += 1;
        let key = format!("key/{:05}", self.written);
        let value: Bytes = (0..bytes).map(|_| self.rng.next() as u8).collect();
        self.scenario.propose(member, Op::Put(put_of(&key, value)));
        self.wait(REPEAT, |run| run.scenario.has(member, &key))
    }

    /// Sends puts until the member has applied one.
    fn must_put(&mut self, member: usize, bytes: usize) -> Verdict {
        let end = self.now().after(PATIENCE);
        while !self.try_put(member, bytes) {
            if self.now() >= end {
                return Err(format!("m{member} takes no put for {PATIENCE:?}"));
            }
        }
        Ok(())
    }
}
