//! Rules for the values that differ between any two servers. Each rule has its reason beside it, and
//! nothing else is ignored here.
//!
//! Ids and addresses have no rule. They are replaced by placeholders ([`super::names`]), so a wrong
//! value stays visible.
//!
//! Law: a rule removes only correct values. A header with another member's id, a term of 0, or a
//! remaining time beyond the granted one stays visible.

use prost_reflect::{DynamicMessage, ReflectMessage, Value};

use super::names::Names;
use crate::twin::client::schema;
use crate::twin::client::schema::Method;

pub struct Asked<'a> {
    /// The method's short name.
    pub method: &'a str,
    pub cluster: u64,
    pub member: u64,
    pub names: &'a Names,
}

/// Applies the rules for single messages. [`order`] and [`stream`] handle several messages.
pub(crate) fn normalise(asked: &Asked<'_>, message: &mut DynamicMessage) {
    with_header(message, &mut |header| {
        // Each cluster and each member has an id of its own.
        clear_where(header, "cluster_id", |id| id == asked.cluster);
        clear_where(header, "member_id", |id| id == asked.member);
        // The servers do not count elections alike.
        clear_where(header, "raft_term", |term| term != 0);
    });
    // Sorts ids by their placeholders.
    let by_name = |value: &Value| asked.names.hide(&format!("{value}"));
    match asked.method {
        "Maintenance.Status" => status(asked.names, message),
        // Hash covers the layout of the files. HashKV is compared.
        "Maintenance.Hash" => clear_where(message, "hash", |hash| hash != 0),
        "Lease.LeaseTimeToLive" => {
            // Time passes while a client asks, so a time a little below the granted one counts as that.
            let (left, granted) = (signed_at(message, "TTL"), signed_at(message, "grantedTTL"));
            if left > 0 && left <= granted && granted - left <= (granted / 4).clamp(30, 3_600) {
                message.set_field_by_name("TTL", Value::I64(granted));
            }
            // etcd lists a lease's keys in the order of a Go map.
            sort_list(message, "keys", by_name);
        }
        // A follower of etcd lists leases in no order. Nor does its leader order those that end together.
        "Lease.LeaseLeases" => sort_list(message, "leases", by_name),
        // etcd lists alarms in the order of a Go map.
        "Maintenance.Alarm" => sort_list(message, "alarms", by_name),
        // etcd sorts a role's permissions by key alone, and not in a stable way.
        "Auth.RoleGet" => sort_list(message, "perm", |value| {
            let Value::Message(perm) = value else { return String::new() };
            format!("{:?} {:?}", perm.get_field_by_name("key"), schema::print(perm))
        }),
        // Members are in the order of their ids, which differ.
        method if method.starts_with("Cluster.") => sort_list(message, "members", by_name),
        _ => {}
    }
}

fn status(names: &Names, message: &mut DynamicMessage) {
    // The servers count elections differently, and lay out their files differently.
    for field in ["raftTerm", "dbSize", "dbSizeInUse"] {
        clear_where(message, field, |number| number != 0);
    }
    // Each server decides for itself what it puts into the log.
    let (index, applied) =
        (number_at(message, "raftIndex"), number_at(message, "raftAppliedIndex"));
    clear_where(message, "raftAppliedIndex", |applied| applied != 0 && applied <= index);
    clear_where(message, "raftIndex", |index| index != 0 && applied <= index);
    // A server names its own release. Each patch release of 3.7 counts as the recorded one.
    let version = texts_at(message, "version").concat();
    if version.strip_prefix("3.7.").is_some_and(|patch| patch.parse::<u16>().is_ok()) {
        message.set_field_by_name("version", Value::String("3.7.1".into()));
    }
    // Go's text format puts one or two spaces between fields. That differs between builds, so that
    // nobody relies on it. And alarms come in the order of a Go map.
    if message.has_field_by_name("errors") {
        let errors = texts_at(message, "errors").into_iter();
        let mut errors: Vec<_> = errors.map(|error| error.replace("  ", " ")).collect();
        errors.sort_by_key(|error| names.hide(error));
        let errors = errors.into_iter().map(Value::String).collect();
        message.set_field_by_name("errors", Value::List(errors));
    }
}

/// The text of a status, in a form that can be compared. After `proto:`, Go's protobuf writes a
/// space or a no-break space (U+00A0). The choice varies between builds on purpose.
///
/// For invalid JSON, the gateway returns the errors of two JSON parsers of Go. Only the field and
/// its type are compared, because each parser describes the place and the cause in its own words.
pub(crate) fn status_text(text: &str) -> String {
    let text = text.replace('\u{a0}', " ");
    let is_about_json =
        ["proto: (line ", "proto: syntax error (line ", "invalid character ", "unexpected EOF"]
            .iter()
            .any(|start| text.starts_with(start));
    if !is_about_json {
        return text;
    }
    let field = text.split_once("): invalid value for ").and_then(|(_, rest)| rest.split_once(':'));
    field.map_or("malformed JSON".to_owned(), |(field, _)| format!("invalid value for {field}"))
}

/// Binds placeholders to the values that servers choose and that later steps use.
pub fn bind(method: &str, request: &str, answer: &DynamicMessage, names: &mut Names) {
    match method {
        "Lease.LeaseGrant" => {
            // Also judges by the answer's id, because JSON has many ways to let the server choose
            // one: 0, null, or a misspelt field.
            let id = signed_at(answer, "ID");
            let is_random =
                id > i64::from(u32::MAX) && !names.resolve(request).contains(&id.to_string());
            if !request.contains("ID:") || is_random {
                names.bind_next("lease", &id.to_string());
            }
        }
        "Cluster.MemberAdd" => {
            let id = number_at(answer, "member.ID").to_string();
            names.bind_next("added", &id);
            names.alias("$added", &id);
        }
        "Auth.Authenticate" => names.bind_next("token", &texts_at(answer, "token").join("")),
        "Lock.Lock" if !request.contains("lease:") => {
            names.bind_next("key", &texts_at(answer, "key").join(""));
        }
        "Election.Campaign" if !request.contains("lease:") => {
            names.bind_next("lease", &signed_at(answer, "leader.lease").to_string());
        }
        _ => {}
    }
}

/// Normalises the lines of one call for comparison. Sorts messages by watch, because the watches of a
/// stream have no mutual order. Each watch's messages keep their order. Joins messages with the same
/// header, because a watch that catches up may get its events in any number of messages. Two bugs stay
/// visible: a revision split without `fragment`, and a `fragment` that no message follows.
pub fn order(mut lines: Vec<String>) -> Vec<String> {
    let end = lines.iter().position(|line| line.starts_with("end ")).unwrap_or(lines.len());
    // Messages of other streams have no watch_id, and keep their order.
    lines[..end].sort_by_key(|line| number_behind(line, "watch_id:").unwrap_or_default());
    let mut whole: Vec<String> = Vec::new();
    for line in lines {
        match whole.last_mut() {
            Some(last) if continues(last, &line) => {
                let events = line.split_once(EVENTS).map_or("", |(_, events)| events);
                let fragment = if line.contains(FRAGMENT) { FRAGMENT } else { "" };
                let head = last.trim_end_matches(']').replacen(FRAGMENT, "", 1);
                *last = head.replacen(EVENTS, &format!("{fragment}{EVENTS}"), 1) + "," + events;
            }
            _ => whole.push(line),
        }
    }
    whole
}

const EVENTS: &str = "events:[";
const FRAGMENT: &str = "fragment:true,";

fn continues(last: &str, next: &str) -> bool {
    let parts = |line: &str| {
        let (head, events) = line.split_once(EVENTS)?;
        Some((head.replacen(FRAGMENT, "", 1), events.to_owned()))
    };
    let (Some((head, before)), Some((next_head, after))) = (parts(last), parts(next)) else {
        return false;
    };
    let first = number_behind(&after, "mod_revision:");
    let parted = first.is_some() && revision_of_last(&before) == first;
    head == next_head && (!parted || last.contains(FRAGMENT))
}

/// The revision of the last event. In the text, an event's revision precedes that of its `prev_kv`.
fn revision_of_last(events: &str) -> Option<i64> {
    let at = events.rfind("},{").map_or(0, |at| at + 1);
    number_behind(&events[at..], "mod_revision:")
}

pub(crate) fn number_behind(text: &str, name: &str) -> Option<i64> {
    let rest = &text[text.find(name)? + name.len()..];
    let end = rest.find(|c: char| !c.is_ascii_digit() && c != '-').unwrap_or(rest.len());
    rest[..end].parse().ok()
}

/// The lines of a stream that has ended, in a form that can be compared. The messages of a snapshot
/// differ between any two servers, so only its last line is kept, which says how the stream ended.
pub fn stream(method: &Method, lines: Vec<String>) -> Vec<String> {
    if method.name != "Maintenance.Snapshot" {
        return lines;
    }
    lines.into_iter().rev().take(1).collect()
}

/// The number at a path of fields, or 0.
pub fn number_at(message: &DynamicMessage, path: &str) -> u64 {
    match value_at(message, path) {
        Some(Value::U64(number)) => number,
        Some(Value::U32(number)) => number.into(),
        Some(Value::I64(number)) => number.cast_unsigned(),
        _ => 0,
    }
}

fn signed_at(message: &DynamicMessage, path: &str) -> i64 {
    number_at(message, path).cast_signed()
}

pub(crate) fn texts_at(message: &DynamicMessage, path: &str) -> Vec<String> {
    let text = |value: &Value| match value {
        Value::String(text) => text.clone(),
        Value::Bytes(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        _ => String::new(),
    };
    match value_at(message, path) {
        Some(Value::List(list)) => list.iter().map(text).collect(),
        Some(value) => vec![text(&value)],
        None => Vec::new(),
    }
}

/// The messages of a repeated field.
pub(crate) fn messages_at(message: &DynamicMessage, path: &str) -> Vec<DynamicMessage> {
    let Some(Value::List(list)) = value_at(message, path) else { return Vec::new() };
    list.into_iter().filter_map(|value| value.as_message().cloned()).collect()
}

fn value_at(message: &DynamicMessage, path: &str) -> Option<Value> {
    match path.split_once('.') {
        None => message.get_field_by_name(path).map(|value| value.into_owned()),
        Some((field, rest)) => value_at(message.get_field_by_name(field)?.as_message()?, rest),
    }
}

/// Changes the header of an answer. In RangeStream, it is one level deeper.
fn with_header(message: &mut DynamicMessage, act: &mut dyn FnMut(&mut DynamicMessage)) {
    with_message(message, "header", act);
    with_message(message, "range_response", &mut |inner| with_message(inner, "header", act));
}

fn with_message(
    message: &mut DynamicMessage,
    field: &str,
    act: &mut dyn FnMut(&mut DynamicMessage),
) {
    if message.has_field_by_name(field)
        && let Some(Value::Message(inner)) = message.get_field_by_name_mut(field)
    {
        act(inner);
    }
}

fn clear_where(message: &mut DynamicMessage, field: &str, is_right: impl Fn(u64) -> bool) {
    if message.descriptor().get_field_by_name(field).is_some()
        && is_right(number_at(message, field))
    {
        message.clear_field_by_name(field);
    }
}

fn sort_list(message: &mut DynamicMessage, field: &str, key: impl Fn(&Value) -> String) {
    if message.has_field_by_name(field)
        && let Some(Value::List(list)) = message.get_field_by_name_mut(field)
    {
        list.sort_by_cached_key(key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(lines: &[&str]) -> Vec<String> {
        order(lines.iter().map(|line| (*line).to_owned()).collect())
    }

    #[test]
    fn an_error_about_invalid_json_is_reduced_to_its_field() {
        let of = |text| status_text(text);
        let field = "invalid value for bytes field key";
        assert_eq!(of("proto:\u{a0}(line 1:8): invalid value for bytes field key: \" : \""), field);
        assert_eq!(of("proto: (line 2:9): invalid value for bytes field key: 5"), field);
        assert_eq!(of("proto: syntax error (line 1:1): unexpected token 5"), "malformed JSON");
        assert_eq!(of("etcdserver: key is not provided"), "etcdserver: key is not provided");
    }

    #[test]
    fn the_messages_of_a_watch_that_catches_up_are_joined() {
        let one = "header{revision:9},watch_id:1,events:[{kv{key:\"a\",mod_revision:3}}]";
        let two = "header{revision:9},watch_id:1,events:[{kv{key:\"a\",mod_revision:4},prev_kv{mod_revision:3}}]";
        let whole = "header{revision:9},watch_id:1,events:[{kv{key:\"a\",mod_revision:3}},\
                     {kv{key:\"a\",mod_revision:4},prev_kv{mod_revision:3}}]";
        assert_eq!(lines(&[one, two]), [whole]);
        let more = one.replace("events", "fragment:true,events");
        assert_eq!(lines(&[&more, two]), [whole]);
        // A `fragment` that no further message follows stays visible.
        assert_eq!(lines(&[one, &more.replace(":3}", ":4}")])[0].matches("fragment").count(), 1);
    }

    #[test]
    fn messages_that_split_a_revision_without_the_fragment_flag_are_not_joined() {
        let one = "header{revision:9},events:[{kv{key:\"a\",mod_revision:3}}]";
        let two = "header{revision:9},events:[{kv{key:\"b\",mod_revision:3}}]";
        assert_eq!(lines(&[one, two]), [one, two]);
        let said = one.replace("events", "fragment:true,events");
        assert_eq!(lines(&[&said, two]).len(), 1);
    }

    #[test]
    fn the_messages_of_different_watchers_are_sorted_by_watch_id() {
        let (one, two) = ("header{revision:3},watch_id:1", "header{revision:2},watch_id:2");
        assert_eq!(lines(&[two, one, "end ok"]), [one, two, "end ok"]);
    }
}
