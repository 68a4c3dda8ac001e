//! The time axis that all rows of a chart share.
//!
//! Horizontal positions are percentages and heights are pixels. So a chart fits any window, and
//! its letters keep their size.

use std::time::Duration;

/// The time range of the run that a chart shows.
pub(crate) struct Axis {
    begin: f64,
    seconds: f64,
    /// The lines that cross every row: the grid, and the moments at which laws were broken.
    lines: String,
}

const TICKS_MAX: f64 = 8.0;
const SECONDS_MIN: f64 = 1e-5;

impl Axis {
    /// An axis that covers all `times` with a margin, and has a line at each of `marks`.
    pub(crate) fn covering(times: impl Iterator<Item = Duration>, marks: &[Duration]) -> Axis {
        let times = times.chain(marks.iter().copied()).map(|at| at.as_secs_f64());
        let (first, last) =
            times.fold((f64::MAX, 0.0), |(first, last), at| (at.min(first), at.max(last)));
        let first = first.min(last);
        // A single moment is shown with the seconds around it.
        let margin = if last > first { (last - first) * 0.03 } else { 2.0 };
        let begin = (first - margin).max(0.0);
        let seconds = (last + margin - begin).max(SECONDS_MIN);
        let mut axis = Axis { begin, seconds, lines: String::new() };
        let grid = axis.ticks().map(|(x, _)| (x, "grid"));
        let lines = grid.chain(marks.iter().map(|at| (axis.percent(*at), "mark")));
        let line =
            |(x, class)| format!("<line class='{class}' x1='{x:.2}%' x2='{x:.2}%' y2='100%'/>");
        axis.lines = lines.map(line).collect();
        axis
    }

    /// The position of a time, from 0 to 100.
    pub(crate) fn percent(&self, at: Duration) -> f64 {
        ((at.as_secs_f64() - self.begin) / self.seconds * 100.0).clamp(0.0, 100.0)
    }

    /// The position and the width of a span. A span of length zero is widened so that it can be seen.
    pub(crate) fn place(&self, begin: Duration, end: Duration) -> (f64, f64) {
        let x = self.percent(begin);
        (x, (self.percent(end) - x).max(0.25))
    }

    /// Divides the axis into `columns` equal parts, and returns the one that contains `at`.
    pub(crate) fn column(&self, at: Duration, columns: usize) -> usize {
        ((self.percent(at) / 100.0 * columns as f64) as usize).min(columns - 1)
    }

    pub(crate) fn seconds(&self) -> f64 {
        self.seconds
    }

    pub(crate) fn overlaps(&self, begin: Duration, end: Duration) -> bool {
        begin.as_secs_f64() <= self.begin + self.seconds
            && end.max(begin).as_secs_f64() >= self.begin
    }

    /// A row of a chart. `label` is HTML and `shapes` is SVG.
    pub(crate) fn row(&self, label: &str, height: u32, shapes: &str) -> String {
        let lines = &self.lines;
        format!("<div>{label}</div><svg height='{height}'>{shapes}{lines}</svg>\n")
    }

    /// The row with the axis labels.
    pub(crate) fn scale(&self) -> String {
        let label = |(x, time)| format!("<text x='{x:.2}%' y='14'>{time}</text>");
        let labels: String = self.ticks().map(label).collect();
        format!("<div></div><svg class='scale' height='20'>{labels}</svg>\n")
    }

    /// The positions and labels of round times.
    fn ticks(&self) -> impl Iterator<Item = (f64, String)> {
        let least = self.seconds / TICKS_MAX;
        let power = 10_f64.powf(least.log10().floor());
        let step = [1.0, 2.0, 5.0].map(|factor| factor * power).into_iter().find(|s| *s >= least);
        let step = step.unwrap_or(10.0 * power);
        let decimals = (-step.log10() - 1e-9).ceil().max(0.0) as usize;
        let first = (self.begin / step).ceil();
        let ticks = (0..=TICKS_MAX as u32).map(move |tick| {
            let at = (first + f64::from(tick)) * step;
            ((at - self.begin) / self.seconds * 100.0, format!("{at:.decimals$} s"))
        });
        // A label at the very end would stick out of the HTML page.
        ticks.filter(|(x, _)| *x <= 96.0)
    }
}
