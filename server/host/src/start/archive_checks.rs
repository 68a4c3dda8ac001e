//! Refuses a start whose archive would never be written, or would show that data is missing.
//!
//! Laws:
//!  1. An invalid setting refuses every start, before the data directory is opened.
//!  2. Only a member that founds a cluster depends on the archive's store. So an outage stops no
//!     member that has data, and none that joins a running cluster.
//!  3. A cluster is founded only if its archive can be written, and the URL has no data. That
//!     includes the data of other cluster ids, because other initial flags give another id.
//!  4. The value of `--archive-accept-empty` holds for one founding. So the flag can stay in a unit.
//!
//! Worked example: the volume of a lone member is not mounted. The member finds timeline 1 in its
//! archive, and refuses to start. With `--archive-accept-empty=1` it starts empty, and writes
//! timeline 2. The next empty start needs the value 2.

use holdfast_archive::catalog::Catalog;
use holdfast_core::id::ClusterId;
use holdfast_core::store::{Fault, FaultKind};
use holdfast_datadir::archive_folder::restore_command;
use holdfast_net::runtime::Runtime;
use holdfast_settings::config::{ArchiveFlags, Config, ids};

use super::connection::PeerNetwork;
use super::join::is_founded;
use super::machine::Machine;
use crate::features::archive;

pub(super) fn check_settings(config: &Config) -> Result<(), Fault> {
    let Some(flags) = &config.archive else { return Ok(()) };
    archive::check_settings(flags)
        .map_err(|why| Fault::of(FaultKind::Setting, "cannot open the archive", &flags.url, why))
}

/// Checks the start of an initial member without data (laws 2 to 4).
pub(super) async fn check_founding(
    machine: impl Machine,
    config: &Config,
    network: &PeerNetwork<'_, impl Runtime>,
) -> Result<(), Fault> {
    let Some(flags) = &config.archive else { return Ok(()) };
    if is_founded(config, network).await {
        return Ok(());
    }
    let (_, cluster) = ids::of(config);
    let obstacle = match machine.probe_archive(flags, cluster).await {
        Ok(catalogs) => earlier_data(config, flags, &catalogs),
        Err(why) => Some(format!(
            "its archive cannot be written: {why}. Correct that, or start without --archive-url"
        )),
    };
    match obstacle {
        // The other initial members may have founded the cluster and begun its archive meanwhile.
        Some(why) if !is_founded(config, network).await => {
            Err(Fault::of(FaultKind::Setting, "cannot found a cluster", &flags.url, why))
        }
        _ => Ok(()),
    }
}

/// Says what to do if the archives have data that the operator has not given up.
fn earlier_data(
    config: &Config,
    flags: &ArchiveFlags,
    catalogs: &[(ClusterId, Catalog)],
) -> Option<String> {
    let newest =
        catalogs.iter().filter_map(|(id, catalog)| Some((*id, catalog.newest()?.1.last()?)));
    let (cluster, newest) = newest.max_by_key(|(_, end)| end.time)?;
    let mut command = restore_command(config, flags, cluster);
    // Several members must restore the same revision.
    if config.initial_cluster.len() > 1 {
        command += &format!(" --to-revision {}", newest.revision.0);
    }
    // Each founding adds a timeline with a higher number, so this sum never repeats (law 4).
    let highest = catalogs.iter().filter_map(|(_, catalog)| {
        catalog.timelines().rfind(|(_, inventory)| inventory.last().is_some())
    });
    let code: u64 = highest.map(|(timeline, _)| u64::from(timeline.0)).sum();
    (flags.accepted_empty != code).then(|| {
        format!(
            "this member has no data, but the archive has revision {} of {}. If the data still \
             exists, mount {}, or start the members that have it. Otherwise restore it: `{command}`. To \
             found an empty cluster, give it another --archive-url, or start its members with \
             --archive-accept-empty={code}",
            newest.revision.0,
            newest.time,
            config.data_dir.display(),
        )
    })
}
