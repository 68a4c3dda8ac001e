//! Handles a refused start: repairs the log from the archive if possible, and otherwise adds advice
//! to the error.
//!
//! The archive is asked only after a refusal. So it never delays a start that succeeds.
//!
//! Law: no advice deletes data. The advice to replace, salvage or restore is given only for damage.
//!
//! Worked example: a lone member has lost entry 93, and its start is refused. The archive has the
//! entry, so the log is made anew, and a second start succeeds.

use std::sync::atomic::Ordering;
use std::time::Duration;

use holdfast_core::fencing::advice::{Addressee, Finding, Remedy};
use holdfast_core::id::MemberId;
use holdfast_core::store::FaultKind;
use holdfast_member::identity::Hex;
use holdfast_settings::config::{Config, urls_text};
use holdfast_storage::disk;
use holdfast_storage::wal::Wal;
use tracing::{error, info};

use super::control::{Control, Failure};
use super::machine::{Directory, RealDirectory, RealMachine};
use crate::features::archive::refill_log;

/// The longest wait until the refused start has released the directory.
const RELEASE: Duration = Duration::from_secs(5);

/// Runs `member`, and once more if the archive has repaired its log.
pub(super) async fn run_with_help(
    config: &Config,
    machine: RealMachine,
    control: &Control,
    member: impl AsyncFn() -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut ended = member().await;
    if let Err(Failure::Refused(fault)) = &mut ended
        && let Some(flags) = config.archive.clone().filter(|_| Wal::refuses_content(fault))
    {
        let own = config.clone();
        let refill = move || {
            let directory = RealDirectory::open(&own, RELEASE).map_err(|_| {
                FaultKind::Other.because("the data directory cannot be opened again")
            })?;
            refill_log(directory.disk(), &flags)
        };
        let Some(refilled) = machine.on_start_thread(control, refill).await? else { return Ok(()) };
        match refilled {
            Ok((timeline, count)) => {
                let (place, cause) = (&fault.place, fault.bare_cause());
                error!(place, cause, "found damage in a file");
                let how = format!(
                    "timeline {} of the archive has given the lost entries: {count}",
                    timeline.0
                );
                info!(place, how, "repaired damage");
                control.has_repaired_log.store(true, Ordering::Relaxed);
                ended = member().await;
            }
            Err(why) => fault.cause += &format!(". The archive cannot repair the log: {why}"),
        }
    }
    if let Err(Failure::Refused(fault) | Failure::Halted(fault)) = &mut ended
        && let Some(advice) = advice(fault.kind, config, control.id())
    {
        fault.cause = format!("{}. {advice}", fault.cause.trim_end());
    }
    ended
}

/// The advice for a fault of this kind. `None` if the fault's message is enough.
fn advice(kind: FaultKind, config: &Config, id: Option<MemberId>) -> Option<String> {
    let (name, dir) = (&config.name, &config.data_dir.display().to_string());
    let id = if let FaultKind::AlreadyStarted(_, known) = kind { Some(known) } else { id };
    // If the id is unknown, the name is used: `member replace` then matches by peer URLs.
    let id = &id.map_or(name.clone(), |id| Hex(id.0).to_string());
    let peer_urls = &urls_text(&config.initial_advertise_peer);
    let replace = format!(
        "`holdfast ctl member replace {id} --name {name} --peer-urls {peer_urls}` replaces this member \
         while a majority runs: move its files aside first"
    );
    let to = Addressee { name, listed_name: name, id, data_dir: dir, peer_urls };
    let follow = |finding: Finding, remedy: Remedy| finding.advice(&remedy, &to);
    Some(match kind {
        FaultKind::Finding(finding, case) => follow(finding, finding.remedy(case)),
        FaultKind::AlreadyStarted(finding, _) => follow(finding, finding.usual_remedy()),
        FaultKind::Disowned => follow(Finding::LostData, Finding::LostData.usual_remedy()),
        FaultKind::Disk(error) | FaultKind::Unreadable(Some(error)) => {
            let log = config.wal_dir.iter().map(|log| format!(" or {}", log.display()));
            let place = dir.clone() + &log.collect::<String>();
            format!("{}. Then start the member again", disk::advice(error, &place))
        }
        FaultKind::DamagedState
        | FaultKind::DamagedLog
        | FaultKind::LostVote
        | FaultKind::LostBirth
        | FaultKind::Unreadable(None) => format!(
            "`holdfast util check {dir}` lists all damage. In a cluster, {replace}. For a lone member, \
             `holdfast util salvage {dir}` saves what can be read, and `holdfast util snapshot restore` \
             makes a new data directory from that file, a backup or an archive. A copy of a running member \
             may lack files, too"
        ),
        FaultKind::IncompleteCopy => format!(
            "Copy the original again if it still exists. Otherwise `holdfast util salvage {dir}` saves the \
             rest, and `holdfast util snapshot restore` makes a new data directory from that file"
        ),
        FaultKind::Diverged => format!(
            "{replace}. `holdfast util snapshot restore` makes a data directory from a backup"
        ),
        FaultKind::NewerFormat
        | FaultKind::DamagedSource
        | FaultKind::System(_)
        | FaultKind::Connection
        | FaultKind::Protocol
        | FaultKind::Setting
        | FaultKind::DirectoryChanged
        | FaultKind::Other => return None,
    })
}

#[cfg(test)]
mod tests;
