//! Holdfast takes over a cluster of three simulated etcds, among clients and faults: laws T1 to T3.
//!
//! The run follows the main run of a seed, with that seed's sizes, links and workload.
//! With `--only` and one of the three laws, each seed has this run alone.
//!
//! | file | part |
//! |---|---|
//! | [`raft`] | etcd's Raft |
//! | [`decode`], [`replay`] | etcd's entries, and its state after each of them |
//! | [`etcd`], [`clients`] | the process of an etcd, and its answers to clients |
//! | [`links`] | messages and snapshots, through the shipped translation |
//! | [`operator`] | the shipped steps in both directions, wrong requests, and the switch |
//!
//! Leaves out HTTP, the comparisons that a Holdfast learner makes with etcd, etcd 3.6, quotas, the
//! archive, lost disks, older copies of disks, and faked flushes.
//!
//! The run also leaves out floods, forced starts and the strict check of membership changes. The
//! simulated etcd has no watches and no disk, so the laws about a member's own state judge only
//! members of Holdfast. These laws skip a case:
//!
//! | law | skips |
//! |---|---|
//! | equal states (R5, A2) | the counts of stored bytes, which an import makes anew |
//! | the time of leases (L1, L4, L10) | the expiry of a lease that has reused an id before the switch to Holdfast's log |
//! | only requested commands (R8) | the operator's changes, and etcd's own commands |
//! | permissions (A1) | the users that etcd checks before the log |

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_core::api::query::Query;
use holdfast_core::id::MemberId;
use holdfast_core::takeover::Release;

use super::report::Report;
use super::scenario::Verdict;
use super::{RunOptions, World};
use crate::cluster::takeover::TakeoverWork;
use crate::config::{FaultMix, SeedConfig, WorkMix};
use crate::context::event::{Event, Phase};
use crate::faults::schedule::{BadDisk, Failure, Fault, FaultKind, Files, Shape, schedule};
use crate::hardware::clock::Moment;
use crate::laws::Violation;
use crate::model::Model;
use etcd::Etcd;
use links::{Delivery, Links};
use operator::Operator;
use replay::Replay;

mod clients;
mod decode;
mod etcd;
mod links;
mod operator;
mod raft;
mod replay;

/// The laws that only this run checks.
pub(super) const LAWS: [&str; 3] = [AGREES, ADVANCES, KEEPS_OTHERS];
const AGREES: &str = "T1";
const ADVANCES: &str = "T2";
const KEEPS_OTHERS: &str = "T3";

const RELEASE: Release = Release(3, 7, 1);
const FOUNDERS: usize = 3;
const PLACES: usize = crate::config::TAKEOVER_PLACES;

pub(super) fn play(options: &RunOptions, report: &mut Report) {
    let only = options.only.filter(|law| *law != KEEPS_OTHERS);
    let mut run = TakeOver::new(RunOptions { only, ..options.clone() });
    run.run();
    let mut own = run.world.finish();
    *run.counts.entry(KEEPS_OTHERS).or_default() += own.counts.compared.values().sum::<u64>();
    run.counts.insert("T:damage-found", own.counts.damage_found + own.counts.reminded);
    report.counts.compared.append(&mut run.counts);
    report.faults = report.faults.max(own.faults);
    if let Some(Violation { checker, what, .. }) = &mut own.violation
        && !LAWS.contains(checker)
    {
        (*what, *checker) = (format!("{}: {what}", crate::laws::title(checker)), KEEPS_OTHERS);
    }
    report.add_verdict("the take-over", own);
}

struct TakeOver {
    world: World,
    etcds: BTreeMap<usize, Etcd>,
    replay: Replay,
    links: Links,
    operator: Operator,
    /// The content of each future [`Event::Scripted`].
    planned: BTreeMap<u64, Planned>,
    /// The last number that was assigned to an event, a request or a transfer.
    numbers: u64,
    counts: BTreeMap<&'static str, u64>,
}

/// An event that only this run has.
enum Planned {
    /// The heartbeat timer of an etcd fires.
    Tick(usize),
    Arrive(Delivery),
    /// The imported snapshot of an etcd is offered to the member's driver again.
    Offer {
        member: usize,
        number: u64,
    },
    /// A request of the operator arrives.
    Ask(usize, Query),
}

impl TakeOver {
    fn new(options: RunOptions) -> TakeOver {
        let config = configuration(options.seed);
        let faults = faults(&config);
        let (replay, links) = (Replay::new(&config.limits), Links::new(&config.limits));
        let mut world = World::of(options, config, faults);
        world.cx.verifier.set_model(Model::of_etcd());
        world.cx.genesis.clear();
        world.cluster.takeover = Some(Default::default());
        let operator = Operator::new(world.cx.config.seed);
        let (etcds, planned, counts) = Default::default();
        TakeOver { world, etcds, replay, links, operator, planned, numbers: 0, counts }
    }

    fn run(&mut self) {
        self.world.prepare();
        while self.world.cx.phase() != Phase::Over && self.world.cx.verifier.violation().is_none() {
            let Some(event) = self.world.cx.next_event(Moment::NEVER) else { break };
            if let Err(what) = self.handle(event).and_then(|()| self.do_waiting_work()) {
                // An etcd that has panicked does not start again.
                return self.world.cx.broke(AGREES, what);
            }
        }
    }

    fn handle(&mut self, event: Event) -> Verdict {
        if let Event::BeginFault(place) = event
            && self.world.faults.is_damage(place)
            && self.counts_removed_member()
        {
            return Ok(());
        }
        let World { cluster, faults, cx, .. } = &mut self.world;
        let is_early = cx.now() < Moment(0).after(cx.config.chaos);
        match event {
            Event::Scripted(number) => {
                match self.planned.remove(&number).expect("it was planned") {
                    Planned::Tick(member) => self.tick(member)?,
                    Planned::Arrive(delivery) => self.arrive(delivery)?,
                    Planned::Offer { member, number } => self.offer(member, number),
                    Planned::Ask(member, query) => self.ask(member, query)?,
                }
            }
            Event::Boot { member, process } => self.boot(member, process)?,
            Event::Turn { member, .. } => {
                self.world.handle(event);
                self.ship(member)?;
            }
            Event::Dial { a, b } if cluster[a].over || cluster[b].over => {}
            Event::Dial { a, b } => {
                self.world.handle(event);
                self.dial(a, b);
            }
            Event::DialLost { peer, .. } if cluster[peer].is_etcd => {}
            Event::Request { op, by } if cluster[cx.history().record(op).member].is_etcd => {
                self.serve(op, &by)?;
            }
            Event::Operate => {
                self.compare_tables()?;
                self.operate().unwrap_or_else(|what| self.world.cx.broke(ADVANCES, what));
            }
            // The operator ends the faults early when it is done.
            Event::Phase(Phase::Heal) if cx.phase() != Phase::Chaos => {}
            Event::Phase(Phase::Heal) if is_early && faults.has_passing_bad_disk() => {
                cx.after(Duration::from_millis(500), event);
            }
            Event::Phase(Phase::Settle) if !self.operator.is_done => {
                cx.after(Duration::from_secs(2), event);
            }
            event => self.world.handle(event),
        }
        Ok(())
    }

    /// Whether an etcd voter has not applied a committed removal yet. That voter counts the removed
    /// member as failed, so losing a log now would be a second failure among four voters.
    fn counts_removed_member(&self) -> bool {
        let model = self.world.cx.model();
        let is_voter = |id| model.members().get(&MemberId(id)).is_some_and(|it| !it.is_learner);
        self.etcds.values().filter(|etcd| is_voter(etcd.raft.id)).any(|etcd| {
            let voters = self.replay.members(etcd.raft.applied).voters;
            voters.into_iter().any(|id| model.removed().contains(&MemberId(id)))
        })
    }

    fn do_waiting_work(&mut self) -> Verdict {
        while let Some(work) = self.world.cluster.takeover.as_mut().and_then(|all| all.pop_front())
        {
            match work {
                TakeoverWork::Sent { from, to, message } => self.cross(from, to, message)?,
                TakeoverWork::Committed(entry) => self.committed_by_holdfast(&entry)?,
                TakeoverWork::Crash { member, lasts } => self.stop_etcd(member, lasts),
            }
        }
        Ok(())
    }

    fn plan(&mut self, delay: Duration, event: Planned) {
        let number = self.number();
        self.planned.insert(number, event);
        self.world.cx.after(delay, Event::Scripted(number));
    }

    fn number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    /// Counts a comparison of a law, or an event with a name such as `T:switches`.
    fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }
}

fn configuration(seed: u64) -> SeedConfig {
    let mut drawn = SeedConfig::draw(seed);
    // This check could wait for ever for a member's name: a simulated member publishes it only once.
    drawn.limits.strict_reconfig_check = false;
    let clients = drawn.work.clients.min(5);
    SeedConfig {
        members: FOUNDERS,
        spares: PLACES - FOUNDERS,
        rates: drawn.rates.iter().copied().cycle().take(PLACES).collect(),
        edges: drawn.edges.iter().copied().cycle().take(PLACES).collect(),
        quotas: vec![None; PLACES],
        faults: FaultMix { members: 0, ..drawn.faults },
        work: WorkMix { clients, places: PLACES, alarms: false, parsed: false, ..drawn.work },
        transport: None,
        archives: false,
        ..drawn
    }
}

/// The faults of a cluster of four. Their member numbers are mapped to the members present at the time.
fn faults(config: &SeedConfig) -> Vec<Fault> {
    let mut faults = schedule(&SeedConfig { members: 4, spares: 0, ..config.clone() });
    faults.retain_mut(|fault| match &mut fault.kind {
        FaultKind::Partition { shape: Shape::Split(side), .. } => {
            *side *= 0x1111;
            true
        }
        FaultKind::BadDisk { what: BadDisk::Failure(it), .. } => *it != Failure::FakedFlush,
        FaultKind::BadDisk { what: BadDisk::Damage { files, .. }, .. } => {
            matches!(files, Files::Log | Files::EndOfLog)
        }
        // A cluster that uses etcd's log cannot repair a state. So this damage ends the take-over,
        // and only answers are checked afterwards.
        FaultKind::BadDisk { what: BadDisk::Ruin, .. } => {
            fault.at = Moment(fault.at.0 / 2);
            true
        }
        FaultKind::BadDisk { .. }
        | FaultKind::OlderCopy { .. }
        | FaultKind::Stranger { .. }
        | FaultKind::FinalPowerCut => false,
        _ => true,
    });
    faults.into_iter().zip(0..).map(|(fault, ordinal)| Fault { ordinal, ..fault }).collect()
}
