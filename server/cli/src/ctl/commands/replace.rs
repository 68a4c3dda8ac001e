//! The command `member replace`: removes a member that has lost its data, adds a learner with the
//! same peer URLs, and promotes the learner when it has caught up.
//!
//! Laws:
//!  1. A member is removed only if nothing listens at its URLs, and a majority of the voters answers.
//!  2. The list of members shows which steps are done, so a second run continues an interrupted
//!     one. Between the removal and the addition, the list lacks the peer URLs, so `--peer-urls`
//!     must give them.
//!  3. In a cluster that is being taken over from etcd, a learner of Holdfast is not promoted here.
//!     `takeover next` promotes it after its data were compared with etcd's.
//!  4. The command that a member's log recommends has `--name`, `--peer-urls`, and the id from the
//!     member's data. If that id was removed, the command replaces the member that has these URLs now.
//!
//! Worked example: `member replace m3` is interrupted while it waits for the start of m3. The list
//! then has a learner without a name. The next run waits until that learner calls itself m3, and
//! promotes it.

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_client::client::{Failure, error_text, text};
use holdfast_client::exit::Exit;
use holdfast_client::method;
use holdfast_core::api::rejection::Rejection;
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_net::runtime::Runtime;
use holdfast_net::runtime::address::address_of;
use holdfast_net::runtime::tokio_runtime::TokioRuntime;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tonic::Code;

use super::member::{changed, name_of, operand, urls_of};
use crate::ctl::client::Client;
use crate::ctl::print::Answer;
use crate::ctl::settings::Settings;
use crate::ctl::{Session, complain};

const PAUSE: Duration = Duration::from_millis(250);

/// How long failed requests are retried. A member counts as healthy five seconds after it has
/// connected, and an election may add to that.
const PATIENCE: Duration = Duration::from_secs(20);

/// How long a connection to the old member may take.
const CONNECT_PATIENCE: Duration = Duration::from_secs(2);

/// One run of the command. Each request has the time limit of a command.
struct Replacement {
    client: Client,
    operand: String,
    /// The name of the new member. Without `--name`, it is the operand until the member is found.
    name: String,
    has_given_name: bool,
}

pub(crate) async fn run(mut session: Session) -> Result<(), Exit> {
    let operand = text(&name_of(session.operands())?)?;
    if operand.is_empty() {
        return Err(Exit::bad_args("member name not provided"));
    }
    let is_given = !session.invocation.flags.bytes("peer-urls").is_empty();
    let given = is_given.then(|| urls_of(&session)).transpose()?;
    let given: Option<Vec<String>> = given.map(|urls| urls.split(',').map(str::to_owned).collect());
    let given_name = text(session.invocation.flags.bytes("name"))?;
    let has_given_name = !given_name.is_empty();
    let name = if has_given_name { given_name } else { operand.clone() };
    let client = Client::of(&mut session).await?;
    client.settings.printer.text(&changed(0, "", None, Vec::new()))?;
    let mut run = Replacement { client, operand, name, has_given_name };
    let learner = run.learner(given).await?;
    let answer = run.promote(learner).await?;
    run.client.settings.printer.show(&answer)
}

impl Replacement {
    /// Removes the old member and adds the new one as a learner, unless an earlier run has done so.
    /// Returns the learner's id.
    async fn learner(&mut self, given: Option<Vec<String>>) -> Result<u64, Exit> {
        let members = self.list().await?.members;
        let found = self.identify(&members, given.as_deref().unwrap_or_default())?;
        let unstarted = members.iter().filter(|member| member.is_learner && member.name.is_empty());
        let unstarted: Vec<&pb::Member> = unstarted.collect();
        let old = match (found, &unstarted[..], &given) {
            (Some(old), ..) => old,
            (None, _, Some(urls)) => return self.add(urls).await,
            (None, [learner], None) => return Ok(learner.id),
            (None, ..) => {
                return refuse(format!(
                    "no member is called {}. If an interrupted run has removed it, run the \
                     command again with --peer-urls, and with the name instead of an id",
                    self.operand
                ));
            }
        };
        let running = self.running(&members).await?;
        let other_learner = members.iter().find(|one| one.is_learner && one.id != old.id);
        match (running.contains(&old.id) || listens(old).await, other_learner) {
            (true, _) if old.is_learner => return Ok(old.id),
            (true, _) if running.contains(&old.id) => {
                return refuse(format!("member {} is running: stop it first", old.name));
            }
            (true, _) => {
                return refuse(format!(
                    "a process listens at the URLs of member {}: stop it first. If it is another \
                     member that has moved there, leave it running: run member remove {:x}, then \
                     member update for the moved one, and then this command with --name and --peer-urls",
                    old.name, old.id
                ));
            }
            // `--max-learners` would probably refuse the new member after the removal.
            (false, Some(pb::Member { id, .. })) => {
                return refuse(format!(
                    "the cluster has the learner {id:x}: promote or remove it first, or use member \
                     remove and member add"
                ));
            }
            (false, None) => {}
        }
        let voters = || members.iter().filter(|member| !member.is_learner);
        let (healthy, all) =
            (voters().filter(|one| running.contains(&one.id)).count(), voters().count());
        if healthy <= all / 2 {
            return refuse(format!(
                "only {healthy} of {all} voters answer at the endpoints or at their client URLs, \
                 and a majority is needed: start the others first"
            ));
        }
        let urls = given.unwrap_or_else(|| old.peer_ur_ls.clone());
        let mut others = members.iter().filter(|member| member.id != old.id);
        if let Some(other) = others.find(|it| it.peer_ur_ls.iter().any(|url| urls.contains(url))) {
            let urls = urls.join(",");
            return refuse(format!("another member has a peer URL of {urls}. {}", moved(other)));
        }
        self.remove(old, &urls).await?;
        self.add(&urls).await
    }

    /// Finds the member that the operand names. The new member gets the same name, unless `--name`
    /// is given.
    fn identify<'a>(
        &mut self,
        members: &'a [pb::Member],
        urls: &[String],
    ) -> Result<Option<&'a pb::Member>, Exit> {
        // The name must match, too: the URLs may by now belong to another member with intact data.
        let is_successor = |it: &&pb::Member| {
            self.has_given_name
                && it.name == self.name
                && it.peer_ur_ls.iter().any(|url| urls.contains(url))
        };
        let found = operand::find(members, &self.operand).or_else(refuse)?;
        let found = found.or_else(|| members.iter().find(is_successor));
        if let Some(pb::Member { id, name, .. }) = found.filter(|it| it.name != self.name) {
            if name.is_empty() {
                return refuse(format!(
                    "member {id:x} has never started: start it, or use member remove"
                ));
            }
            if !self.has_given_name {
                complain(&format!(
                    "Member {id:x} is {name:?}. Use this name to continue an interrupted run\n"
                ));
                self.name.clone_from(name);
            }
        }
        Ok(found)
    }

    /// The ids of the members that answer at the endpoints, or at the client URLs in the list.
    async fn running(&self, members: &[pb::Member]) -> Result<BTreeSet<u64>, Exit> {
        let settings: &Settings = &self.client.settings;
        let urls = members.iter().flat_map(|member| &member.client_ur_ls);
        let mut asked = JoinSet::new();
        for url in urls.chain(&settings.endpoints).collect::<BTreeSet<_>>() {
            let client = Client::quiet(settings.for_endpoint(url))?;
            asked.spawn(async move {
                let status = client.ask(&method::STATUS, &pb::StatusRequest {}).await.ok()?;
                Some(status.header?.member_id)
            });
        }
        Ok(asked.join_all().await.into_iter().flatten().collect())
    }

    async fn remove(&self, old: &pb::Member, urls: &[String]) -> Result<(), Exit> {
        let (id, name, urls) = (old.id, &old.name, urls.join(","));
        complain(&format!(
            "Removing member {id:x} ({name}). Its successor gets --peer-urls={urls}\n"
        ));
        let request = pb::MemberRemoveRequest { id };
        match self.repeat(async |client| client.ask(&method::MEMBER_REMOVE, &request).await).await {
            Err(failure) if !failure.is(Rejection::MemberNotFound) => Err(failure.into()),
            _ => Ok(()),
        }
    }

    /// Adds a learner, unless an earlier request has done that.
    async fn add(&self, urls: &[String]) -> Result<u64, Exit> {
        let request = pb::MemberAddRequest { peer_ur_ls: urls.to_vec(), is_learner: true };
        let added = self.repeat(async |client| client.ask(&method::MEMBER_ADD, &request).await);
        let failure = match added.await {
            Ok(answer) => return Ok(answer.member.unwrap_or_default().id),
            Err(failure) => failure,
        };
        if failure.is(Rejection::PeerUrlExists) {
            let members = self.list().await?.members;
            let has_urls = |one: &&pb::Member| one.peer_ur_ls.iter().any(|url| urls.contains(url));
            return match members.iter().find(has_urls) {
                Some(member) if member.is_learner => Ok(member.id),
                Some(member) => {
                    refuse(format!("{}. {}", error_text(&failure.status), moved(member)))
                }
                None => Err(failure.into()),
            };
        }
        let mut remedy = "remove the cause".to_owned();
        if failure.is(Rejection::TooManyLearners) {
            // An earlier run with other URLs may have left a learner that has never started.
            let members = self.list().await?.members;
            if let Some(unused) = members.iter().find(|one| one.is_learner && one.name.is_empty()) {
                let (id, urls) = (unused.id, unused.peer_ur_ls.join(","));
                remedy = format!("if no process will start at {urls}, run member remove {id:x}");
            }
        }
        let (name, urls) = (&self.name, urls.join(","));
        refuse(format!(
            "{}. {name} is no member now: {remedy}, and run member replace {name} \
             --peer-urls={urls}",
            error_text(&failure.status)
        ))
    }

    /// Waits without a time limit until the learner has started and has caught up.
    async fn promote(&self, id: u64) -> Result<Answer, Exit> {
        let (name, mut is_told) = (&self.name, false);
        loop {
            let pb::MemberListResponse { header, members } = self.list().await?;
            let Some(member) = members.iter().find(|member| member.id == id) else {
                return refuse(format!("the learner {id:x} was removed meanwhile"));
            };
            if member.name.is_empty() {
                if !std::mem::replace(&mut is_told, true) {
                    complain(&format!(
                        "Member {id:x} is a learner at {}. Start {name} with an empty data \
                         directory and its usual flags, with --initial-cluster-state=existing \
                         --initial-cluster={} at their end. Waiting for it\n",
                        member.peer_ur_ls.join(","),
                        initial_cluster(&members, id, name)
                    ));
                }
            } else if member.name != *name {
                return refuse(format!("the learner {id:x} is called {}, not {name}", member.name));
            } else if !member.is_learner {
                return Ok(changed(id, "promoted in", header, members));
            } else if let Some(is_mixed) =
                super::takeover::is_mixed(&self.client, member, &members).await
            {
                if is_mixed {
                    return refuse(format!(
                        "{name} runs as a learner, and stays one during a take-over. `takeover next` \
                     promotes it when it has compared its data with etcd's"
                    ));
                }
                let request = pb::MemberPromoteRequest { id };
                let promote =
                    async |client: Client| client.ask(&method::MEMBER_PROMOTE, &request).await;
                let passing = [Rejection::LearnerNotReady, Rejection::MemberNotLearner];
                if let Err(failure) = self.repeat(promote).await
                    && !passing.into_iter().any(|why| failure.is(why))
                {
                    return Err(failure.into());
                }
            }
            sleep(PAUSE).await;
        }
    }

    async fn list(&self) -> Result<pb::MemberListResponse, Exit> {
        let request = pb::MemberListRequest { linearizable: true };
        let listed = self.repeat(async |client| client.ask(&method::MEMBER_LIST, &request).await);
        listed.await.map_err(|failure| match failure.status.code() {
            Code::DeadlineExceeded | Code::Unavailable => failure.exit(Exit::ERROR, |why| {
                format!("{why}: check the endpoints, and that a majority of the members runs")
            }),
            _ => failure.into(),
        })
    }

    /// Repeats a request while it may succeed later, or at another endpoint.
    async fn repeat<A>(
        &self,
        ask: impl AsyncFn(Client) -> Result<A, Failure>,
    ) -> Result<A, Failure> {
        let end = Instant::now() + PATIENCE;
        loop {
            let failure = match ask(self.client.restarted()).await {
                Err(failure) if Instant::now() < end => failure,
                result => return result,
            };
            let is_late = failure.status.code() == Code::DeadlineExceeded;
            if is_late || failure.is(Rejection::NotSupportedForLearner) {
                self.client.move_on();
            } else if !self.client.is_passing(&failure) {
                return Err(failure);
            }
            sleep(PAUSE).await;
        }
    }
}

/// Whether a URL of a member accepts connections. No call is made, because a member that is not
/// ready answers none.
async fn listens(member: &pb::Member) -> bool {
    let runtime = TokioRuntime::new();
    for url in member.client_ur_ls.iter().chain(&member.peer_ur_ls) {
        if let Ok(Ok(_)) = timeout(CONNECT_PATIENCE, runtime.connect(address_of(url))).await {
            return true;
        }
    }
    false
}

fn refuse<T>(why: String) -> Result<T, Exit> {
    Err(Exit::error(why))
}

/// The advice to print if an existing member already has the new member's peer URL.
fn moved(pb::Member { id, name, .. }: &pb::Member) -> String {
    format!("If {name} has moved, first run member update {id:x} with its new --peer-urls")
}

/// The value of `--initial-cluster` for the learner `id`. The replaced member's value must not be reused:
/// it may list too few members, and a member that lists only itself founds a second cluster.
fn initial_cluster(members: &[pb::Member], id: u64, name: &str) -> String {
    let pairs = members.iter().flat_map(|member| {
        let name = if member.id == id { name } else { member.name.as_str() };
        member.peer_ur_ls.iter().map(move |url| format!("{name}={url}"))
    });
    pairs.collect::<Vec<_>>().join(",")
}
