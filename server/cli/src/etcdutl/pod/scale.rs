//! The command `pod scale`: reads the list of members, takes one step (`plan.rs`), and repeats that.
//!
//! Laws:
//!  1. Runs with the same goal may overlap. The cluster refuses the second of two equal changes.
//!  2. A run never adds a member again that it has seen in the list. If such a member disappears,
//!     somebody with another goal has removed it, and its pod may soon be deleted.
//!
//! Worked example: a run waits for the start of its learner d. `helm rollback` removes d. The run
//! ends with an error.

use std::collections::BTreeSet;
use std::os::unix::ffi::OsStringExt;
use std::time::Duration;

use holdfast_client::client::{Failure as CallFailure, error_text};
use holdfast_client::exit::Exit;
use holdfast_client::method;
use holdfast_core::api::rejection::Rejection;
use holdfast_etcd_peer::report::{Addition, Question};
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_net::proto::stub::Rpc;
use holdfast_settings::go_notation;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tonic::Code;

use super::hook::{self, Hook, Release};
use super::plan::{Goal, Only, Step, url_of};
use super::root;
use crate::ctl::client::Client;
use crate::ctl::command_line::{self, Parsed};
use crate::ctl::flags::{Flags, invalid};
use crate::ctl::{Session, block_on, complain};
use crate::etcdutl::Failure;
use crate::etcdutl::line::{Line, with_usage};

/// The pause between two steps.
const PAUSE: Duration = Duration::from_millis(500);

const LIST: pb::MemberListRequest = pb::MemberListRequest { linearizable: true };
const STATUS: Rpc<Question, Addition> = Rpc::new(method::STATUS.path);

const MIXED: &str =
    "a take-over from etcd is under way: finish it with `etcdctl takeover next` first";

struct Run<'a> {
    goal: &'a Goal,
    /// Whether the run leaves additions and removals to another one.
    only_waits: bool,
    client: Client,
    /// The password of root, until authentication is known to be on.
    password: Option<String>,
    /// The peer URLs that the cluster has had during this run (law 2).
    seen: BTreeSet<String>,
    /// The last printed line.
    state: String,
}

enum Progress {
    /// More steps follow. The text is for the user.
    Continues(String),
    Refused(String),
    Done(usize),
}

/// Runs the command, and returns the final message.
pub(crate) fn run(line: &Line) -> Result<String, Failure> {
    line.no_operand()?;
    line.require(&["peer-urls"])?;
    let flags = &line.flags;
    let only = match flags.text("only") {
        _ if !line.has("only") => None,
        "add" => Some(Only::Add),
        "remove" => Some(Only::Remove),
        other => return Err(with_usage(invalid("only", other, "use add or remove"))),
    };
    let peer_urls = flags.list("peer-urls").to_vec();
    let goal = Goal { peer_urls, only, before_restart: flags.switch("before-restart") };
    super::end_at_sigterm()?;
    Ok(block_on(scale(flags, goal)).map_err(|exit| exit.sentence().to_owned())??)
}

async fn scale(flags: &Flags, mut goal: Goal) -> Result<String, String> {
    let (hook, limit) = (Hook::current(), flags.span("give-up-after"));
    if matches!(hook, Some(Hook::Prepare | Hook::Gate)) {
        match Release::current()? {
            Release::Absent => return hook::without_cluster(),
            Release::Installing if !has_cluster().await => return hook::without_cluster(),
            // A failed upgrade may have removed members. Its rollback starts no other Job that adds them.
            Release::Unchanged if hook == Some(Hook::Prepare) => goal.only = None,
            _ => {}
        }
    }
    let only_waits = matches!(hook, Some(Hook::Gate | Hook::Check));
    let client = client().await.map_err(|exit| exit.sentence().to_owned())?;
    let password = flags.switch("enable-auth").then(|| root::password(&client)).transpose()?;
    let state = "no member has answered".to_owned();
    let mut run = Run { goal: &goal, only_waits, client, password, seen: BTreeSet::new(), state };
    timeout(limit, run.finish()).await.unwrap_or_else(|_| {
        Err(format!(
            "gave up after {}: {}. Check that the members run, and repeat the command",
            go_notation::duration(limit),
            run.state
        ))
    })
}

/// Whether any endpoint answers, even with a refusal.
async fn has_cluster() -> bool {
    let Ok(client) = client().await else { return false };
    let listed = client.ask(&method::MEMBER_LIST, &LIST).await;
    !listed.is_err_and(|it| matches!(it.status.code(), Code::Unavailable | Code::DeadlineExceeded))
}

/// The client that `ctl` has in this environment.
async fn client() -> Result<Client, Exit> {
    let Parsed::Run(invocation) = command_line::parse(&[b"get".to_vec()])? else {
        unreachable!("get is a command")
    };
    let env = std::env::vars_os().map(|(name, value)| (name.into_vec(), value.into_vec()));
    Client::of(&mut Session { invocation, env: env.collect() }).await
}

impl Run<'_> {
    async fn finish(&mut self) -> Result<String, String> {
        loop {
            let state = match self.step().await {
                Ok(Progress::Done(count)) => return Ok(format!("members: {count}\n")),
                Ok(Progress::Refused(why)) => return Err(why),
                Ok(Progress::Continues(state)) => state,
                Err(failure) if failure.is(Rejection::AuthFailed) => {
                    return Err(format!("{}: check ETCDCTL_PASSWORD", Rejection::AuthFailed));
                }
                Err(failure) => {
                    self.reconnect()?;
                    format!("a request has failed: {}", error_text(&failure.status))
                }
            };
            if state != self.state {
                complain(&format!("{state}\n"));
                self.state = state;
            }
            sleep(PAUSE).await;
        }
    }

    /// Goes to the next endpoint, and logs in again. Authentication may have been enabled since the
    /// last login. A client with a certificate does not notice that, because members then take the
    /// certificate's name for its user.
    fn reconnect(&mut self) -> Result<(), String> {
        let mut settings = self.client.settings.with_new_deadline();
        settings.endpoints.rotate_left(1);
        self.client = Client::new(settings).map_err(|exit| exit.sentence().to_owned())?;
        Ok(())
    }

    async fn step(&mut self) -> Result<Progress, CallFailure> {
        if let Some(password) = &self.password {
            root::enable_auth(&self.client.restarted(), password).await?;
            self.password = None;
        }
        let members = self.client.restarted().ask(&method::MEMBER_LIST, &LIST).await?.members;
        let status = self.client.restarted().ask(&STATUS, &Question { wants_report: true }).await?;
        if status.report.is_some_and(|report| report.is_mixed) {
            return Ok(Progress::Refused(MIXED.into()));
        }
        self.seen.extend(members.iter().map(|member| url_of(member).to_owned()));
        let healthy = self.healthy(&members).await;
        let client = self.client.restarted();
        Ok(Progress::Continues(match self.goal.next(&members, &healthy) {
            Step::Done => return Ok(Progress::Done(members.len())),
            Step::Refuse(why) => return Ok(Progress::Refused(why.to_owned())),
            Step::Wait(why) => why,
            Step::Add(url) if self.only_waits => format!("no member is added at {url} yet"),
            Step::Remove(member) if self.only_waits => {
                format!("the member at {} is not removed yet", url_of(member))
            }
            Step::Add(url) if self.seen.contains(url) => {
                return Ok(Progress::Refused(format!(
                    "the member at {url} was removed meanwhile: repeat the command if you want it"
                )));
            }
            Step::Add(url) => {
                let request =
                    pb::MemberAddRequest { peer_ur_ls: vec![url.into()], is_learner: true };
                client.ask(&method::MEMBER_ADD, &request).await?;
                self.seen.insert(url.to_owned());
                format!("added a learner at {url}")
            }
            Step::Promote(member @ &pb::Member { id, .. }) => {
                client.ask(&method::MEMBER_PROMOTE, &pb::MemberPromoteRequest { id }).await?;
                format!("promoted member {id:x} at {}", url_of(member))
            }
            Step::Remove(member @ &pb::Member { id, .. }) => {
                client.ask(&method::MEMBER_REMOVE, &pb::MemberRemoveRequest { id }).await?;
                format!("removed member {id:x} at {}", url_of(member))
            }
        }))
    }

    /// The ids of the voters that serve a linearizable read at their client URLs. Nobody is asked
    /// if no step depends on the answer, because a member that is down costs a whole timeout.
    async fn healthy(&self, members: &[pb::Member]) -> BTreeSet<u64> {
        let Goal { peer_urls, only, before_restart } = self.goal;
        let voters = || members.iter().filter(|member| !member.is_learner);
        let is_surplus = |member| peer_urls.iter().all(|url| url != url_of(member));
        let removes = *only != Some(Only::Add) && voters().any(is_surplus);
        let mut asked = JoinSet::new();
        for url in voters().filter(|_| removes || *before_restart).flat_map(|it| &it.client_ur_ls) {
            let client = Client::new(self.client.settings.for_endpoint(url)).ok();
            asked.spawn(async move {
                Some(client?.ask(&method::MEMBER_LIST, &LIST).await.ok()?.header?.member_id)
            });
        }
        asked.join_all().await.into_iter().flatten().collect()
    }
}
