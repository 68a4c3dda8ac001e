//! The command `snapshot list`, which prints the moments that an archive can restore.
//!
//! With `--archive-keys` it prints only those that the keys open. Without keys it reads no object.

use holdfast_archive::inventory::{Stretch, Target};
use holdfast_archive::name::Timeline;
use holdfast_datadir::archive::keys::OTHER_KEYS;
use holdfast_datadir::restore::archived::Archived;
use holdfast_settings::go_notation;
use serde_json::{Value, json};

use super::{head, is_json};
use crate::etcdutl::Failure;
use crate::etcdutl::line::Line;

struct Listed {
    timeline: Timeline,
    stretches: Vec<Stretch>,
    /// Whether the given keys do not open all objects.
    has_other_keys: bool,
    /// The timelines that were written at the same time.
    rivals: Vec<u32>,
}

/// Prints the points in time that can be restored. Fails if there are none.
pub(crate) fn list(line: &Line) -> Result<String, Failure> {
    let (is_json, from) = (is_json(line)?, line.flags.text("from"));
    let archived = Archived::open(from, line.flags.path("archive-keys"))?;
    let catalog = &archived.catalog;
    let mut all = Vec::new();
    for (timeline, inventory) in catalog.timelines().filter(|(_, one)| one.last().is_some()) {
        // Keys cannot be judged if the store refuses reads.
        inventory.bases().last().map(|newest| archived.opens(newest)).transpose()?;
        let readable = archived.readable(timeline);
        all.push(Listed {
            timeline,
            stretches: readable.stretches(),
            has_other_keys: readable.objects().count() < inventory.objects().count(),
            rivals: catalog.rivals(timeline, Target::Newest).iter().map(|one| one.0).collect(),
        });
    }
    let snapshots: usize = catalog.timelines().map(|(_, inventory)| inventory.bases().len()).sum();
    if all.iter().all(|listed| listed.stretches.is_empty()) {
        let why = match snapshots {
            0 => "there is no snapshot in the archive yet, so nothing can be restored".to_owned(),
            _ => format!("all snapshots are {OTHER_KEYS}"),
        };
        return Err(format!("{from}: {why}").into());
    }
    let cluster = format!("{:x}", archived.cluster.0);
    if is_json {
        let json = json!({
            "cluster": cluster, "snapshots": snapshots, "bytes": catalog.bytes(),
            "needsKeys": archived.lacks_keys(),
            "timelines": Value::from_iter(all.iter().map(Listed::json)),
        });
        return Ok(format!("{json}\n"));
    }
    let size = go_notation::size(catalog.bytes());
    let mut text = format!("cluster {cluster}: snapshots: {snapshots}, {size}\n");
    text.extend(all.iter().map(|listed| head(catalog, listed.timeline) + &listed.text()));
    if archived.lacks_keys() {
        text += "the archive is encrypted: --archive-keys shows what a secret key can restore\n";
    }
    Ok(text)
}

impl Listed {
    fn text(&self) -> String {
        let mut text = String::new();
        for Stretch { first, last } in &self.stretches {
            let (from, to) = (first.revision.0, last.revision.0);
            text += &format!("revisions {from} to {to}, from {} to {}\n", first.time, last.time);
        }
        if self.has_other_keys {
            text += &format!("other moments are {OTHER_KEYS}\n");
        } else if self.stretches.is_empty() {
            text += "no snapshot yet\n";
        }
        for rival in &self.rivals {
            text += &format!("another cluster has written timeline {rival} at the same time\n");
        }
        text
    }

    fn json(&self) -> Value {
        let ranges = self.stretches.iter().map(|Stretch { first, last }| {
            json!({
                "firstRevision": first.revision.0, "firstTime": first.time.to_string(),
                "lastRevision": last.revision.0, "lastTime": last.time.to_string(),
            })
        });
        json!({
            "timeline": self.timeline.0, "ranges": Value::from_iter(ranges),
            "hasOtherKeys": self.has_other_keys, "concurrentTimelines": self.rivals,
        })
    }
}
