//! Turns a YAML or JSON text into a list of settings, such as `client-transport-security.cert-file`
//! in line 7 with the value `server.crt`.
//!
//! The crate `serde-saphyr` reads the syntax, the aliases (`*a`) and the tags. This module flattens
//! its tree, and explains its errors to the author of the file.
//!
//! `file.rs` interprets the values. Only the first document counts.
//!
//! Laws: (1) every text gives a [`Document`] or a [`Flaw`] with its line; (2) the depth and the
//! number of values are limited, including values that aliases repeat; (3) if a key occurs twice,
//! its last value counts, and the result names the repeated key.
//!
//! Worked example: `log-outputs: [stdout, a.log]` is the setting `log-outputs` with a list of two
//! texts.

mod node;

use std::collections::BTreeMap;

use serde_saphyr::options::{DuplicateKeyPolicy, MergeKeyPolicy, NonFiniteFloatPolicy};
use serde_saphyr::{Error, Spanned};

use node::{Node, Pair};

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
    /// `[a, b]`, or lines that begin with a dash. Nested lists and mappings become separate settings:
    /// `a: [{b: 1}]` gives the key `a.0.b`.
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
    let mut text = text.to_owned();
    for _ in 0..RETRIED_BYTES_MAX / (text.len() + 1) {
        let Some(at) = tight_comment(&text) else { break };
        text.insert(at, ' ');
    }
    read(&text, true)
}

/// The offset of the first comment without a space before it, as in `"a"#b`. etcd accepts such a
/// comment, and the library refuses it.
fn tight_comment(text: &str) -> Option<usize> {
    let place = documents(text).find_map(Result::err)?.location()?.span().offset();
    let (at, letter) = text.char_indices().nth(place as usize)?;
    (letter == '#' && !text[..at].ends_with(char::is_whitespace)).then_some(at)
}

fn documents(text: &str) -> impl Iterator<Item = Result<Spanned<Node>, Error>> {
    let options = serde_saphyr::options! {
        budget: serde_saphyr::budget! { max_nodes: NODES_MAX, max_total_scalar_bytes: TEXT_BYTES_MAX },
        duplicate_keys: DuplicateKeyPolicy::PassThrough,
        // In etcd, a merge replaces the keys before it. The library would keep them, as YAML asks.
        merge_keys: MergeKeyPolicy::AsOrdinary,
        non_finite_float_policy: NonFiniteFloatPolicy::PassThrough,
        // The library refuses `!!binary` that is no UTF-8, which etcd accepts. `node.rs` decodes it.
        ignore_binary_tag_for_string: true,
        // A snippet could show a password.
        with_snippet: false,
    };
    serde_saphyr::iter_from_str_with_options(text, options)
}

/// With `may_cut`, a flaw in a later document causes a second read, of the lines before that flaw.
fn read(text: &str, may_cut: bool) -> Result<Document, Flaw> {
    let mut documents = documents(text);
    let mut reader = Reader { text, found: Document::default() };
    let Some(first) = documents.next() else { return Ok(reader.found) };
    let first = first.map_err(|error| explain(text, &error))?;
    let Node::Mapping(pairs) = &first.value else {
        let what =
            "only lines of the form \"key: value\" can stand here, with a space after the colon";
        return Err(Flaw { line: line(&first), what: what.into() });
    };
    reader.mapping("", pairs, true)?;
    for document in documents {
        match document {
            Ok(document) => {
                reader.found.second.get_or_insert(line(&document));
                if let Node::Mapping(pairs) = &document.value {
                    drop(reader.mapping("", pairs, false));
                }
            }
            // etcd does not read later documents, so their flaws do not count. The keys before the
            // flaw are kept, because one may ask for a protection.
            Err(error) => {
                let flaw = explain(text, &error);
                let mut between = text.lines().take(flaw.line).skip(line(&first));
                if !between.any(|line| line.starts_with("---")) {
                    return Err(flaw);
                }
                let before: String = text.split_inclusive('\n').take(flaw.line - 1).collect();
                let mut found = if may_cut { read(&before, false)? } else { reader.found };
                found.second.get_or_insert(flaw.line);
                return Ok(found);
            }
        }
    }
    Ok(reader.found)
}

struct Reader<'a> {
    text: &'a str,
    found: Document,
}

impl Reader<'_> {
    /// `above` holds the keys that lead to the mapping. `counts` is false if it is replaced or not read.
    fn mapping(&mut self, above: &str, pairs: &[Pair], counts: bool) -> Result<(), Flaw> {
        let mut all = Vec::new();
        self.merge(pairs, false, &mut all)?;
        let lasts = BTreeMap::from_iter(all.iter().enumerate().map(|(at, (name, ..))| (name, at)));
        for (at, (name, (place, value), is_merged)) in all.iter().enumerate() {
            let key = if above.is_empty() { name.clone() } else { format!("{above}.{name}") };
            let (last, first) = (lasts[name], line(place));
            if key.len() > KEY_BYTES_MAX {
                return Err(Flaw { line: first, what: "this key is too long".into() });
            } else if at == last {
                self.value(key, first, value, counts)?;
            } else if !is_merged {
                let repeated = Repeated { key: key.clone(), first, last: line(&all[last].1.0) };
                self.found.repeated.extend(counts.then_some(repeated));
                self.value(key, first, value, false)?;
            }
        }
        Ok(())
    }

    /// Lists the pairs with their names, and whether they come from a merge (`<<: *a` or
    /// `<<: [*a, *b]`). Later pairs replace earlier ones, and the first mapping of a list wins.
    fn merge<'p>(
        &self,
        pairs: &'p [Pair],
        is_merged: bool,
        all: &mut Vec<(String, &'p Pair, bool)>,
    ) -> Result<(), Flaw> {
        for pair @ (key, value) in pairs {
            let flaw = |what: &str| Flaw { line: line(key), what: what.into() };
            let name = self.single(key).ok_or_else(|| flaw("a key must be one word"))?;
            if name != "<<" {
                all.push((name, pair, is_merged));
                continue;
            }
            let sources = if let Node::List(items) = &value.value {
                items
            } else {
                std::slice::from_ref(value)
            };
            for source in sources.iter().rev() {
                let Node::Mapping(pairs) = &source.value else {
                    return Err(flaw("<<: only a mapping, or a list of them, can stand here"));
                };
                self.merge(pairs, true, all)?;
            }
        }
        Ok(())
    }

    fn value(
        &mut self,
        key: String,
        at: usize,
        node: &Spanned<Node>,
        counts: bool,
    ) -> Result<(), Flaw> {
        let value = match &node.value {
            Node::Mapping(pairs) => return self.mapping(&key, pairs, counts),
            Node::Nothing => Value::Nothing,
            Node::List(items) => {
                let mut singles = Vec::new();
                for (position, item) in items.iter().enumerate() {
                    match self.single(item) {
                        Some(text) => singles.push(text),
                        None => {
                            self.value(format!("{key}.{position}"), line(item), item, counts)?
                        }
                    }
                }
                Value::List(singles)
            }
            Node::Text(_) | Node::Word => Value::Text(self.single(node).unwrap_or_default()),
        };
        let list = if counts { &mut self.found.settings } else { &mut self.found.unread };
        list.push(Setting { key, line: at, value });
        Ok(())
    }

    /// The text of a single value. `None` for a list or a mapping.
    fn single(&self, node: &Spanned<Node>) -> Option<String> {
        match &node.value {
            Node::Nothing => Some(String::new()),
            Node::Text(text) => Some(text.clone()),
            Node::Word => {
                let span = node.defined.span();
                let (start, len) = (span.byte_offset()? as usize, span.byte_len()? as usize);
                Some(self.text.get(start..start + len)?.trim_matches(['"', '\'']).to_owned())
            }
            Node::List(_) | Node::Mapping(_) => None,
        }
    }
}

/// The line of a value. For an alias, that is the line of its anchor.
fn line(node: &Spanned<Node>) -> usize {
    node.defined.line() as usize
}

/// Explains common mistakes in plain words, and all others in the words of the parser.
fn explain(text: &str, error: &Error) -> Flaw {
    let line = error.location().map_or(1, |location| location.line().max(1) as usize);
    if error.budget_breach().is_some() {
        return Flaw {
            line,
            what: "the file has too many values or levels, with those that * repeats".into(),
        };
    }
    let lines = || text.lines().enumerate().skip(line.saturating_sub(2)).take(2);
    let indent = |text: &str| text[..text.len() - text.trim_start().len()].contains('\t');
    if let Some((at, _)) = lines().find(|(_, text)| indent(text)) {
        return Flaw { line: at + 1, what: "a tab begins this line: indent it with spaces".into() };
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
    let message = error.original_error().to_string();
    // The library ends its message with the place.
    let cause = message.split(" at line ").next().unwrap_or_default();
    Flaw { line, what: format!("this is no YAML: {cause}") }
}

/// The most keys and values in a file, with those that aliases repeat. etcd has about 130 keys.
const NODES_MAX: usize = 20_000;

/// The most bytes of all keys and values, with those that aliases repeat.
const TEXT_BYTES_MAX: usize = 8 << 20;

/// The most bytes that are parsed in search of comments without a space.
const RETRIED_BYTES_MAX: usize = 4 << 20;

/// The longest key, with the keys that lead to it. Each setting below a key has a copy of it.
const KEY_BYTES_MAX: usize = 4 << 10;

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
        (
            "a: &a {b: 1}\nc: &c {b: 2, d: 3}\n<<: [*a, *c]\n",
            "1 a.b=1; 2 c.b=2; 2 c.d=3; 2 d=3; 1 b=1",
        ),
        ("a: &a {b: 1}\nb: 2\n<<: *a\n", "1 a.b=1; 1 b=1; 2, 1: b"),
        ("a:\n- b: 1\n  c: [{d: 2}]\n- x\n", "2 a.0.b=1; 3 a.0.c.0.d=2; 3 a.0.c=[]; 1 a=[\"x\"]"),
        ("a: !!binary aGVsbG8=\nb: !!binary /w==\nc: !own x\n", "1 a=hello; 2 b=\u{fffd}; 3 c=x"),
        (
            "é: 010\nb: [1.10, Yes, 0x1F, .inf]\n7: &a !!int '8'\nn: *a\n",
            "1 é=010; 2 b=[\"1.10\", \"Yes\", \"0x1F\", \".inf\"]; 3 7=8; 4 n=8",
        ),
        (
            "a: 123456789012345678901234567890\nb: 1e999\n",
            "1 a=123456789012345678901234567890; 2 b=1e999",
        ),
        ("a: x#y\nb: [x#y,\nz]\n", "1 a=x#y; 2 b=[\"x#y\", \"z\"]"),
    ];

    #[test]
    fn values_have_keys_and_lines() {
        for (text, expected) in TEXTS {
            assert_eq!(shown(text), *expected, "{text:?}");
        }
        assert_eq!(parse("a: 1\n---\nb: 2\n").expect("is read").second, Some(3));
        let found = parse("a: 1\n---\nb: 2\nc: 'x\n").expect("only the first document counts");
        assert_eq!((found.settings.len(), found.unread.len(), found.second), (1, 1, Some(3)));
        assert_eq!(parse(" a: 1\nb: 2\n").map_err(|flaw| flaw.line), Err(2), "b must not be lost");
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
        ("a: 1\nb: *x\n", "2! this is no YAML: alias references unknown anchor"),
        (
            "a: &x\n  b: *x\n",
            "2! this is no YAML: recursive references require weak recursion types",
        ),
        ("a: 1\n<<: 2\n", "2! <<: only a mapping, or a list of them, can stand here"),
        ("a: 'x\n", "1! this is no YAML: unclosed quote"),
    ];

    #[test]
    fn a_syntax_error_has_a_line_and_a_reason() {
        for (text, expected) in FLAWS {
            assert_eq!(shown(text), *expected, "{text:?}");
        }
        let many: String = (0..NODES_MAX).map(|at| format!("k{at}: 1\n")).collect();
        let large = format!("a: &a {}\nb: [{}]\n", "x".repeat(1 << 19), "*a, ".repeat(40));
        for text in [many, large, format!("a: {}", "[".repeat(100) + &"]".repeat(100))] {
            assert!(shown(&text).contains("! the file has too many values or levels"));
        }
        let mut growing = String::from("k0: &k0 {a: 1}\n");
        for at in 1..40 {
            let of = format!("*k{}", at - 1);
            growing += &format!("k{at}: &k{at} {{a: {of}, b: {of}}}\n");
        }
        assert!(shown(&growing).contains("! "), "it is refused");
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
