//! Draws charts of how costs grow, for example with the number of clients. A sweep measures several
//! values of one parameter, each on a new cluster. It has a chart for each measured quantity.
//!
//! Some lines should be flat: the cost of a put over the number of keys or of watchers of other
//! keys, and the cost of a count over the number of keys.

use serde_json::{Value, json};

use super::cluster::{Cluster, Server, Side};
use super::render::chart::{Chart, Series};
use super::rows::{Scale, is_named};
use super::{Options, Setting, write};
use crate::loadgen::{Config, Op, Report, Usage};

/// A quantity of a sweep: its name in files, and the label of its axis.
type Quantity = (&'static str, &'static str);

/// The points of a side: the place on the x axis, and a value for each quantity.
type Measured = (Side, Vec<(u64, Vec<f64>)>);

/// A series of measurements in which one number grows.
struct Sweep {
    id: &'static str,
    title: &'static str,
    x_label: &'static str,
    points: &'static [u64],
    points_quick: &'static [u64],
    quantities: &'static [Quantity],
    /// Measures a point. Returns a value for each quantity.
    measure: fn(&Point<'_>) -> Result<Vec<f64>, String>,
}

struct Point<'a> {
    setting: &'a Setting,
    server: Server<'a>,
    x: u64,
}

const PUTS: Quantity = ("throughput", "puts a second");
const P50: Quantity = ("p50", "put p50, us");
const P99: Quantity = ("p99", "put p99, us");
const CPU: Quantity = ("cpu", "server CPU a put, us");

/// The rate and the duration of the run that measures written bytes. Holdfast makes a checkpoint
/// every 10,000 log entries, so the run includes about four checkpoints.
const WRITTEN_RATE: f64 = 1000.0;
const WRITTEN_SECONDS: f64 = 40.0;

const SWEEPS: [Sweep; 6] = [
    Sweep {
        id: "clients",
        title: "Puts of 256 B against clients",
        x_label: "clients",
        points: &[1, 4, 16, 64, 256, 1000, 5000],
        points_quick: &[1, 64, 1000],
        quantities: &[PUTS, P50, P99, CPU],
        measure: clients,
    },
    Sweep {
        id: "value-size",
        title: "Puts of 64 clients against the size of a value",
        x_label: "bytes of a value",
        points: &[16, 256, 1 << 10, 4 << 10, 16 << 10, 64 << 10, 256 << 10, 1 << 20],
        points_quick: &[16, 4 << 10, 1 << 20],
        quantities: &[PUTS, P50, P99, CPU],
        measure: value_size,
    },
    Sweep {
        id: "keys",
        title: "Costs against the number of keys",
        x_label: "keys",
        points: &[10_000, 100_000, 1_000_000, 10_000_000],
        points_quick: &[10_000, 100_000],
        quantities: &[
            ("p50", "put p50, 64 clients, us"),
            ("get-p50", "linearizable read p50, 64 clients, us"),
            ("count-p50", "count of all keys p50, one client, us"),
            ("memory", "resident bytes a key"),
            ("written", "bytes written a put, 1,000 random puts a second"),
        ],
        measure: keys,
    },
    Sweep {
        id: "watchers",
        title: "Events against watchers of every key",
        x_label: "watchers",
        points: &[1, 10, 100, 1000, 10_000],
        points_quick: &[1, 100, 1000],
        quantities: &[("cpu", "server CPU an event, us"), ("p50", "put to event p50, us")],
        measure: watchers,
    },
    Sweep {
        id: "bystanders",
        title: "Puts of 64 clients against watchers of other keys",
        x_label: "watchers",
        points: &[1, 10, 100, 1000, 10_000],
        points_quick: &[1, 1000],
        quantities: &[PUTS, P50, CPU],
        measure: bystanders,
    },
    Sweep {
        id: "members",
        title: "Puts of 256 clients against members, all on one machine",
        x_label: "members",
        points: &[1, 3, 5],
        points_quick: &[1, 3, 5],
        quantities: &[PUTS, P50, CPU],
        measure: members,
    },
];

pub(crate) fn ids() -> impl Iterator<Item = &'static str> {
    SWEEPS.iter().map(|sweep| sweep.id)
}

/// Measures and draws the wanted sweeps. Returns whether all points were free of errors.
///
/// # Errors
/// A chart cannot be written. A point that fails is reported and left out.
pub(crate) fn draw(options: &Options, setting: &Setting) -> Result<bool, String> {
    let mut good = true;
    let mut results = Vec::new();
    for sweep in SWEEPS.iter().filter(|sweep| is_named(sweep.id, &options.rows)) {
        let points = if options.quick { sweep.points_quick } else { sweep.points };
        let lines = setting.sides.iter().map(|(side, _)| (*side, Vec::new()));
        let mut lines: Vec<Measured> = lines.collect();
        for (round, x) in points.iter().copied().enumerate() {
            for server in setting.in_order(round as u32) {
                let measured = (sweep.measure)(&Point { setting, server, x });
                let (id, name) = (sweep.id, server.side.name());
                setting.say(&format!("{id} {x}, {name}: {measured:.1?}"));
                good &= measured.is_ok();
                let line = lines.iter_mut().find(|(known, _)| *known == server.side);
                if let (Ok(values), Some((_, line))) = (measured, line) {
                    line.push((x, values));
                }
            }
        }
        write_charts(options, sweep, &lines)?;
        results.push(json(sweep, &lines));
    }
    let machine = Value::from_iter(setting.machine());
    let all = json!({ "machine": machine, "disk": setting.disk.name, "sweeps": results });
    write(options, "plots.json", &format!("{all:#}\n"))?;
    Ok(good)
}

fn write_charts(options: &Options, sweep: &Sweep, lines: &[Measured]) -> Result<(), String> {
    for (nth, (name, y_label)) in sweep.quantities.iter().enumerate() {
        let series = lines.iter().map(|(side, points)| Series {
            side: *side,
            points: points.iter().map(|(x, values)| (*x as f64, values[nth])).collect(),
        });
        let (title, x_label) = (sweep.title, sweep.x_label);
        let chart = Chart { title, x_label, y_label, series: series.collect() };
        write(options, &format!("plot-{}-{name}.svg", sweep.id), &chart.svg())?;
    }
    Ok(())
}

fn json(sweep: &Sweep, lines: &[Measured]) -> Value {
    let point = |(x, values): &(u64, Vec<f64>)| {
        let named = sweep.quantities.iter().zip(values);
        let fields = named.map(|((name, _), value)| (*name, json!(value)));
        Value::from_iter(fields.chain([("x", json!(x))]))
    };
    let sides = lines.iter().map(|(side, points)| {
        json!({ "side": side.name(), "points": Value::from_iter(points.iter().map(point)) })
    });
    json!({ "id": sweep.id, "title": sweep.title, "sides": Value::from_iter(sides) })
}

impl Point<'_> {
    /// The settings for 64 clients, which callers adjust.
    fn config(&self, op: Op) -> Config {
        self.setting.scale.config(op, (8, 8))
    }

    fn puts(&self, config: Config, members: usize) -> Result<Report, String> {
        drive(&mut self.server.start(members)?, config)
    }
}

/// Runs a load. Fails if an answer was wrong.
fn drive(cluster: &mut Cluster, config: Config) -> Result<Report, String> {
    let report = cluster.drive(config)?;
    cluster.check_alive()?;
    report.without_errors()
}

fn us(report: &Report, share: f64) -> f64 {
    report.quantile(share).as_secs_f64() * 1e6
}

fn cpu(report: &Report) -> f64 {
    report.usage.cpu * 1e6 / report.tally.counted.max(1) as f64
}

fn clients(point: &Point<'_>) -> Result<Vec<f64>, String> {
    let (conns, inflight) = match point.x {
        1 => (1, 1),
        4 => (2, 2),
        16 => (4, 4),
        64 => (8, 8),
        256 => (16, 16),
        1000 => (40, 25),
        more => (40, u16::try_from(more / 40).map_err(|_| "too many clients")?),
    };
    let report = point.puts(Config { conns, inflight, ..point.config(Op::Put) }, 1)?;
    Ok(vec![report.per_second(), us(&report, 0.5), us(&report, 0.99), cpu(&report)])
}

fn value_size(point: &Point<'_>) -> Result<Vec<f64>, String> {
    // Use only a thousand keys, so that larger values do not make a large database.
    let (val_size, keys) = (point.x as usize, 1000);
    let report = point.puts(Config { val_size, keys, ..point.config(Op::Put) }, 1)?;
    Ok(vec![report.per_second(), us(&report, 0.5), us(&report, 0.99), cpu(&report)])
}

fn keys(point: &Point<'_>) -> Result<Vec<f64>, String> {
    let mut cluster = point.server.start_large(1)?;
    let before = Usage::of(&cluster.pids())?;
    let keys = point.x;
    let load = Config { keys, conns: 2, inflight: 4, ..Config::new(Op::Load, &[]) };
    drive(&mut cluster, load)?;
    let after = Usage::of(&cluster.pids())?;
    let memory = after.resident.saturating_sub(before.resident) as f64 / keys as f64;
    let put = drive(&mut cluster, Config { keys, ..point.config(Op::Put) })?;
    let get = drive(&mut cluster, Config { keys, ..point.config(Op::Range) })?;
    let count = Config { keys, span: keys, count_only: true, ..point.config(Op::Range) };
    let one_client = Config { conns: 1, inflight: 1, ..count };
    let mut count = drive(&mut cluster, one_client.clone())?;
    if count.tally.counted == 0 {
        // No call ended within the run's duration, so measure a fixed number of calls instead.
        count = drive(&mut cluster, Config { calls: Some(3), ..one_client })?;
    }
    if get.tally.misses + count.tally.misses > 0 {
        return Err("reads did not find what is there".to_owned());
    }
    let written = written(point, &mut cluster)?;
    Ok(vec![us(&put, 0.5), us(&get, 0.5), us(&count, 0.5), memory, written])
}

/// Measures the bytes written per put in an open loop. The run's duration is scaled like that of
/// all other runs. Its warm-up lets a checkpoint write the changes of earlier runs.
fn written(point: &Point<'_>, cluster: &mut Cluster) -> Result<f64, String> {
    let duration = WRITTEN_SECONDS * point.setting.scale.seconds / Scale::FULL.seconds;
    let config = Config {
        keys: point.x,
        rate: WRITTEN_RATE,
        duration,
        warmup: duration / 3.0,
        seed: 2, // other keys than the earlier puts had
        ..point.config(Op::Put)
    };
    let report = drive(cluster, config)?;
    Ok(report.usage.written as f64 / report.tally.counted.max(1) as f64)
}

/// Measures `point.x` watchers. The put rate is chosen to give about 20,000 events a second, but
/// stays between 2 and 1,000 puts a second.
fn watchers(point: &Point<'_>) -> Result<Vec<f64>, String> {
    let config = Config {
        watchers: point.x as usize,
        prev_kv: true,
        rate: (20_000.0 / point.x as f64).clamp(2.0, 1000.0),
        ..point.config(Op::Put)
    };
    let report = point.puts(config, 1)?;
    let events = report.tally.events.max(1) as f64;
    let p50 = report.event_quantile(0.5).as_secs_f64() * 1e6;
    Ok(vec![report.usage.cpu * 1e6 / events, p50])
}

fn bystanders(point: &Point<'_>) -> Result<Vec<f64>, String> {
    let config = Config {
        watchers: point.x as usize,
        watch_prefix: Some("/elsewhere/".to_owned()),
        ..point.config(Op::Put)
    };
    let report = point.puts(config, 1)?;
    Ok(vec![report.per_second(), us(&report, 0.5), cpu(&report)])
}

fn members(point: &Point<'_>) -> Result<Vec<f64>, String> {
    let config = Config { conns: 16, inflight: 16, ..point.config(Op::Put) };
    let report = point.puts(config, point.x as usize)?;
    Ok(vec![report.per_second(), us(&report, 0.5), cpu(&report)])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_quick_points_of_a_sweep_are_a_subset_of_its_sorted_points() {
        for sweep in SWEEPS {
            assert!(sweep.points_quick.iter().all(|x| sweep.points.contains(x)), "{}", sweep.id);
            assert!(sweep.points.is_sorted(), "{}", sweep.id);
        }
    }
}
