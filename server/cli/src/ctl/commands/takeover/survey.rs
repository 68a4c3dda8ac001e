//! Asks all members of a cluster for their state, at their client URLs.
//!
//! Law: a member is current if, within [`CATCH_UP`], it applies all entries that any member had
//! committed at the first request. A fixed limit on the lag would be too strict under load, and too
//! lax without load.
//!
//! Worked example: the leader has committed entry 9,000, and h1 has applied 8,950. Its lag is 50. It has
//! applied 9,400 when it is asked again, so it is current.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_client::client::{DEADLINE, Failure};
use holdfast_client::exit::Exit;
use holdfast_client::method as pb;
use holdfast_core::api::rejection::Rejection;
use holdfast_core::id::MemberId;
use holdfast_core::takeover::Release;
use holdfast_etcd_peer::report::{Question, Report};
use holdfast_etcd_peer::steps::{Condition, Program, Seen, Step, Survey};
use holdfast_net::proto::stub::Rpc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::PAUSE;
use crate::ctl::client::Client;
use crate::ctl::commands::member::operand;
use crate::ctl::settings::Settings;

const CATCH_UP: Duration = Duration::from_secs(3);

/// The longest wait for the hash of a large store.
const HASH_PATIENCE: Duration = Duration::from_secs(600);

const STATUS_RETRIES: usize = 5;

const STATUS: Rpc<Question, Status> = Rpc::new(pb::STATUS.path);

type Answers = BTreeMap<u64, Result<Status, String>>;

/// The fields of a `StatusResponse` that a survey needs, and Holdfast's addition.
#[derive(Clone, PartialEq, prost::Message)]
struct Status {
    #[prost(message, required, tag = "1")]
    header: pb::ResponseHeader,
    #[prost(string, tag = "2")]
    version: String,
    #[prost(int64, tag = "3")]
    size: i64,
    #[prost(uint64, tag = "4")]
    leader: u64,
    #[prost(uint64, tag = "5")]
    committed: u64,
    #[prost(uint64, tag = "6")]
    term: u64,
    #[prost(uint64, tag = "7")]
    applied: u64,
    #[prost(string, repeated, tag = "8")]
    errors: Vec<String>,
    #[prost(bool, tag = "10")]
    is_learner: bool,
    #[prost(int64, tag = "12")]
    quota: i64,
    #[prost(message, required, tag = "13")]
    downgrade: pb::DowngradeInfo,
    #[prost(message, optional, tag = "2000")]
    report: Option<Report>,
    #[prost(bool, tag = "2002")]
    needs_root: bool,
}

impl Status {
    fn has_withdrawn(&self) -> bool {
        self.report.as_ref().is_some_and(|report| !report.withdrawal.is_empty())
    }

    /// Whether a member of Holdfast has used nine tenths of its own quota.
    fn is_near_quota(&self) -> bool {
        self.report.is_some() && self.quota > 0 && self.size >= self.quota - self.quota / 10
    }
}

#[derive(Clone)]
pub(super) struct Cluster {
    pub members: Vec<pb::Member>,
    pub survey: Survey,
    /// How many entries each member had not yet applied when it was first asked.
    pub lags: BTreeMap<MemberId, u64>,
    /// A member of Holdfast that would raise NOSPACE soon after the last etcd has left.
    near_quota: Option<MemberId>,
    revision: i64,
}

impl Cluster {
    pub(super) async fn survey(client: &Client) -> Result<Cluster, Exit> {
        let mut members = list(client).await?;
        members.sort_by(|a, b| (a.is_learner, &a.name).cmp(&(b.is_learner, &b.name)));
        let (client, mut answers) = first_statuses(client, &members).await?;
        let committed =
            answers.values().flatten().map(|status| status.committed).max().unwrap_or(0);
        let lags = answers.iter().filter_map(|(id, it)| {
            Some((MemberId(*id), committed.saturating_sub(it.as_ref().ok()?.applied)))
        });
        let (lags, end) = (lags.collect(), Instant::now() + CATCH_UP);
        let is_current = |status: &Status| status.applied >= committed && status.leader != 0;
        let is_awaited = |status: &Status| !is_current(status) && !status.has_withdrawn();
        while Instant::now() < end && answers.values().flatten().any(is_awaited) {
            sleep(PAUSE).await;
            let behind = members.iter().filter(|it| answers[&it.id].as_ref().is_ok_and(is_awaited));
            answers.extend(statuses(&client, behind).await);
        }
        if answers.values().flatten().any(|status| status.needs_root) {
            return Err(Exit::error(Rejection::PermissionDenied.text()));
        }
        let has_switched =
            answers.values().flatten().flat_map(|it| &it.report).any(|it| !it.is_mixed);
        let seen = members.iter().map(|member| Seen {
            id: MemberId(member.id),
            name: if member.name.is_empty() {
                format!("{:x}", member.id)
            } else {
                member.name.escape_debug().to_string()
            },
            // etcd before 3.6.12 lists a learner as a voter after an update of its URLs.
            is_learner: member.is_learner
                || answers[&member.id].as_ref().is_ok_and(|it| it.is_learner && is_current(it)),
            condition: condition(member, &answers[&member.id], has_switched),
            is_current: answers[&member.id].as_ref().is_ok_and(is_current),
        });
        let all = || answers.values().flatten();
        let leader = all().filter(|it| it.leader == it.header.member_id).max_by_key(|it| it.term);
        let alarms: BTreeSet<&String> =
            all().flat_map(|it| &it.errors).filter(|it| it.contains("alarm")).collect();
        let survey = Survey {
            members: seen.collect(),
            leader: leader.map(|status| MemberId(status.leader)),
            alarms: alarms
                .into_iter()
                .map(|alarm| alarm.trim().escape_debug().to_string())
                .collect(),
            is_downgrading: all().any(|it| {
                it.downgrade.enabled || it.report.as_ref().is_some_and(|it| it.is_downgrading)
            }),
        };
        let revision = all().map(|status| status.header.revision).min().unwrap_or(0);
        let near_quota =
            all().find(|it| it.is_near_quota()).map(|it| MemberId(it.header.member_id));
        Ok(Cluster { members, survey, lags, near_quota, revision })
    }

    /// The next step from the planner. Also refuses in three cases that the planner cannot see.
    pub(super) fn step(&self, goal: Program, chosen: Option<MemberId>) -> Result<Step, String> {
        let mut members = self.survey.members.iter().zip(&self.members);
        let mislabelled =
            members.clone().find(|(seen, listed)| seen.is_learner && !listed.is_learner);
        if let Some((Seen { name, .. }, _)) = mislabelled.filter(|_| goal == Program::Holdfast) {
            return Err(format!(
                "etcd lists the learner {name} as a voter, and cannot promote it. Before 3.6.12, \
                 `member update` causes that. Remove the learner with `takeover back`, and add a new one"
            ));
        }
        let leader = members.find(|(seen, _)| Some(seen.id) == self.survey.leader);
        let has_laggard = self.survey.members.iter().any(|it| !it.is_current);
        let step = self.survey.step(goal, chosen).map_err(|why| match leader {
            Some((leader, _)) if has_laggard && leader.difference().is_some() => format!(
                "the leader {} differs from etcd, and sends no snapshot to an etcd that lags. Replace no \
                 member yet. Choose another leader with `move-leader`, or see \"If a member of Holdfast is in trouble\" in \
                 docs/MIGRATION.md",
                leader.name
            ),
            _ => why,
        })?;
        let etcds = self.survey.members.iter().filter(|it| it.program() == Some(Program::Etcd));
        let is_last_etcd = matches!(step, Step::Remove(id) if etcds.map(|it| it.id).eq([id]));
        match self.survey.members.iter().find(|it| is_last_etcd && Some(it.id) == self.near_quota) {
            Some(Seen { name, .. }) => Err(format!(
                "member {name} has used nine tenths of its quota, which counts when the last etcd has \
                 left: compact the store, or restart that member with a higher --quota-backend-bytes"
            )),
            None => Ok(step),
        }
    }

    pub(super) fn find(&self, word: &str) -> Result<MemberId, String> {
        let found = operand::find(&self.members, word)?;
        found.map(|member| MemberId(member.id)).ok_or_else(|| operand::unknown(&self.members, word))
    }

    pub(crate) fn learner_at(&self, urls: &[String]) -> Option<MemberId> {
        let found = self
            .members
            .iter()
            .find(|it| it.is_learner && it.peer_ur_ls.iter().any(|url| urls.contains(url)));
        found.map(|member| MemberId(member.id))
    }

    /// Whether the member may be removed only if the operator names it. This holds for a learner
    /// that may be an etcd, because it may have another purpose, or still be loading its data
    /// during `takeover back`.
    pub(crate) fn must_be_named(&self, id: MemberId, goal: Program) -> bool {
        let (members, is_own) =
            (&self.survey.members, |it: &Seen| it.program() == Some(Program::Holdfast));
        members.iter().any(|it| it.id == id && it.is_learner && !is_own(it))
            && (goal == Program::Holdfast || members.iter().any(is_own))
    }

    pub(super) fn endpoints(&self) -> Vec<String> {
        self.client_urls(|it| !it.is_learner)
    }

    fn client_urls(&self, is_meant: impl Fn(&&pb::Member) -> bool) -> Vec<String> {
        self.members.iter().filter(is_meant).flat_map(|it| it.client_ur_ls.clone()).collect()
    }

    /// A client that uses all voters as endpoints, because a step may remove the only endpoint that
    /// the operator has named.
    pub(crate) fn client_of_voters(&self, client: &Client) -> Result<Client, Exit> {
        client_at(client, self.endpoints())
    }

    pub(crate) fn client_of(&self, client: &Client, id: MemberId) -> Result<Client, Exit> {
        client_at(client, self.client_urls(|it| it.id == id.0))
    }

    /// Checks that all members have the same hash of their keys. They are compared with each other,
    /// because no etcd is left as a reference.
    pub(super) async fn compare_hashes(&self, client: &Client) -> Result<(), Exit> {
        let (mut asked, revision) = (JoinSet::new(), self.revision);
        for member in &self.survey.members {
            let client = self.client_of(client, member.id)?.until(Instant::now() + HASH_PATIENCE);
            asked.spawn(
                async move { client.ask(&pb::HASH_KV, &pb::HashKvRequest { revision }).await },
            );
        }
        let hashes = asked.join_all().await.into_iter().collect::<Result<Vec<_>, _>>();
        let hashes = hashes.map_err(|failure| {
            failure.exit(Exit::ERROR, |why| {
                format!("the hashes were not compared ({why}): run the command again")
            })
        })?;
        if hashes.iter().any(|one| one.compact_revision != hashes[0].compact_revision) {
            return Err(Exit::error(
                "a compaction came between the members' hashes: write a key, and run the command again",
            ));
        }
        match hashes.iter().all(|one| one.hash == hashes[0].hash) {
            true => Ok(()),
            false => Err(Exit::error(format!(
                "the members differ at revision {revision}: see `endpoint hashkv --cluster`"
            ))),
        }
    }
}

fn client_at(client: &Client, endpoints: Vec<String>) -> Result<Client, Exit> {
    Client::new(Settings { endpoints, ..client.settings.with_new_deadline() })
}

/// Lists the members. Tries each endpoint, because a learner or a removed member cannot answer.
async fn list(client: &Client) -> Result<Vec<pb::Member>, Exit> {
    let request = pb::MemberListRequest { linearizable: true };
    let mut others = 1..client.settings.endpoints.len();
    loop {
        match client.restarted().ask(&pb::MEMBER_LIST, &request).await {
            Ok(list) => return Ok(list.members),
            Err(_) if others.next().is_some() => client.move_on(),
            Err(failure) if failure.is(Rejection::NotSupportedForLearner) => {
                return Err(Exit::error(
                    "a learner does not list the members: name a voter in --endpoints",
                ));
            }
            Err(failure) if failure.status.message() == DEADLINE => {
                return Err(failure.exit(Exit::ERROR, |why| format!("{why}: no majority lists the members. `endpoint status` tells each member's trouble. If you have removed members, name the present voters in --endpoints or ETCDCTL_ENDPOINTS")));
            }
            Err(failure) => return Err(failure.into()),
        }
    }
}

/// Logs in and asks the members for their status. Returns the client with its token, and the answers.
async fn first_statuses(
    client: &Client,
    members: &[pb::Member],
) -> Result<(Client, Answers), Exit> {
    let mut logged_in = client.with_token().await?;
    let mut answers = statuses(&logged_in, members.iter()).await;
    // A member that has just started, or has installed a snapshot, may have missed the login. It
    // will never learn this token, so the client logs in again.
    let unknown_token = Err(Rejection::InvalidAuthToken.text().to_owned());
    if answers.values().any(|it| *it == unknown_token) {
        logged_in = client.with_token().await?;
        let refusing = members.iter().filter(|it| answers[&it.id] == unknown_token);
        answers.extend(statuses(&logged_in, refusing).await);
    }
    Ok((logged_in, answers))
}

async fn statuses(client: &Client, members: impl Iterator<Item = &pb::Member>) -> Answers {
    let mut asked = JoinSet::new();
    for member in members {
        let (id, client) = (member.id, client_at(client, member.client_ur_ls.clone()));
        asked.spawn(async move {
            let Ok(client) = client else {
                return (id, Err("it has no usable client URL".to_owned()));
            };
            let answer = match status(&client).await {
                Ok(status) if status.header.member_id == id => Ok(status),
                Ok(_) => Err("another member answers at its client URL".to_owned()),
                Err(failure) => Err(failure.status.message().escape_debug().to_string()),
            };
            (id, answer)
        });
    }
    asked.join_all().await.into_iter().collect()
}

/// Asks for a member's status. Retries keep the token: etcd refuses a token until it has applied
/// the login, and a new login would have the same race.
async fn status(client: &Client) -> Result<Status, Failure> {
    let (mut retries, client) = (0..STATUS_RETRIES, client.restarted());
    let may_pass = |failure: &Failure| match failure.status.message() {
        text if text == Rejection::Stopped.text() => false,
        text => text == Rejection::InvalidAuthToken.text() || client.is_passing(failure),
    };
    loop {
        match client.ask_once(&STATUS, &Question { wants_report: true }).await {
            Err(failure) if may_pass(&failure) && retries.next().is_some() => sleep(PAUSE).await,
            answer => return answer,
        }
    }
}

/// Whether a learner runs Holdfast in a cluster that is being taken over from etcd. If the learner
/// does not answer, any other member's report decides. `None` if the login has failed.
pub(in crate::ctl::commands) async fn is_mixed(
    client: &Client,
    learner: &pb::Member,
    all: &[pb::Member],
) -> Option<bool> {
    let (client, mut answers) = first_statuses(client, std::slice::from_ref(learner)).await.ok()?;
    if answers[&learner.id].is_err() {
        answers = statuses(&client, all.iter()).await;
    }
    Some(answers.into_values().flatten().filter_map(|it| it.report).any(|it| it.is_mixed))
}

fn condition(
    member: &pb::Member,
    answer: &Result<Status, String>,
    has_switched: bool,
) -> Condition {
    match answer {
        Ok(Status { report: Some(report), .. }) => Condition::Holdfast(report.clone()),
        // Older releases of Holdfast send no report.
        Ok(_) if has_switched => Condition::Holdfast(Report::default()),
        Ok(status) => Release::parse(&status.version)
            .map_or(Condition::Silent("it names no version".into()), Condition::Etcd),
        Err(_) if member.client_ur_ls.is_empty() => Condition::Unstarted,
        // A member of Holdfast that has stopped serving clients cannot check a token. An etcd never
        // refuses Status with this error.
        Err(why) if why == Rejection::Stopped.text() && !has_switched => {
            let withdrawal = "its log has the reason".to_owned();
            Condition::Holdfast(Report { is_mixed: true, withdrawal, ..Report::default() })
        }
        Err(why) => Condition::Silent(why.clone()),
    }
}

#[cfg(test)]
mod tests {
    use super::super::words;
    use super::*;

    fn equal() -> Report {
        Report { is_mixed: true, equal_hashes: 1, equal_tables: 1, ..Report::default() }
    }

    /// etcd lists four voters. The last one runs Holdfast.
    fn cluster(report: Report) -> Cluster {
        let seen = |id| Seen {
            id: MemberId(id),
            name: format!("n{id}"),
            is_learner: false,
            condition: if id == 4 {
                Condition::Holdfast(report.clone())
            } else {
                Condition::Etcd(Release::OLDEST)
            },
            is_current: true,
        };
        let survey = Survey {
            members: (1..=4).map(seen).collect(),
            leader: Some(MemberId(1)),
            ..Survey::default()
        };
        let members = (1..=4).map(|id| pb::Member { id, ..Default::default() }).collect();
        Cluster { members, survey, lags: BTreeMap::new(), near_quota: None, revision: 1 }
    }

    #[test]
    fn a_learner_that_etcd_lists_as_a_voter_can_only_be_removed() {
        let mut cluster = cluster(equal());
        cluster.survey.members[3].is_learner = true;
        assert!(
            cluster.step(Program::Holdfast, None).is_err_and(|why| why.contains("member update"))
        );
        assert_eq!(cluster.step(Program::Etcd, None), Ok(Step::Remove(MemberId(4))));
    }

    #[test]
    fn a_member_near_its_quota_blocks_only_the_removal_of_the_last_etcd() {
        let mut cluster = Cluster { near_quota: Some(MemberId(4)), ..cluster(equal()) };
        assert_eq!(cluster.step(Program::Holdfast, None), Ok(Step::Remove(MemberId(3))));
        for member in &mut cluster.survey.members[..2] {
            member.condition = Condition::Holdfast(equal());
        }
        assert!(cluster.step(Program::Holdfast, None).is_err_and(|why| why.contains("quota")));
    }

    #[test]
    fn the_status_warns_of_an_untested_release() {
        let mut cluster = cluster(Report { is_mixed: true, ..Report::default() });
        assert!(!words::status(&cluster).contains("Warning"));
        cluster.survey.members[1].condition = Condition::Etcd(Release(3, 6, 200));
        assert!(words::status(&cluster).contains("Warning: n2 runs etcd 3.6.200"));
        assert!(words::json(&cluster).contains(r#""warnings":["n2 runs"#));
    }

    #[test]
    fn a_lagging_etcd_is_not_replaced_while_the_leader_has_different_data() {
        let mut cluster =
            cluster(Report { is_mixed: true, difference: "a key".into(), ..Report::default() });
        (cluster.survey.leader, cluster.survey.members[0].is_current) = (Some(MemberId(4)), false);
        assert!(cluster.step(Program::Etcd, None).is_err_and(|why| why.contains("move-leader")));
    }
}
