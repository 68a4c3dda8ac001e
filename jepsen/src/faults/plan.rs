//! Derives the plan of a round from its seed.
//!
//! Laws:
//! 1. The same seed and options give the same plan. The run differs, because the processes are real.
//! 2. Consecutive seeds cycle through all kinds of fault as the round's first fault.
//! 3. A round with an upgrade has only faults that an earlier release survives.

use std::fmt;

use super::kinds::{Fault, Placement, Workload, names};
use super::options::{Options, TlsUse};
use crate::dice::Dice;
use crate::harness::Side;

/// The most kinds of faults in one round.
const FAULTS_MAX: usize = 5;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Plan {
    pub seed: u64,
    pub members: usize,
    pub has_tls: bool,
    pub has_namespaces: bool,
    pub edge_threads: u64,
    /// Whether a member that has lost its disk returns by itself.
    pub has_auto_replace: bool,
    /// Whether the members go back to the earlier program after an upgrade.
    pub goes_back: bool,
    /// The place of each member's log.
    pub placements: Vec<Placement>,
    pub workloads: Vec<Workload>,
    pub faults: Vec<Fault>,
    /// The number of episodes in a round of `--kills`.
    pub kills: Option<u32>,
    /// More flags for the members.
    pub flags: Vec<String>,
}

/// The faults and settings that the tested program and this machine support.
pub(super) struct Possible {
    pub faults: Vec<Fault>,
    pub side: Side,
    pub has_namespaces: bool,
}

impl Plan {
    pub(super) fn new(seed: u64, options: &Options, possible: &Possible) -> Plan {
        let mut dice = Dice::new(seed);
        let members = options.members[dice.below(options.members.len() as u64) as usize].into();
        let (has_tls, is_holdfast) = (dice.once_in(2), possible.side == Side::Holdfast);
        let has_tls =
            if options.tls == TlsUse::Mixed { has_tls } else { options.tls == TlsUse::Yes };
        let edge_threads = dice.below(3) * u64::from(is_holdfast);
        let has_auto_replace = dice.once_in(2) && is_holdfast;
        let mut workloads = shuffled(&mut dice, options.workloads());
        // Only every fourth seed drops workloads, so that even a short run exercises every checker.
        if seed % 4 == 3 && options.workloads.is_empty() {
            workloads.truncate(4);
        }
        workloads.sort();
        let mut faults = vec![possible.faults[(seed % possible.faults.len() as u64) as usize]];
        let is_alone = options.alone || (possible.faults.len() > FAULTS_MAX && dice.once_in(5));
        for fault in shuffled(&mut dice, possible.faults.clone()) {
            let suits = |own: Fault| own.allows_in_round(fault) && fault.allows_in_round(own);
            let fits = faults.iter().all(|own| *own != fault && suits(*own));
            if fits && !is_alone && faults.len() < FAULTS_MAX {
                faults.push(fault);
            }
        }
        let needs_proxy = faults.contains(&Fault::Delay) || faults.contains(&Fault::Loss);
        let has_namespaces = possible.has_namespaces && !needs_proxy;
        let has_auto_replace = (has_auto_replace && faults.contains(&Fault::LostDisk))
            || faults.contains(&Fault::LateMount);
        let needs_plain = faults.iter().any(|fault| fault.needs_plain_placement());
        let places = if needs_plain { vec![Placement::Plain] } else { options.placements() };
        let placements =
            (0..members).map(|_| places[dice.below(places.len() as u64) as usize]).collect();
        Plan {
            seed,
            members,
            has_tls,
            has_namespaces,
            edge_threads,
            has_auto_replace,
            goes_back: faults.contains(&Fault::Upgrade) && !options.one_way && is_holdfast,
            placements,
            workloads,
            faults,
            kills: options.kills,
            flags: options.flags.clone(),
        }
    }

    pub(super) fn has(&self, fault: Fault) -> bool {
        self.faults.contains(&fault)
    }

    pub(crate) fn has_power_cuts(&self) -> bool {
        self.faults.iter().any(|fault| fault.cuts_power())
    }

    /// Whether the members write their logs with threads instead of io_uring.
    pub(crate) fn has_thread_pool(&self) -> bool {
        self.has_disk_filter() || (self.has_power_cuts() && Dice::new(self.seed).fork(2).once_in(2))
    }

    pub(crate) fn has_disk_filter(&self) -> bool {
        self.has(Fault::SlowDisk) || self.has(Fault::FullDisk)
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let network = if self.has_namespaces { "namespaces" } else { "proxy" };
        let tls = if self.has_tls { "TLS" } else { "no TLS" };
        write!(f, "{} members, {network}, {tls}", self.members)?;
        if self.edge_threads > 0 {
            write!(f, ", edge threads: {}", self.edge_threads)?;
        }
        if self.has_auto_replace {
            f.write_str(", auto-replace")?;
        }
        if self.placements.iter().any(|placement| *placement != Placement::Plain) {
            write!(f, ", logs: {}", names(&self.placements))?;
        }
        write!(f, "; {}", names(&self.faults))
    }
}

pub(super) fn shuffled<T>(dice: &mut Dice, mut values: Vec<T>) -> Vec<T> {
    for last in (1..values.len()).rev() {
        values.swap(last, dice.below(last as u64 + 1) as usize);
    }
    values
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn plans(flags: &[&str]) -> Vec<Plan> {
        let options = Options::from_flags(flags).expect("they are valid");
        let possible =
            Possible { faults: options.faults(), side: Side::Holdfast, has_namespaces: true };
        (100..128).map(|seed| Plan::new(seed, &options, &possible)).collect()
    }

    #[test]
    fn consecutive_seeds_reach_every_fault_and_setting() {
        let (mixed, alone) = (plans(&[]), plans(&["--alone", "--tls", "no"]));
        assert_eq!(mixed, plans(&[]));
        assert!(alone.iter().all(|plan| plan.faults.len() == 1 && !plan.has_tls));
        assert_eq!(BTreeSet::from_iter(alone.iter().map(|plan| plan.faults[0])).len(), 28);
        assert_eq!(BTreeSet::from_iter(mixed.iter().map(|is| (is.members, is.has_tls))).len(), 4);
        assert_eq!(BTreeSet::from_iter(mixed.iter().flat_map(|is| &is.placements)).len(), 5);
        assert!(mixed.iter().all(|plan| !(plan.has(Fault::Loss) && plan.has_namespaces)));
        assert!(mixed.iter().all(|plan| !(plan.has(Fault::Upgrade) && plan.has(Fault::Restore))));
    }

    #[test]
    fn only_rounds_of_kills_have_the_ledger_by_default() {
        assert!(plans(&[]).iter().all(|plan| !plan.workloads.contains(&Workload::Ledger)));
        let kills = plans(&["--kills", "9"]);
        assert!(kills.iter().all(|is| is.workloads == [Workload::Ledger] && is.faults.len() == 4));
    }
}
