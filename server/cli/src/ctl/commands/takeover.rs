//! The commands `takeover status`, `takeover next` and `takeover back`.
//!
//! `net/etcd-peer/src/steps.rs` decides which step is next.
//!
//! Laws:
//!  1. A run does at most one step. Before each attempt, a new survey (query of all members'
//!     states) must give the same step.
//!  2. A run succeeds when a survey shows the step as done, and all voters have caught up.
//!  3. The switch to Holdfast's own log needs `--confirm-switch`, and equal hashes of all members.
//!
//! Worked example: `next` wants to remove e3. etcd refuses, because h1 has been connected for less than 5 s.
//! The command tries again until e3 is no member.

mod status;
mod survey;
mod words;

use std::time::Duration;

use holdfast_client::client::{Failure, text};
use holdfast_client::exit::Exit;
use holdfast_client::method as pb;
use holdfast_core::api::rejection::Rejection;
use holdfast_core::id::MemberId;
use holdfast_etcd_peer::report::SWITCH_TARGET;
use holdfast_etcd_peer::steps::{Program, Seen, Step};
use holdfast_settings::config::MemberUrl;
use tokio::time::{Instant, sleep};
use tonic::Code;

use crate::ctl::client::Client;
use crate::ctl::flags::Flags;
use crate::ctl::print::Format;
use crate::ctl::{Session, say};
use survey::Cluster;
pub(super) use survey::is_mixed;

const PAUSE: Duration = Duration::from_millis(300);

/// How long a step is tried and checked. etcd changes no members within 5 s of a new connection.
const PATIENCE: Duration = Duration::from_secs(30);

struct Newcomer {
    name: String,
    peer_urls: Vec<String>,
    client_urls: Vec<String>,
}

/// A step, with the operator's flags for it.
struct Order {
    goal: Program,
    step: Step,
    chosen: Option<MemberId>,
    newcomer: Option<Newcomer>,
}

const NEEDS_ROOT: &str =
    "takeover needs a user with the role root: set --user, or --cert to such a user's certificate";

pub(crate) async fn run(session: Session, goal: Option<Program>) -> Result<(), Exit> {
    perform(session, goal).await.map_err(|exit| match lacks_root(&exit) {
        true => Exit::new(exit.code, format!("{}: {NEEDS_ROOT}", exit.sentence())),
        false => exit,
    })
}

fn lacks_root(exit: &Exit) -> bool {
    [Rejection::PermissionDenied, Rejection::UserEmpty]
        .iter()
        .any(|it| it.text() == exit.sentence())
}

async fn perform(mut session: Session, goal: Option<Program>) -> Result<(), Exit> {
    session.require(0..=0, "takeover commands take only flags: see --help")?;
    let client = Client::of(&mut session).await?;
    match (goal, client.settings.printer.format) {
        (Some(goal), Format::Simple) => advance(&client, goal, &session.invocation.flags).await,
        (None, Format::Simple | Format::Table | Format::Json) => {
            status::show(&client, &session.invocation.flags).await
        }
        _ => {
            Err(Exit::bad_args("this command lacks that output format: `takeover status` has json"))
        }
    }
}

async fn advance(client: &Client, goal: Program, flags: &Flags) -> Result<(), Exit> {
    let newcomer = Newcomer::of(flags)?;
    let cluster = Cluster::survey(client).await?;
    let chosen = match text(flags.bytes("member"))?.trim() {
        "" => newcomer.as_ref().and_then(|new| cluster.learner_at(&new.peer_urls)),
        name => Some(cluster.find(name).map_err(Exit::error)?),
    };
    // `--member` with a learner means "remove it". The planner would read it as "about to start",
    // so it is not passed on.
    let is_voter = |id: &MemberId| cluster.members.iter().any(|it| it.id == id.0 && !it.is_learner);
    let step = cluster
        .step(goal, chosen.filter(|id| newcomer.is_some() || is_voter(id)))
        .map_err(Exit::error)?;
    let order = Order { goal, step, chosen, newcomer };
    order.check(&cluster)?;
    let start = |cluster| {
        order
            .newcomer
            .as_ref()
            .filter(|_| matches!(step, Step::Add | Step::Start(_)))
            .map(|new| words::start_command(cluster, goal, new))
            .unwrap_or_default()
    };
    let described = words::step(&cluster, goal, step);
    if flags.switch("dry-run") || matches!(step, Step::Start(_) | Step::Done) {
        return say(
            format!("Step: {described}.\n{}Nothing was changed.\n", start(&cluster)).as_bytes()
        );
    }
    let is_unnamed =
        matches!(step, Step::Remove(id) if chosen.is_none() && cluster.must_be_named(id, goal));
    if is_unnamed
        || step == Step::Add && order.newcomer.is_none()
        || step == Step::Switch && !flags.switch("confirm-switch")
    {
        return Err(Exit::error(format!("the next step is: {described}")));
    }
    say(format!("Step: {described}.\n").as_bytes())?;
    let after = order.carry_out(cluster.client_of_voters(client)?, cluster.clone()).await?;
    say(format!("Done.\n{}{}", start(&after), words::outlook(&after, goal, step)).as_bytes())
}

impl Newcomer {
    fn of(flags: &Flags) -> Result<Option<Newcomer>, Exit> {
        match ["name", "peer-urls", "client-urls"].map(|flag| flags.bytes(flag).is_empty()) {
            [true, true, true] => return Ok(None),
            [false, false, false] => {}
            _ => {
                return Err(Exit::bad_args(
                    "a new member needs all of --name, --peer-urls and --client-urls",
                ));
            }
        }
        let urls = |flag| -> Result<Vec<String>, Exit> {
            let url = |url: &str| MemberUrl::parse(url.trim()).map(|url| url.to_string());
            text(flags.bytes(flag))?
                .split(',')
                .map(|one| url(one).map_err(|why| Exit::bad_args(format!("--{flag}: {why}"))))
                .collect()
        };
        let name = text(flags.bytes("name"))?;
        if name.contains(|one: char| ",=&;%+".contains(one) || one.is_control()) {
            return Err(Exit::bad_args(format!(
                "--initial-cluster cannot list the name {name:?}: choose a simpler one"
            )));
        }
        let (peer_urls, client_urls) = (urls("peer-urls")?, urls("client-urls")?);
        if let Some(url) = peer_urls.iter().find(|url| client_urls.contains(url)) {
            return Err(Exit::bad_args(format!(
                "--peer-urls and --client-urls both have {url}: choose two ports"
            )));
        }
        Ok(Some(Newcomer { name, peer_urls, client_urls }))
    }
}

impl Order {
    /// Refuses flags that show that the operator expects another step.
    fn check(&self, cluster: &Cluster) -> Result<(), Exit> {
        let shares = |new: &Newcomer, old: &pb::Member| {
            let mut urls = old.peer_ur_ls.iter().chain(&old.client_ur_ls);
            old.name == new.name
                || urls.any(|url| new.peer_urls.contains(url) || new.client_urls.contains(url))
        };
        let fits = match (self.step, &self.newcomer) {
            (Step::Add, Some(new)) if cluster.members.iter().any(|old| shares(new, old)) => {
                return Err(Exit::error("another member has that name, or one of those URLs"));
            }
            (Step::Add, _) | (Step::Switch, None) => self.chosen.is_none(),
            (Step::Start(id), Some(new)) => cluster.learner_at(&new.peer_urls) == Some(id),
            (_, Some(_)) => false,
            (Step::Start(id) | Step::Promote(id) | Step::Remove(id), None) => {
                self.chosen.is_none_or(|chosen| chosen == id)
            }
            (Step::MoveLeader(id), None) => {
                [None, Some(id), cluster.survey.leader].contains(&self.chosen)
            }
            (Step::Done, None) => true,
        };
        let step = words::step(cluster, self.goal, self.step);
        if fits {
            Ok(())
        } else {
            Err(Exit::error(format!("the flags do not fit the next step, which is: {step}")))
        }
    }

    /// Retries the step until the members' states show it as done (laws 1 and 2). Returns the last states.
    async fn carry_out(&self, client: Client, mut cluster: Cluster) -> Result<Cluster, Exit> {
        if self.step == Step::Switch {
            cluster.compare_hashes(&client).await?;
        }
        let end = Instant::now() + PATIENCE;
        loop {
            let is_well = |member: &&Seen| {
                member.is_learner || member.is_current || member.withdrawal().is_some()
            };
            let why = if self.is_done(&cluster) {
                let Some(ill) = cluster.survey.members.iter().find(|it| !is_well(it)) else {
                    return Ok(cluster);
                };
                format!("the step is done, but member {} is not healthy", ill.name)
            } else {
                // Also plans with the member that was picked before, so that an election cannot
                // change the pick.
                let chosen = if let Step::Remove(id) | Step::MoveLeader(id) = self.step {
                    Some(id)
                } else {
                    None
                };
                let steps =
                    [None, self.chosen, chosen].map(|chosen| cluster.step(self.goal, chosen));
                match steps {
                    _ if steps.contains(&Ok(self.step)) => self.attempt(&client, &cluster).await?,
                    [Ok(_), ..] => {
                        return Err(Exit::error(
                            "the cluster has changed meanwhile: see `takeover status`",
                        ));
                    }
                    [Err(why), ..] => why,
                }
            };
            cluster = loop {
                if Instant::now() > end {
                    return Err(Exit::error(format!(
                        "{why}. See `takeover status` before the next step"
                    )));
                }
                sleep(PAUSE).await;
                if let Ok(cluster) = Cluster::survey(&client).await {
                    break cluster;
                }
            };
        }
    }

    fn is_done(&self, cluster: &Cluster) -> bool {
        let mut members = cluster.survey.members.iter();
        match self.step {
            Step::Add => self
                .newcomer
                .as_ref()
                .is_some_and(|new| cluster.learner_at(&new.peer_urls).is_some()),
            Step::Promote(id) => members.any(|member| member.id == id && !member.is_learner),
            Step::Remove(id) => members.all(|member| member.id != id),
            Step::MoveLeader(id) => cluster.survey.leader == Some(id),
            Step::Switch => members.filter_map(Seen::report).any(|report| !report.is_mixed),
            Step::Start(_) | Step::Done => true,
        }
    }

    /// Asks the leader to do the step. Returns the message to print if the step never shows as done.
    async fn attempt(&self, client: &Client, cluster: &Cluster) -> Result<String, Exit> {
        let leader = cluster.survey.leader.and_then(|id| cluster.client_of(client, id).ok());
        let asked = leader.unwrap_or_else(|| client.restarted());
        let answer = match self.step {
            Step::Add => {
                let peer_ur_ls =
                    self.newcomer.iter().flat_map(|new| new.peer_urls.clone()).collect();
                let request = pb::MemberAddRequest { peer_ur_ls, is_learner: true };
                asked.ask(&pb::MEMBER_ADD, &request).await.map(drop)
            }
            Step::Promote(MemberId(id)) => {
                asked.ask(&pb::MEMBER_PROMOTE, &pb::MemberPromoteRequest { id }).await.map(drop)
            }
            Step::Remove(MemberId(id)) => {
                asked.ask(&pb::MEMBER_REMOVE, &pb::MemberRemoveRequest { id }).await.map(drop)
            }
            Step::MoveLeader(MemberId(target_id)) => {
                asked.ask(&pb::MOVE_LEADER, &pb::MoveLeaderRequest { target_id }).await.map(drop)
            }
            Step::Switch => {
                let action = pb::downgrade_request::DowngradeAction::Enable.into();
                let request = pb::DowngradeRequest { action, version: SWITCH_TARGET.into() };
                asked.ask(&pb::DOWNGRADE, &request).await.map(drop)
            }
            Step::Start(_) | Step::Done => Ok(()),
        };
        match answer {
            Ok(()) => Ok("the cluster has taken the step, but could not be checked".into()),
            Err(failure) if may_pass(&failure) => {
                Ok(format!("the step may have failed: {}", failure.status.message()))
            }
            Err(failure) => Err(failure.into()),
        }
    }
}

fn may_pass(failure: &Failure) -> bool {
    let passing = [
        Rejection::LearnerNotReady,
        Rejection::NotLeader,
        Rejection::TimeoutLeaderTransfer,
        // etcd derives a member's id from its URLs and the time in seconds. So a new member can get
        // the id of one that was just removed, and a later retry gets another id.
        Rejection::MemberNotFound,
    ];
    matches!(failure.status.code(), Code::Unavailable | Code::DeadlineExceeded)
        || passing.into_iter().any(|why| failure.is(why))
}
