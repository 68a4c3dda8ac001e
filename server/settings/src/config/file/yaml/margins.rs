//! Adds the spaces that YAML 1.2 demands, and that etcd's parser does not.
//!
//! For etcd, a quoted text or a value in brackets may continue at any indentation. A comment may follow a
//! quote or a bracket without a space.
//!
//! Law: only spaces without a meaning are added, so each value keeps its text and its line.
//!
//! Worked example: `a: [\nx]# y` becomes `a: [\n    x] # y`.

/// A bound on the added indentation, and so on the size of the result. etcd's keys need less than 10.
const MARGIN_MAX: usize = 64;

/// The text with the spaces that YAML 1.2 demands. `None` if a quote or a bracket is never closed.
pub(super) fn added(text: &str) -> Option<String> {
    let (mut out, mut scan) = (String::new(), Scan::default());
    for line in text.split_inclusive('\n') {
        let indent = line.len() - line.trim_start_matches(' ').len();
        let goes_on_as_text = scan.text_from.is_some_and(|from| indent >= from);
        if line.trim().is_empty() || goes_on_as_text {
            out += line;
            continue;
        }
        if scan.is_open() {
            out += &" ".repeat(scan.margin);
        } else {
            scan = Scan::default();
        }
        match scan.line(line) {
            Some(comment) => out += &[&line[..comment], " ", &line[comment..]].concat(),
            None => out += line,
        }
        // The continuation lines of a plain or block scalar may have any character, such as a quote.
        let is_text = scan.is_plain && !scan.is_open();
        scan.text_from = is_text.then_some(indent + usize::from(scan.has_indicator));
    }
    (!scan.is_open()).then_some(out)
}

/// What is known about the value that is being read.
#[derive(Default)]
struct Scan {
    quote: Option<u8>,
    /// The number of open brackets.
    depth: usize,
    /// The indentation for the continuation lines of the outermost quote or bracket.
    margin: usize,
    /// Whether a plain (unquoted) scalar has begun.
    is_plain: bool,
    /// Whether a key or a dash stands before the value.
    has_indicator: bool,
    /// The minimum indentation of the lines that continue an unquoted scalar.
    text_from: Option<usize>,
}

impl Scan {
    fn is_open(&self) -> bool {
        self.quote.is_some() || self.depth > 0
    }

    /// Scans a line. Returns the offset of a comment that has no space before it.
    fn line(&mut self, line: &str) -> Option<usize> {
        let (bytes, mut at) = (line.as_bytes(), 0);
        let is_blank = |at: usize| bytes.get(at).is_none_or(u8::is_ascii_whitespace);
        while let Some(&byte) = bytes.get(at) {
            let (is_flow, is_last) = (self.depth > 0, is_blank(at + 1));
            if !self.is_open() {
                self.margin = MARGIN_MAX.min(at + 1);
            }
            match (self.quote, byte) {
                (Some(b'"'), b'\\') => at += 1,
                // An escaped apostrophe (`''`) is treated as closing the quote and opening it again.
                (Some(quote), _) => self.quote = Some(quote).filter(|quote| *quote != byte),
                // `%YAML` and `---` begin no value, so the next lines do not continue one.
                (None, b'%') if at == 0 && !is_flow => return None,
                (None, b'-') if at == 0 && line.starts_with("---") && is_blank(3) => at += 2,
                (None, b'#') if at == 0 || is_blank(at - 1) => return None,
                (None, b'#') if !self.is_plain => return Some(at),
                (None, b'"' | b'\'') if !self.is_plain => self.quote = Some(byte),
                (None, b'[' | b'{') if is_flow || !self.is_plain => self.nest(self.depth + 1),
                (None, b']' | b'}') if is_flow => self.nest(self.depth - 1),
                (None, b',') if is_flow => self.is_plain = false,
                (None, b':') if is_last || is_flow && !self.is_plain => self.begin_value(),
                (None, b'-') if is_last && !self.is_plain => self.begin_value(),
                // An anchor or a tag stands before its value.
                (None, b'&' | b'!') if !self.is_plain => {
                    let goes_on = |at: &usize| !is_blank(*at) && !b",]}".contains(&bytes[*at]);
                    at += (at + 1..).take_while(goes_on).count();
                }
                (None, _) => self.is_plain |= !is_blank(at),
            }
            at += 1;
        }
        None
    }

    fn nest(&mut self, depth: usize) {
        (self.depth, self.is_plain) = (depth, false);
    }

    fn begin_value(&mut self) {
        (self.is_plain, self.has_indicator) = (false, true);
    }
}
