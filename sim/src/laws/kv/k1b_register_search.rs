//! K1b: each key used as a register is linearizable, by a search that ignores revisions.
//!
//! Clients use each register for only a few seconds. So its operation history is short, and begins
//! with an empty register.

use std::collections::BTreeMap;

use crate::clients::history::History;
use crate::clients::history::register::{Access, Verdict, access_of, search};
use crate::clients::workload::register::PREFIX;
use crate::laws::{Checker, Scene, Seen};

/// Reports the result of the search at the end of a run.
pub(in crate::laws) struct RegisterSearch;

/// The counts of a run's linearizability searches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Searched {
    /// Registers with at least two accesses.
    pub windows: u64,

    /// Registers whose search was given up, because it would take too long.
    pub undecided: u64,
}

/// Searches for a linearizable order of each register's accesses in an operation history.
///
/// # Errors
/// The first register that has no such order, with its accesses and the one that does not fit.
pub fn search_all(history: &History) -> Result<Searched, String> {
    let mut registers: BTreeMap<Vec<u8>, Vec<Access>> = BTreeMap::new();
    for record in history.records() {
        if let Some((key, access)) = access_of(record)
            && key.starts_with(PREFIX.as_bytes())
        {
            registers.entry(key).or_default().push(access);
        }
    }
    let mut searched = Searched::default();
    for (key, accesses) in registers.into_iter().filter(|(_, accesses)| accesses.len() > 1) {
        searched.windows += 1;

        match search(&accesses) {
            Verdict::Legal => {}
            Verdict::Undecided => searched.undecided += 1,
            Verdict::Illegal(place) => {
                let key = String::from_utf8_lossy(&key);
                let history: String =
                    accesses.iter().map(|access| format!("\n    {access:?}")).collect();
                return Err(format!("{key} has no order at access {place}:{history}"));
            }
        }
    }
    Ok(searched)
}

impl Checker for RegisterSearch {
    const ID: &'static str = "K1b";

    fn see(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) -> Result<(), String> {
        match seen {
            Seen::Searched { found } => {
                scene.compared();
                (*found).clone().map(|_| ())
            }
            _ => Ok(()),
        }
    }
}
