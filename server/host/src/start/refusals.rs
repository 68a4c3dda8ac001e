//! Helps a member whose start is refused: the archive may have what its log has lost, and otherwise
//! the refusal names the command that helps.
//!
//! The archive is asked only after a refusal. So it never delays a start that succeeds.
//!
//! Law: no advice deletes data, and only damage brings the advice to replace, salvage or restore.
//!
//! Worked example: a lone member has lost entry 93, and its start is refused. The archive has the
//! entry, so the log is made anew, and a second start succeeds.

use std::sync::atomic::Ordering;
use std::time::Duration;

use holdfast_core::api::advice::{Addressee, Finding};
use holdfast_core::id::MemberId;
use holdfast_core::store::Fault;
use holdfast_member::identity::Hex;
use holdfast_settings::config::Config;
use holdfast_storage::disk::quotes_other_error;
use holdfast_storage::wal::Wal;
use tracing::{error, info};

use super::control::{Control, Failure};
use super::machine::{Directory, RealDirectory, RealMachine};
use super::supervisor;
use crate::features::archive::refill_log;

/// The longest wait until the refused start has released the directory.
const RELEASE: Duration = Duration::from_secs(5);

/// Runs `member`, and once more if the archive has repaired its log.
pub(super) async fn run_with_help(
    config: &Config,
    (machine, control): (RealMachine, &Control),
    member: impl AsyncFn() -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut ended = member().await;
    if let Err(Failure::Refused(fault)) = &mut ended
        && !quotes_other_error(&fault.cause)
        && let Some(flags) = config.archive.clone().filter(|_| Wal::refuses_content(fault))
    {
        let own = config.clone();
        let (thread, answered) = supervisor::on_start_thread(move || {
            let directory = RealDirectory::open(&own, RELEASE)
                .map_err(|_| "the data directory cannot be opened again")?;
            refill_log(directory.disk(), &flags)
        })?;
        let refilled = tokio::select! {
            biased;
            () = control.stopping(), if machine.0.owns_process => return Ok(()),
            answer = answered => answer.expect("the thread answers unless it has panicked"),
        };
        // The answer is the last thing that the thread does.
        drop(thread.join());
        match refilled {
            Ok((timeline, count)) => {
                // The rest of the cause is advice for a start that is refused.
                let (place, cause) = (&fault.place, fault.cause.split(". ").next());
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
        && let Some(advice) = advice(fault, config, control.id())
    {
        fault.cause = format!("{}. {advice}", fault.cause.trim_end());
    }
    ended
}

/// What helps with a fault. `None` if its cause says enough.
fn advice(fault: &Fault, config: &Config, id: Option<MemberId>) -> Option<String> {
    let (name, dir) = (&config.name, config.data_dir.display());
    // Without any id, `member replace` finds the member by its peer URLs.
    let id = id.map(|id| Hex(id.0).to_string());
    let id = bootstrapped_id(fault).or(id.as_deref()).unwrap_or(name);
    let urls: Vec<String> =
        config.initial_advertise_peer.iter().map(|url| url.to_string()).collect();
    let peer_urls = &urls.join(",");
    let says = |words: &[&str]| words.iter().any(|words| fault.cause.contains(words));
    let replace = format!(
        "`holdfast ctl member replace {id} --name {name} --peer-urls {peer_urls}` replaces this member \
         while a majority runs: move its files aside first"
    );
    let folder = fault.place.split(['/', ' ']).next();
    let is_about_files =
        matches!(folder, Some("data" | "wal")) || says(&["superblock", "the log in "]);
    if let Some(finding) = finding_of(fault) {
        let to = Addressee { name, listed_name: name, id, data_dir: &dir.to_string(), peer_urls };
        Some(finding.advice(&finding.likely_remedy(&fault.cause), &to))
    } else if says(&["this program reads"]) {
        None
    } else if says(&["No space left on device", "Disk quota exceeded"]) {
        Some(format!("Free some space on the disk of {dir}, and start the member again"))
    } else if is_about_files && quotes_other_error(&fault.cause) {
        Some(format!(
            "This error is no sign of damage. Check the owner, the permissions and the mount of {dir}, and \
             the limits of the process. Then start the member again"
        ))
    } else if says(&["may not be used again"]) {
        Some(replace)
    } else if is_about_files {
        Some(format!(
            "`holdfast util check {dir}` lists all damage. In a cluster, {replace}. For a lone member, \
             `holdfast util salvage {dir}` saves what can be read, and `holdfast util snapshot restore` \
             makes a new data directory from that file, a backup or an archive"
        ))
    } else if says(&["add it again"]) {
        Some(format!(
            "{replace}. `holdfast util snapshot restore` makes a data directory from a backup"
        ))
    } else {
        None
    }
}

/// The finding that has ended this start, or an earlier one that has marked the data.
fn finding_of(fault: &Fault) -> Option<Finding> {
    let quoted = || Finding::ALL.into_iter().find(|it| fault.cause.contains(it.message()));
    Finding::named(&fault.what)
        .or_else(quoted)
        .or(bootstrapped_id(fault).map(|_| Finding::LostData))
}

/// The id under which the peers know a member that has started without its data.
fn bootstrapped_id(fault: &Fault) -> Option<&str> {
    fault.cause.split_once(" has already been bootstrapped")?.0.rsplit(' ').next()
}
