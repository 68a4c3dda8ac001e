//! The table of the scripted runs of both worlds, with their laws and their share of the seeds.
//!
//! A seed plays its scripted runs after its main run, in the order of the table, until one breaks a law.
//!
//! Worked example: the seed 9 has a replacement, incomplete requests and a full disk. In the madsim world
//! it has a clumsy and a forgetful operator.

use super::distance::{self, traps};
use crate::config::VARIATION;
use crate::world::archive::rollback;
use crate::world::flood::{self, hoarders};
use crate::world::report::Report;
use crate::world::troubled::{self, Script};
use crate::world::{
    RunOptions, full_disk, lost_disk, replacement, slow_link, takeover, two_histories,
};

/// Which seeds have a run. The numbers are a divisor, and the remainder that the seed must leave.
#[derive(Clone, Copy)]
enum Share {
    Seeds(u64, u64),
    /// All variations of such a seed have the run, too.
    Varied(u64, u64),
    /// As `Varied`, but every seed has the run if one of its laws is the only one to check.
    VariedOrAsked(u64, u64),
}

enum Play {
    /// The function plays the run in the events world, and adds the result to the seed's report.
    Events(fn(&RunOptions, &mut Report)),
    Troubled(Script),
    Madsim(Operator),
}

/// The operator of a run in the madsim world.
#[derive(Clone, Copy, Debug)]
pub enum Operator {
    Clumsy,
    Copying,
    Forgetful,
}

const RUNS: [(&[&str], Share, Play); 21] = {
    use {Play::*, Share::*};
    [
        (&["R20"], Seeds(6, 0), Events(two_histories::old_copy)),
        (&["R21"], Seeds(6, 2), Events(two_histories::stale_members)),
        (&["R22"], Seeds(6, 4), Events(two_histories::forced_member)),
        (&[lost_disk::LAW], Seeds(6, 1), Events(lost_disk::play)),
        (&replacement::LAWS, Seeds(6, 3), Events(replacement::play)),
        (&[flood::LAW], Seeds(12, 3), Events(flood::play)),
        (&[hoarders::LAW], Seeds(24, 9), Events(hoarders::play)),
        (&[slow_link::LAW], Seeds(6, 5), Events(slow_link::play)),
        (&[rollback::LAW], Seeds(6, 5), Events(rollback::play)),
        (&[full_disk::LAW], Seeds(12, 9), Events(full_disk::play)),
        (&[distance::LAW], Seeds(48, 2), Events(distance::play)),
        (&[traps::LAW], Seeds(6, 2), Events(traps::play)),
        (&["C1", "C2"], Varied(6, 1), Troubled(Script::Clients)),
        (&["C3"], Varied(12, 10), Troubled(Script::Deletes)),
        (&["C4"], Varied(6, 5), Troubled(Script::Changes)),
        (&["C5"], Varied(12, 8), Troubled(Script::LeftBehind)),
        (&["V7"], Varied(12, 4), Troubled(Script::SlowDisks)),
        (&takeover::LAWS, VariedOrAsked(8, 5), Events(takeover::play)),
        (
            &["O1", "O2", "O3", "O4", "O5", "N2", "N3"],
            VariedOrAsked(2, 1),
            Madsim(Operator::Clumsy),
        ),
        (&["O8", "O9"], VariedOrAsked(2, 0), Madsim(Operator::Copying)),
        (&["O10", "O11"], Seeds(1, 0), Madsim(Operator::Forgetful)),
    ]
};

/// Whether the main runs cannot break this law. They can lose a disk, and raise a firewall.
pub fn is_only_scripted(law: &str) -> bool {
    ![lost_disk::LAW, "N2"].contains(&law) && RUNS.iter().any(|(laws, ..)| laws.contains(&law))
}

/// Whether only the madsim world checks this law.
pub(crate) fn needs_madsim(law: &str) -> bool {
    RUNS.iter().any(|(laws, _, play)| laws.contains(&law) && matches!(play, Play::Madsim(_)))
}

fn plays(options: &RunOptions) -> impl Iterator<Item = Play> {
    let (seed, only) = (options.seed, options.only);
    RUNS.into_iter().filter_map(move |(laws, share, play)| {
        let has_run = match share {
            Share::Seeds(divisor, remainder) => seed % divisor == remainder,
            Share::VariedOrAsked(..) if only.is_some() => true,
            Share::Varied(divisor, remainder) | Share::VariedOrAsked(divisor, remainder) => {
                seed % VARIATION % divisor == remainder
            }
        };
        (has_run && only.is_none_or(|law| laws.contains(&law))).then_some(play)
    })
}

pub(in crate::world) fn follow(options: &RunOptions, report: &mut Report) {
    for play in plays(options) {
        match play {
            _ if report.violation.is_some() => return,
            Play::Events(play) => play(options, report),
            Play::Troubled(script) => troubled::play(script, options, report),
            Play::Madsim(_) => {}
        }
    }
}

/// The runs of a seed in the madsim world.
pub fn operators(options: &RunOptions) -> impl Iterator<Item = Operator> {
    plays(options).filter_map(|play| if let Play::Madsim(it) = play { Some(it) } else { None })
}
