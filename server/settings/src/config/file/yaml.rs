//! Turns a YAML or JSON text into a list of settings, such as `client-transport-security.cert-file`
//! in line 7 with the value `server.crt`.
//!
//! The crate `saphyr-parser` reads the syntax. This module turns its events into settings, and its
//! errors into messages for the author of the file.
//!
//! `file.rs` interprets the values. Only the first document counts.
//!
//! Laws: (1) every text gives a [`Document`] or a [`Flaw`] with its line; (2) the depth and the
//! number of values are limited, including values that aliases repeat (`&a` and `*a`); (3) if a key
//! occurs twice, its last value counts, and the result names the repeated key.
//!
//! Worked example: `log-outputs: [stdout, a.log]` is the setting `log-outputs` with a list of two
//! texts.

mod margins;

use std::collections::BTreeMap;

use saphyr_parser::{Event, Parser, ScalarStyle, StrInput};

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Document {
    /// Its values, in their order.
    pub settings: Vec<Setting>,
    pub repeated: Vec<Repeated>,
    /// The line where a second document begins, which is not read.
    pub second: Option<usize>,
    /// The values that do not count: those of later documents, and the earlier ones of repeated keys.
    pub unread: Vec<Setting>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Setting {
    /// The keys that lead to it, joined by dots.
    pub key: String,
    /// The line of its key, from 1.
    pub line: usize,
    pub value: Value,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Value {
    /// `key:`, `key: ~` or `key: null`.
    Nothing,
    /// One value, without its quotes.
    Text(String),
    /// `[a, b]`, or lines that begin with a dash.
    List(Vec<String>),
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Repeated {
    pub key: String,
    /// The line of the earlier value, which is ignored.
    pub first: usize,
    /// The line of the later value, which is used.
    pub last: usize,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Flaw {
    /// The line, from 1.
    pub line: usize,
    /// What is wrong, and what to do.
    pub what: String,
}

/// Reads a text.
///
/// # Errors
/// The error describes the first part of the text that is not a valid setting.
pub(crate) fn parse(text: &str) -> Result<Document, Flaw> {
    parse_strictly(text).or_else(|flaw| parse_strictly(&margins::added(text).ok_or(flaw)?))
}

fn parse_strictly(text: &str) -> Result<Document, Flaw> {
    let mut reader = Reader {
        text,
        events: Parser::new_from_str(text),
        named: BTreeMap::new(),
        open: Vec::new(),
        again: Vec::new(),
        repeats: 0,
        found: Document::default(),
    };
    loop {
        match reader.next()? {
            (Event::StreamStart | Event::DocumentStart(_) | Event::DocumentEnd, _) => {}
            (Event::StreamEnd, _) => return Ok(reader.found),
            (Event::MappingStart(..), _) => {
                reader.mapping("", 0)?;
                reader.found.second = reader.rest()?;
                let mut found = std::mem::take(&mut reader.found);
                found.unread.extend(reader.later_settings());
                return Ok(found);
            }
            (Event::Scalar(text, style, ..), _) if is_nothing(&text, style) => {}
            (_, line) => {
                let what = "only lines of the form \"key: value\" can stand here, with a space after the colon";
                return Err(Flaw { line, what: what.into() });
            }
        }
    }
}

struct Reader<'a> {
    text: &'a str,
    events: Parser<'a, StrInput<'a>>,
    /// The events of each value with an anchor (`&a`), by the parser's number for the anchor.
    named: BTreeMap<usize, Vec<Placed<'a>>>,
    /// The anchored values that are still being read, each with its current nesting depth.
    open: Vec<(usize, usize)>,
    /// The events of an alias (`*a`) that are still to be returned, the next one last.
    again: Vec<Placed<'a>>,
    /// The number of events that aliases have repeated.
    repeats: usize,
    found: Document,
}

type Placed<'a> = (Event<'a>, usize);

impl<'a> Reader<'a> {
    /// The next event and its line. An alias repeats the events of its value, with their original
    /// lines.
    fn next(&mut self) -> Result<Placed<'a>, Flaw> {
        loop {
            let (event, line) = match self.again.pop() {
                Some(next) => next,
                None => {
                    let next = self.read()?;
                    self.remember(&next);
                    next
                }
            };
            let Event::Alias(name) = event else { return Ok((event, line)) };
            let value =
                self.named.get(&name).filter(|_| self.open.iter().all(|(of, _)| *of != name));
            let value =
                value.ok_or_else(|| Flaw { line, what: "a value contains itself".into() })?;
            self.repeats += value.len();
            if self.repeats > REPEATS_MAX {
                return Err(Flaw { line, what: "too many values are used again (*)".into() });
            }
            self.again.extend(value.iter().rev().cloned());
        }
    }

    fn read(&mut self) -> Result<Placed<'a>, Flaw> {
        match self.events.next_event() {
            Some(Ok((event, span))) => Ok((event, span.start.line())),
            Some(Err(error)) => Err(self.explain(error.marker().line(), error.info())),
            None => Ok((Event::StreamEnd, 0)),
        }
    }

    /// Records the events of anchored values.
    fn remember(&mut self, next: &Placed<'a>) {
        let (name, begins, ends) = match &next.0 {
            Event::Scalar(_, _, name, _) => (*name, false, false),
            Event::SequenceStart(name, _) | Event::MappingStart(name, _) => (*name, true, false),
            Event::SequenceEnd | Event::MappingEnd => (0, false, true),
            _ => (0, false, false),
        };
        if name != 0 {
            self.named.insert(name, Vec::new());
            self.open.push((name, 0));
        }
        for (name, inside) in &mut self.open {
            self.named.entry(*name).or_default().push(next.clone());
            *inside = *inside + usize::from(begins) - usize::from(ends);
        }
        self.open.retain(|(_, inside)| *inside > 0);
    }

    /// The line of the next document, if there is one.
    fn rest(&mut self) -> Result<Option<usize>, Flaw> {
        loop {
            match self.read()? {
                (Event::DocumentStart(_), line) => return Ok(Some(line)),
                (Event::StreamEnd, _) => return Ok(None),
                _ => {}
            }
        }
    }

    /// The values of all further documents, up to their first flaw.
    fn later_settings(mut self) -> Vec<Setting> {
        loop {
            match self.next() {
                Ok((Event::StreamEnd, _)) | Err(_) => break,
                Ok((Event::MappingStart(..), _)) if self.mapping("", 0).is_err() => break,
                Ok(_) => {}
            }
        }
        self.found.settings
    }

    /// Reads the rest of a mapping. `above` holds the keys that lead to it.
    fn mapping(&mut self, above: &str, depth: usize) -> Result<(), Flaw> {
        let mut lines: BTreeMap<String, usize> = BTreeMap::new();
        let mut has_merged = false;
        loop {
            let (name, line) = match self.next()? {
                (Event::MappingEnd, _) => return Ok(()),
                (Event::Scalar(name, ScalarStyle::Plain, ..), line) if name == "<<" => {
                    self.merge(above, depth, line)?;
                    has_merged = true;
                    continue;
                }
                (Event::Scalar(name, ..), line) => (name.into_owned(), line),
                (_, line) => return Err(Flaw { line, what: "a key must be one word".into() }),
            };
            let key = if above.is_empty() { name } else { format!("{above}.{name}") };
            if let Some(first) = lines.insert(key.clone(), line) {
                let earlier = self.forget(&key);
                self.found.unread.extend(earlier);
                self.found.repeated.push(Repeated { key: key.clone(), first, last: line });
            } else if has_merged {
                self.forget(&key);
            }
            let value = match self.next()? {
                (Event::Scalar(text, style, ..), _) if is_nothing(&text, style) => Value::Nothing,
                (Event::Scalar(text, ..), _) => Value::Text(text.into_owned()),
                (Event::SequenceStart(..), _) => Value::List(self.list(&key)?),
                (Event::MappingStart(..), line) if depth == DEPTH_MAX => {
                    return Err(Flaw { line, what: format!("{key}: too many levels") });
                }
                (Event::MappingStart(..), _) => {
                    self.mapping(&key, depth + 1)?;
                    continue;
                }
                (_, line) => return Err(Flaw { line, what: format!("{key}: there is no value") }),
            };
            if self.found.settings.len() == SETTINGS_MAX {
                return Err(Flaw {
                    line,
                    what: format!("there are more than {SETTINGS_MAX} values"),
                });
            }
            self.found.settings.push(Setting { key, line, value });
        }
    }

    /// Reads a merge key (`<<: *a`), which inserts the keys of another mapping. Later keys replace
    /// them.
    fn merge(&mut self, above: &str, depth: usize, line: usize) -> Result<(), Flaw> {
        match self.next()? {
            (Event::MappingStart(..), _) if depth < DEPTH_MAX => self.mapping(above, depth + 1),
            _ => Err(Flaw { line, what: "<<: only one mapping can stand here".into() }),
        }
    }

    fn list(&mut self, key: &str) -> Result<Vec<String>, Flaw> {
        let mut items = Vec::new();
        loop {
            match self.next()? {
                (Event::SequenceEnd, _) => return Ok(items),
                (Event::Scalar(text, style, ..), _) if is_nothing(&text, style) => {
                    items.push(String::new())
                }
                (Event::Scalar(text, ..), _) => items.push(text.into_owned()),
                (_, line) => {
                    let what = format!("{key}: a list can only have single values");
                    return Err(Flaw { line, what });
                }
            }
        }
    }

    /// Removes the earlier values of a key and of all keys below it, and returns them.
    fn forget(&mut self, key: &str) -> Vec<Setting> {
        let is_below = |other: &str| {
            other.strip_prefix(key).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
        };
        self.found.settings.extract_if(.., |setting| is_below(&setting.key)).collect()
    }

    /// Explains common mistakes in plain words, and all others in the words of the parser.
    fn explain(&self, line: usize, cause: &str) -> Flaw {
        let lines = || self.text.lines().enumerate().skip(line.saturating_sub(2)).take(2);
        let indent = |text: &str| text[..text.len() - text.trim_start().len()].contains('\t');
        if let Some((at, _)) = lines().find(|(_, text)| indent(text)) {
            return Flaw {
                line: at + 1,
                what: "a tab begins this line: indent it with spaces".into(),
            };
        }
        let lacks_space = |text: &str| {
            let word = text.trim().split(':').next().unwrap_or_default();
            text.contains(':')
                && !text.contains(": ")
                && !text.trim_end().ends_with(':')
                && !word.is_empty()
        };
        if let Some((at, text)) = lines().find(|(_, text)| lacks_space(text)) {
            let word = text.trim().split(':').next().unwrap_or_default();
            // Only a word that looks like a key is shown, because any other word can be the rest of
            // a password.
            let is_key = |letter: char| letter.is_ascii_lowercase() || letter == '-';
            let word = if word.chars().all(is_key) { word } else { holdfast_tls::secrets::HIDDEN };
            return Flaw { line: at + 1, what: format!("write a space after \"{word}:\"") };
        }
        Flaw { line, what: format!("this is no YAML: {cause}") }
    }
}

fn is_nothing(text: &str, style: ScalarStyle) -> bool {
    style == ScalarStyle::Plain && matches!(text, "" | "~" | "null" | "Null" | "NULL")
}

/// The maximum nesting depth of keys. etcd's own keys have at most four levels.
const DEPTH_MAX: usize = 6;

/// The maximum number of values in a file. etcd has about 130 keys.
const SETTINGS_MAX: usize = 1000;

/// The most events that aliases may repeat. A key and its value are two events.
const REPEATS_MAX: usize = 10 * SETTINGS_MAX;

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(text: &str) -> String {
        match parse(text) {
            Err(flaw) => format!("{}! {}", flaw.line, flaw.what),
            Ok(found) => {
                let settings = found.settings.iter().map(|setting| {
                    let value = match &setting.value {
                        Value::Nothing => "-".to_owned(),
                        Value::Text(text) => text.clone(),
                        Value::List(items) => format!("{items:?}"),
                    };
                    format!("{} {}={value}", setting.line, setting.key)
                });
                let repeated = found.repeated.iter();
                let repeated =
                    repeated.map(|twice| format!("{}, {}: {}", twice.first, twice.last, twice.key));
                settings.chain(repeated).collect::<Vec<_>>().join("; ")
            }
        }
    }

    /// Texts as people and programs write them, and the settings in them.
    const TEXTS: &[(&str, &str)] = &[
        ("", ""),
        ("# nothing but a comment\n", ""),
        ("---\n", ""),
        ("name: m1\ndata-dir: /a b\n", "1 name=m1; 2 data-dir=/a b"),
        ("name: 'm1' # one\r\nwal-dir:\r\ncors: \"*\"\r\n", "1 name=m1; 2 wal-dir=-; 3 cors=*"),
        ("name:\tm1\t\n", "1 name=m1"),
        ("a:\n  b: 1\n  c:\n    d: [x, 'y z']\ne: 2\n", "2 a.b=1; 4 a.c.d=[\"x\", \"y z\"]; 5 e=2"),
        ("a:\n- x\n- y\n", "1 a=[\"x\", \"y\"]"),
        (
            "{\n\t\"name\": \"m1\",\n\t\"a\": {\"b\": true, \"c\": null}\n}\n",
            "2 name=m1; 3 a.b=true; 3 a.c=-",
        ),
        ("a: 1\nb: 2\na: 3\n", "2 b=2; 3 a=3; 1, 3: a"),
        ("a:\n  b: 1\n  c: 2\na:\n  b: 3\n", "5 a.b=3; 1, 4: a"),
        ("a: ''\n", "1 a="),
        ("a: null\nb: 'null'\n", "1 a=-; 2 b=null"),
        ("a: |\n  x\n  y\n", "1 a=x\ny\n"),
        ("a: &x 1\nb: *x\nc: [*x, 2]\n", "1 a=1; 2 b=1; 3 c=[\"1\", \"2\"]"),
        ("a: &x\n  b: 1\nc: *x\n", "2 a.b=1; 2 c.b=1"),
        (
            "a: &x {b: &y [1, 2]}\nc: *x\nd: *y\n",
            "1 a.b=[\"1\", \"2\"]; 1 c.b=[\"1\", \"2\"]; 3 d=[\"1\", \"2\"]",
        ),
        ("a: &x {b: 1, c: 2}\nd:\n  <<: *x\n  c: 3\n", "1 a.b=1; 1 a.c=2; 1 d.b=1; 4 d.c=3"),
        ("a: 1\n---\nb: 2\n", "1 a=1"),
        ("a: [\nx,# one\n\t'y'\n]#two\nb: 1\n", "1 a=[\"x\", \"y\"]; 5 b=1"),
        ("a:\n  b: &x {c: 1,\nd: 2}\n", "2 a.b.c=1; 3 a.b.d=2"),
        ("a: \"x,\\\ny\\\"\nz\"\nb: 'it''s\n\nso'# c\n", "1 a=x,y\" z; 4 b=it's\nso"),
        (
            "a: it's [\n  'so\nb: |\n  \"x\n  'y'#\nc: 'z'#\n",
            "1 a=it's [ 'so; 3 b=\"x\n'y'#\n; 6 c=z",
        ),
        ("%YAML 1.1\n--- # c\na: [\nx]\nb: 'y'#\n", "3 a=[\"x\"]; 5 b=y"),
        ("a: x#y\nb: [x#y,\nz]\n", "1 a=x#y; 2 b=[\"x#y\", \"z\"]"),
    ];

    #[test]
    fn values_have_keys_and_lines() {
        for (text, expected) in TEXTS {
            assert_eq!(shown(text), *expected, "{text:?}");
        }
        assert_eq!(parse("a: 1\n---\nb: 2\n").expect("is read").second, Some(2));
    }

    const FLAWS: &[(&str, &str)] = &[
        ("name: m1\n\tdata-dir: x\n", "2! a tab begins this line: indent it with spaces"),
        ("a:\n\tb: 1\n", "2! a tab begins this line: indent it with spaces"),
        ("name: m1\ndata-dir:x\n", "2! write a space after \"data-dir:\""),
        (
            "name:m1\n",
            "1! only lines of the form \"key: value\" can stand here, with a space after the colon",
        ),
        (
            "- a\n",
            "1! only lines of the form \"key: value\" can stand here, with a space after the colon",
        ),
        ("a: 1\nb: *x\n", "2! this is no YAML: while parsing node, found unknown anchor"),
        ("a: &x\n  b: *x\n", "2! a value contains itself"),
        ("a: 1\n<<: 2\n", "2! <<: only one mapping can stand here"),
        ("a: [[1]]\n", "1! a: a list can only have single values"),
        (
            "a: 'x\n",
            "1! this is no YAML: while scanning a quoted scalar, found unexpected end of stream",
        ),
        ("a: {b: {c: {d: {e: {f: {g: {h: 1}}}}}}}\n", "1! a.b.c.d.e.f.g: too many levels"),
    ];

    #[test]
    fn a_syntax_error_has_a_line_and_a_reason() {
        for (text, expected) in FLAWS {
            assert_eq!(shown(text), *expected, "{text:?}");
        }
        let many: String = (0..=SETTINGS_MAX).map(|at| format!("k{at}: 1\n")).collect();
        assert_eq!(shown(&many), "1001! there are more than 1000 values");
        let mut growing = String::from("k0: &k0 {a: 1}\n");
        for at in 1..40 {
            let of = format!("*k{}", at - 1);
            growing += &format!("k{at}: &k{at} {{a: {of}, b: {of}}}\n");
        }
        assert!(shown(&growing).contains("! "), "it is refused");
    }

    #[test]
    fn added_spaces_change_no_value() {
        const PIECES: [&str; 20] = [
            "a: ", "\nb: ", "\n  c: ", "x", " y", "\n", "\n  ", "\n    ", "[", "]", "{", "}", ",",
            "'", "\"", "|", "#", " #", "\\", "&x ",
        ];
        let (mut rng, mut changed) = (holdfast_core::support::rng::Rng::new(1), 0);
        for _ in 0..100_000 {
            let pieces = (0..rng.below(10)).map(|_| PIECES[rng.below(20) as usize]);
            let text = format!("k: {}\n", String::from_iter(pieces));
            if let (Ok(found), Some(spaced)) = (parse_strictly(&text), margins::added(&text)) {
                assert_eq!(parse_strictly(&spaced), Ok(found), "{text:?}");
                changed += usize::from(spaced != text);
            }
        }
        assert!(changed > 100, "{changed}");
    }

    /// Every text gives a document or an error (law 1). The texts consist of all characters and
    /// words that have a meaning in YAML.
    #[test]
    fn no_text_causes_a_panic() {
        const PIECES: [&str; 32] = [
            "a",
            "b: ",
            ": ",
            "- ",
            "\n",
            "\n  ",
            "\n\t",
            "\r\n",
            "[",
            "]",
            "{",
            "}",
            ",",
            "'",
            "\"",
            "|",
            ">",
            "&x ",
            "*x",
            "!!str ",
            "%YAML 1.2",
            "---",
            "...",
            "#",
            "\\",
            "é",
            "\u{feff}",
            "\u{0}",
            "? ",
            "<<: ",
            "~",
            "@`",
        ];
        let mut state = 1_u32;
        let mut next = || {
            state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            (state >> 16) as usize
        };
        for _ in 0..20_000 {
            let text: String = (0..next() % 14).map(|_| PIECES[next() % PIECES.len()]).collect();
            let lines = text.lines().count() + 1;
            match parse(&text) {
                Err(flaw) => assert!(
                    (1..=lines).contains(&flaw.line) && !flaw.what.is_empty(),
                    "{text:?}: {flaw:?}"
                ),
                Ok(found) => {
                    assert!(
                        found.settings.iter().all(|setting| setting.line <= lines),
                        "{text:?}: {found:?}"
                    );
                }
            }
        }
    }
}
