//! Writes a profile in the format of `go tool pprof`, with the parts of its `profile.proto` that
//! are needed here.
//!
//! The encoder of the crate `pprof` gives each function one location, with the first line that it
//! sees. So `go tool pprof -list` would show all the time of a function at that line. That encoder
//! also writes inlined functions as calls, and needs a second version of prost or protobuf.
//!
//! A text is stored as its index in the table of texts, whose first entry is empty. Functions and
//! locations in the code are numbered from 1.
//!
//! Worked example: three samples of the function `a`, called by `b`, become one [`Sample`] with the
//! locations of `a` and `b` and the values 3 and 30 ms.

use std::collections::HashMap;
use std::time::UNIX_EPOCH;

use pprof::{Report, Symbol};
use prost::Message;

#[derive(Clone, PartialEq, Message)]
struct Profile {
    #[prost(message, repeated, tag = "1")]
    sample_type: Vec<ValueType>,
    #[prost(message, repeated, tag = "2")]
    sample: Vec<Sample>,
    #[prost(message, repeated, tag = "3")]
    mapping: Vec<Mapping>,
    #[prost(message, repeated, tag = "4")]
    location: Vec<Location>,
    #[prost(message, repeated, tag = "5")]
    function: Vec<Function>,
    #[prost(string, repeated, tag = "6")]
    string_table: Vec<String>,
    #[prost(int64, tag = "9")]
    time_nanos: i64,
    #[prost(int64, tag = "10")]
    duration_nanos: i64,
    #[prost(message, optional, tag = "11")]
    period_type: Option<ValueType>,
    #[prost(int64, tag = "12")]
    period: i64,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct ValueType {
    #[prost(int64, tag = "1")]
    kind: i64,
    #[prost(int64, tag = "2")]
    unit: i64,
}

/// A stack, innermost function first, with the number of its samples and their CPU time.
#[derive(Clone, PartialEq, Message)]
struct Sample {
    #[prost(uint64, repeated, tag = "1")]
    location_id: Vec<u64>,
    #[prost(int64, repeated, tag = "2")]
    value: Vec<i64>,
    #[prost(message, repeated, tag = "3")]
    label: Vec<Label>,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct Label {
    #[prost(int64, tag = "1")]
    key: i64,
    #[prost(int64, tag = "2")]
    text: i64,
}

/// Describes the binary. Its flags say that all locations have names, so `pprof` does not look for
/// the file.
#[derive(Clone, Copy, PartialEq, Message)]
struct Mapping {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(int64, tag = "5")]
    filename: i64,
    #[prost(bool, tag = "7")]
    has_functions: bool,
    #[prost(bool, tag = "8")]
    has_filenames: bool,
    #[prost(bool, tag = "9")]
    has_line_numbers: bool,
    #[prost(bool, tag = "10")]
    has_inline_frames: bool,
}

/// A location in the code. Inlined functions come first.
#[derive(Clone, PartialEq, Message)]
struct Location {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(uint64, tag = "2")]
    mapping_id: u64,
    #[prost(message, repeated, tag = "4")]
    line: Vec<Line>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Message)]
struct Line {
    #[prost(uint64, tag = "1")]
    function_id: u64,
    #[prost(int64, tag = "2")]
    line: i64,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct Function {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(int64, tag = "2")]
    name: i64,
    #[prost(int64, tag = "3")]
    system_name: i64,
    #[prost(int64, tag = "4")]
    filename: i64,
}

pub(super) fn encode(report: Report) -> Vec<u8> {
    let period = 1_000_000_000 / i64::from(report.timing.frequency.max(1));
    let mut writer = Writer::default();
    let [empty, samples, count, cpu, nanoseconds, thread] =
        ["", "samples", "count", "cpu", "nanoseconds", "thread"].map(|text| writer.text(text));
    debug_assert_eq!(empty, 0);
    let binary = std::env::current_exe().unwrap_or_default();
    let binary = writer.text(&binary.to_string_lossy());
    let mut sample = Vec::with_capacity(report.data.len());
    for (frames, seen) in &report.data {
        let seen = i64::try_from(*seen).unwrap_or(i64::MAX);
        sample.push(Sample {
            location_id: frames.frames.iter().map(|symbols| writer.location(symbols)).collect(),
            value: vec![seen, seen.saturating_mul(period)],
            label: vec![Label { key: thread, text: writer.text(&frames.thread_name) }],
        });
    }
    let cpu_time = ValueType { kind: cpu, unit: nanoseconds };
    let began = report.timing.start_time.duration_since(UNIX_EPOCH).unwrap_or_default();
    let nanos = |duration: std::time::Duration| i64::try_from(duration.as_nanos());
    let profile = Profile {
        sample_type: vec![ValueType { kind: samples, unit: count }, cpu_time],
        sample,
        mapping: vec![Mapping {
            id: 1,
            filename: binary,
            has_functions: true,
            has_filenames: true,
            has_line_numbers: true,
            has_inline_frames: true,
        }],
        location: writer.locations,
        function: writer.functions,
        string_table: writer.texts,
        time_nanos: nanos(began).unwrap_or(i64::MAX),
        duration_nanos: nanos(report.timing.duration).unwrap_or(i64::MAX),
        period_type: Some(cpu_time),
        period,
    };
    profile.encode_to_vec()
}

/// Assigns ids to the strings, functions and locations.
#[derive(Default)]
struct Writer {
    texts: Vec<String>,
    text_numbers: HashMap<String, i64>,
    functions: Vec<Function>,
    function_numbers: HashMap<(i64, i64), u64>,
    locations: Vec<Location>,
    location_numbers: HashMap<Vec<Line>, u64>,
}

impl Writer {
    fn text(&mut self, text: &str) -> i64 {
        if let Some(number) = self.text_numbers.get(text) {
            return *number;
        }
        let number = self.texts.len() as i64;
        self.texts.push(text.to_owned());
        self.text_numbers.insert(text.to_owned(), number);
        number
    }

    fn function(&mut self, symbol: &Symbol) -> u64 {
        let name = self.text(&symbol.name());
        let filename = self.text(&symbol.filename());
        let system_name = self.text(&symbol.sys_name());
        let id = self.functions.len() as u64 + 1;
        let known = *self.function_numbers.entry((system_name, filename)).or_insert(id);
        if known == id {
            self.functions.push(Function { id, name, system_name, filename });
        }
        known
    }

    fn location(&mut self, symbols: &[Symbol]) -> u64 {
        let lines = symbols.iter().map(|symbol| Line {
            function_id: self.function(symbol),
            line: i64::from(symbol.lineno()),
        });
        let line: Vec<Line> = lines.collect();
        let id = self.locations.len() as u64 + 1;
        let known = *self.location_numbers.entry(line.clone()).or_insert(id);
        if known == id {
            self.locations.push(Location { id, mapping_id: 1, line });
        }
        known
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use pprof::Frames;

    use super::*;

    fn symbol(name: &str, line: u32) -> Symbol {
        let filename = Some("a.rs".into());
        Symbol { name: Some(name.into()), addr: None, lineno: Some(line), filename }
    }

    /// Two threads have stacks with an inlined function and a common part.
    #[test]
    fn a_function_or_location_in_several_stacks_is_stored_once() {
        let stack = |inner: &str, thread: &str| Frames {
            frames: vec![vec![symbol(inner, 1), symbol("middle", 2)], vec![symbol("outer", 3)]],
            thread_name: thread.to_owned(),
            thread_id: 1,
            sample_timestamp: SystemTime::UNIX_EPOCH,
        };
        let report = || {
            let data = [(stack("a", "driver"), 3), (stack("b", "edge"), 1)];
            let data = data.into_iter().collect();
            let mut report = Report { data, timing: Default::default() };
            report.timing.frequency = 100;
            report.timing.duration = Duration::from_secs(2);
            report
        };
        let profile = Profile::decode(&*encode(report())).expect("is one");
        assert_eq!((profile.function.len(), profile.location.len()), (4, 3));
        assert_eq!((profile.period, profile.duration_nanos), (10_000_000, 2_000_000_000));
        let text = |at: i64| profile.string_table[at as usize].as_str();
        let function = |id: u64| text(profile.function[id as usize - 1].name);
        let mut seen = Vec::new();
        for sample in &profile.sample {
            let places = sample.location_id.iter().map(|id| &profile.location[*id as usize - 1]);
            let names = places.flat_map(|place| &place.line).map(|line| function(line.function_id));
            let names: Vec<&str> = names.collect();
            seen.push((names.join(" "), text(sample.label[0].text), sample.value.clone()));
        }
        seen.sort();
        let expected = [
            ("a middle outer".to_owned(), "driver", vec![3, 30_000_000]),
            ("b middle outer".to_owned(), "edge", vec![1, 10_000_000]),
        ];
        assert_eq!(seen, expected);
        assert_eq!(text(0), "");
    }
}
