//! The command `takeover status`, which can wait until the next step is possible.
//!
//! Law: the command does not wait for a state that cannot come. It ends at once if a member's data
//! differ from etcd's, or if the login is refused. With `--back`, it ends if no etcd can join any more.
//!
//! Worked example: h1 was added, and is loading its data. `--wait 10m` ends with the code 0 when h1
//! has compared its data with etcd's, so that `takeover next` promotes it.

use holdfast_client::exit::Exit;
use holdfast_core::api::rejection::Rejection;
use holdfast_etcd_peer::steps::{Program, Seen, Step};
use tokio::time::{Duration, Instant, sleep};

use super::survey::Cluster;
use super::{lacks_root, words};
use crate::ctl::client::Client;
use crate::ctl::flags::Flags;
use crate::ctl::print::Format;
use crate::ctl::{complain, say};

const PAUSE: Duration = Duration::from_secs(1);

pub(super) async fn show(client: &Client, flags: &Flags) -> Result<(), Exit> {
    let goal = if flags.switch("back") { Program::Etcd } else { Program::Holdfast };
    let (cluster, obstacle) = match (flags.changed("wait"), goal) {
        (true, _) => wait(client, goal, flags.span("wait")).await?,
        (false, Program::Holdfast) => (Cluster::survey(client).await?, None),
        (false, Program::Etcd) => {
            return Err(Exit::bad_args("--back needs --wait, such as --wait 10m"));
        }
    };
    let is_json = client.settings.printer.format == Format::Json;
    say(if is_json { words::json(&cluster) } else { words::status(&cluster) }.as_bytes())?;
    match obstacle {
        _ if goal == Program::Holdfast && differs(&cluster) => {
            Err(Exit::error("a member of Holdfast differs from etcd"))
        }
        Some(why) if is_hopeless(&cluster, goal) => Err(Exit::error(why)),
        Some(why) => Err(not_ready(&why)),
        None => Ok(()),
    }
}

/// Returns the last survey, and what still prevents the next step.
async fn wait(
    client: &Client,
    goal: Program,
    patience: Duration,
) -> Result<(Cluster, Option<String>), Exit> {
    let (began, mut told) = (Instant::now(), String::new());
    loop {
        let survey = Cluster::survey(client).await;
        let is_over = began.elapsed() >= patience;
        let why = match survey {
            Ok(cluster) => match obstacle(&cluster, goal) {
                Some(why) if !is_over && !is_hopeless(&cluster, goal) => why,
                why => return Ok((cluster, why)),
            },
            Err(exit) if lacks_root(&exit) || exit.sentence() == Rejection::AuthFailed.text() => {
                return Err(exit);
            }
            Err(exit) if is_over => return Err(not_ready(exit.sentence())),
            Err(exit) => exit.sentence().to_owned(),
        };
        if why != told {
            complain(&format!("Waiting: {why}.\n"));
            told = why;
        }
        sleep(PAUSE).await;
    }
}

fn obstacle(cluster: &Cluster, goal: Program) -> Option<String> {
    let is_silent =
        |id| cluster.survey.members.iter().any(|it| it.id == id && it.program().is_none());
    match cluster.step(goal, None) {
        Err(why) => Some(why),
        Ok(step @ Step::Start(_)) => Some(words::step(cluster, goal, step)),
        // On the way back, this learner may be a new etcd that is starting.
        Ok(step @ Step::Remove(id)) if is_silent(id) && cluster.must_be_named(id, goal) => {
            Some(words::step(cluster, goal, step))
        }
        Ok(_) => None,
    }
}

fn is_hopeless(cluster: &Cluster, goal: Program) -> bool {
    match goal {
        Program::Holdfast => differs(cluster),
        Program::Etcd => {
            cluster.survey.members.iter().filter_map(Seen::report).any(|it| !it.is_mixed)
        }
    }
}

fn differs(cluster: &Cluster) -> bool {
    cluster.survey.members.iter().any(|member| member.difference().is_some())
}

fn not_ready(why: &str) -> Exit {
    Exit::new(Exit::NOT_READY, format!("no step has become possible within --wait: {why}"))
}
