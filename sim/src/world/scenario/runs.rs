//! The table of the scripted runs, with their laws and their share of the seeds.
//!
//! A seed plays its scripted runs after its main run, in the order of the table, until one breaks a law.
//!
//! Worked example: the seed 9 has a replacement, a clumsy operator, incomplete requests and a full disk.

use crate::config::VARIATION;
use crate::world::archive::rollback;
use crate::world::flood::{self, hoarders};
use crate::world::report::Report;
use crate::world::troubled::{self, Script};
use crate::world::{
    RunOptions, clumsy, full_disk, lost_disk, replacement, slow_link, takeover, two_histories,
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

/// Plays a run, and adds the result to the seed's report.
type Play = fn(&RunOptions, &mut Report);

const RUNS: [(&[&str], Share, Play); 18] = {
    use Share::*;
    [
        (&["R20"], Seeds(6, 0), two_histories::old_copy),
        (&["R21"], Seeds(6, 2), two_histories::stale_members),
        (&["R22"], Seeds(6, 4), two_histories::forced_member),
        (&[lost_disk::LAW], Seeds(6, 1), lost_disk::play),
        (&replacement::LAWS, Seeds(6, 3), replacement::play),
        (&["O8", "O9"], Seeds(2, 0), |seed, report| clumsy::play(true, seed, report)),
        (&clumsy::LAWS, Seeds(2, 1), |seed, report| clumsy::play(false, seed, report)),
        (&[flood::LAW], Seeds(12, 3), flood::play),
        (&[hoarders::LAW], Seeds(24, 9), hoarders::play),
        (&[slow_link::LAW], Seeds(6, 5), slow_link::play),
        (&[rollback::LAW], Seeds(6, 5), rollback::play),
        (&[full_disk::LAW], Seeds(12, 9), full_disk::play),
        (&["C1", "C2"], Varied(6, 1), |seed, report| troubled::play(Script::Clients, seed, report)),
        (&["C3"], Varied(12, 10), |seed, report| troubled::play(Script::Deletes, seed, report)),
        (&["C4"], Varied(6, 5), |seed, report| troubled::play(Script::Changes, seed, report)),
        (&["C5"], Varied(12, 8), |seed, report| troubled::play(Script::LeftBehind, seed, report)),
        (&["V7"], Varied(12, 4), |seed, report| troubled::play(Script::SlowDisks, seed, report)),
        (&takeover::LAWS, VariedOrAsked(8, 5), takeover::play),
    ]
};

/// Whether the main run cannot break this law. It can lose a disk, but does so too rarely.
pub(in crate::world) fn is_only_scripted(law: &str) -> bool {
    law != lost_disk::LAW && RUNS.iter().any(|(laws, ..)| laws.contains(&law))
}

pub(in crate::world) fn follow(options: &RunOptions, report: &mut Report) {
    let (seed, only) = (options.seed, options.only);
    for (laws, share, play) in RUNS {
        let has_run = match share {
            Share::Seeds(divisor, remainder) => seed % divisor == remainder,
            Share::VariedOrAsked(..) if only.is_some() => true,
            Share::Varied(divisor, remainder) | Share::VariedOrAsked(divisor, remainder) => {
                seed % VARIATION % divisor == remainder
            }
        };
        if has_run && report.violation.is_none() && only.is_none_or(|law| laws.contains(&law)) {
            play(options, report);
        }
    }
}
