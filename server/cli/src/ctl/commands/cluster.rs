//! The commands `endpoint health`, `endpoint status` and `member list`.
//!
//! An endpoint command asks each endpoint over a connection of its own. Laws: 1. an endpoint is
//! healthy when a linearizable read of the key `health` succeeds (or is merely forbidden) and its
//! list of alarms can be read and is empty; 2. an endpoint that fails does not hide the others, but
//! the exit code is 1.
//!
//! Worked example: one of three members is down. `endpoint health` prints two lines to the standard
//! output, one to the standard error, and `Error: unhealthy cluster`, and its exit code is 1.

use holdfast_client::client::{Failure, error_text};
use holdfast_client::exit::Exit;
use holdfast_client::method;
use holdfast_etcd_peer::report::{OwnVersion, VersionQuestion};
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_net::proto::stub::Rpc;
use holdfast_settings::go_notation;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tonic::Code;

use super::kv;
use crate::ctl::client::Client;
use crate::ctl::print::{Answer, Format, simple};
use crate::ctl::settings::Settings;
use crate::ctl::{Session, complain};

const VERSION: Rpc<VersionQuestion, OwnVersion> = Rpc::new(method::STATUS.path);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Health {
    pub endpoint: String,
    /// Whether the endpoint can commit, and there is no alarm.
    pub healthy: bool,
    /// How long the read took.
    pub took: String,
    /// Why the endpoint is unhealthy; empty if it is healthy.
    pub error: String,
}

#[derive(Clone, Debug)]
pub struct Status {
    pub endpoint: String,
    pub answer: pb::StatusResponse,
    /// Empty for etcd, and for a release that does not tell it.
    pub holdfast_version: String,
}

pub async fn health(mut session: Session) -> Result<(), Exit> {
    let settings = Settings::of(&mut session).await?;
    settings.printer.text(&Answer::Health(Vec::new()))?;
    let mut asked = JoinSet::new();
    for endpoint in endpoints(&session, &settings).await? {
        let one = Client::new(settings.for_endpoint(&endpoint))?;
        asked.spawn(health_of(one, endpoint));
    }
    let all = asked.join_all().await;
    if settings.printer.format == Format::Simple {
        let ill = all.iter().filter(|health| !health.error.is_empty());
        ill.for_each(|health| complain(&simple::ill(health)));
    }
    let is_well = all.iter().all(|health| health.error.is_empty());
    settings.printer.show(&Answer::Health(all))?;
    if is_well { Ok(()) } else { Err(Exit::error("unhealthy cluster")) }
}

async fn health_of(client: Client, endpoint: String) -> Health {
    let start = Instant::now();
    let request = pb::RangeRequest { key: "health".into(), ..pb::RangeRequest::default() };
    let read = client.ask(&method::RANGE, &request).await;
    // etcdctl shows no time if the login has failed.
    let took = match &read {
        Err(failure) if failure.is_login => String::new(),
        _ => go_notation::duration(start.elapsed()),
    };
    let error = match read {
        // A read that is merely forbidden counts as healthy (law 1).
        Err(failure) if failure.status.code() != Code::PermissionDenied => {
            error_text(&failure.status)
        }
        _ => match client.ask(&method::ALARM, &pb::AlarmRequest::default()).await {
            Ok(answer) => alarm_text(&answer.alarms),
            Err(_) => "Unable to fetch the alarm list".to_owned(),
        },
    };
    Health { endpoint, healthy: error.is_empty(), took, error }
}

/// The message about raised alarms; empty if there are none.
pub fn alarm_text(alarms: &[pb::AlarmMember]) -> String {
    let name = |alarm: &pb::AlarmMember| match pb::AlarmType::try_from(alarm.alarm) {
        Ok(pb::AlarmType::Nospace) => "NOSPACE ",
        Ok(pb::AlarmType::Corrupt) => "CORRUPT ",
        _ => "UNKNOWN ",
    };
    let names: String = alarms.iter().map(name).collect();
    if names.is_empty() { names } else { format!("Active Alarm(s): {names}") }
}

pub async fn status(mut session: Session) -> Result<(), Exit> {
    let settings = Settings::of(&mut session).await?;
    settings.printer.text(&Answer::Status(Vec::new()))?;
    // Under the name `etcdctl`, the output stays exactly that of etcd's program.
    let program = std::env::args_os().next().unwrap_or_default();
    let is_own = std::path::Path::new(&program).ends_with("holdfast");
    let ask = async |client: Client| {
        let answer = client.ask(&method::STATUS, &pb::StatusRequest {}).await?;
        if !is_own || matches!(settings.printer.format, Format::Simple | Format::Fields) {
            return Ok((answer, String::new()));
        }
        let own = client.ask_once(&VERSION, &VersionQuestion { wants_version: true }).await;
        Ok((answer, own.unwrap_or_default().version))
    };
    let (answers, failure) = ask_each(&session, &settings, "status", ask).await?;
    let status =
        |(endpoint, (answer, holdfast_version))| Status { endpoint, answer, holdfast_version };
    settings.printer.show(&Answer::Status(answers.into_iter().map(status).collect()))?;
    failure.map_or(Ok(()), |_| Err(Exit::silent(Exit::ERROR)))
}

/// Asks each endpoint over a connection of its own. Returns the answers with their endpoints, and
/// the last failure. Each failure is printed; `what` names the missing answer.
pub(crate) async fn ask_each<A>(
    session: &Session,
    settings: &Settings,
    what: &str,
    ask: impl AsyncFn(Client) -> Result<A, Failure>,
) -> Result<(Vec<(String, A)>, Option<Exit>), Exit> {
    let (mut answers, mut last) = (Vec::new(), None);
    for endpoint in endpoints(session, settings).await? {
        match ask(Client::new(settings.for_endpoint(&endpoint))?).await {
            Ok(answer) => answers.push((endpoint, answer)),
            Err(failure) if failure.is_refusal() => return Err(failure.into()),
            Err(failure) => {
                let why = error_text(&failure.status);
                complain(&format!("Failed to get the {what} of endpoint {endpoint} ({why})\n"));
                last = Some(failure.into());
            }
        }
    }
    Ok((answers, last))
}

/// The endpoints to ask: those given, or with `--cluster` those of all members.
pub async fn endpoints(session: &Session, settings: &Settings) -> Result<Vec<String>, Exit> {
    if !session.invocation.flags.switch("cluster") {
        return Ok(settings.endpoints.clone());
    }
    let client = Client::new(settings.with_new_deadline())?;
    let request = pb::MemberListRequest { linearizable: true };
    let answer = client.ask(&method::MEMBER_LIST, &request).await.map_err(|failure| {
        let why = error_text(&failure.status);
        Exit::error(format!("failed to fetch endpoints from etcd cluster member list: {why}"))
    })?;
    Ok(answer.members.into_iter().flat_map(|member| member.client_ur_ls).collect())
}

pub async fn members(mut session: Session) -> Result<(), Exit> {
    let serializable = kv::is_serializable(session.invocation.flags.text("consistency"))?;
    let request = pb::MemberListRequest { linearizable: !serializable };
    Client::of(&mut session).await?.perform(&method::MEMBER_LIST, &request, Answer::Members).await
}
