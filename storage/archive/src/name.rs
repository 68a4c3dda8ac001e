//! Formats and parses the names of an archive's objects ([format](../FORMAT.md)).
//!
//! ```text
//! base/00000000000000004711-t3-r9001-20261224T080000.250Z.db
//! log/00000000000000004800-t3-r9090-20261224T080010.750Z-from-4712.log
//! complete/00000000000000004800-t3-r9090-20261224T080500.000Z
//! member/00c0ffee00c0ffee
//! member/00000000000000004711-t3-r9001-20261224T080000.250Z-keys-0123456789abcdef
//! 2/base/00000000000000000002-t1-r9002-20261225T080000.000Z.db
//! ```
//!
//! The last name belongs to a second timeline, which began when the cluster was restored.
//!
//! Laws: (1) an object is written once, and never changed; (2) the names in a folder sort in the
//! order of their last entries.
//!
//! Leaves out the cluster's folder, which precedes these names, and the ending `.age` of encrypted
//! objects.

use std::fmt;

use holdfast_core::id::{Index, Position, Revision, Term};

use crate::time::Time;

/// Identifies the state of the cluster right after an entry was applied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Moment {
    pub at: Position,
    /// The newest revision in that state.
    pub revision: Revision,
    /// The time of the entry. For a snapshot, it may be a later time at which the member still had
    /// this state.
    pub time: Time,
}

/// The number of a history. A restored cluster begins a new timeline, as in PostgreSQL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Timeline(pub u32);

impl Timeline {
    /// The timeline of a cluster that was never restored.
    pub const FIRST: Timeline = Timeline(1);

    pub fn next(self) -> Timeline {
        Timeline(self.0.saturating_add(1))
    }

    /// The folder of the timeline's objects, with a slash at its end. Empty for the first timeline.
    pub fn folder(self) -> String {
        if self == Timeline::FIRST { String::new() } else { format!("{}/", self.0) }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Name {
    /// The history that the object belongs to.
    pub timeline: Timeline,
    pub content: Content,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Content {
    /// The whole state at a moment, as a database file of etcd.
    Base(Moment),
    /// The log entries from `first` to `end.at`.
    Log {
        first: Index,
        /// The moment after the last entry.
        end: Moment,
    },
    /// A completion record: an empty object which states that no later entry was committed by this time.
    Complete(Moment),
    /// A key record: an empty object which states that the snapshots from the index of `from` on
    /// are encrypted for these keys.
    Keys {
        from: Moment,
        /// A hash of the public keys.
        fingerprint: u64,
    },
}

/// The name of an empty object, which says that a member belongs to the cluster that writes a
/// timeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Owner {
    pub timeline: Timeline,
    /// The member's birth: a random id of its data directory. A restored member has a different birth.
    pub birth: u64,
}

impl Owner {
    /// Parses an object's name. `None` if it names no owner.
    pub fn parse(text: &str) -> Option<Owner> {
        let (folder, birth) = text.rsplit_once('/')?;
        let number = folder.strip_suffix(OWNERS)?.strip_suffix('/').unwrap_or("1");
        let timeline = Timeline(number.parse().ok()?);
        let owner = Owner { timeline, birth: u64::from_str_radix(birth, 16).ok()? };
        (owner.to_string() == text && timeline >= Timeline::FIRST).then_some(owner)
    }
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{OWNERS}/{:016x}", self.timeline.folder(), self.birth)
    }
}

pub const OWNERS: &str = "member";
pub const BASES: &str = "base";
pub const LOGS: &str = "log";
pub const COMPLETE: &str = "complete";

impl Name {
    /// The moment after the object's last entry.
    pub fn end(&self) -> Moment {
        match self.content {
            Content::Base(end) | Content::Log { end, .. } | Content::Complete(end) => end,
            Content::Keys { from, .. } => from,
        }
    }

    /// Whether a listing includes this name. A listing of `None` includes everything. Any other
    /// includes only the log objects of one timeline that end after the given index.
    pub fn is_in(&self, listing: Option<(Timeline, Index)>) -> bool {
        listing.is_none_or(|(timeline, after)| {
            let is_log = matches!(self.content, Content::Log { .. });
            is_log && self.timeline == timeline && self.end().at.index > after
        })
    }

    /// Parses an object's name. `None` if it names no snapshot, log object or record.
    pub fn parse(text: &str) -> Option<Name> {
        let (folder, file) = text.rsplit_once('/')?;
        let (timeline, folder) = match folder.split_once('/') {
            None => (Timeline::FIRST, folder),
            Some((number, folder)) => (Timeline(number.parse().ok()?), folder),
        };
        let content = match folder {
            BASES => Content::Base(moment(file.strip_suffix(".db")?)?),
            COMPLETE => Content::Complete(moment(file)?),
            LOGS => {
                let (end, first) = file.strip_suffix(".log")?.rsplit_once("-from-")?;
                Content::Log { first: Index(first.parse().ok()?), end: moment(end)? }
            }
            OWNERS => {
                let (from, fingerprint) = file.rsplit_once("-keys-")?;
                let fingerprint = u64::from_str_radix(fingerprint, 16).ok()?;
                Content::Keys { from: moment(from)?, fingerprint }
            }
            _ => return None,
        };
        let name = Name { timeline, content };
        (name.to_string() == text && timeline >= Timeline::FIRST).then_some(name)
    }

    /// The start-after key for listing the timeline's log objects that end after `index`.
    pub fn after(timeline: Timeline, index: Index) -> String {
        // A dot sorts after the dash that follows the index, and no object store escapes it.
        format!("{}{LOGS}/{:020}.", timeline.folder(), index.0)
    }
}

fn moment(text: &str) -> Option<Moment> {
    let mut parts = text.splitn(4, '-');
    let index = parts.next()?.parse().ok()?;
    let term = parts.next()?.strip_prefix('t')?.parse().ok()?;
    let revision = parts.next()?.strip_prefix('r')?.parse().ok()?;
    let time = Time::of_name(parts.next()?)?;
    let at = Position { index: Index(index), term: Term(term) };
    Some(Moment { at, revision: Revision(revision), time })
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Position { index, term } = self.at;
        write!(f, "{:020}-t{}-r{}-{}", index.0, term.0, self.revision.0, self.time.in_name())
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let folder = self.timeline.folder();
        match self.content {
            Content::Base(end) => write!(f, "{folder}{BASES}/{end}.db"),
            Content::Complete(end) => write!(f, "{folder}{COMPLETE}/{end}"),
            Content::Log { first, end } => write!(f, "{folder}{LOGS}/{end}-from-{}.log", first.0),
            Content::Keys { from, fingerprint } => {
                write!(f, "{folder}{OWNERS}/{from}-keys-{fingerprint:016x}")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn end() -> Moment {
        let time = Time(1_766_563_200_250);
        Moment { at: Position::new(4711, 3), revision: Revision(9001), time }
    }

    #[test]
    fn object_names_round_trip() {
        let base = "base/00000000000000004711-t3-r9001-20251224T080000.250Z.db";
        let content = Content::Base(end());
        assert_eq!(Name::parse(base), Some(Name { timeline: Timeline::FIRST, content }));
        assert_eq!(
            Name::parse(&format!("12/{base}")),
            Some(Name { timeline: Timeline(12), content })
        );
        let log = "log/00000000000000004711-t3-r9001-20251224T080000.250Z-from-4000.log";
        let content = Content::Log { first: Index(4000), end: end() };
        assert_eq!(Name::parse(log), Some(Name { timeline: Timeline::FIRST, content }));
        let record = "2/complete/00000000000000004711-t3-r9001-20251224T080000.250Z";
        let content = Content::Complete(end());
        assert_eq!(Name::parse(record), Some(Name { timeline: Timeline(2), content }));
        let keys =
            "member/00000000000000004711-t3-r9001-20251224T080000.250Z-keys-0000000000c0ffee";
        let content = Content::Keys { from: end(), fingerprint: 0xc0_ffee };
        assert_eq!(Name::parse(keys), Some(Name { timeline: Timeline::FIRST, content }));
        assert_eq!(Owner::parse(keys), None);
        let after = |index| Name::after(Timeline::FIRST, Index(index));
        assert!(*log > *after(4710) && *log < *after(4711));
    }

    #[test]
    fn owner_names_round_trip() {
        for (text, timeline) in [("member/00c0ffee00c0ffee", 1), ("12/member/00c0ffee00c0ffee", 12)]
        {
            let owner = Owner { timeline: Timeline(timeline), birth: 0xc0_ffee_00c0_ffee };
            assert_eq!((owner.to_string().as_str(), Owner::parse(text)), (text, Some(owner)));
        }
        let others = [
            "member/",
            "member/c0ffee",
            "0/member/00c0ffee00c0ffee",
            "x/00c0ffee00c0ffee",
            "1member/00c0ffee00c0ffee",
        ];
        assert!(others.into_iter().all(|other| Owner::parse(other).is_none()));
    }

    #[test]
    fn foreign_and_malformed_names_are_not_parsed() {
        let others = [
            "",
            "base",
            "base/",
            "base/x.db",
            "0/base/00000000000000004711-t3-r9001-20251224T080000.250Z.db",
            "1/base/00000000000000004711-t3-r9001-20251224T080000.250Z.db",
            "02/base/00000000000000004711-t3-r9001-20251224T080000.250Z.db",
            "x/base/00000000000000004711-t3-r9001-20251224T080000.250Z.db",
            "2/2/base/00000000000000004711-t3-r9001-20251224T080000.250Z.db",
            "notes.txt",
            "log/4711-t3-r9001-20251224T080000.250Z-from-4000.log",
            "log/00000000000000004711-t3-r9001-20251224T080000.250Z.log",
            "log/00000000000000004711-t3-r9001-2025-from-1.log",
            "base/00000000000000004711-t3-r+9001-20251224T080000.250Z.db",
        ];
        for other in others {
            assert_eq!(Name::parse(other), None, "{other}");
        }
    }
}
