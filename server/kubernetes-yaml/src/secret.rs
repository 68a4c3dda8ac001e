//! Removes the values of Secrets from a decoded object.
//!
//! Laws: 1. a Secret shows only fields that are known to be harmless; 2. the values of all its
//! annotations are hidden, because kubectl and other tools keep copies of the object there; 3. a
//! damaged Secret shows nothing but its type, because its data may lie in any field.

use serde::de::IgnoredAny;
use serde_json::{Map, Value};

use crate::schema;

const HIDDEN: &str = "<hidden>";

/// Returns whether something was hidden.
pub(crate) fn hide(object: &mut Map<String, Value>, is_intact: bool) -> bool {
    match schema::type_of(object) {
        Some((api_version, kind)) if !may_be_secret(api_version, kind) => {
            return hide_embedded(object);
        }
        Some(_) if is_intact => return hide_secret(object),
        Some(_) => object.retain(|name, _| name == "apiVersion" || name == "kind"),
        None => object.clear(),
    }
    object.insert("data".into(), HIDDEN.into());
    true
}

/// An unknown kind of the core group may be a list of Secrets, or a Secret with a damaged kind.
fn may_be_secret(api_version: &str, kind: &str) -> bool {
    kind == "Secret" || (api_version == "v1" && schema::message(&format!("v1.{kind}")).is_none())
}

/// Whether a value that cannot be decoded looks like the remains of a Secret.
pub(crate) fn is_suspect(value: &[u8]) -> bool {
    const KIND: &[u8] = b"\x12\x06Secret";
    if value.windows(KIND.len()).take(16).any(|window| window == KIND) {
        return true;
    }
    let text = String::from_utf8_lossy(value);
    let has = |key: &str, start: &str| {
        let mut values =
            text.split(key).skip(1).filter_map(|rest| rest.trim_start().strip_prefix(':'));
        values.any(|value| value.trim_start().starts_with(start))
    };
    let is_invalid = || serde_json::from_str::<IgnoredAny>(&text).is_err();
    let (is_secret, is_core) = (has("\"kind\"", "\"Secret\""), has("\"apiVersion\"", "\"v1\""));
    if has("\"data\"", "") || has("\"stringData\"", "") {
        // With sorted keys, `data` precedes `kind`, so a truncated value may lack `kind`.
        is_secret || (is_core && (has("\"metadata\"", "{") || is_invalid()))
    } else {
        is_secret && is_core
    }
}

fn hide_secret(secret: &mut Map<String, Value>) -> bool {
    any(secret, |(name, value)| match (name.as_str(), value) {
        ("apiVersion" | "kind" | "type" | "immutable", value) => hide_misplaced(value),
        ("data" | "stringData", value) => hide_entries(value),
        ("metadata", value) => hide_unknown(value, "meta.k8s.io/v1.ObjectMeta"),
        (_, value) => hide_value(value),
    })
}

/// Hides the annotations, and all fields that the schema does not list for `message`.
fn hide_unknown(value: &mut Value, message: &str) -> bool {
    let Some(known) = schema::message(message) else { return hide_misplaced(value) };
    match value {
        Value::Array(items) => any(items, |item| hide_unknown(item, message)),
        Value::Object(fields) => {
            any(fields, |(name, value)| match known.iter().find(|field| field.name == name) {
                Some(_) if name == "annotations" => hide_entries(value),
                Some(field) => hide_unknown(value, field.type_name),
                None => hide_value(value),
            })
        }
        _ => hide_value(value),
    }
}

/// Hides text that cannot be a name or label. A damaged field number can turn an annotation into a
/// finalizer, and the message stays valid.
fn hide_misplaced(value: &mut Value) -> bool {
    match value {
        Value::String(text) if text.contains(|c: char| c.is_control() || c == '"') => {
            hide_value(value)
        }
        Value::Array(items) => any(items, hide_misplaced),
        Value::Object(entries) => any(entries.values_mut(), hide_misplaced),
        _ => false,
    }
}

/// Hides Secrets within another object, such as a custom resource that holds manifests.
fn hide_embedded(object: &mut Map<String, Value>) -> bool {
    fn within(value: &mut Value) -> bool {
        match value {
            Value::Object(object) => hide_embedded(object),
            Value::Array(items) => any(items, within),
            _ => false,
        }
    }
    // A reference to a Secret has the same kind, but no data.
    let has_data = object.contains_key("data") || object.contains_key("stringData");
    if has_data && object.get("kind").is_some_and(|kind| kind == "Secret") {
        return hide_secret(object);
    }
    let found = any(object.values_mut(), within);
    let annotations = object.get_mut("metadata").and_then(|of| of.get_mut("annotations"));
    if found && let Some(annotations) = annotations {
        hide_entries(annotations);
    }
    found
}

/// Hides the values of a map. Malformed keys are hidden, too: a key with a damaged length may
/// contain its value.
fn hide_entries(value: &mut Value) -> bool {
    match value {
        Value::Object(entries) if entries.keys().all(|key| schema::is_name(key)) => {
            any(entries.values_mut(), hide_value)
        }
        _ => hide_value(value),
    }
}

fn hide_value(value: &mut Value) -> bool {
    *value = HIDDEN.into();
    true
}

/// Unlike [`Iterator::any`], this visits all items.
fn any<T>(items: impl IntoIterator<Item = T>, hide: impl FnMut(T) -> bool) -> bool {
    items.into_iter().map(hide).fold(false, |found, hidden| found | hidden)
}
