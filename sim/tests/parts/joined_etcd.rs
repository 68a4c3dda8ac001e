//! Tests the start of a member that has joined etcd, and knows no peers yet.

use std::sync::Arc;

use holdfast_core::id::MemberId;
use holdfast_core::time::Instant;
use holdfast_member::driver::recovery::{BootConfig, boot};
use holdfast_sim::config::SeedConfig;
use holdfast_storage::disk::{Disk, DiskOp, MemoryDisk};

#[test]
fn a_member_that_has_joined_etcd_starts_with_a_lost_log_and_waits_for_its_entries() {
    let (drawn, disk) = (SeedConfig::draw(0), Arc::new(MemoryDisk::new()));
    let config = |run| BootConfig {
        member: MemberId(2),
        limits: drawn.limits.clone(),
        genesis: Vec::new(),
        wal: drawn.wal_options(),
        engine: drawn.engine_options(run),
        ..crate::full_disk::config(run)
    };
    boot(disk.clone(), &config(1), Instant(1)).expect("the first start works");
    for (file, _) in disk.list("wal").expect("the disk works") {
        if file.name().ends_with(".seg") {
            disk.perform(DiskOp::Remove { file }).expect("the disk works");
        }
    }
    let booted = boot(disk, &config(2), Instant(1)).expect("its peers have the log");
    assert!(booted.node.is_mixed() && booted.node.virtual_tail().is_some());
}
