//! Lists the part of an archive that a member needs to continue it.
//!
//! Law: the number of requests does not depend on the log objects before the wanted entry, of which
//! there may be hundreds of thousands.
//!
//! Worked example: an archive has one timeline. One request shows that there is no other. Four more
//! list its owners, its snapshots, its completion records, and the log after the newest snapshot.

use holdfast_archive::name::{BASES, COMPLETE, Content, OWNERS, Timeline};
use holdfast_core::id::Index;
use holdfast_core::store::Cause;

use super::{Contents, Folder};

impl Folder {
    /// Lists what [`holdfast_archive::catalog::Listing::surveyed`] selects.
    pub(crate) async fn survey(&self, scope: Option<(Timeline, Index)>) -> Result<Contents, Cause> {
        let timelines = match scope {
            Some((timeline, _)) => vec![timeline],
            None => [Timeline::FIRST].into_iter().chain(self.later_timelines().await?).collect(),
        };
        let mut all = Contents::default();
        for timeline in timelines {
            let mut contents = Contents::default();
            for folder in [OWNERS, BASES, COMPLETE] {
                let folder = self.at(&format!("{}{folder}", timeline.folder()));
                self.collect(self.place.store.list(Some(&folder)), &mut contents).await?;
            }
            let bases = contents.found.iter().filter_map(|found| match found.object.name.content {
                Content::Base(end) => Some(end.at.index),
                _ => None,
            });
            let after = scope.map_or(bases.max().unwrap_or_default(), |(_, after)| after);
            contents.found.extend(self.list(Some((timeline, after))).await?.found);
            all.found.extend(contents.found);
            all.owners.extend(contents.owners);
            all.begun.extend(contents.begun);
        }
        Ok(all)
    }

    /// The timelines that have a folder of their own.
    async fn later_timelines(&self) -> Result<Vec<Timeline>, Cause> {
        let store = &self.place.store;
        let timeline = |folder: &str| {
            let timeline = Timeline(folder.parse().ok()?);
            (timeline.folder() == format!("{folder}/")).then_some(timeline)
        };
        // Some stores list keys in no order, so only a listing of folders finds all timelines
        // without listing all objects. A store may scan all keys for this listing, which delays the
        // next write. So folders are listed only when a member takes the archive over or has lost
        // its position in it, and once per `Pace::clean`. Writes and all other listings name their
        // timeline, and need no listing of folders.
        let listed = store.list_with_delimiter(Some(&self.path)).await;
        let folders = listed.map_err(|error| self.place.failed(&error))?.common_prefixes;
        Ok(folders.iter().filter_map(|path| timeline(path.filename()?)).collect())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use holdfast_archive::catalog::Listing;
    use holdfast_archive::name::{Moment, Name, Owner};
    use holdfast_core::id::{ClusterId, Position};
    use holdfast_jepsen::harness::mock_s3;
    use object_store::ObjectStoreExt;
    use object_store::memory::InMemory;

    use super::*;
    use crate::archive::bucket::{Bucket, STALL, Settings};
    use crate::archive::location::ArchiveLocation;

    fn names(listing: Listing) -> Vec<String> {
        let objects = listing.objects.iter().map(|object| object.name.to_string());
        let mut names: Vec<_> =
            objects.chain(listing.owners.iter().map(Owner::to_string)).collect();
        names.sort();
        names
    }

    #[tokio::test]
    async fn all_timelines_are_found_in_a_bucket_that_lists_in_no_order() {
        let address = mock_s3::serve(|head, stream| {
            let date = "<Size>0</Size><LastModified>2026-01-01T00:00:00Z</LastModified>";
            let rows =
                ["member/", "3/", "2/", "3/"].map(|folder| match head.contains("delimiter=") {
                    true => format!("<CommonPrefixes><Prefix>a/{folder}</Prefix></CommonPrefixes>"),
                    false => format!("<Contents><Key>a/{folder}x</Key>{date}</Contents>"),
                });
            let body = format!("<ListBucketResult>{}</ListBucketResult>", rows.concat());
            mock_s3::answer(head, stream, 200, &body)
        });
        let variables = mock_s3::variables(&format!("http://{address}"), &[]);
        let bucket = Bucket::open("bucket", &Settings::new(variables.into_iter()), STALL);
        let store = Arc::new(bucket.expect("they are valid"));
        let place = ArchiveLocation { store, folder: "".into(), url: "s3://bucket".into() };
        let found = place.folder_at("a".into()).later_timelines().await;
        assert_eq!(found, Ok(vec![Timeline(2), Timeline(3)]));
    }

    #[tokio::test]
    async fn a_survey_returns_a_subset_of_the_full_listing() {
        for url in ["s3://bucket", "/directory"] {
            let store = Arc::new(InMemory::new());
            let folder = ArchiveLocation { store, folder: "a".into(), url: url.into() };
            let folder = folder.of(ClusterId(7));
            let end = |index| Moment { at: Position::new(index, 1), ..Moment::default() };
            for timeline in [1, 2, 3, 10, 20, 21].map(Timeline) {
                let logs = (1..9).map(|last| Content::Log { first: Index(last), end: end(last) });
                let others =
                    [Content::Base(end(1)), Content::Base(end(5)), Content::Complete(end(8))];
                for content in logs.chain(others) {
                    let name = Name { timeline, content };
                    folder.put(&name, Bytes::new(), false).await.expect("is written");
                }
                folder.sign(&[Owner { timeline, birth: 1 }]).await.expect("is written");
            }
            for other in ["02/notes", "2", "2.txt", "2x/notes", "notes"] {
                let path = folder.at(other);
                folder.place.store.put(&path, Bytes::new().into()).await.expect("is written");
            }
            let all = folder.list(None).await.expect("is listed").listing();
            for (scope, count) in [(None, 6 * 7), (Some((Timeline(2), Index(2))), 10)] {
                let surveyed = names(folder.survey(scope).await.expect("is listed").listing());
                assert_eq!(
                    (surveyed.len(), &surveyed),
                    (count, &names(all.clone().surveyed(scope)))
                );
            }
        }
    }
}
