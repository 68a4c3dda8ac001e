//! Shows the values of a changed key: their difference as text, and both versions as JSON.
//!
//! Worked example: a put changes the replicas of a Deployment. The difference has the lines
//! `-  replicas: 3` and `+  replicas: 0`, and the lines around them.

use diffy::Line;
use holdfast_kubernetes_yaml::{Secrets, decode};
use holdfast_net::proto::mvccpb::KeyValue;
use holdfast_telemetry::monitor::key_text;

use crate::ctl::json::{Json, Object};
use crate::ctl::past::KeyChange;

/// The time of a comparison can grow with the square of the lines.
const COMPARED_LINES_MAX: usize = 10_000;

/// The lines that a change has removed and added. They have no control characters.
pub(super) fn difference(change: &KeyChange, secrets: Secrets) -> String {
    let [before, after] = [&change.before, &change.after]
        .map(|pair| pair.as_ref().map(|pair| lines(&pair.value, secrets)));
    let value = |pair: &Option<KeyValue>| pair.as_ref().map(|pair| pair.value.clone());
    let mut text = String::new();
    if change.lacks_before() {
        text += "(the previous value is compacted)\n";
    } else if value(&change.before) == value(&change.after) {
        return "(the value is the same)\n".to_owned();
    } else if before == after {
        return "(the values differ only in hidden or binary parts)\n".to_owned();
    }
    let (before, after) = (before.unwrap_or_default(), after.unwrap_or_default());
    if before.lines().count().max(after.lines().count()) > COMPARED_LINES_MAX {
        return text + "(the values have too many lines to compare; -w json has both)\n";
    }
    for (at, hunk) in diffy::create_patch(&before, &after).hunks().iter().enumerate() {
        text += if at > 0 { "...\n" } else { "" };
        text.extend(hunk.lines().iter().map(|line| match line {
            Line::Context(line) => format!(" {line}"),
            Line::Delete(line) => format!("-{line}"),
            Line::Insert(line) => format!("+{line}"),
        }));
    }
    text
}

/// A value as lines, each with its line feed.
fn lines(value: &[u8], secrets: Secrets) -> String {
    match (decode(value, secrets), str::from_utf8(value)) {
        (Some(object), _) => object.yaml,
        (None, Ok(text)) => {
            text.split('\n').map(|line| key_text::text(line.as_bytes()) + "\n").collect()
        }
        (None, Err(_)) => format!("({} bytes of binary data)\n", value.len()),
    }
}

/// A key with both versions. Keys and values are in base64, as in the JSON of `get`.
pub(super) fn json(change: &KeyChange, secrets: Secrets) -> Object {
    let version = |pair: &KeyValue| {
        let fields = Object::default()
            .add("mod_revision", pair.mod_revision)
            .add("version", pair.version)
            .opt("lease", pair.lease);
        match decode(&pair.value, secrets).is_some_and(|object| object.has_hidden_values) {
            true => fields.add("hidden", true),
            false => fields.add("value", Json::bytes(&pair.value)),
        }
    };
    Object::default()
        .add("key", Json::bytes(&change.key))
        .add("type", if change.after.is_some() { "PUT" } else { "DELETE" })
        .opt("before_is_compacted", change.lacks_before())
        .maybe("before", change.before.as_ref().map(version))
        .maybe("after", change.after.as_ref().map(version))
}
