//! Finds the readable keys whose names contain a text. The case of ASCII letters does not matter.
//!
//! Law: the work for one page of the result list is bounded. So a page can be empty although a next
//! one follows.
//!
//! Worked example: `DNS` finds `/registry/pods/kube-system/coredns-1`.

use std::ops::ControlFlow::{Break, Continue};

use holdfast_core::store::View;
use holdfast_telemetry::monitor::key_text::text;
use memchr::memmem::Finder;
use serde_json::{Value, json};

use super::folders::{Entry, PAGE_BYTES, PAGE_ENTRIES, Readable, Span};

/// The most key bytes to examine for one page of results. Each key costs [`ROW_BYTES`] extra.
const EXAMINED_BYTES_MAX: usize = 512 << 20;
const ROW_BYTES: usize = 64;

pub(super) fn page(keys: &Readable<impl View>, part: &[u8], from: &[u8]) -> Value {
    let part = part.to_ascii_lowercase();
    let (finder, mut lowered) = (Finder::new(&part), Vec::new());
    let (mut rows, mut next, mut examined, mut shown) = (Vec::new(), None, 0, 0);
    keys.scan(&Span { start: from.to_vec(), end: None }, |key, bytes| {
        key.clone_into(&mut lowered);
        lowered.make_ascii_lowercase();
        let found = bytes.filter(|_| finder.find(&lowered).is_some());
        let is_full = rows.len() == PAGE_ENTRIES || shown > PAGE_BYTES;
        if (found.is_some() && is_full) || examined > EXAMINED_BYTES_MAX {
            next = Some(text(key));
            return Break(());
        }
        examined += key.len() + ROW_BYTES;
        if let Some(bytes) = found {
            shown += key.len();
            rows.push(Entry { name: key.to_vec(), keys: 1, bytes, ..Entry::default() }.json());
        }
        Continue(())
    });
    json!({ "rows": rows, "next": next })
}
