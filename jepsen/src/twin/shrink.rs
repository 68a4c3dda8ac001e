//! Shrinks a script that shows a difference: removes the steps that the difference does not need,
//! beginning with half of the steps at once.
//!
//! Each attempt runs on two new clusters, so there are at most [`ATTEMPTS`]. A smaller script is
//! accepted if its last difference is of the same kind as before ([`Difference::kind`]).

use super::Twins;
use super::differences::report::Difference;
use super::run::Source;
use super::script::{Entry, Script};

const ATTEMPTS: usize = 60;

/// The smaller script. `None` if nothing differs.
pub async fn shrink(twins: &Twins<'_>, mut script: Script) -> Result<Option<Script>, String> {
    let Some(first) = last_difference(twins, &script, &script.entries).await? else {
        return Ok(None);
    };
    script.entries.truncate(first.at);
    let kind = first.kind();
    let mut piece = script.entries.len().div_ceil(2);
    let mut attempts = 0;
    while piece > 0 && attempts < ATTEMPTS {
        let mut at = 0;
        // The last step shows the difference, so it stays.
        while at + 1 < script.entries.len() && attempts < ATTEMPTS {
            let end = (at + piece).min(script.entries.len() - 1);
            let mut fewer = script.entries.clone();
            fewer.drain(at..end);
            attempts += 1;
            let found = last_difference(twins, &script, &fewer).await?;
            match found.filter(|found| found.kind() == kind) {
                Some(found) => {
                    fewer.truncate(found.at);
                    eprintln!("  {} steps", fewer.len());
                    script.entries = fewer;
                }
                None => at = end,
            }
        }
        piece /= 2;
    }
    Ok(Some(script))
}

async fn last_difference(
    twins: &Twins<'_>,
    script: &Script,
    entries: &[Entry],
) -> Result<Option<Difference>, String> {
    let outcome = twins.compare(&script.setting, Source::Script(entries), usize::MAX).await?;
    Ok(outcome.differences.into_iter().next_back())
}
