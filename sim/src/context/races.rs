//! Counts operations that happen during a fault, such as a change of users during a crash.
//!
//! A simulator in which two things never happen together does not test their combination.
//!
//! The checkers decide whether the result was right.
//!
//! Law: an operation counts once for each kind of fault that is present at that moment. Without a
//! fault it does not count.
//!
//! Worked example: m1 is down and m2 is paused when a member first applies a compaction. The
//! summary then has `compactions 1/0/1`.

use std::fmt;

/// A kind of operation that must work during any fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Race {
    /// A change of users, roles or permissions.
    Auth,
    /// The addition or removal of a member, or a change of its URLs.
    Members,
    Promotion,
    Transfer,
    Alarm,
    Compaction,
    Snapshot,
}

impl Race {
    /// All operations, in the order of the summary.
    pub const ALL: [Race; 7] = [
        Race::Auth,
        Race::Members,
        Race::Promotion,
        Race::Transfer,
        Race::Alarm,
        Race::Compaction,
        Race::Snapshot,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Race::Auth => "auth changes",
            Race::Members => "membership changes",
            Race::Promotion => "promotions",
            Race::Transfer => "transfers",
            Race::Alarm => "alarms",
            Race::Compaction => "compactions",
            Race::Snapshot => "snapshot installs",
        }
    }
}

/// The faults that are present at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Trouble {
    pub crash: bool,
    pub partition: bool,
    pub pause: bool,
}

/// The number of operations of each kind during each kind of fault.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Races([[u64; 3]; Race::ALL.len()]);

impl Races {
    /// Counts an operation that happens during these faults.
    pub fn note(&mut self, race: Race, trouble: Trouble) {
        let there = [trouble.crash, trouble.partition, trouble.pause];
        for (count, there) in self.0[race as usize].iter_mut().zip(there) {
            *count += u64::from(there);
        }
    }

    /// The number of operations during a crash, a partition, and a pause.
    pub fn of(&self, race: Race) -> [u64; 3] {
        self.0[race as usize]
    }

    pub fn add(&mut self, other: &Races) {
        let pairs = self.0.iter_mut().flatten().zip(other.0.iter().flatten());
        pairs.for_each(|(sum, more)| *sum += more);
    }
}

impl fmt::Display for Races {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = Race::ALL.map(|race| {
            let [crash, partition, pause] = self.of(race);
            format!("{} {crash}/{partition}/{pause}", race.name())
        });
        write!(f, "{}", all.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_operation_counts_once_for_each_kind_of_fault_that_is_present() {
        let mut races = Races::default();
        races.note(Race::Compaction, Trouble::default());
        races.note(Race::Compaction, Trouble { crash: true, pause: true, ..Trouble::default() });
        races.note(Race::Snapshot, Trouble { partition: true, ..Trouble::default() });
        let mut sum = races.clone();
        sum.add(&races);
        assert_eq!(sum.of(Race::Compaction), [2, 0, 2]);
        assert_eq!(sum.of(Race::Snapshot), [0, 2, 0]);
        assert_eq!(sum.of(Race::Auth), [0, 0, 0]);
    }
}
