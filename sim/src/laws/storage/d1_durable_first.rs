//! D1: a superblock, or the final name of a file, refers only to durable data.
//!
//! The simulated disk checks this for each superblock and each rename, whether a crash follows or
//! not. A crash would show the fault only rarely: few crashes lose the data, and even then few runs
//! need them.

use crate::laws::{Checker, Scene, Seen, Verdict};

/// This checker needs no state, because the simulated disk makes the check.
pub(in crate::laws) struct DurableFirst;

impl Checker for DurableFirst {
    const ID: &'static str = "D1";

    fn see(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) -> Verdict {
        let Seen::DurabilityChecked { member, finding } = seen else { return Ok(()) };
        scene.compared();
        finding.as_ref().map(|_| ()).map_err(|what| format!("the disk of member {member}: {what}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::laws::trial::Trial;

    #[test]
    fn a_failed_durability_check_of_the_disk_is_a_violation() {
        let (trial, mut checker) = (Trial::default(), DurableFirst);
        let relied = |finding| Seen::DurabilityChecked { member: 1, finding };
        trial.see(&mut checker, &relied(&Ok(()))).expect("all is durable");
        let found = trial.see(&mut checker, &relied(&Err(String::from("x was not synced"))));
        assert!(found.is_err_and(|what| what.contains("member 1") && what.contains("not synced")));
    }
}
