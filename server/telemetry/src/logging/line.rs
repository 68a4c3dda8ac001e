//! Turns an event into a line, in either format of `--log-format`.
//!
//! Law: whatever the values contain, an event is exactly one line, and no control character of a
//! value reaches a terminal.
//!
//! Worked example: `warn!(error = %e, "slow")` is
//! `{"level":"warn","ts":"…","caller":"host/x.rs:1","msg":"slow","error":"…"}` and a line feed.
//! For people it is the time, `warn`, `host/x.rs:1`, `slow` and `{"error":"…"}` with tabs between
//! them.

use std::error::Error;
use std::fmt::{self, Write as _};
use std::panic::Location;
use std::time::SystemTime;

use holdfast_member::telemetry::notation::timestamp;
use holdfast_settings::log_options::Format;
use holdfast_tls::secrets::hidden;
use tracing::field::{Field, Visit};
use tracing::{Event, Level};

/// The line of an event, with its line feed.
pub(super) fn of(event: &Event<'_>, format: Format, at: SystemTime) -> Vec<u8> {
    let mut fields = Fields::default();
    event.record(&mut fields);
    let metadata = event.metadata();
    let level = match *metadata.level() {
        Level::ERROR if metadata.target() == super::FATAL => "fatal",
        Level::ERROR => "error",
        Level::WARN => "warn",
        Level::INFO => "info",
        Level::DEBUG | Level::TRACE => "debug",
    };
    let caller = caller(metadata.file().unwrap_or("unknown"), metadata.line().unwrap_or(0));
    let message = if fields.message.is_empty() { metadata.name() } else { &fields.message };
    compose(format, [level, &timestamp(at), &caller, message], &fields.json)
}

pub(crate) fn of_dropped(count: u64, format: Format, at: SystemTime) -> Vec<u8> {
    let caller = caller(file!(), line!());
    let message = "log lines were dropped: the log's output is too slow";
    compose(format, ["warn", &timestamp(at), &caller, message], &format!(",\"count\":{count}"))
}

/// Formats a log line whose fields are all strings.
#[track_caller]
pub(crate) fn of_texts(
    format: Format,
    level: &str,
    message: &str,
    fields: &[(&str, &str)],
    at: SystemTime,
) -> Vec<u8> {
    let from = Location::caller();
    let caller = caller(from.file(), from.line());
    let mut json = String::new();
    for (key, value) in fields {
        json.push(',');
        push_string(&mut json, key);
        json.push(':');
        push_string(&mut json, clipped(&hidden(value)));
    }
    compose(format, [level, &timestamp(at), &caller, &hidden(message)], &json)
}

/// Joins the parts of a line. `head` has level, time, caller and message. Each of `fields` begins
/// with a comma.
fn compose(format: Format, head: [&str; 4], fields: &str) -> Vec<u8> {
    let mut line = String::with_capacity(160 + fields.len());
    match format {
        Format::Json => {
            for (key, value) in ["level", "ts", "caller", "msg"].iter().zip(head) {
                line.push(if line.is_empty() { '{' } else { ',' });
                push_string(&mut line, key);
                line.push(':');
                push_string(&mut line, value);
            }
            line.push_str(fields);
            line.push('}');
        }
        Format::Console => {
            let [level, time, caller, message] = head;
            for column in [time, level, caller] {
                line.push_str(column);
                line.push('\t');
            }
            push_escaped(&mut line, message);
            if let Some(fields) = fields.strip_prefix(',') {
                line.push_str("\t{");
                line.push_str(fields);
                line.push('}');
            }
        }
    }
    line.push('\n');
    line.into_bytes()
}

/// The place in the source: the last two parts of the path, without `src`, and the line.
fn caller(file: &str, line: u32) -> String {
    let parts: Vec<&str> = file.split('/').filter(|part| *part != "src").collect();
    format!("{}:{line}", parts[parts.len().saturating_sub(2)..].join("/"))
}

/// Collects an event's fields as `,"key":value…`.
#[derive(Default)]
struct Fields {
    message: String,
    json: String,
}

impl Fields {
    fn key(&mut self, field: &Field) {
        self.json.push(',');
        let name = field.name();
        // The first four keys of a line must be unique (law 1 of the log).
        let taken = matches!(name, "level" | "ts" | "caller" | "msg");
        let name = if taken { format!("field.{name}") } else { name.to_owned() };
        push_string(&mut self.json, &name);
        self.json.push(':');
    }

    fn raw(&mut self, field: &Field, value: impl fmt::Display) {
        self.key(field);
        let _ = write!(self.json, "{value}");
    }
}

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.record_str(field, &format!("{value:?}"));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        // Only the start of a huge value is searched for secrets. Twice the limit covers a secret
        // that straddles the truncation point.
        let value = &hidden(&value[..value.floor_char_boundary(2 * VALUE_BYTES_MAX)]);
        if field.name() == "message" {
            return clipped(value).clone_into(&mut self.message);
        }
        self.key(field);
        push_string(&mut self.json, clipped(value));
    }

    fn record_error(&mut self, field: &Field, value: &(dyn Error + 'static)) {
        let mut text = value.to_string();
        let mut cause = value.source();
        while let Some(error) = cause.filter(|_| text.len() < VALUE_BYTES_MAX) {
            let _ = write!(text, ": {error}");
            cause = error.source();
        }
        self.record_str(field, &text);
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.raw(field, value);
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.raw(field, value);
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.raw(field, value);
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        if value.is_finite() { self.raw(field, value) } else { self.record_debug(field, &value) }
    }
}

fn push_string(json: &mut String, text: &str) {
    json.push('"');
    for c in text.chars() {
        match c {
            '"' => json.push_str("\\\""),
            '\\' => json.push_str("\\\\"),
            c => push_visible(json, c),
        }
    }
    json.push('"');
}

/// Appends a text without quotes around it.
fn push_escaped(line: &mut String, text: &str) {
    text.chars().for_each(|c| push_visible(line, c));
}

fn push_visible(line: &mut String, c: char) {
    match c {
        '\n' => line.push_str("\\n"),
        '\r' => line.push_str("\\r"),
        '\t' => line.push_str("\\t"),
        c if c < ' ' || c == '\u{7f}' => {
            let _ = write!(line, "\\u{:04x}", c as u32);
        }
        c => line.push(c),
    }
}

fn clipped(text: &str) -> &str {
    &text[..text.floor_char_boundary(VALUE_BYTES_MAX)]
}

/// Maximum number of bytes in a value. Longer values are truncated, so that a client's huge input
/// cannot bloat a line.
const VALUE_BYTES_MAX: usize = 8 << 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_caller_field_has_only_the_last_two_parts_of_the_path() {
        assert_eq!(caller("server/member/src/driver_loop.rs", 42), "member/driver_loop.rs:42");
        assert_eq!(caller("server/settings/src/config/url.rs", 1), "config/url.rs:1");
        assert_eq!(
            caller("/opt/registry/src/index/h2-0.4.1/src/frame.rs", 9),
            "h2-0.4.1/frame.rs:9"
        );
        assert_eq!(caller("main.rs", 3), "main.rs:3");
    }

    #[test]
    fn strings_are_escaped() {
        let text = "a\"b\\c\nd\u{1}é\u{2028}\u{7f}";
        let mut json = String::new();
        push_string(&mut json, text);
        assert_eq!(serde_json::from_str::<String>(&json).expect("is JSON"), text);
        assert!(!json.contains('\n'));
    }
}
