//! The texts of the takeover commands: the status, the steps, and the command that starts a member.
//!
//! Law: a printed command is safe in a shell, whatever the members are called.
//!
//! Worked example: a member called `a b` is printed as `'--name=a b'`.

use std::net::SocketAddr;

use holdfast_core::id::MemberId;
use holdfast_etcd_peer::steps::{Condition, Program, Seen, Step};
use serde_json::json;

use super::Newcomer;
use super::survey::Cluster;
use crate::ctl::print::table;

const SWITCH: &str = "switch to Holdfast's own log (needs --confirm-switch). Afterwards no etcd can join, and \
    only a snapshot leads back, with downtime";

/// What a step does, and what it needs.
pub(super) fn step(cluster: &Cluster, goal: Program, step: Step) -> String {
    let name = |id| name_of(cluster, id);
    match step {
        Step::Add => format!(
            "add a learner for {} (needs --name, --peer-urls and --client-urls){}",
            program(goal),
            shortcut(cluster, goal).unwrap_or_default()
        ),
        Step::Start(id) => {
            format!(
                "start the learner {}, and wait until it has loaded the data; its log shows any failure",
                name(id)
            )
        }
        Step::Promote(id) => format!("promote {}", name(id)),
        Step::Remove(id) if cluster.must_be_named(id, goal) => format!(
            "remove the learner {0} (needs --member {0}), unless it is still starting",
            name(id)
        ),
        Step::Remove(id) => format!("remove {}; its clients need other endpoints", name(id)),
        Step::MoveLeader(id) => format!("move the leadership to {}", name(id)),
        Step::Switch => SWITCH.into(),
        Step::Done => format!("none, all members run {}", program(goal)),
    }
}

/// The hint for a cluster of two voters: the operator may instead end with a single member.
fn shortcut(cluster: &Cluster, goal: Program) -> Option<String> {
    let is_way = |it: &&Seen| {
        matches!(cluster.survey.step(goal, Some(it.id)), Ok(Step::MoveLeader(_) | Step::Remove(_)))
    };
    let old = &cluster.survey.members.iter().find(is_way)?.name;
    Some(format!("; or end with a single member, and remove {old} (needs --member {old})"))
}

fn warnings(cluster: &Cluster) -> Vec<String> {
    let warning = |member: &Seen| match (&member.condition, &member.name) {
        (Condition::Etcd(release), name) => Some(format!(
            "{name} runs etcd {release}, and Holdfast was tested only up to {}. Upgrade Holdfast, or \
             let the shadow compare your usual traffic for longer",
            release.newer_than_tested()?
        )),
        (_, name) => Some(format!("{name} serves no clients ({})", member.withdrawal()?)),
    };
    cluster.survey.members.iter().filter_map(warning).collect()
}

fn planned(cluster: &Cluster, goal: Program) -> String {
    cluster
        .step(goal, None)
        .map_or_else(|why| format!("none now, because {why}"), |next| step(cluster, goal, next))
}

pub(super) fn outlook(cluster: &Cluster, goal: Program, done: Step) -> String {
    match done {
        Step::Add => {
            let way = if goal == Program::Etcd { " --back" } else { "" };
            format!("Go on when `takeover status --wait 10m{way}` has succeeded.\n")
        }
        _ => format!(
            "Endpoints: {}\nNext step: {}.\n",
            cluster.endpoints().join(",").escape_debug(),
            planned(cluster, goal)
        ),
    }
}

pub(super) fn status(cluster: &Cluster) -> String {
    let row = |member: &Seen| {
        let runs = match &member.condition {
            Condition::Unstarted => "not started, or loading".into(),
            Condition::Silent(_) => "no answer".into(),
            Condition::Etcd(release) => format!("etcd {release}"),
            Condition::Holdfast(_) => "holdfast".into(),
        };
        let compared =
            member.report().filter(|report| report.is_mixed).map(|it| match member.difference() {
                Some(_) => "DIFFERENT".into(),
                None => format!(
                    "keys {} times, up to revision {}; tables {} times",
                    it.equal_hashes, it.equal_revision, it.equal_tables
                ),
            });
        let lag = cluster.lags.get(&member.id).map(u64::to_string).unwrap_or_default();
        vec![
            format!("{:x}", member.id.0),
            member.name.clone(),
            runs,
            role(cluster, member).into(),
            lag,
            compared.unwrap_or_default(),
        ]
    };
    let members = &cluster.survey.members;
    let rows: Vec<_> = members.iter().map(row).collect();
    let mut text = table::draw(&["ID", "NAME", "PROGRAM", "ROLE", "LAG", "EQUAL TO ETCD"], &rows);
    let has_etcd = members.iter().any(|member| member.program() == Some(Program::Etcd));
    for (name, report) in members.iter().filter_map(|member| Some((&member.name, member.report()?)))
    {
        if !report.difference.is_empty() {
            text += &format!("{name} differs {}.\n", report.difference);
        } else if has_etcd && !report.obstacle.is_empty() {
            text +=
                &format!("The last comparison of {name} was incomplete: {}.\n", report.obstacle);
        }
    }
    text.extend(warnings(cluster).iter().map(|warning| format!("Warning: {warning}.\n")));
    format!(
        "{text}Next step: {}.\nStep back: {}.\n",
        planned(cluster, Program::Holdfast),
        planned(cluster, Program::Etcd)
    )
}

pub(super) fn json(cluster: &Cluster) -> String {
    let members = cluster.survey.members.iter().map(|member| {
        let comparison = member.report().map(|report| {
            json!({
                "equal_hashes": report.equal_hashes,
                "equal_revision": report.equal_revision,
                "equal_tables": report.equal_tables,
                "difference": member.difference(),
                "obstacle": Some(&report.obstacle).filter(|text| !text.is_empty()),
            })
        });
        json!({
            "id": format!("{:x}", member.id.0),
            "name": member.name,
            "program": member.program().map(program),
            "role": role(cluster, member),
            "lag": cluster.lags.get(&member.id),
            "comparison": comparison,
        })
    });
    let plan = |goal| {
        let (kind, member) = match cluster.step(goal, None) {
            Ok(Step::Add) => ("add", None),
            Ok(Step::Start(id)) => ("start", Some(id)),
            Ok(Step::Promote(id)) => ("promote", Some(id)),
            Ok(Step::Remove(id)) => ("remove", Some(id)),
            Ok(Step::MoveLeader(id)) => ("move-leader", Some(id)),
            Ok(Step::Switch) => ("switch", None),
            Ok(Step::Done) => ("done", None),
            Err(_) => ("refused", None),
        };
        json!({ "step": kind, "member": member.map(|id| name_of(cluster, id)), "text": planned(cluster, goal) })
    };
    let members: Vec<_> = members.collect();
    let (next, back, warnings) = (plan(Program::Holdfast), plan(Program::Etcd), warnings(cluster));
    format!("{}\n", json!({ "members": members, "next": next, "back": back, "warnings": warnings }))
}

/// The command that starts a new member, on one line, with a sentence before it.
pub(super) fn start_command(cluster: &Cluster, goal: Program, new: &Newcomer) -> String {
    let own = cluster.learner_at(&new.peer_urls);
    let others =
        cluster.members.iter().filter(|member| Some(MemberId(member.id)) != own).map(|member| {
            let is_unique = cluster.find(&member.name).is_ok() && !member.name.is_empty();
            (
                if is_unique { member.name.clone() } else { format!("{:x}", member.id) },
                &member.peer_ur_ls,
            )
        });
    let all = others.chain([(new.name.clone(), &new.peer_urls)]);
    let all: Vec<String> =
        all.flat_map(|(name, urls)| urls.iter().map(move |url| format!("{name}={url}"))).collect();
    let flags = [
        ("name", new.name.clone()),
        ("initial-cluster-state", "existing".into()),
        ("initial-cluster", all.join(",")),
        ("initial-advertise-peer-urls", new.peer_urls.join(",")),
        ("listen-peer-urls", listened(&new.peer_urls)),
        ("advertise-client-urls", new.client_urls.join(",")),
        ("listen-client-urls", listened(&new.client_urls)),
    ];
    let flags = flags.map(|(flag, value)| format!("--{flag}={}", quoted(&value))).join(" ");
    let advice = "Start the member with an empty --data-dir, its certificates, and the other flags of the cluster";
    format!("{advice}:\n\n  {} {flags}\n\n", program(goal))
}

/// The URLs to listen on, for these advertised URLs. A member cannot listen on a host name.
fn listened(urls: &[String]) -> String {
    let for_listening = |url: &String| {
        let (scheme, address) =
            url.split_once("://").filter(|(scheme, _)| scheme.starts_with("http"))?;
        let (host, port) = address.rsplit_once(':')?;
        (host != "localhost" && address.parse::<SocketAddr>().is_err())
            .then(|| format!("{scheme}://0.0.0.0:{port}"))
    };
    let mut urls: Vec<String> =
        urls.iter().map(|url| for_listening(url).unwrap_or(url.clone())).collect();
    urls.dedup();
    urls.join(",")
}

/// Control characters are replaced, because a terminal would act on them even within quotes.
fn quoted(word: &str) -> String {
    shlex::try_quote(&word.replace(char::is_control, "?")).expect("it has no NUL").into_owned()
}

fn name_of(cluster: &Cluster, id: MemberId) -> &str {
    cluster.survey.members.iter().find(|member| member.id == id).map_or("", |member| &member.name)
}

fn role(cluster: &Cluster, member: &Seen) -> &'static str {
    match member.is_learner {
        true => "learner",
        false if cluster.survey.leader == Some(member.id) => "leader",
        false => "voter",
    }
}

fn program(program: Program) -> &'static str {
    match program {
        Program::Etcd => "etcd",
        Program::Holdfast => "holdfast",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hostile_name_is_quoted_as_one_shell_word() {
        assert_eq!(quoted("h1"), "h1");
        assert_eq!(quoted("a'; $(b)\n"), r#""a'; "'$(b)?'"#);
    }

    #[test]
    fn a_member_with_a_host_name_listens_on_all_addresses() {
        let urls = ["https://h1.example:2380", "http://[::1]:2381"].map(String::from);
        assert_eq!(listened(&urls), "https://0.0.0.0:2380,http://[::1]:2381");
    }
}
