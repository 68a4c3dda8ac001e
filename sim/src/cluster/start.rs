//! The steps of a member's start: creates its edges, and handles the result of its recovery.
//!
//! `world/boot.rs` calls them.

use std::rc::Rc;
use std::time::Duration;

use holdfast_core::api::request::Op;
use holdfast_core::id::{MemberId, RequestId};
use holdfast_core::inspector::CompactionHashes;
use holdfast_core::mvcc::Budget;
use holdfast_core::node;
use holdfast_core::store::Fault;
use holdfast_core::support::answer_memory::AnswerMemory;
use holdfast_core::support::rng::Rng;
use holdfast_core::time::Instant;
use holdfast_core::watch::HubOptions;
use holdfast_member::auth::vault::InlineVault;
use holdfast_member::auth::{AuthOptions, TokenOptions};
use holdfast_member::driver::DriverInput;
use holdfast_member::driver::recovery::BootConfig;
use holdfast_member::edge::{Edge, EdgeConfig, HashChecks, Helpers, InlineReaders, WriteMemory};
use holdfast_member::router::MailboxBounds;
use holdfast_net::wire::Origin;
use holdfast_storage::snapshot::Snapshot;

use super::Cluster;
use super::edges::{Edges, SimMailbox};
use super::endpoint::{Direct, Endpoint};
use super::grpc_server::{GrpcServer, GrpcServerConfig, REQUEST_POOL_BYTES};
use super::member_log::MemberLog;
use super::shown_entries::ShownEntries;
use super::slot::{OWN_CALL, Process};
use crate::config::{CLUSTER, ReadersMix, TOKEN_TTL, member_id};
use crate::context::Context;
use crate::laws::Seen;

impl Cluster {
    pub(crate) fn register_process(
        &mut self,
        member: usize,
        process: Box<Process>,
        cx: &mut Context,
    ) {
        let slot = &mut self.members[member];
        slot.disk.cut_after(u64::MAX);
        slot.shown = ShownEntries::default();
        let term = process.driver.node().status().term;
        let snapshot = process.driver.engine().snapshot();
        let terms = MemberLog { driver: &process.driver, disk: &slot.disk.clone() };
        cx.say(|| {
            format!("m{member} is up at {}", holdfast_core::store::View::mark(&snapshot).applied)
        });
        cx.see(&Seen::Booted { member, term, terms: &terms, view: &snapshot });
        if self.members[member].full {
            cx.see(&Seen::Full { member });
        }
        self.members[member].process = Some(process);
        self.members[member].is_down = false;
        cx.counts.boots += 1;
        self.wake_soon(member, cx);
    }

    pub(crate) fn start_failed(&mut self, member: usize, fault: &Fault, cx: &mut Context) {
        if self.has_stopped_for_good(member, fault, cx) {
            return;
        }
        let slot = &mut self.members[member];
        let excused = slot.full && slot.disk.lacks_room_to_start(fault, slot.is_damaged)
            || slot.disk.explains(fault, slot.failures_at_start);
        let cut = slot.disk.is_cut();
        cx.say(|| format!("m{member} does not start: {fault}"));
        if cut {
            let loss = self.members[member].disk.crash();
            cx.counts.bytes_lost += loss.bytes_lost;
            cx.counts.recoveries_cut += 1;
        } else if !excused {
            let why = fault.to_string();
            cx.see(&Seen::BootFailed { member, why: &why });
            self.members[member].failures += 1;
        }
        self.schedule_boot(member, Duration::from_millis(300), cx);
    }

    /// Whether a member has stopped for ever, because it was removed or has lost its data. Reports
    /// a member that stops without such a reason.
    pub(crate) fn has_stopped_for_good(
        &mut self,
        member: usize,
        fault: &Fault,
        cx: &mut Context,
    ) -> bool {
        let id = member_id(member);
        self.members[member].halt.get_or_insert_with(|| fault.clone());
        if *fault == node::reborn(id) {
            return self.stop_without_data(member, cx);
        }
        if *fault != node::removed(id) {
            return false;
        }
        if !cx.model().removed().contains(&id) {
            cx.broke("R10", format!("member {member} stops as if it had been removed"));
        }
        cx.counts.members_stopped += 1;
        self.members[member].over = true;
        true
    }

    /// A member stops because it has learnt that it has lost its data.
    fn stop_without_data(&mut self, member: usize, cx: &mut Context) -> bool {
        if !self.members[member].wiped {
            cx.broke("R12", format!("member {member} says that it has lost its data"));
        }
        self.members[member].over = true;
        cx.counts.wiped_stopped += 1;
        true
    }
}

/// Creates a member's edges, and its first request.
pub(crate) fn new_edges(
    member: usize,
    now: Instant,
    config: &BootConfig,
    state: &Snapshot,
    cx: &Context,
) -> (Edges, Vec<DriverInput>) {
    let answers = AnswerMemory::new(config.limits.answer_bytes_max);
    let hashes = CompactionHashes::default();
    let writes = match cx.config.transport.as_ref().and(cx.config.unsent_pool_bytes()) {
        Some(_) => WriteMemory::new(REQUEST_POOL_BYTES as u64, REQUEST_POOL_BYTES as u64),
        None => WriteMemory::default(),
    };
    let auth = auth_options();
    let edge_config = |place: usize| EdgeConfig {
        auth: auth.clone(),
        writes: writes.clone(),
        hash_checks: if place == 0 { cx.config.hash_checks } else { HashChecks::default() },
        compaction_hashes: hashes.clone(),
        ..edge_config(config, place, &answers)
    };
    let edge = |place: usize| {
        let seed = config.seed ^ (place as u64) << 8;
        let ReadersMix { piece_keys, piece_us_max } = cx.config.readers;
        let piece = Budget::new(piece_keys, cx.config.limits.edge_slice_bytes);
        let helpers = Helpers {
            vault: Box::new(InlineVault::new(seed ^ 3)),
            readers: Box::new(InlineReaders::new(seed ^ 5, piece, piece_us_max)),
            wake: None,
        };
        Edge::new(edge_config(place), state.clone(), helpers)
    };
    let (mut first, mut inbox) = (edge(0), Vec::new());
    first.propose(now, OWN_CALL, publish(member), &mut inbox);
    let further = (1..cx.config.edges[member]).map(|place| {
        let mailbox = SimMailbox::new(MailboxBounds::of(&edge_config(place)));
        let own = (member, place, Some(mailbox.clone()));
        (new_endpoint(own, now, edge(place), cx), mailbox)
    });
    let (further, rng) = (further.collect(), Rng::new(config.seed ^ 7));
    (Edges::new(new_endpoint((member, 0, None), now, first, cx), further, rng), inbox)
}

fn new_endpoint(
    (member, place, mailbox): (usize, usize, Option<Rc<SimMailbox>>),
    now: Instant,
    edge: Edge,
    cx: &Context,
) -> Endpoint {
    let Some(mix) = &cx.config.transport else {
        return Endpoint::Direct(Box::new(Direct::new(edge)));
    };
    let origin = Origin { cluster: CLUSTER, member: member_id(member) };
    let (limits, unsent_pool_bytes) = (&cx.config.limits, cx.config.unsent_pool_bytes());
    let config = GrpcServerConfig { origin, limits, mix, unsent_pool_bytes, place, mailbox };
    Endpoint::Grpc(Box::new(GrpcServer::new(edge, now, &config)))
}

pub(super) fn publish(member: usize) -> Op {
    Op::Publish {
        member: member_id(member),
        name: format!("m{member}"),
        client_urls: vec![format!("http://m{member}:2379")],
    }
}

/// The id of a new member. The URL contains its index, so the same URL always gives the same id.
pub(crate) fn id_of_urls(urls: &[String]) -> MemberId {
    let place =
        urls.first().and_then(|url| url.strip_prefix("http://m")?.split(':').next()?.parse().ok());
    member_id(place.unwrap_or(usize::from(u16::MAX)))
}

fn edge_config(config: &BootConfig, place: usize, answers: &AnswerMemory) -> EdgeConfig {
    // `own` is 0 for the first edge, so its seeds do not depend on the number of edges.
    let own = (place as u64) << 32;
    EdgeConfig {
        member: config.member,
        incarnation: config.incarnation,
        sequence_base: RequestId::first_of(place),
        limits: config.limits.clone(),
        hub: HubOptions {
            progress_interval: Duration::from_secs(2),
            catchup_revisions: 20,
            catchup_bytes: 8 << 10,
            log_bytes: 16 << 10,
            catchup_watchers: 2,
            // The seed decides if watchers catch up by a scan, an index search, or both.
            search_rows: [0, 8, 1000][(config.seed % 3) as usize],
            fragment_bytes: 400,
            stream_responses_max: 4,
            queue_runs_max: 8,
            ageing_period: config.limits.ageing_period,
            seed: config.seed ^ 1 ^ own,
        },
        seed: config.seed ^ 2 ^ own,
        quota: 0,
        auto_compaction: None,
        hash_checks: HashChecks::default(),
        compaction_hashes: CompactionHashes::default(),
        archive_failure: Default::default(),
        auth: auth_options(),
        answers: answers.clone(),
        writes: WriteMemory::default(),
        member_id: id_of_urls,
    }
}

pub fn auth_options() -> AuthOptions {
    AuthOptions {
        tokens: TokenOptions::Simple { ttl: TOKEN_TTL },
        tokens_max: 8, // so small that some tokens end early
        hashes_max: 4,
        ..AuthOptions::default()
    }
}
