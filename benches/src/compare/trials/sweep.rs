//! Takes the slowness of disks, links and processors from harmless to hopeless, on one, two and all of three
//! members. `jepsen/src/sweep.rs` runs each point.
//!
//! The clusters mostly wait. So all amounts of a series run at once, on both sides.
//!
//! Worked example: `compare sweep --rows flush-all,delay --seconds 20`.

use std::time::Duration;

use holdfast_jepsen::sweep::{Counts, Point, Quantity, Victims};

use super::Table;
use crate::compare::cluster::{Server, Side};
use crate::compare::render::svg::{self, Anchor, Svg};
use crate::compare::rows::is_named;
use crate::compare::{Options, Setting, joined, write};

struct Sweep {
    quantity: Quantity,
    title: &'static str,
    /// The names for `--rows`, in the order of [`VICTIMS`].
    ids: [&'static str; 3],
    amounts: &'static [u32],
}

const VICTIMS: [(Victims, &str); 3] = [
    (Victims::Leader, "the leader"),
    (Victims::Followers, "both followers"),
    (Victims::All, "all members"),
];

const SWEEPS: [Sweep; 5] = [
    Sweep {
        quantity: Quantity::Flush,
        title: "flush, ms",
        ids: ["flush-leader", "flush-followers", "flush-all"],
        amounts: &[100, 200, 400, 800, 1500, 3000],
    },
    Sweep {
        quantity: Quantity::Delay,
        title: "delay, ms",
        ids: ["delay-leader", "delay-followers", "delay-all"],
        amounts: &[50, 200, 400, 600, 1000, 2000],
    },
    Sweep {
        quantity: Quantity::Loss,
        title: "loss, %",
        ids: ["loss-leader", "loss-followers", "loss-all"],
        amounts: &[1, 5, 10, 20, 30, 50],
    },
    Sweep {
        quantity: Quantity::Bandwidth,
        title: "bandwidth, kbit/s",
        ids: ["bandwidth-leader", "bandwidth-followers", "bandwidth-all"],
        amounts: &[4000, 1000, 500, 350, 250, 125],
    },
    Sweep {
        quantity: Quantity::Cpu,
        title: "CPU, millicores",
        ids: ["cpu-leader", "cpu-followers", "cpu-all"],
        amounts: &[100, 50, 20, 10, 5, 2],
    },
];

const HEAD: &str = "| slow | of | amount | server | failed puts | longest pause, s | elections | ended leases |\n\
                    |---|---|---|---|---|---|---|---|\n";

/// The size of one series in the picture, and the margins around its axes.
const PANEL: (f64, f64) = (280.0, 140.0);
const MARGIN: f64 = 40.0;

/// The results of one side for the amounts of a series.
type Series = (Side, Vec<Result<Counts, String>>);

pub(crate) fn ids() -> impl Iterator<Item = &'static str> {
    SWEEPS.iter().flat_map(|sweep| sweep.ids)
}

/// Measures both sides, prints a table, and draws the failed puts. Returns whether all points were measured.
pub(crate) fn run(options: &Options, setting: &Setting) -> Result<bool, String> {
    let length = Duration::from_secs_f64(options.seconds.unwrap_or(30.0));
    let control_group = options.control_group.as_deref();
    let mut table = Table::new(HEAD, setting);
    let mut picture = Svg::new(PANEL.0 * 3.0, MARGIN + PANEL.1 * SWEEPS.len() as f64);
    picture.words(
        (MARGIN, 24.0),
        Anchor::Start,
        14.0,
        "Failed puts of etcd (grey) and Holdfast (blue), in %",
    );
    for (row, sweep) in SWEEPS.iter().enumerate() {
        for (column, (victims, whose)) in VICTIMS.into_iter().enumerate() {
            let (id, quantity) = (sweep.ids[column], sweep.quantity);
            if !is_named(id, &options.rows) {
                continue;
            } else if quantity == Quantity::Cpu && control_group.is_none() {
                table.push(
                    &[sweep.title, whose],
                    Ok("skipped: it needs --control-group |".to_owned()),
                );
                continue;
            }
            let sides = sweep
                .measure(Point { quantity, amount: 0, victims, length, control_group }, setting);
            for (nth, amount) in sweep.amounts.iter().enumerate() {
                for (side, counts) in &sides {
                    let labels = [sweep.title, whose, &amount.to_string(), side.name()];
                    table.push(&labels, counts[nth].clone().map(cells));
                }
            }
            let corner = (PANEL.0 * column as f64, MARGIN + PANEL.1 * row as f64);
            sweep.draw(&mut picture, corner, whose, &sides);
        }
    }
    write(options, "sweep.svg", &picture.finish())?;
    table.finish(options, "sweep.md")
}

impl Sweep {
    fn measure(&self, point: Point<'_>, setting: &Setting) -> Vec<Series> {
        std::thread::scope(|scope| {
            let begun = Vec::from_iter(setting.servers().map(|Server { side, binary, data }| {
                let begin =
                    |&amount| scope.spawn(move || Point { amount, ..point }.measure(binary, data));
                (side, Vec::from_iter(self.amounts.iter().map(begin)))
            }));
            let end =
                |(side, points): (_, Vec<_>)| (side, points.into_iter().map(joined).collect());
            begun.into_iter().map(end).collect()
        })
    }

    fn draw(&self, svg: &mut Svg, (left, top): (f64, f64), whose: &str, sides: &[Series]) {
        let step = (PANEL.0 - 1.5 * MARGIN) / (self.amounts.len() - 1) as f64;
        let x = |nth: usize| left + MARGIN + step * nth as f64;
        let y = |share: f64| top + PANEL.1 - MARGIN * 0.75 - share * (PANEL.1 - 1.5 * MARGIN);
        svg.words((x(0), top + 18.0), Anchor::Start, 12.0, &format!("{}: {whose}", self.title));
        for percent in [0, 50, 100] {
            let height = y(f64::from(percent) / 100.0);
            svg.line(&[(x(0), height), (x(self.amounts.len() - 1), height)], "#d0d7de", 1.0);
            svg.words((x(0) - 8.0, height + 4.0), Anchor::End, 11.0, &percent.to_string());
        }
        for (nth, amount) in self.amounts.iter().enumerate() {
            svg.words((x(nth), y(0.0) + 16.0), Anchor::Middle, 11.0, &amount.to_string());
        }
        for (side, counts) in sides {
            let measured =
                counts.iter().enumerate().filter_map(|(nth, it)| Some((nth, it.as_ref().ok()?)));
            let points = Vec::from_iter(
                measured.map(|(nth, it)| (x(nth), y(it.failed as f64 / it.puts as f64))),
            );
            svg.line(&points, svg::colour(*side), if *side == Side::Etcd { 4.0 } else { 2.0 });
        }
    }
}

fn cells(Counts { puts, failed, longest_pause, elections, ended_leases }: Counts) -> String {
    format!(
        "{failed} of {puts} | {:.1} | {elections} | {ended_leases} |",
        longest_pause.as_secs_f64()
    )
}
