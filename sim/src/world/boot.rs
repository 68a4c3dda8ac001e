//! Starts a member's process with the server's own recovery.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use holdfast_core::fencing::admission::Admission;
use holdfast_core::machine;
use holdfast_core::store::Fault;
use holdfast_member::driver::Driver;
use holdfast_member::driver::recovery::boot;

use super::World;
use crate::cluster::open_requests::OpenRequests;
use crate::cluster::slot::{Process, panic_message};
use crate::cluster::start::new_edges;

impl World {
    pub(super) fn boot(&mut self, member: usize, process: u64) {
        let slot = &mut self.cluster[member];
        if slot.process.is_some() || slot.process_number != process || slot.over {
            return;
        }
        slot.has_power = true;
        if !self.faults().may_return(member) {
            return self.cluster.schedule_boot(member, Duration::from_millis(100), &mut self.cx);
        }
        let slot = &mut self.cluster[member];
        slot.started = true;
        slot.failures_at_start = slot.disk.failures();
        let mut config = slot.config(&self.cx.config, &self.cx.genesis);
        config.raise.unix_ms = self.archive.wall_clock(member, &self.cx).map_or(0, |time| time.0);
        if slot.power_failures_left > 0 {
            slot.power_failures_left -= 1;
            slot.disk.cut_after(slot.rng.between(1, 40));
        }
        let now = slot.clock.read(self.cx.now());
        let disk = slot.disk.clone();
        let start = || boot(disk, &config, now).map(|booted| Driver::new(booted, now));
        let started = catch_unwind(AssertUnwindSafe(start));
        self.cluster.inspect_disk(member, &mut self.cx);
        let slot = &mut self.cluster[member];
        match started {
            // Recovery tolerates some failed reads, so it may succeed after a power cut. The
            // process must still end.
            Ok(Ok(_)) if slot.disk.is_cut() => {
                let fault = Fault::new("starting", "the machine", "the power is gone");
                self.cluster.start_failed(member, &fault, &mut self.cx);
            }
            Ok(Ok(driver)) => {
                let state = driver.engine().snapshot();
                slot.admission = Admission::new(config.member, driver.engine().birth());
                slot.admission.set_membership(machine::membership(&state));
                slot.admission.set_log_facts(driver.node().log_facts());
                let (edges, inbox) = new_edges(member, now, &config, &state, &self.cx);
                let archive = self.archive.archive_of(member, &state, &self.cx);
                let (router, open_requests) = (edges.new_router(), OpenRequests::default());
                let process = Process { driver, router, edges, inbox, open_requests, archive };
                self.cluster.register_process(member, Box::new(process), &mut self.cx);
            }
            Ok(Err(fault)) => self.cluster.start_failed(member, &fault, &mut self.cx),
            Err(panic) => {
                self.cx.broke(
                    "P0",
                    format!("member {member} panics in recovery: {}", panic_message(&*panic)),
                );
                self.faults().fail(member);
            }
        }
    }
}
