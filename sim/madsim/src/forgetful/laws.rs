//! Checks the laws O10 and O11 against the answers that clients get.
//!
//! Each put writes a new key, and nobody deletes. So the newest key of a state identifies that state.
//!
//! | law | what must hold |
//! |---|---|
//! | O10 | No client sees one revision with two meanings. |
//! | O11 | No acknowledged write that a reachable copy holds is dropped, unless the operator has said so. |
//!
//! The hosts of one *side* must serve each other's writes. The operator begins a new side with each
//! command that may give up writes, and names the writes that the side still owes. Revisions are
//! compared within an *era*. An era begins only if the operator chooses the revision, or founds a
//! cluster where no copy can be reached.
//!
//! Worked example: the keys 1 to 9 are acknowledged. The survivor has shown 1 to 5, and the archive has
//! 1 to 8. The side of its forced start owes 1 to 8.

use std::collections::BTreeMap;

use holdfast_core::id::Revision;

use super::HOSTS;
use crate::site::clients::{Key, Keys};

pub(super) const ONE_MEANING: &str = "O10";
pub(super) const NO_SILENT_LOSS: &str = "O11";

/// A broken law, and how it was broken.
pub(super) type Breach = (&'static str, String);

/// The number of a side.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Side(usize);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Era(usize);

/// What the simulator knows about the data of a host.
#[derive(Default)]
pub(super) struct HostData {
    pub side: Side,
    /// Keys that are certainly on the disk.
    pub holds: Keys,
}

#[derive(Default)]
pub(super) struct Ledger {
    /// The era of each side, and the acknowledged writes that it owes.
    sides: Vec<(Era, Keys)>,
    /// The era in which each key was sent.
    eras: Vec<Era>,
    /// The newest key at each revision that a client has seen.
    meanings: BTreeMap<(Era, Revision), Key>,
    pub hosts: [HostData; HOSTS],
}

impl Ledger {
    /// Begins a side in the era of `like`, or else in a new era.
    pub(crate) fn begin_side(&mut self, like: Option<Side>, owed: Keys) -> Side {
        let number = self.sides.len();
        self.sides.push((like.map_or(Era(number), |like| self.sides[like.0].0), owed));
        Side(number)
    }

    pub(super) fn owed(&self, side: Side) -> Keys {
        self.sides[side.0].1.clone()
    }

    pub(super) fn new_key(&mut self, side: Side) -> Key {
        self.eras.push(self.sides[side.0].0);
        self.eras.len() - 1
    }

    pub(super) fn acknowledged(
        &mut self,
        side: Side,
        key: Key,
        at: Revision,
    ) -> Result<(), Breach> {
        self.sides[side.0].1.insert(key);
        self.see(at, key)
    }

    /// Checks a read of all keys at revision `at`. `found` has the revision of each key.
    pub(crate) fn check_revisions(
        &mut self,
        at: Revision,
        found: &BTreeMap<Revision, Key>,
    ) -> Result<(), Breach> {
        let newest = found.values().next_back().map(|key| (&at, key));
        found.iter().chain(newest).try_for_each(|(at, key)| self.see(*at, *key))
    }

    /// Checks a linearizable read. `owed` is what its side owed when it was sent.
    pub(super) fn check_keys(owed: &Keys, found: &Keys) -> Result<(), Breach> {
        let lacking = Vec::from_iter(owed.difference(found));
        let Some(first) = lacking.first() else { return Ok(()) };
        let (lacking, owed) = (lacking.len(), owed.len());
        let what = format!("a read lacks {lacking} of {owed} acknowledged keys, such as {first}");
        Err((NO_SILENT_LOSS, what))
    }

    fn see(&mut self, at: Revision, key: Key) -> Result<(), Breach> {
        match *self.meanings.entry((self.eras[key], at)).or_insert(key) {
            known if known == key => Ok(()),
            known => {
                Err((ONE_MEANING, format!("{at} ends with key {key}, and before with {known}")))
            }
        }
    }
}
