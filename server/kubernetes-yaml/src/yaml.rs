//! Writes a tree as YAML, in kubectl's layout, except that long lines are not folded.
//!
//! Laws: 1. parsers of YAML 1.1 and 1.2 read every string back as the same string; 2. a character
//! that controls a terminal or reorders text is escaped.
//!
//! Worked example: the strings `no`, `*` and `80` are written as `"no"`, `'*'` and `"80"`.

use std::fmt::{self, Write};

use serde_json::{Map, Value};

use crate::limits::{Flaw, OUTPUT_BYTES_MAX};

const DAMAGED: &str = "# This object is damaged. Parts of it may be missing or wrong.\n";
const TOO_LARGE: &str = "# This object is too large to show completely.\n";
/// YAML allows 1,024 characters for a key without `?`, and escaping turns a byte into at most 4.
const SIMPLE_KEY_BYTES_MAX: usize = 250;

pub(crate) fn document(object: &Map<String, Value>, mut flaw: Option<Flaw>) -> String {
    let mut out = Output(String::new());
    if out.map(object, 0).is_err() {
        // No quoted string spans lines, so whole lines are valid YAML.
        out.0.truncate(out.0.rfind('\n').map_or(0, |end| end + 1));
        flaw = Some(Flaw::TooLarge);
    }
    match flaw {
        None => out.0,
        Some(Flaw::Damaged) => [DAMAGED, &out.0].concat(),
        Some(Flaw::TooLarge) => [TOO_LARGE, &out.0].concat(),
    }
}

/// A string that refuses to grow beyond the output limit.
struct Output(String);

impl Write for Output {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        if self.0.len() + text.len() > OUTPUT_BYTES_MAX - DAMAGED.len().max(TOO_LARGE.len()) {
            return Err(fmt::Error);
        }
        self.0.write_str(text)
    }
}

impl Output {
    fn map(&mut self, map: &Map<String, Value>, indent: usize) -> fmt::Result {
        let mut entries: Vec<_> = map.iter().collect();
        entries.sort_by_cached_key(|(key, _)| sort_key(key));
        for (key, value) in entries {
            self.indent(indent)?;
            if key.len() > SIMPLE_KEY_BYTES_MAX {
                self.write_str("? ")?;
                self.string(key)?;
                write!(self, "\n{:indent$}", "")?;
            } else {
                self.string(key)?;
            }
            let (separator, deeper) = match value {
                Value::Object(map) if !map.is_empty() => (":\n", 2),
                Value::Array(items) if !items.is_empty() => (":\n", 0),
                _ => (": ", 2),
            };
            self.write_str(separator)?;
            self.value(value, indent + deeper)?;
        }
        Ok(())
    }

    fn value(&mut self, value: &Value, indent: usize) -> fmt::Result {
        match value {
            Value::Object(map) if !map.is_empty() => self.map(map, indent),
            Value::Array(items) if !items.is_empty() => items.iter().try_for_each(|item| {
                self.indent(indent)?;
                self.write_str("- ")?;
                self.value(item, indent + 2)
            }),
            Value::String(text) if fits_block(text) => self.block(text, indent),
            Value::String(text) => self.string(text).and_then(|()| self.write_char('\n')),
            _ => writeln!(self, "{value}"),
        }
    }

    /// Indents a new line. After the dash of a list, the line is indented already.
    fn indent(&mut self, indent: usize) -> fmt::Result {
        if self.0.ends_with('\n') { self.write_str(&" ".repeat(indent)) } else { Ok(()) }
    }

    fn block(&mut self, text: &str, indent: usize) -> fmt::Result {
        let width = if text.starts_with([' ', '\n']) { "2" } else { "" };
        let ending = match text.strip_suffix('\n') {
            None => "-",
            Some(rest) if rest.ends_with('\n') => "+",
            Some(_) => "",
        };
        writeln!(self, "|{width}{ending}")?;
        text.lines().try_for_each(|line| {
            self.indent(if line.is_empty() { 0 } else { indent })?;
            writeln!(self, "{line}")
        })
    }

    fn string(&mut self, text: &str) -> fmt::Result {
        if text.contains(needs_escape) || is_other_type(text) {
            self.write_char('"')?;
            text.chars().try_for_each(|character| self.escaped(character))?;
            self.write_char('"')
        } else if has_syntax(text) {
            write!(self, "'{}'", text.replace('\'', "''"))
        } else {
            self.write_str(text)
        }
    }

    fn escaped(&mut self, character: char) -> fmt::Result {
        match character {
            '"' | '\\' | '\n' | '\r' | '\t' => write!(self, "{}", character.escape_default()),
            '\x1b' => self.write_str("\\e"),
            _ if !needs_escape(character) => self.write_char(character),
            ..='\u{ff}' => write!(self, "\\x{:02X}", u32::from(character)),
            _ => write!(self, "\\u{:04X}", u32::from(character)),
        }
    }
}

/// kubectl sorts punctuation before numbers, numbers by their value, and letters last.
fn sort_key(key: &str) -> Vec<u8> {
    let mut ranks = Vec::new();
    for run in key.as_bytes().chunk_by(|one, next| one.is_ascii_digit() && next.is_ascii_digit()) {
        ranks.push(match run[0] {
            b'0'..=b'9' => run.len().min(254) as u8,
            b'A'..=b'Z' | b'a'..=b'z' | 0x80.. => 255,
            _ => 0,
        });
        ranks.extend_from_slice(run);
    }
    ranks
}

/// Control characters, invisible spaces, marks of direction, and Unicode's line separators.
fn needs_escape(character: char) -> bool {
    matches!(character, ..' ' | '\x7f'..='\u{9f}' | '\u{61c}' | '\u{200b}'..='\u{200f}'
        | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}')
}

/// Whether the text can be a block scalar. A block has no escapes, and would hide trailing spaces.
fn fits_block(text: &str) -> bool {
    text.contains('\n')
        && !text.trim_ascii().is_empty()
        && text.split('\n').all(|line| !line.ends_with(' ') && !line.contains(needs_escape))
}

/// Whether a parser would take a part of the unquoted text for structure.
fn has_syntax(text: &str) -> bool {
    text.starts_with(|first| " ,[]{}#&*!|>'\"%@`".contains(first))
        || ["- ", "? ", "---", "..."].iter().any(|start| text.starts_with(start))
        || ["-", "?"].contains(&text)
        || text.ends_with([' ', ':'])
        || text.contains(": ")
        || text.contains(" #")
}

/// Whether a parser could take the unquoted text for null, a boolean, a number or a time.
fn is_other_type(text: &str) -> bool {
    const WORDS: [&str; 13] =
        ["", "~", "null", "true", "false", "yes", "no", "y", "n", "on", "off", "<<", "="];
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    if !unsigned.starts_with(|first: char| first.is_ascii_digit() || "._".contains(first)) {
        return WORDS.iter().any(|word| word.eq_ignore_ascii_case(text));
    }
    let number = unsigned.replace('_', "").to_ascii_lowercase();
    let has_only = |others: &str| number.chars().all(|c| c.is_ascii_digit() || others.contains(c));
    let has_base = ["0x", "0o", "0b"].iter().any(|base| number.starts_with(base));
    // YAML 1.1 has numbers in base 60, such as 1:30.5.
    let is_base_60 = number.rsplit_once(':').is_some_and(|(start, _)| !start.contains('.'));
    number.parse::<f64>().is_ok()
        || [".inf", ".nan"].contains(&number.as_str())
        || (has_base && has_only("xoabcdef"))
        || (is_base_60 && has_only(":."))
        || (number.find('-') == Some(4) && has_only("-+:.tz "))
}
