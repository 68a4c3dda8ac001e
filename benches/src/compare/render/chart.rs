//! Draws a chart with logarithmic or linear axes, and one line for each side.

use holdfast_jepsen::harness::Side;

use super::svg::{Anchor, Svg, colour};

const WIDTH: f64 = 640.0;
const HEIGHT: f64 = 400.0;
const LEFT: f64 = 80.0;
const RIGHT: f64 = 24.0;
const TOP: f64 = 48.0;
const BOTTOM: f64 = 52.0;

pub(crate) struct Series {
    pub side: Side,
    /// The points. Values that are not above zero are not drawn.
    pub points: Vec<(f64, f64)>,
}

pub(crate) struct Chart<'a> {
    pub title: &'a str,
    pub x_label: &'a str,
    pub y_label: &'a str,
    pub series: Vec<Series>,
}

/// An axis: the decimal logarithms of its two end values, and their coordinates in the picture.
#[derive(Clone, Copy)]
struct Axis {
    values: (f64, f64),
    places: (f64, f64),
}

impl Axis {
    /// An axis that covers all values. With `whole`, it ends at powers of ten, and spans at least
    /// one decade. Otherwise it spans at least a tenth of a decade.
    fn over(values: impl Iterator<Item = f64>, whole: bool, places: (f64, f64)) -> Axis {
        let logs: Vec<f64> = values.map(f64::log10).collect();
        let low = logs.iter().copied().fold(f64::INFINITY, f64::min);
        let high = logs.iter().copied().fold(f64::NEG_INFINITY, f64::max);
        let (low, high) = if low > high { (0.0, 1.0) } else { (low, high) };
        let values = if whole {
            (low.floor(), high.ceil().max(low.floor() + 1.0))
        } else {
            (low, high.max(low + 0.1))
        };
        Axis { values, places }
    }

    fn place(&self, value: f64) -> f64 {
        let share = (value.log10() - self.values.0) / (self.values.1 - self.values.0);
        self.places.0 + share * (self.places.1 - self.places.0)
    }

    fn powers(&self) -> impl Iterator<Item = f64> {
        (self.values.0 as i32..=self.values.1 as i32).map(|power| 10_f64.powi(power))
    }
}

impl Chart<'_> {
    pub(crate) fn svg(&self) -> String {
        let mut svg = self.titled();
        let points = || self.series.iter().flat_map(|series| &series.points);
        let drawn = || points().filter(|(x, y)| *x > 0.0 && *y > 0.0);
        let x_axis = Axis::over(drawn().map(|(x, _)| *x), false, (LEFT, WIDTH - RIGHT));
        let y_axis = Axis::over(drawn().map(|(_, y)| *y), true, (HEIGHT - BOTTOM, TOP));
        for power in y_axis.powers() {
            mark_y(&mut svg, y_axis.place(power), power);
        }
        let mut ticks: Vec<f64> = drawn().map(|(x, _)| *x).collect();
        ticks.sort_by(f64::total_cmp);
        ticks.dedup();
        for tick in ticks {
            mark_x(&mut svg, x_axis.place(tick), tick);
        }
        for series in &self.series {
            let at = |(x, y): &(f64, f64)| (x_axis.place(*x), y_axis.place(*y));
            let good = series.points.iter().filter(|(x, y)| *x > 0.0 && *y > 0.0);
            let places: Vec<_> = good.map(at).collect();
            svg.line(&places, colour(series.side), 2.0);
            places.iter().for_each(|place| svg.dot(*place, colour(series.side)));
        }
        svg.finish()
    }

    /// The chart with linear axes that begin at zero, for many points.
    pub(crate) fn linear_svg(&self) -> String {
        let mut svg = self.titled();
        let points = || self.series.iter().flat_map(|series| &series.points);
        let (xs, ys) = (steps(points().map(|(x, _)| *x)), steps(points().map(|(_, y)| *y)));
        let at_x = |x: f64| LEFT + x / xs[xs.len() - 1] * (WIDTH - RIGHT - LEFT);
        let at_y = |y: f64| HEIGHT - BOTTOM - y / ys[ys.len() - 1] * (HEIGHT - BOTTOM - TOP);
        xs.iter().for_each(|x| mark_x(&mut svg, at_x(*x), *x));
        ys.iter().for_each(|y| mark_y(&mut svg, at_y(*y), *y));
        for series in &self.series {
            let places: Vec<_> = series.points.iter().map(|(x, y)| (at_x(*x), at_y(*y))).collect();
            svg.line(&places, colour(series.side), 2.0);
        }
        svg.finish()
    }

    fn titled(&self) -> Svg {
        let mut svg = Svg::new(WIDTH, HEIGHT);
        svg.words((LEFT, 20.0), Anchor::Start, 14.0, self.title);
        svg.words((LEFT, 38.0), Anchor::Start, 11.0, self.y_label);
        let x_middle = f64::midpoint(LEFT, WIDTH - RIGHT);
        svg.words((x_middle, HEIGHT - 12.0), Anchor::Middle, 11.0, self.x_label);
        for (nth, series) in self.series.iter().enumerate() {
            let x = WIDTH - RIGHT - 160.0 + 80.0 * nth as f64;
            svg.bar((x, 30.0), (12.0, 8.0), colour(series.side));
            svg.words((x + 18.0, 38.0), Anchor::Start, 11.0, series.side.name());
        }
        svg
    }
}

fn mark_x(svg: &mut Svg, x: f64, value: f64) {
    svg.line(&[(x, HEIGHT - BOTTOM), (x, HEIGHT - BOTTOM + 5.0)], "#24292f", 1.0);
    svg.words((x, HEIGHT - BOTTOM + 18.0), Anchor::Middle, 11.0, &short(value));
}

fn mark_y(svg: &mut Svg, y: f64, value: f64) {
    svg.line(&[(LEFT, y), (WIDTH - RIGHT, y)], "#d0d7de", 1.0);
    svg.words((LEFT - 6.0, y + 4.0), Anchor::End, 11.0, &short(value));
}

/// Evenly spaced round numbers, from 0 to the first one that no value exceeds.
fn steps(values: impl Iterator<Item = f64>) -> Vec<f64> {
    let most = values.fold(1.0, f64::max);
    let power = 10_f64.powf((most / 10.0).log10().floor()).max(1.0);
    let step =
        [1.0, 2.0, 5.0].map(|factor| factor * power).into_iter().find(|step| most / step <= 10.0);
    let step = step.unwrap_or(10.0 * power);
    (0..=(most / step).ceil() as u32).map(|nth| f64::from(nth) * step).collect()
}

/// Abbreviates a number: 1000 as 1k, a million as 1M.
fn short(number: f64) -> String {
    match number {
        1e6.. => format!("{}M", number / 1e6),
        1e3.. => format!("{}k", number / 1e3),
        _ => format!("{number}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn powers_of_ten_are_evenly_spaced_on_a_logarithmic_axis() {
        let axis = Axis::over([2.0, 700.0].into_iter(), true, (100.0, 0.0));
        assert_eq!(axis.values, (0.0, 3.0));
        let steps: Vec<f64> = axis.powers().map(|power| axis.place(power)).collect();
        assert_eq!(steps.len(), 4);
        assert!(steps.windows(2).all(|pair| (pair[0] - pair[1] - 100.0 / 3.0).abs() < 1e-9));
    }

    #[test]
    fn a_chart_leaves_out_points_that_are_not_above_zero() {
        let points = vec![(1.0, 0.0), (10.0, 5.0), (100.0, f64::NAN)];
        let series = vec![Series { side: Side::Etcd, points }];
        let chart = Chart { title: "t", x_label: "x", y_label: "y", series };
        assert_eq!(chart.svg().matches("<circle").count(), 1);
        assert_eq!([short(5000.0), short(1e6), short(16.0)], ["5k", "1M", "16"]);
    }
}
