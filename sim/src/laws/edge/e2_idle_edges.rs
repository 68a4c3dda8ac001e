//! E2: an idle edge keeps no file that its member's newest state no longer uses.
//!
//! A file is removed only when no state refers to it any more. So after a checkpoint, each edge
//! whose state has a replaced file must run soon, and take the new state.

use std::time::Duration;

use crate::laws::{Checker, Scene, Seen, Verdict};

/// An edge that was woken runs well within this time.
const SOON: Duration = Duration::from_secs(1);

pub(in crate::laws) struct IdleEdges;

impl Checker for IdleEdges {
    const ID: &'static str = "E2";

    fn see(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) -> Verdict {
        let Seen::EdgeWaits { member, edge, until, kept, used } = seen else { return Ok(()) };
        let Some(file) = kept.iter().find(|file| !used.contains(file)) else { return Ok(()) };
        scene.compared();
        match *until <= scene.now.after(SOON) {
            true => Ok(()),
            false => Err(format!("edge {edge} of member {member} sleeps, and keeps {file}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_storage::disk::FileName;

    use super::*;
    use crate::hardware::clock::Moment;
    use crate::laws::trial::Trial;

    #[test]
    fn only_an_edge_without_replaced_files_may_sleep() {
        let files = ["old", "new"].map(|name| FileName::new("data", name));
        let waits = |until, kept| {
            let seen = Seen::EdgeWaits { member: 0, edge: 1, until, kept, used: &files[1..] };
            Trial::default().see(&mut IdleEdges, &seen)
        };
        waits(Moment::NEVER, &files[1..]).expect("the member uses that file, too");
        waits(Moment(1_000), &files[..]).expect("it was woken");
        assert!(waits(Moment::NEVER, &files[..]).is_err_and(|what| what.contains("snap/db/old")));
    }
}
