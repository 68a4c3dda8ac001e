//! Shows the differences between two answers, field by field.
//!
//! Worked example: comparing `ok header{revision:2}` with `ok header{revision:3}` gives the line
//! `0.header.revision: 2 | 3`.

use std::collections::{BTreeMap, BTreeSet};

use crate::twin::script::step::Step;

#[derive(Clone, Debug)]
pub struct Difference {
    /// The number of the step in its script, from 1.
    pub at: usize,
    pub step: Step,
    /// etcd's lines.
    pub theirs: Vec<String>,
    /// Holdfast's lines.
    pub ours: Vec<String>,
}

impl Difference {
    /// The method and the fields that differ, without the values. Two differences of one kind
    /// probably have the same cause.
    pub fn kind(&self) -> String {
        let fields = fields(&self.theirs, &self.ours);
        let mut fields = Vec::from_iter(fields.iter().take(3).map(|it| without_numbers(&it.0)));
        fields.dedup();
        format!("{} {}", self.step.method().unwrap_or("gather"), fields.join(" "))
    }

    pub fn text(&self) -> String {
        let mut out = format!("step {}\n  > {}\n", self.at, shorten(&self.step.to_string()));
        for (who, lines) in [("etcd    ", &self.theirs), ("holdfast", &self.ours)] {
            if lines.is_empty() {
                out += &format!("  {who} (nothing)\n");
            }
            out.extend(lines.iter().map(|line| format!("  {who} {}\n", shorten(line))));
        }
        for (path, theirs, ours) in fields(&self.theirs, &self.ours).into_iter().take(FIELDS_MAX) {
            out += &format!("    {path}: {} | {}\n", shorten(&theirs), shorten(&ours));
        }
        out
    }
}

const FIELDS_MAX: usize = 12;
const LINE_MAX: usize = 2000;

fn shorten(text: &str) -> String {
    match text.char_indices().nth(LINE_MAX) {
        None => text.to_owned(),
        Some((at, _)) => format!("{} .. ({} bytes)", &text[..at], text.len()),
    }
}

fn without_numbers(path: &str) -> String {
    let parts = path.split('.').filter(|part| part.parse::<usize>().is_err());
    parts.collect::<Vec<_>>().join(".")
}

/// The fields that differ: path, etcd's value, Holdfast's value. A missing value is `-`.
pub fn fields(theirs: &[String], ours: &[String]) -> Vec<(String, String, String)> {
    let (theirs, ours) = (flatten(theirs), flatten(ours));
    let paths = BTreeSet::from_iter(theirs.keys().chain(ours.keys()));
    let value = |of: &BTreeMap<String, String>, path| of.get(path).cloned().unwrap_or("-".into());
    let rows =
        paths.into_iter().map(|path| (path.clone(), value(&theirs, path), value(&ours, path)));
    rows.filter(|(_, theirs, ours)| theirs != ours).collect()
}

fn flatten(lines: &[String]) -> BTreeMap<String, String> {
    let mut out = BTreeMap::new();
    for (nth, line) in lines.iter().enumerate() {
        // The lines of a background call begin with the call's name.
        let line = match line.split_once(": ") {
            Some((name, rest)) if !name.contains(['"', '{', ' ']) => rest,
            _ => line,
        };
        let message = line.find([':', '{']).filter(|at| !line[..*at].contains('"'));
        let Some(at) = message else {
            out.insert(nth.to_string(), line.to_owned());
            continue;
        };
        let name = line[..at].rfind(' ').map_or(0, |space| space + 1);
        if name > 0 {
            out.insert(nth.to_string(), line[..name].trim().to_owned());
        }
        Reader { rest: &line[name..], out: &mut out }.fields(&nth.to_string());
    }
    out
}

/// Reads the compact text format. Text that it does not understand stays as it is.
struct Reader<'a> {
    rest: &'a str,
    out: &'a mut BTreeMap<String, String>,
}

impl Reader<'_> {
    fn fields(&mut self, prefix: &str) {
        let mut seen: BTreeMap<String, usize> = BTreeMap::new();
        while !self.rest.is_empty() && !self.rest.starts_with('}') {
            let end = self.rest.find([':', '{', '}', ',']).unwrap_or(self.rest.len());
            let name = self.rest[..end].trim().to_owned();
            self.rest = self.rest[end..].trim_start_matches(':').trim_start();
            let count = seen.entry(name.clone()).or_default();
            let nth = if *count == 0 { String::new() } else { format!(".{count}") };
            *count += 1;
            self.value(&format!("{prefix}.{name}{nth}"));
            self.rest = self.rest.trim_start_matches([',', ' ']);
        }
    }

    fn value(&mut self, path: &str) {
        match self.rest.chars().next() {
            Some('{') => {
                self.rest = &self.rest[1..];
                self.fields(path);
                self.rest = self.rest.strip_prefix('}').unwrap_or(self.rest);
            }
            Some('[') => {
                self.rest = &self.rest[1..];
                let mut nth = 0;
                while !self.rest.is_empty() && !self.rest.starts_with(']') {
                    self.value(&format!("{path}.{nth}"));
                    nth += 1;
                    self.rest = self.rest.trim_start_matches([',', ' ']);
                }
                self.rest = self.rest.strip_prefix(']').unwrap_or(self.rest);
            }
            _ => {
                let end = scalar_end(self.rest);
                self.out.insert(path.to_owned(), self.rest[..end].to_owned());
                self.rest = &self.rest[end..];
            }
        }
    }
}

/// The end of a string or a word. It includes at least one character, so that the parser advances.
fn scalar_end(text: &str) -> usize {
    if !text.starts_with('"') {
        return text.find([',', '}', ']']).unwrap_or(text.len()).max(text.len().min(1));
    }
    let mut escaped = false;
    for (at, c) in text.char_indices().skip(1) {
        match c {
            _ if escaped => escaped = false,
            '\\' => escaped = true,
            '"' => return at + 1,
            _ => {}
        }
    }
    text.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn differ(theirs: &str, ours: &str) -> Vec<String> {
        let fields = fields(&[theirs.to_owned()], &[ours.to_owned()]);
        fields
            .into_iter()
            .map(|(path, theirs, ours)| format!("{path}: {theirs} | {ours}"))
            .collect()
    }

    #[test]
    fn a_difference_names_the_path_of_each_differing_field() {
        assert_eq!(
            differ("ok header{revision:2}", "ok header{revision:3}"),
            ["0.header.revision: 2 | 3"]
        );
        let (theirs, ours) =
            (r#"ok kvs:[{key:"a,}",version:1}],count:1"#, r#"ok kvs:[{key:"a,}"}],count:1"#);
        assert_eq!(differ(theirs, ours), ["0.kvs.0.version: 1 | -"]);
        assert_eq!(
            differ("w1: created:true", "w1: canceled:true"),
            ["0.canceled: - | true", "0.created: true | -"]
        );
    }

    #[test]
    fn an_error_status_is_compared_as_one_value() {
        let (theirs, ours) = (r#"NotFound "a: b""#, "ok header{revision:1}");
        assert_eq!(differ(theirs, ours), ["0: NotFound \"a: b\" | ok", "0.header.revision: - | 1"]);
    }
}
