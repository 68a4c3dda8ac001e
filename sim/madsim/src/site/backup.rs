//! Restores a snapshot or a moment of the archive onto a simulated disk, with the shipped importers.

use bytes::Bytes;
use holdfast_core::entry::HardState;
use holdfast_core::id::{Incarnation, Position, Revision};
use holdfast_core::machine::raise;
use holdfast_core::mvcc::memory_store::MemoryStore;
use holdfast_core::store::Fault;
use holdfast_member::restore::{NewState, copy, end, take_base};
use holdfast_settings::config::{Config, ids};
use holdfast_sim::shared::{Bucket, snapshot_file};
use holdfast_storage::engine::{EngineIdentity, Import};
use holdfast_storage::wal::{Wal, WalIdentity};

use crate::world::World;
use crate::world::host_state::Host;

const RESTORED_AT: Position = Position::new(1, 1);

pub(crate) enum Source {
    Snapshot(Bytes),
    /// A state from this archive.
    Archive(Box<MemoryStore>, Bucket),
}

impl Source {
    /// Saves a snapshot of a running member.
    pub(crate) async fn save(host: &Host) -> Option<Source> {
        host.visit(|driver| snapshot_file(driver.engine().snapshot())).await?.map(Source::Snapshot)
    }

    /// Fills the empty disk of a host. `bump` is the value of `--bump-revision`.
    pub(crate) fn restore(
        &self,
        world: &World,
        host: usize,
        config: &Config,
        bump: Option<u64>,
    ) -> Result<(), String> {
        let mut store = begin(world, host, config).map_err(|fault| fault.to_string())?;
        let members = &ids::initial_members(config);
        let new =
            NewState { at: RESTORED_AT, members, removed: &[], bump: bump.filter(|by| *by > 0) };
        let archived = match self {
            Source::Snapshot(file) => {
                take_base(&&file[..], &new, &mut store, &mut |_, _| ())?;
                Revision(0)
            }
            Source::Archive(past, bucket) => {
                copy::import(&**past, &new, &mut store, &mut |_, _| ())?;
                bucket.survey()?.newest_revision()
            }
        };
        if bump.is_none() {
            raise::owe(&mut store, archived, 0);
        }
        Ok(end(store)?)
    }
}

/// Makes the files of a new member. The shipped function would take threads and the system's random
/// numbers.
fn begin(world: &World, host: usize, config: &Config) -> Result<Import, Fault> {
    let ((member, cluster), at) = (ids::of(config), RESTORED_AT);
    let state = &mut *world.hosts[host].state.borrow_mut();
    let incarnation = Incarnation(state.rng.next() | 1);
    let log = WalIdentity { cluster, member, incarnation, boot: state.boot_id };
    let hard_state = HardState { term: at.term, vote: None, commit: at.index };
    Wal::create_behind(&*state.disk, log, world.config.wal_options(), at, hard_state)?;
    let options = world.config.engine_options(state.rng.next());
    Import::new(state.disk.clone(), EngineIdentity { cluster, member }, options)
}
