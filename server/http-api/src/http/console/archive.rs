//! The times that the archive can restore, as `util snapshot list` finds them.

use std::cmp::Reverse;
use std::time::Duration;

use holdfast_archive::catalog::Catalog;
use holdfast_archive::inventory::Stretch;
use holdfast_core::store::Cause;
use holdfast_member::archive::wall_clock;
use holdfast_tls::secrets::hidden;
use serde_json::{Value, json};

use super::background::Background;

/// Requests to a bucket cost money, so a listing is kept at least this long.
const AGE_MIN: Duration = Duration::from_secs(30);
const STRETCHES_MAX: usize = 100;

pub struct ArchiveTimes(Background);

impl ArchiveTimes {
    /// `list` may block.
    pub fn new(list: impl Fn() -> Result<Catalog, Cause> + Send + Sync + 'static) -> ArchiveTimes {
        ArchiveTimes(Background::new(AGE_MIN, move || {
            list()
                .map_or_else(|why| json!({ "error": hidden(&why.text) }), |catalog| times(&catalog))
        }))
    }

    /// Returns the listing, or null until the first listing has finished.
    pub(super) async fn get(&self) -> Value {
        json!({ "listing": self.0.get().await })
    }
}

fn times(catalog: &Catalog) -> Value {
    let stretches = catalog.timelines().flat_map(|(timeline, inventory)| {
        inventory.stretches().into_iter().map(move |stretch| (timeline, stretch))
    });
    let mut stretches: Vec<_> = stretches.collect();
    stretches.sort_by_key(|(_, stretch)| Reverse(stretch.last.time));
    let rows = stretches.iter().take(STRETCHES_MAX).map(|(timeline, Stretch { first, last })| {
        json!({
            "timeline": timeline.0,
            "times": [first.time.0, last.time.0], "revisions": [first.revision.0, last.revision.0],
        })
    });
    json!({ "time": wall_clock().0, "bytes": catalog.bytes(), "rows": Value::from_iter(rows) })
}
