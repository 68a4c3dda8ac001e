//! Counters, gauges and histograms for one thread, and the text format that Prometheus reads.
//!
//! Worked example: a histogram with bounds 1 and 2 that saw 0.5 and 3 is
//! `x_bucket{le="1"} 1`, `x_bucket{le="2"} 1`, `x_bucket{le="+Inf"} 2`, `x_sum 3.5`, `x_count 2`.

use std::cell::Cell;
use std::fmt::{Display, Write};

#[derive(Debug, Default)]
pub struct Counter(Cell<u64>);

impl Counter {
    pub fn add(&self, by: u64) {
        self.0.set(self.0.get().saturating_add(by));
    }

    pub fn get(&self) -> u64 {
        self.0.get()
    }
}

#[derive(Debug)]
pub struct Histogram {
    /// Upper bounds in ascending order, each with the number of values in its bucket (not cumulative).
    buckets: Vec<(f64, Cell<u64>)>,
    above: Cell<u64>,
    sum: Cell<f64>,
}

impl Histogram {
    /// `count` bounds from `start`, each `factor` times the one before.
    pub fn exponential(start: f64, factor: f64, count: i32) -> Histogram {
        let bounds = (0..count).map(|power| (start * factor.powi(power), Cell::new(0)));
        Histogram { buckets: bounds.collect(), above: Cell::new(0), sum: Cell::new(0.0) }
    }

    pub fn sum(&self) -> f64 {
        self.sum.get()
    }

    pub fn observe(&self, value: f64) {
        let bucket = self.buckets.iter().find(|(bound, _)| value <= *bound);
        let count = bucket.map_or(&self.above, |(_, count)| count);
        count.set(count.get() + 1);
        self.sum.set(self.sum.get() + value);
    }
}

/// A writer of the metrics text, in Prometheus' exposition format.
pub struct Exposition<'a> {
    out: &'a mut String,
}

impl<'a> Exposition<'a> {
    pub fn new(out: &'a mut String) -> Exposition<'a> {
        Exposition { out }
    }

    pub fn gauge(&mut self, name: &'static str, help: &str) -> Family<'_> {
        self.family(name, help, "gauge")
    }

    pub fn counter(&mut self, name: &'static str, help: &str) -> Family<'_> {
        self.family(name, help, "counter")
    }

    pub fn histogram(&mut self, name: &'static str, help: &str) -> Family<'_> {
        self.family(name, help, "histogram")
    }

    /// Begins a family of series of this type.
    pub fn family(&mut self, name: &'static str, help: &str, kind: &str) -> Family<'_> {
        let _ = writeln!(self.out, "# HELP {name} {help}\n# TYPE {name} {kind}");
        Family { out: self.out, name }
    }
}

pub struct Family<'a> {
    out: &'a mut String,
    name: &'static str,
}

impl Family<'_> {
    /// Writes the metric's only series.
    pub fn value(&mut self, value: impl Display) {
        self.labelled("", value);
    }

    /// Writes one of several series. `labels` includes the braces.
    pub fn labelled(&mut self, labels: &str, value: impl Display) {
        let _ = writeln!(self.out, "{}{labels} {value}", self.name);
    }

    /// Writes a summary without quantiles.
    pub fn total(&mut self, sum: f64, count: u64) {
        let _ = writeln!(self.out, "{0}_sum {sum}\n{0}_count {count}", self.name);
    }

    /// Writes the metric's only histogram.
    pub fn buckets(&mut self, histogram: &Histogram) {
        self.labelled_buckets("", histogram);
    }

    /// Writes one of several histograms. `labels` has no braces.
    pub fn labelled_buckets(&mut self, labels: &str, histogram: &Histogram) {
        let mut count = 0;
        let bounds = histogram.buckets.iter().map(|(bound, own)| {
            count += own.get();
            (*bound, count)
        });
        let bounds: Vec<(f64, u64)> = bounds.collect();
        count += histogram.above.get();
        self.distribution(labels, &bounds, (histogram.sum.get(), count));
    }

    /// Writes a histogram from its parts: the number of values up to each bound, and the sum and
    /// the number of all values.
    pub fn distribution(&mut self, labels: &str, bounds: &[(f64, u64)], (sum, count): (f64, u64)) {
        let name = self.name;
        let comma = if labels.is_empty() { "" } else { "," };
        for (bound, count) in bounds {
            let _ = writeln!(self.out, "{name}_bucket{{{labels}{comma}le=\"{bound}\"}} {count}");
        }
        let _ = writeln!(self.out, "{name}_bucket{{{labels}{comma}le=\"+Inf\"}} {count}");
        let braced = if labels.is_empty() { String::new() } else { format!("{{{labels}}}") };
        let _ = writeln!(self.out, "{name}_sum{braced} {sum}\n{name}_count{braced} {count}");
    }
}

pub fn escaped(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for letter in text.chars() {
        match letter {
            '\\' => out.push_str("\\\\"),
            '"' => out.push_str("\\\""),
            '\n' => out.push_str("\\n"),
            letter => out.push(letter),
        }
    }
    out
}

/// Maximum number of bytes of a key in a label.
const LABEL_BYTES_MAX: usize = 128;

/// Any bytes as text for a label. Bytes that are not printable are written like `\x00`, a backslash
/// is doubled, and long text ends with an ellipsis.
pub fn label(key: &[u8]) -> String {
    let shown = &key[..key.len().min(LABEL_BYTES_MAX)];
    let mut text = String::with_capacity(shown.len());
    for chunk in shown.utf8_chunks() {
        for letter in chunk.valid().chars() {
            match letter {
                '\\' => text.push_str("\\\\"),
                letter if letter.is_control() => {
                    letter.encode_utf8(&mut [0; 4]).bytes().for_each(|byte| hex(byte, &mut text));
                }
                letter => text.push(letter),
            }
        }
        chunk.invalid().iter().for_each(|byte| hex(*byte, &mut text));
    }
    if shown.len() < key.len() {
        text.push('…');
    }
    text
}

fn hex(byte: u8, text: &mut String) {
    text.push_str(&format!("\\x{byte:02x}"));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_printable_and_limited_in_length() {
        assert_eq!(label("/a/ü\\\n\u{85}\"".as_bytes()), "/a/ü\\\\\\x0a\\xc2\\x85\"");
        assert_eq!(label(b"a\xff\0"), "a\\xff\\x00");
        let long = label(&vec![b'k'; 1 << 20]);
        assert_eq!(long.chars().count(), LABEL_BYTES_MAX + 1);
        // The second byte of a split UTF-8 character is shown as an escape.
        assert!(label(&"ü".repeat(100).as_bytes()[1..]).starts_with("\\xbcü"));
    }
}
