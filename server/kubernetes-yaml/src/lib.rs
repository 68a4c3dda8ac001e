//! Shows a value that the Kubernetes API server has stored as YAML, as `kubectl get -o yaml` does.
//!
//! A value in protobuf or JSON becomes a tree, loses its secrets, and is written as YAML. This
//! crate does not convert between API versions, fill in defaults, or decrypt.
//!
//! Laws: 1. no input causes a panic; 2. `limits.rs` bounds time, memory and output; 3. the output
//! is valid YAML, and its only control character is the line feed.
//!
//! Worked example: the value of `/registry/secrets/shop/db` becomes a document with the lines
//! `kind: Secret` and `password: <hidden>`.

mod json;
mod limits;
mod protobuf;
mod schema;
mod secret;
mod wire;
mod yaml;

use serde_json::{Map, Value};

use limits::{Budget, Flaw, INPUT_BYTES_MAX};

/// Whether the values of Secrets appear in the output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Secrets {
    /// `<hidden>` replaces each value, and everything that could hold a copy of one.
    Hidden,
    /// The values appear in base64, as kubectl shows them.
    Shown,
}

#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Object {
    /// The API group and version, such as `apps/v1`. It is empty if damage has made it unreadable.
    pub api_version: String,
    /// The kind, such as `Deployment`. It is empty if damage has made it unreadable.
    pub kind: String,
    /// One YAML document of at most 4 MiB, which ends with a line feed. It starts with a comment if
    /// the object is damaged or too large to show completely.
    pub yaml: String,
    /// Whether something was left out because of [`Secrets::Hidden`].
    pub has_hidden_values: bool,
}

/// Decodes a stored value. Returns `None` if it is not a Kubernetes object, or is encrypted.
///
/// With [`Secrets::Hidden`], a value that looks like a damaged Secret is an object without content.
/// So a caller may show the bytes of a value for which the result is `None`.
pub fn decode(value: &[u8], secrets: Secrets) -> Option<Object> {
    let mut budget = Budget::new();
    if value.len() > INPUT_BYTES_MAX {
        budget.note(Flaw::TooLarge);
    }
    let value = &value[..value.len().min(INPUT_BYTES_MAX)];
    let hides = secrets == Secrets::Hidden;
    let mut fields = match read(value, &mut budget) {
        Some(fields) => fields,
        None if hides && secret::is_suspect(value) => {
            budget.note(Flaw::Damaged);
            Map::new()
        }
        None => return None,
    };
    let has_hidden_values = hides && secret::hide(&mut fields, budget.flaw().is_none());
    let (api_version, kind) = schema::type_of(&fields).unwrap_or_default();
    Some(Object {
        api_version: api_version.to_owned(),
        kind: kind.to_owned(),
        yaml: yaml::document(&fields, budget.flaw()),
        has_hidden_values,
    })
}

/// The fields of an object's metadata that decide whether Kubernetes keeps the object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ownership {
    pub uid: String,
    /// The uids of its owners. The garbage collector deletes an object whose owners are all missing.
    pub owners: Vec<String>,
    pub has_namespace: bool,
    /// Whether it has a `deletionTimestamp`.
    pub is_being_deleted: bool,
}

/// Reads the metadata of a stored value. Returns `None` if it is not a Kubernetes object, or is encrypted.
pub fn ownership(value: &[u8]) -> Option<Ownership> {
    let fields = read(&value[..value.len().min(INPUT_BYTES_MAX)], &mut Budget::new())?;
    let metadata = fields.get("metadata")?;
    let uid = |of: &Value| of["uid"].as_str().unwrap_or_default().to_owned();
    Some(Ownership {
        uid: uid(metadata),
        owners: metadata["ownerReferences"].as_array().into_iter().flatten().map(uid).collect(),
        has_namespace: metadata["namespace"].as_str().is_some_and(|name| !name.is_empty()),
        is_being_deleted: metadata["deletionTimestamp"].is_string(),
    })
}

fn read(value: &[u8], budget: &mut Budget) -> Option<Map<String, Value>> {
    if let Some(envelope) = value.strip_prefix(b"k8s\0") {
        return Some(protobuf::object(envelope, budget));
    }
    if !value.trim_ascii_start().starts_with(b"{") {
        return None;
    }
    let Value::Object(fields) = json::parse(value, budget)? else { return None };
    let (_, kind) = schema::type_of(&fields)?;
    (kind == "Secret" || fields.get("metadata")?.is_object()).then_some(fields)
}
