//! The text format of scripts and recorded answers.
//!
//! ```text
//! # A remark.
//! ! members 3                     the number of members, by default 1
//! ! flag --max-txn-ops=8          a flag of every member
//! ! json                          calls go through the JSON gateway where it has them
//! ! tls                           members and clients show each other certificates
//! ! proxy app/                    calls go through a gRPC proxy, with any namespace; `@2` is the member
//!
//! > KV.Put key:"a",value:"1"      a step, in the format of step.rs
//! < ok header{revision:2}         a line of its answer
//! ```
//!
//! Law: a script that is written as text is parsed back into the same script.

pub(crate) mod step;

use std::fmt::Write;
use std::path::Path;

use step::Step;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The remarks before the step.
    pub remarks: Vec<String>,
    pub step: Step,
    /// The lines of the answer. Empty in a script that was not recorded.
    pub lines: Vec<String>,
}

/// The cluster that a script needs, and how clients connect to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    pub members: usize,
    pub flags: Vec<String>,
    /// Whether calls go through the JSON gateway, for the methods that it supports.
    pub json: bool,
    /// Whether members and clients use mutual TLS.
    pub tls: bool,
    /// `Some` puts a gRPC proxy with this namespace in front of the member. The namespace may be empty.
    pub proxy: Option<String>,
}

impl Default for Setting {
    fn default() -> Setting {
        Setting { members: 1, flags: Vec::new(), json: false, tls: false, proxy: None }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Script {
    /// The first remarks, about the whole script.
    pub head: Vec<String>,
    pub setting: Setting,
    pub entries: Vec<Entry>,
}

impl Script {
    /// Reads a script from a file.
    ///
    /// # Errors
    /// The file cannot be read, or is not a script.
    pub fn load(path: &Path) -> Result<Script, String> {
        let text = std::fs::read_to_string(path).map_err(crate::harness::at(path))?;
        Script::parse(&text).map_err(|what| format!("{}: {what}", path.display()))
    }

    /// Parses the text of a script.
    ///
    /// # Errors
    /// A line is invalid.
    pub fn parse(text: &str) -> Result<Script, String> {
        let mut script = Script::default();
        let mut remarks = Vec::new();
        let mut in_head = true;
        for line in text.lines() {
            let (mark, rest) = line.split_once(' ').unwrap_or((line, ""));
            match mark {
                "" if in_head && !remarks.is_empty() => {
                    script.head = std::mem::take(&mut remarks);
                    in_head = false;
                }
                "" => {}
                "#" => remarks.push(rest.to_owned()),
                "!" => script.set(rest).ok_or_else(|| format!("no setting: {line}"))?,
                ">" => {
                    in_head = false;
                    let (remarks, step) = (std::mem::take(&mut remarks), Step::parse(rest)?);
                    script.entries.push(Entry { remarks, step, lines: Vec::new() });
                }
                "<" => {
                    let entry = script.entries.last_mut().ok_or("an answer to nothing")?;
                    entry.lines.push(rest.to_owned());
                }
                _ => return Err(format!("no line of a table: {line}")),
            }
        }
        Ok(script)
    }

    fn set(&mut self, text: &str) -> Option<()> {
        match text.split_once(' ').unwrap_or((text, "")) {
            ("json", "") => self.setting.json = true,
            ("tls", "") => self.setting.tls = true,
            ("proxy", namespace) => self.setting.proxy = Some(namespace.to_owned()),
            ("members", count) => self.setting.members = count.parse().ok()?,
            ("flag", flag) => self.setting.flags.push(flag.to_owned()),
            _ => return None,
        }
        Some(())
    }

    pub fn text(&self) -> String {
        let mut out = String::new();
        let mut line = |mark: &str, rest: &str| {
            writeln!(out, "{}", format!("{mark} {rest}").trim_end()).expect("a string grows");
        };
        self.head.iter().for_each(|remark| line("#", remark));
        if self.setting.members != 1 {
            line("!", &format!("members {}", self.setting.members));
        }
        self.setting.flags.iter().for_each(|flag| line("!", &format!("flag {flag}")));
        self.setting.proxy.iter().for_each(|namespace| line("!", &format!("proxy {namespace}")));
        let ways = [("json", self.setting.json), ("tls", self.setting.tls)];
        ways.iter().filter(|(_, is)| *is).for_each(|(way, _)| line("!", way));
        for entry in &self.entries {
            line("", "");
            entry.remarks.iter().for_each(|remark| line("#", remark));
            line(">", &entry.step.to_string());
            entry.lines.iter().for_each(|answer| line("<", answer));
        }
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_parsed_script_is_written_back_as_the_same_text() {
        let text = "# About it.\n! members 3\n! flag --a=1\n! proxy\n! json\n! tls\n\n# Why.\n> KV.Put key:\"a\"\n< ok header{revision:2}\n\n> gather\n";
        let script = Script::parse(text).expect("a script");
        assert_eq!((script.head.len(), script.setting.members, script.entries.len()), (1, 3, 2));
        assert_eq!(script.entries[0].lines, ["ok header{revision:2}"]);
        assert_eq!(script.text(), text);
    }

    #[test]
    fn an_invalid_script_is_refused() {
        for text in ["< ok", "> nonsense", "! members x", "what"] {
            assert!(Script::parse(text).is_err(), "{text}");
        }
    }
}
