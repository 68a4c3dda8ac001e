//! Which keys, revisions, times and users a command line means.
//!
//! Worked example: `--prefix /app/ --revisions 5-9,12 --by alice` selects what alice has changed below
//! `/app/` in six revisions.

use std::fmt::{self, Display, Formatter};
use std::ops::RangeInclusive;

use bytes::Bytes;
use holdfast_archive::time::Time;
use holdfast_client::exit::Exit;
use holdfast_core::api::key_range::{KeyRange, RangeEnd};
use holdfast_kubernetes_yaml::ownership;
use holdfast_member::archive::wall_clock;
use holdfast_member::restore::replay::Origin;
use holdfast_net::proto::mvccpb::KeyValue;
use holdfast_settings::go_notation::{parse_duration, quote, quote_bytes};

use crate::ctl::commands::kv::under;
use crate::ctl::flags::Flags;

/// The last revision of a range without an end.
pub(super) const OPEN: i64 = i64::MAX;

#[derive(Clone)]
pub(super) struct Selection {
    /// The key and the end of the range, as the API takes them.
    pub span: (Bytes, Bytes),
    pub range: KeyRange,
    namespace: Option<Vec<u8>>,
    pub revisions: Revisions,
    pub times: RangeInclusive<Time>,
    user: Option<Vec<u8>>,
    pub only_deletes: bool,
    /// Whether the previous values are needed.
    pub has_values: bool,
}

impl Selection {
    /// Reads the flags that both commands have. `keys` are the operands that name keys.
    pub(super) fn of(
        flags: &Flags,
        keys: &[Vec<u8>],
        revisions: Revisions,
    ) -> Result<Selection, Exit> {
        let span = match (keys, flags.switch("prefix")) {
            ([], false) => under(b""),
            ([prefix], true) => under(prefix),
            ([key], false) if !key.is_empty() => (key.clone().into(), Bytes::new()),
            _ => return Err(Exit::bad_args("name one key, or one prefix after --prefix")),
        };
        // An empty value is mostly an unset variable. Ignoring it would select too much.
        let word = |name| match flags.bytes(name) {
            [] if flags.changed(name) => Err(Exit::bad_args(format!("--{name} is empty"))),
            [] => Ok(None),
            word => Ok(Some(word.to_vec())),
        };
        Ok(Selection {
            range: KeyRange::from_wire(span.0.clone(), span.1.clone()),
            span,
            namespace: word("namespace")?,
            revisions,
            times: Time(0)..=Time(u64::MAX),
            user: word("by")?,
            only_deletes: false,
            has_values: true,
        })
    }

    /// The selected keys in words. So a word that was taken for a key by mistake is noticed.
    pub(super) fn describe(&self) -> String {
        let key = quote_bytes(&self.span.0);
        let keys = match self.range.end {
            RangeEnd::Single => format!("the key {key} (without --prefix)"),
            _ if self.span == under(b"") => "any key".to_owned(),
            _ => format!("the keys that start with {key}"),
        };
        let part = |words, name: &Option<Vec<u8>>| {
            name.as_ref().map_or(String::new(), |name| format!(" {words} {}", quote_bytes(name)))
        };
        keys + &part("in the namespace", &self.namespace) + &part("by the user", &self.user)
    }

    /// Whether a key is selected. Kubernetes stores an object under `…/NAMESPACE/NAME`, and a namespace
    /// under `…/namespaces/NAME`.
    pub(super) fn has_key(&self, key: &[u8]) -> bool {
        let is_in = |namespace: &Vec<u8>| {
            let mut parts = key.rsplit(|byte| *byte == b'/');
            match (parts.next(), parts.next()) {
                (name, Some(b"namespaces")) => name == Some(&namespace[..]),
                (_, folder) => folder == Some(&namespace[..]),
            }
        };
        self.range.contains(key) && self.namespace.as_ref().is_none_or(is_in)
    }

    /// Whether [`Selection::has_key`] has taken the kind of an object for the selected namespace.
    pub(super) fn is_mistaken(&self, pair: &KeyValue) -> bool {
        self.namespace.is_some()
            && pair.key.rsplit(|byte| *byte == b'/').nth(1) != Some(b"namespaces")
            && ownership(&pair.value).is_some_and(|object| !object.has_namespace)
    }

    pub(super) fn has_change(&self, revision: i64, origin: Option<&Origin>) -> bool {
        let fits = |origin: &Origin| {
            self.times.contains(&origin.time)
                && self.user.as_ref().is_none_or(|user| *user == origin.user)
        };
        self.revisions.overlaps(revision, revision) && origin.is_none_or(fits)
    }
}

/// Reads a flag with a time, or with a duration before now.
pub(super) fn time(flags: &Flags, name: &str) -> Result<Option<Time>, Exit> {
    let text = flags.text(name).trim();
    let age = match text.strip_suffix('d') {
        Some(days) => parse_duration(&format!("{days}h")).map(|age| age.saturating_mul(24)),
        None => parse_duration(text),
    };
    let age =
        age.ok().filter(|_| !text.starts_with('-')).and_then(|age| age.as_millis().try_into().ok());
    match age.map(|age| Time(wall_clock().0.saturating_sub(age))).or_else(|| Time::of_text(text)) {
        None if flags.changed(name) => Err(Exit::bad_args(format!(
            "--{name} {} is no time: use an age such as 2h or 7d, or a time with its zone such as 2026-12-24T08:00Z",
            quote(text)
        ))),
        time => Ok(time),
    }
}

/// A set of revisions, as sorted ranges with gaps between them. Each range has its first and last revision.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Revisions(Vec<(i64, i64)>);

impl Revisions {
    pub(super) fn all() -> Revisions {
        Revisions(vec![(1, OPEN)])
    }

    pub(super) fn of(ranges: impl IntoIterator<Item = (i64, i64)>) -> Revisions {
        let mut ranges = Vec::from_iter(ranges);
        ranges.sort_unstable();
        ranges.dedup_by(|next, kept| {
            let is_joined = next.0 <= kept.1.saturating_add(1);
            if is_joined {
                kept.1 = kept.1.max(next.1);
            }
            is_joined
        });
        Revisions(ranges)
    }

    pub(super) fn parse(text: &str) -> Result<Revisions, Exit> {
        let number = |text: &str| text.trim().parse::<i64>().ok().filter(|number| *number > 0);
        let range = |part: &str| {
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            let last = if last.is_empty() { OPEN } else { number(last)? };
            number(first).filter(|first| *first <= last).map(|first| (first, last))
        };
        let ranges: Option<Vec<_>> = text.split(',').map(range).collect();
        ranges.map(Revisions::of).ok_or_else(|| {
            Exit::bad_args(format!(
                "{} names no revisions: write 12, 12-20 or 12,15-20",
                quote(text)
            ))
        })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn first(&self) -> i64 {
        self.0.first().map_or(OPEN, |range| range.0)
    }

    pub(super) fn last(&self) -> i64 {
        self.0.last().map_or(0, |range| range.1)
    }

    pub(super) fn overlaps(&self, first: i64, last: i64) -> bool {
        let next = self.0.get(self.0.partition_point(|range| range.1 < first));
        next.is_some_and(|range| range.0 <= last)
    }
}

impl Display for Revisions {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        let ranges = self.0.iter().map(|range| match *range {
            (first, OPEN) => format!("{first}-"),
            (first, last) if first == last => first.to_string(),
            (first, last) => format!("{first}-{last}"),
        });
        out.pad(&Vec::from_iter(ranges).join(","))
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::support::rng::Rng;

    use super::*;

    #[test]
    fn revisions_are_sorted_and_joined() {
        let parsed = Revisions::parse("20-,3, 5-7,6-8,4,12").expect("it is a list");
        assert_eq!(parsed.to_string(), "3-8,12,20-");
        let has = |first, last| parsed.overlaps(first, last);
        assert_eq!([has(1, 2), has(8, 9), has(9, 11), has(13, OPEN)], [false, true, false, true]);
        for text in ["", "0", "-5", "9-3", "3..9", "3,", "3--4", "9223372036854775808"] {
            assert!(Revisions::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn any_text_is_refused_or_names_revisions_that_print_and_parse_alike() {
        let (mut rng, mut accepted) = (Rng::new(1), 0);
        let parts = ["1", "7", "0", "-", "-", ",", " ", "+", "é", "9223372036854775807"];
        for _ in 0..20_000 {
            let text: String = (0..rng.below(8)).map(|_| parts[rng.below(10) as usize]).collect();
            if let Ok(parsed) = Revisions::parse(&text) {
                assert_eq!(Revisions::parse(&parsed.to_string()), Ok(parsed), "{text}");
                accepted += 1;
            }
        }
        assert!(accepted > 1000);
    }
}
