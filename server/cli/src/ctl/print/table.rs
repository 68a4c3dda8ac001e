//! Prints answers as tables with borders. Only answers about members and endpoints have this
//! format.
//!
//! The rows are those that the format simple joins with commas.
//!
//! Worked example: one endpoint's hash is
//!
//! ```text
//! ┌────────────────┬───────────┬───────────────┐
//! │    ENDPOINT    │   HASH    │ HASH REVISION │
//! ├────────────────┼───────────┼───────────────┤
//! │ 127.0.0.1:2379 │ 810226311 │             2 │
//! └────────────────┴───────────┴───────────────┘
//! ```

use holdfast_net::proto::etcdserverpb as pb;
use holdfast_settings::go_notation;

use super::Answer;
use crate::ctl::commands::cluster::{Health, Status};
use crate::ctl::commands::maintenance::Hash;

/// The titles, and the cells of each row.
pub(crate) type Cells = (&'static [&'static str], Vec<Vec<String>>);

pub(crate) fn text(answer: &Answer) -> Option<String> {
    let (titles, rows) = match answer {
        Answer::Members(answer) => members(answer),
        Answer::Health(endpoints) => health(endpoints),
        Answer::Status(endpoints) => status(endpoints),
        Answer::Hashes(endpoints) => hashes(endpoints),
        _ => return None,
    };
    Some(draw(titles, &rows))
}

pub(crate) fn members(answer: &pb::MemberListResponse) -> Cells {
    let row = |member: &pb::Member| {
        vec![
            format!("{:x}", member.id),
            if member.name.is_empty() { "unstarted" } else { "started" }.to_owned(),
            member.name.clone(),
            member.peer_ur_ls.join(","),
            member.client_ur_ls.join(","),
            member.is_learner.to_string(),
        ]
    };
    let titles = &["ID", "STATUS", "NAME", "PEER ADDRS", "CLIENT ADDRS", "IS LEARNER"];
    (titles, answer.members.iter().map(row).collect())
}

fn health(endpoints: &[Health]) -> Cells {
    let row = |of: &Health| {
        vec![of.endpoint.clone(), of.healthy.to_string(), of.took.clone(), of.error.clone()]
    };
    (&["ENDPOINT", "HEALTH", "TOOK", "ERROR"], endpoints.iter().map(row).collect())
}

pub(crate) fn hashes(endpoints: &[Hash]) -> Cells {
    let row = |of: &Hash| {
        vec![of.endpoint.clone(), of.answer.hash.to_string(), of.answer.hash_revision.to_string()]
    };
    (&["ENDPOINT", "HASH", "HASH REVISION"], endpoints.iter().map(row).collect())
}

pub(crate) fn status(endpoints: &[Status]) -> Cells {
    let titles: &[&str] = &[
        "ENDPOINT",
        "ID",
        "VERSION",
        "STORAGE VERSION",
        "DB SIZE",
        "IN USE",
        "PERCENTAGE NOT IN USE",
        "QUOTA",
        "IS LEADER",
        "IS LEARNER",
        "RAFT TERM",
        "RAFT INDEX",
        "RAFT APPLIED INDEX",
        "ERRORS",
        "DOWNGRADE TARGET VERSION",
        "DOWNGRADE ENABLED",
        "HOLDFAST VERSION",
    ];
    let has_own = endpoints.iter().any(|of| !of.holdfast_version.is_empty());
    let titles = &titles[..titles.len() - usize::from(!has_own)];
    (titles, endpoints.iter().map(|of| one_status(of)[..titles.len()].to_vec()).collect())
}

fn one_status(of: &Status) -> Vec<String> {
    let answer = &of.answer;
    let member = answer.header.as_ref().map_or(0, |header| header.member_id);
    let downgrade = answer.downgrade_info.clone().unwrap_or_default();
    vec![
        of.endpoint.clone(),
        format!("{member:x}"),
        answer.version.clone(),
        answer.storage_version.clone(),
        go_notation::size(answer.db_size.unsigned_abs()),
        go_notation::size(answer.db_size_in_use.unsigned_abs()),
        format!("{}%", unused(answer)),
        go_notation::size(answer.db_size_quota.unsigned_abs()),
        (answer.leader == member).to_string(),
        answer.is_learner.to_string(),
        answer.raft_term.to_string(),
        answer.raft_index.to_string(),
        answer.raft_applied_index.to_string(),
        answer.errors.join(", "),
        downgrade.target_version,
        downgrade.enabled.to_string(),
        of.holdfast_version.clone(),
    ]
}

/// The unused share of the database in per cent; 0 for an empty database.
fn unused(answer: &pb::StatusResponse) -> i64 {
    answer
        .db_size_in_use
        .saturating_mul(100)
        .checked_div(answer.db_size)
        .map_or(0, |in_use| 100 - in_use)
}

/// Draws a table with centred titles and right-aligned cells.
pub(crate) fn draw(titles: &[&str], rows: &[Vec<String>]) -> String {
    let rows: Vec<Vec<&str>> =
        rows.iter().map(|row| row.iter().map(|cell| cell.trim()).collect()).collect();
    let widths: Vec<usize> = titles
        .iter()
        .enumerate()
        .map(|(at, title)| {
            let cells = rows.iter().map(|row| width(row[at]));
            cells.max().unwrap_or(0).max(width(title))
        })
        .collect();
    let rule = |left: &str, between: &str, right: &str| {
        let parts: Vec<String> = widths.iter().map(|width| "─".repeat(width + 2)).collect();
        format!("{left}{}{right}\n", parts.join(between))
    };
    let mut out = rule("┌", "┬", "┐");
    let centred = titles.iter().zip(&widths).map(|(title, wanted)| {
        let free = wanted - width(title);
        format!(" {}{title}{} ", " ".repeat(free / 2), " ".repeat(free - free / 2))
    });
    out.push_str(&line(centred.collect()));
    if !rows.is_empty() {
        out.push_str(&rule("├", "┼", "┤"));
    }
    for row in &rows {
        let cells = row.iter().zip(&widths);
        let right =
            cells.map(|(cell, wanted)| format!(" {}{cell} ", " ".repeat(wanted - width(cell))));
        out.push_str(&line(right.collect()));
    }
    out.push_str(&rule("└", "┴", "┘"));
    out
}

fn line(cells: Vec<String>) -> String {
    format!("│{}│\n", cells.join("│"))
}

fn width(text: &str) -> usize {
    text.chars().count()
}
