//! Reads the versions and values of a key, with serializable ranges of the viewer.
//!
//! Law: the values of a Kubernetes Secret do not leave the member unless the viewer asks for them.
//!
//! Worked example: a key was put at r5, r9 and r12. The ranges at the newest revision, at r11 and at
//! r8 find these versions. The last one has the version number 1, so the list ends.

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use holdfast_core::api::key_range::KeyRange;
use holdfast_core::api::kv::KeyValue;
use holdfast_core::api::query::{AnswerBody, Query, RangeAnswer};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::Range;
use holdfast_core::id::LeaseId;
use holdfast_core::store::View;
use holdfast_kubernetes_yaml::Secrets;
use holdfast_telemetry::monitor::leases;
use serde_json::{Value, json};
use tonic::Status;

use super::viewer::Viewer;

const PAGE_VERSIONS: usize = 10;

const COMPACTED: &str = "this version was replaced or deleted, and a compaction has removed it";

/// The key at a revision. 0 is the newest. A compaction keeps the version that was the newest then,
/// although its revision cannot be read any more.
pub(super) async fn read(
    viewer: &Viewer,
    key: Bytes,
    revision: i64,
) -> Result<RangeAnswer, Status> {
    let compacted = viewer.state().mark().compacted.0;
    if revision == 0 || revision >= compacted {
        return read_at(viewer, key, revision).await;
    }
    let answer = read_at(viewer, key, compacted).await?;
    let is_same = pair(&answer).is_some_and(|kv| kv.mod_revision.0 <= revision);
    if is_same { Ok(answer) } else { Err(Status::out_of_range(COMPACTED)) }
}

async fn read_at(viewer: &Viewer, key: Bytes, revision: i64) -> Result<RangeAnswer, Status> {
    if key.is_empty() {
        return Err(Status::invalid_argument("the key is empty"));
    }
    let range = Range { revision, serializable: true, ..Range::of(KeyRange::single(key)) };
    match viewer.query(Query::Range(range)).await? {
        AnswerBody::Range(answer) => Ok(answer),
        _ => Err(Status::internal("the answer is no range")),
    }
}

fn pair(answer: &RangeAnswer) -> Option<KeyValue<'_>> {
    KeyValue::decode(answer.kvs.iter().next()?)
}

/// The versions from a revision back to the creation of the key, or to the last compaction. A
/// `count` of 0 means a whole page.
pub(super) async fn versions(
    viewer: &Viewer,
    key: Bytes,
    from: i64,
    count: i64,
) -> Result<Value, Status> {
    let (mut rows, mut next) = (Vec::new(), Some(from));
    let count = if count == 0 { PAGE_VERSIONS } else { PAGE_VERSIONS.min(count as usize) };
    while let Some(revision) = next.take_if(|_| rows.len() < count) {
        let answer = match read(viewer, key.clone(), revision).await {
            Err(status) if [COMPACTED, Rejection::Compacted.text()].contains(&status.message()) => {
                return Ok(json!({ "rows": rows, "next": null, "is_compacted": true }));
            }
            answer => answer?,
        };
        let Some(kv) = pair(&answer) else { break };
        next = (kv.version > 1).then(|| kv.mod_revision.0 - 1);
        // The oldest version's own revision may be compacted. Its value can then still be read at
        // the compacted revision.
        let read_at = kv.mod_revision.max(viewer.state().mark().compacted);
        rows.push(json!({
            "revision": kv.mod_revision.0, "version": kv.version, "bytes": kv.value.len(),
            "read_at": if revision == 0 { read_at.0 } else { revision },
        }));
    }
    Ok(json!({ "rows": rows, "next": next, "is_compacted": false }))
}

/// A value in the form that the web page shows. Null if the key does not exist.
pub(super) fn shown(answer: &RangeAnswer, reveals: bool) -> Value {
    let Some(kv) = pair(answer) else { return Value::Null };
    let object = holdfast_kubernetes_yaml::decode(
        kv.value,
        if reveals { Secrets::Shown } else { Secrets::Hidden },
    );
    let is_text = |text: &&str| {
        !text.contains(|letter: char| letter.is_control() && !"\t\n\r".contains(letter))
    };
    let (format, content, is_hidden) =
        match (&object, str::from_utf8(kv.value).ok().filter(is_text)) {
            (Some(object), _) => ("kubernetes", object.yaml.clone(), object.has_hidden_values),
            // Hides a Secret even if this release cannot decode it.
            (None, _) if !reveals && kv.key.starts_with(b"/registry/secrets/") => {
                ("bytes", String::new(), true)
            }
            (None, Some(text)) => ("text", text.to_owned(), false),
            (None, None) => ("bytes", BASE64_STANDARD.encode(kv.value), false),
        };
    json!({
        "format": format, "content": content, "is_hidden": is_hidden, "bytes": kv.value.len(),
        "revision": kv.mod_revision.0, "created": kv.create_revision.0, "version": kv.version,
        "lease": (kv.lease != LeaseId::NONE).then(|| leases::id_text(kv.lease)),
    })
}

/// The stored bytes of a value, in base64. Null if the key does not exist, or has hidden values.
pub(super) fn bytes(answer: &RangeAnswer, reveals: bool) -> Value {
    let kv = pair(answer).filter(|_| reveals || shown(answer, false)["is_hidden"] == false);
    kv.map(|kv| BASE64_STANDARD.encode(kv.value)).into()
}
