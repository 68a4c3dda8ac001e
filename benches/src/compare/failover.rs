//! Measures how long writes stop when the leader of three members ends.
//!
//! One client puts one key after the other through a follower. The leader gets a signal: KILL ends
//! its process, TERM lets it hand over first, and Stop makes it hang. The pause is the longest time
//! between two acknowledged puts after the signal. Only one side runs at a time.
//!
//! Worked example: `compare failover --rounds 5 --rows kill`.

use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::json;

use super::cluster::{Cluster, Server, Side};
use super::render::svg;
use super::render::svg::{Anchor, Svg};
use super::rows::is_named;
use super::stats::Summary;
use super::{Options, Setting, write};
use crate::loadgen::Writer;

/// The ways in which a leader ends: a name, a title and the signal.
const ENDS: [(&str, &str, Signal); 3] = [
    ("kill", "the process is killed (SIGKILL)", Signal::KILL),
    ("term", "the process is stopped in order (SIGTERM)", Signal::TERM),
    ("pause", "the process hangs (SIGSTOP)", Signal::STOP),
];

/// The client puts for this long before the signal, and for this long without a failure after it.
const AROUND: Duration = Duration::from_secs(1);

/// The client gives up if puts still fail this long after the signal.
const PATIENCE: Duration = Duration::from_secs(30);

/// The time between two rounds, in which the restarted member catches up.
const SETTLE: Duration = Duration::from_secs(2);

/// The puts of one round. Times are in seconds from the signal.
struct Round {
    acknowledged: Vec<f64>,
    errors: Vec<String>,
}

impl Round {
    /// The longest gap between two acknowledged puts that ends after the signal.
    fn pause(&self) -> f64 {
        let pairs = self.acknowledged.windows(2).filter(|pair| pair[1] > 0.0);
        pairs.map(|pair| pair[1] - pair[0]).fold(0.0, f64::max)
    }
}

/// The names for `--rows`.
pub(crate) fn ids() -> impl Iterator<Item = &'static str> {
    ENDS.iter().map(|(id, ..)| *id)
}

/// Measures both sides, prints a table, and draws the puts around the signal. Returns whether every
/// round could be measured.
pub(crate) fn run(options: &Options, setting: &Setting) -> Result<bool, String> {
    let mut text = String::from(
        "| the leader | server | median pause | longest | failed puts |\n|---|---|---|---|---|\n",
    );
    let (mut good, mut results) = (true, Vec::new());
    for (id, title, signal) in ENDS.iter().filter(|(id, ..)| is_named(id, &options.rows)) {
        let mut first_rounds = Vec::new();
        for server in setting.servers() {
            let (side, name) = (server.side, server.side.name());
            let rounds = match measure(setting, server, *signal, options.rounds()) {
                Ok(rounds) => rounds,
                Err(what) => {
                    setting.say(&format!("{id}, {name}: failed: {what}"));
                    good = false;
                    continue;
                }
            };
            let pauses = || rounds.iter().map(Round::pause);
            let errors: usize = rounds.iter().map(|round| round.errors.len()).sum();
            let Summary { median, high, .. } = Summary::of(pauses()).ok_or("no round")?;
            let (median_ms, high_ms) = (median * 1e3, high * 1e3);
            text.push_str(&format!(
                "| {title} | {name} | {median_ms:.0} ms | {high_ms:.0} ms | {errors} |\n"
            ));
            let pauses: Vec<f64> = pauses().collect();
            results.push(json!({ "end": id, "side": name, "pauses": pauses, "errors": errors }));
            first_rounds.extend(rounds.into_iter().next().map(|round| (side, round)));
        }
        write(options, &format!("failover-{id}.svg"), &picture(title, &first_rounds))?;
    }
    println!("{text}");
    write(options, "failover.md", &text)?;
    write(options, "failover.json", &format!("{:#}\n", json!(results)))?;
    Ok(good)
}

fn measure(
    setting: &Setting,
    server: Server<'_>,
    signal: Signal,
    rounds: u32,
) -> Result<Vec<Round>, String> {
    let mut cluster = server.start(3)?;
    let mut measured = Vec::new();
    for nth in 1..=rounds {
        std::thread::sleep(SETTLE);
        cluster.find_leader()?;
        let round = put_around(&cluster, signal)?;
        let (pause, errors) = (round.pause() * 1e3, round.errors.join("; "));
        setting.say(&format!("{}, round {nth}: {pause:.0} ms {errors}", server.side.name()));
        measured.push(round);
        if signal == Signal::STOP {
            cluster.go_on()?;
        } else {
            cluster.await_leader_end()?;
            cluster.restart()?;
        }
    }
    Ok(measured)
}

/// Writes through a follower, and signals the leader. Ends after a second of successful writes.
fn put_around(cluster: &Cluster, signal: Signal) -> Result<Round, String> {
    let follower = cluster.endpoints()[1];
    let mut writer = Writer::connect(follower, cluster.tls())?;
    let begun = Instant::now();
    let (mut sent, mut resumed) = (None, None);
    let (mut times, mut errors) = (Vec::new(), Vec::new());
    loop {
        if sent.is_none() && begun.elapsed() > AROUND {
            cluster.signal_leader(signal)?;
            sent = Some(Instant::now());
        }
        let put = writer.put(PATIENCE);
        // After SIGTERM the leader still answers some puts, so a failure can follow a success.
        resumed = (sent.is_some() && put.is_ok()).then(|| resumed.unwrap_or_else(Instant::now));
        match put {
            Ok(()) => times.push(Instant::now()),
            Err(what) => {
                errors.push(what);
                writer = Writer::connect(follower, cluster.tls())?;
            }
        }
        let Some(sent) = sent else { continue };
        if resumed.is_some_and(|resumed: Instant| resumed.elapsed() > AROUND) {
            let since = |time: Instant| match time.checked_duration_since(sent) {
                Some(after) => after.as_secs_f64(),
                None => -(sent - time).as_secs_f64(),
            };
            return Ok(Round { acknowledged: times.into_iter().map(since).collect(), errors });
        }
        if resumed.is_none() && sent.elapsed() > PATIENCE {
            return Err(format!("puts still fail {PATIENCE:?} after the signal"));
        }
    }
}

/// Draws the acknowledged puts over time, as a share of each side's total. A flat line is a pause.
fn picture(title: &str, rounds: &[(Side, Round)]) -> String {
    const WIDTH: f64 = 640.0;
    const HEIGHT: f64 = 320.0;
    let (left, right, top, bottom) = (40.0, 24.0, 56.0, 44.0);
    let times = || rounds.iter().flat_map(|(_, round)| &round.acknowledged).copied();
    let (low, high) = (times().fold(0.0, f64::min), times().fold(1.0, f64::max));
    let x = |time: f64| left + (time - low) / (high - low) * (WIDTH - left - right);
    let y = |share: f64| HEIGHT - bottom - share * (HEIGHT - top - bottom);
    let mut svg = Svg::new(WIDTH, HEIGHT);
    svg.words((left, 20.0), Anchor::Start, 14.0, &format!("Acknowledged puts when {title}"));
    svg.words((WIDTH / 2.0, HEIGHT - 10.0), Anchor::Middle, 11.0, "seconds from the signal");
    for second in low.ceil() as i32..=high.floor() as i32 {
        let at = x(second.into());
        svg.line(&[(at, y(0.0)), (at, y(1.0))], "#d0d7de", 1.0);
        svg.words((at, HEIGHT - 28.0), Anchor::Middle, 11.0, &second.to_string());
    }
    for (nth, (side, round)) in rounds.iter().enumerate() {
        let colour = svg::colour(*side);
        let count = round.acknowledged.len().max(1) as f64;
        // A step for each put, so that a pause is flat.
        let mut points = Vec::new();
        for (done, time) in round.acknowledged.iter().enumerate() {
            points.push((x(*time), y(done as f64 / count)));
            points.push((x(*time), y((done + 1) as f64 / count)));
        }
        svg.line(&points, colour, 2.0);
        let legend = left + 90.0 * nth as f64;
        svg.bar((legend, 32.0), (12.0, 8.0), colour);
        svg.words((legend + 18.0, 40.0), Anchor::Start, 11.0, side.name());
    }
    svg.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_is_the_longest_gap_between_puts_that_ends_after_the_signal() {
        let acknowledged = vec![-3.0, -0.1, 0.2, 0.25, 0.9];
        let round = Round { acknowledged, errors: Vec::new() };
        assert!((round.pause() - 0.65).abs() < 1e-9);
        let picture = picture("x", &[(Side::Holdfast, round)]);
        assert!(picture.contains("seconds from the signal") && picture.contains("polyline"));
    }
}
