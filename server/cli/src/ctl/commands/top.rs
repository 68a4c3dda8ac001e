//! The command `top`: the busiest clients and prefixes, slow requests, lagging watches, delayed flows
//! and leases. Each member reports its own clients (`server/telemetry/src/monitor/report.rs`).
//!
//! Laws: (1) no text of a member can control the terminal; (2) a member that fails does not hide the
//! others; (3) without a terminal, the command prints once.
//!
//! Worked example: `top` asks three members every two seconds, and shows their rows
//! together, beginning with the busiest.

mod keyboard;
mod members;

use std::io::IsTerminal;
use std::time::Duration;

use holdfast_client::exit::Exit;
use holdfast_client::method;
use holdfast_member::telemetry::load::{LoadAnswer, LoadQuestion};
use holdfast_net::proto::stub::Rpc;
use holdfast_settings::go_notation;
use serde_json::{Value, json};

use crate::ctl::client::Client;
use crate::ctl::print::Format;
use crate::ctl::settings::Settings;
use crate::ctl::{Session, say};
use members::Target;

const STATUS: Rpc<LoadQuestion, LoadAnswer> = Rpc::new(method::STATUS.path);
/// A member makes a new report this often.
const PERIOD: Duration = Duration::from_secs(2);
/// The most characters of a cell, except for the last one of a row.
const CELL_MAX: usize = 48;

/// A member's name or endpoint, and its report.
type Report<'a> = (&'a str, Result<Value, Exit>);

struct Section {
    title: &'static str,
    /// The name of a list in the report, and the name of the field by which its rows are sorted.
    list: (&'static str, &'static str),
    columns: &'static str,
    cells: fn(&Value) -> Vec<String>,
}

const SECTIONS: [Section; 6] = [
    Section {
        title: "Busiest clients",
        list: ("clients", "cost"),
        columns: "CLIENT,USER,REQ/S,WRITES/S,IN/S,OUT/S,MOSTLY",
        cells: |row| {
            [&[text(&row["client"]), text(&row["user"])], &rates(row)[..], &[subject(row)]].concat()
        },
    },
    Section {
        title: "Busiest prefixes",
        list: ("prefixes", "cost"),
        columns: "PREFIX,REQ/S,WRITES/S,IN/S,OUT/S,MOSTLY FROM,PORT",
        cells: |row| [&[subject(row)], &rates(row)[..], &fields(row, "client port")].concat(),
    },
    Section {
        title: "Slow requests",
        list: ("slow", "time"),
        columns: "TIME (UTC),TOOK,CLIENT,PHASES,REQUEST",
        cells: slow_call,
    },
    Section {
        title: "Lagging watchers",
        list: ("watches", "seconds"),
        columns: "BEHIND,REVISIONS,CLIENT,USER,CAUSE,PREFIX",
        cells: |row| {
            [vec![duration(&row["seconds"])], fields(row, "revisions client user cause prefix")]
                .concat()
        },
    },
    Section {
        title: "Delayed flows",
        list: ("flows", "writes"),
        columns: "CLIENT,WAITING WRITES,PREFIX",
        cells: |row| fields(row, "client writes prefix"),
    },
    Section {
        title: "Leases by id",
        list: ("leases", ""),
        columns: "ID,TTL,KEYS,FIRST KEY",
        cells: |row| {
            let keys = text(&row["keys"]) + if row["has_more_keys"] == true { "+" } else { "" };
            vec![text(&row["id"]), text(&row["granted"]) + "s", keys, text(&row["first_key"])]
        },
    },
];

pub(crate) async fn run(mut session: Session) -> Result<(), Exit> {
    let rows = usize::try_from(session.invocation.flags.number("limit"));
    let (Ok(rows), []) = (rows, session.operands()) else {
        return Err(Exit::bad_args("top takes no arguments, and no negative --limit"));
    };
    let settings = Settings::of(&mut session).await?;
    let is_json = match settings.printer.format {
        Format::Json => true,
        Format::Simple | Format::Table => false,
        _ => {
            return Err(Exit::bad_args("top prints the formats simple, table and json"));
        }
    };
    let flags = &session.invocation.flags;
    let clients = match (flags.switch("cluster"), flags.changed("cluster") || is_json) {
        (true, _) => members::advertised(&settings).await?,
        (false, true) => members::endpoints(&settings)?,
        (false, false) => members::endpoints_and_others(&settings).await?,
    };
    let reports = ask_all(&clients).await;
    let has_answer = reports.iter().any(|(_, report)| report.is_ok());
    if has_answer
        && !is_json
        && std::io::stdout().is_terminal()
        && !session.invocation.flags.switch("once")
    {
        return tokio::select! {
            biased;
            () = keyboard::until_quit() => Ok(()),
            failed = follow(&clients, reports, rows) => failed,
        };
    }
    if is_json {
        let all = reports.iter().filter_map(|(endpoint, load)| {
            Some(json!({ "member": endpoint, "load": load.as_ref().ok()? }))
        });
        say(format!("{}\n", Value::from_iter(all)).as_bytes())?;
    } else if has_answer {
        say((lines(&reports, if rows == 0 { 10 } else { rows }).join("\n") + "\n").as_bytes())?;
    }
    let required = clients.iter().filter(|target| !target.is_optional).count();
    reports.into_iter().take(required).try_for_each(|(_, report)| report.map(drop))
}

/// Redraws the screen once per period. Returns only if writing to the terminal fails.
async fn follow<'a>(
    clients: &'a [Target],
    mut reports: Vec<Report<'a>>,
    rows: usize,
) -> Result<(), Exit> {
    loop {
        say(screen(&reports, rows).as_bytes())?;
        tokio::time::sleep(PERIOD).await;
        reports = ask_all(clients).await;
    }
}

async fn ask_all(clients: &[Target]) -> Vec<Report<'_>> {
    let begin = |Target { client, expected, .. }: &Target| {
        let client = client.as_ref().map(Client::restarted).map_err(Exit::error);
        let expected = *expected;
        tokio::spawn(async move { ask(client?, expected).await })
    };
    let tasks: Vec<_> = clients.iter().map(begin).collect();
    let mut reports = Vec::new();
    for (Target { name, .. }, task) in clients.iter().zip(tasks) {
        reports.push((&**name, task.await.expect("it does not panic")));
    }
    reports
}

async fn ask(client: Client, expected: Option<u64>) -> Result<Value, Exit> {
    let answer =
        client.ask(&STATUS, &LoadQuestion { wants_load: true }).await.map_err(|failure| {
            let is_denied = failure.status.code() == tonic::Code::PermissionDenied;
            failure.exit(Exit::ERROR, |why| {
                format!("{why}{}", if is_denied { ": top needs the role root" } else { "" })
            })
        })?;
    if expected.is_some_and(|id| id != answer.header.unwrap_or_default().member_id) {
        return Err(Exit::error("its client URL leads to another member"));
    }
    let missing = "the member reports no load: it is etcd, or an older release of Holdfast";
    serde_json::from_slice(&answer.json).map_err(|_| Exit::error(missing))
}

/// The text that replaces the terminal's content. Without a limit, the tables fill the terminal.
fn screen(reports: &[Report<'_>], limit: usize) -> String {
    let size = rustix::termios::tcgetwinsize(std::io::stdout())
        .ok()
        .filter(|size| size.ws_row > 1 && size.ws_col > 1);
    let (height, width) = size.map_or((24, 80), |size| (size.ws_row.into(), size.ws_col.into()));
    // Empty lines are dropped if the terminal has few rows.
    let fitted =
        |rows| lines(reports, rows).into_iter().filter(|line| height > 36 || !line.is_empty());
    let rows = (1..=if limit == 0 { 20 } else { limit.min(height) })
        .rev()
        .find(|rows| fitted(*rows).count() < height);
    let shown = fitted(rows.unwrap_or(1)).take(height - 1);
    let shown: String = shown.map(|line| format!("{}\x1b[K\n", cut(&line, width - 1))).collect();
    format!("\x1b[H{shown}\x1b[J")
}

fn lines(reports: &[Report<'_>], limit: usize) -> Vec<String> {
    let all =
        |name| reports.iter().filter_map(move |(_, load)| Some(number(&load.as_ref().ok()?[name])));
    let [delayed, refused] =
        ["delayed_writes", "refused_writes"].map(|name| all(name).sum::<f64>() as u64);
    let seconds = all("seconds").fold(0.0, f64::max);
    let head = format!(
        "Rates of the last {seconds:.0} s. Writes since the start: {delayed} delayed, {refused} refused"
    );
    let failures = reports.iter().filter_map(|(name, report)| {
        Some(format!("{name}: {}", report.as_ref().err()?.sentence()))
    });
    let heads = [head].into_iter().chain(failures);
    let tables = SECTIONS.iter().flat_map(|section| table(section, reports, limit));
    heads.chain(tables).map(|line| line.replace(char::is_control, "?")).collect()
}

fn table(section: &Section, reports: &[Report<'_>], limit: usize) -> Vec<String> {
    let (list, order) = section.list;
    // All members have the same leases, so one member's list is enough.
    let members = if list == "leases" { 1 } else { reports.len() };
    let loads = reports
        .iter()
        .filter_map(|(endpoint, load)| Some((*endpoint, load.as_ref().ok()?)))
        .take(members);
    let has_more =
        list == "leases" && loads.clone().any(|(_, load)| load["has_more_leases"] == true);
    let rows = loads.flat_map(|(endpoint, load)| {
        load[list].as_array().into_iter().flatten().map(move |row| (endpoint, row))
    });
    let mut rows: Vec<_> = rows.collect();
    if rows.is_empty() {
        return vec![String::new(), format!("{}: none", section.title)];
    }
    rows.sort_by(|(_, a), (_, b)| number(&b[order]).total_cmp(&number(&a[order])));
    let head = ("MEMBER", section.columns.split(',').map(str::to_owned).collect());
    let cells = rows.iter().take(limit).map(|(endpoint, row)| {
        (endpoint.rsplit("://").next().unwrap_or(endpoint), (section.cells)(row))
    });
    let with_member = |(member, cells): (&str, Vec<String>)| {
        (members > 1).then(|| member.to_owned()).into_iter().chain(cells).collect()
    };
    let title = format!(
        "{}{}",
        section.title,
        if has_more || rows.len() > limit { " (there are more)" } else { "" }
    );
    [String::new(), title]
        .into_iter()
        .chain(aligned([head].into_iter().chain(cells).map(with_member).collect()))
        .collect()
}

fn aligned(rows: Vec<Vec<String>>) -> Vec<String> {
    let last = rows[0].len() - 1;
    let width =
        |at: usize| rows.iter().map(|row| row[at].chars().count().min(CELL_MAX)).max().unwrap_or(0);
    let widths: Vec<usize> = (0..last).map(width).collect();
    let line = |row: &Vec<String>| {
        let cells = row
            .iter()
            .zip(&widths)
            .map(|(cell, width)| format!("{:width$}  ", cut(cell, CELL_MAX)));
        cells.collect::<String>() + &row[last]
    };
    rows.iter().map(line).collect()
}

fn cut(text: &str, most: usize) -> String {
    match text.chars().count() > most {
        true => text.chars().take(most - 1).chain(['…']).collect(),
        false => text.to_owned(),
    }
}

fn slow_call(row: &Value) -> Vec<String> {
    let second = number(&row["time"]) as u64 / 1000;
    let time = format!("{:02}:{:02}:{:02}", second / 3600 % 24, second / 60 % 60, second % 60);
    let phases = row["phases"].as_array().into_iter().flatten();
    let long = phases.filter(|phase| number(&phase[1]) * 10.0 >= number(&row["seconds"]));
    let long: Vec<String> =
        long.map(|phase| format!("{} {}", text(&phase[0]), duration(&phase[1]))).collect();
    let error = row["error"].as_str().map(|error| format!(" ({error})")).unwrap_or_default();
    vec![
        time,
        duration(&row["seconds"]),
        text(&row["client"]),
        long.join(", "),
        fields(row, "method request").join(" ") + &error,
    ]
}

fn rates(row: &Value) -> [String; 4] {
    let count =
        |name| format!("{:.*}", usize::from(number(&row[name]) < 100.0), number(&row[name]));
    let bytes = |name| go_notation::size(number(&row[name]) as u64);
    [count("requests"), count("writes"), bytes("received"), bytes("sent")]
}

fn subject(row: &Value) -> String {
    row["prefix"].as_str().map_or_else(|| format!("({})", text(&row["other"])), str::to_owned)
}

fn duration(seconds: &Value) -> String {
    go_notation::duration(Duration::from_millis((number(seconds) * 1000.0) as u64))
}

fn fields(row: &Value, names: &str) -> Vec<String> {
    names.split(' ').map(|name| text(&row[name])).collect()
}

fn text(value: &Value) -> String {
    match value {
        Value::Number(number) => number.to_string(),
        _ => value.as_str().filter(|text| !text.is_empty()).unwrap_or("-").to_owned(),
    }
}

fn number(value: &Value) -> f64 {
    value.as_f64().unwrap_or(0.0)
}
