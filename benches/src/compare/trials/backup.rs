//! Measures `snapshot save` and `snapshot restore` of one member, each side with its own tools.
//!
//! The snapshot is saved to the member's disk, first without load, and then beside a quiet client
//! (`loadgen/bystander.rs`). A member starts on the restored data, and random keys are read from
//! it. The lower bound is the time for a plain copy of the snapshot's file, with a flush at its
//! end. The restore and the copy begin with an empty page cache.
//!
//! Worked example: `compare backup --objects 500000` stores 2 GB.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use holdfast_jepsen::harness::at;

use super::{Table, output_of, right};
use crate::compare::cluster::{LARGE_QUOTA, Server};
use crate::compare::{Options, Setting, disk, joined};
use crate::loadgen::{Config, Op, bystander};

const QUIET_TIME: Duration = Duration::from_secs(3);

const HEAD: &str = "| server | snapshot | save | restore | plain copy | quiet client's p99 alone \
                    | beside a save |\n|---|---|---|---|---|---|---|\n";

struct Trial<'a> {
    server: Server<'a>,
    file: &'a Path,
    objects: u64,
    value_bytes: usize,
}

/// Measures both sides, and prints a table. Returns whether all runs were free of errors.
pub(crate) fn run(options: &Options, setting: &Setting) -> Result<bool, String> {
    let objects = options.objects.unwrap_or(if options.quick { 100_000 } else { 2_000_000 });
    let value_bytes = options.value_bytes.into();
    let mut table = Table::new(HEAD, setting);
    let file = &setting.data.join("snapshot.db");
    for server in setting.servers() {
        let cells = Trial { server, file, objects, value_bytes }.run();
        // There is no file if the save has failed.
        let _ = fs::remove_file(file);
        table.push(&[server.side.name()], cells);
    }
    table.finish(options, "backup.md")
}

impl Trial<'_> {
    fn run(&self) -> Result<String, String> {
        let cluster = self.server.start_large(1)?;
        let address = cluster.endpoints()[0];
        right(&Config { batch: 25, inflight: 4, ..self.calls(Op::Load, address) })?;
        let alone = bystander::watch(address, None, QUIET_TIME)?;
        let save = self.save(address)?;
        fs::remove_file(self.file).map_err(at(self.file))?;
        let (saved, beside) = std::thread::scope(|scope| {
            let beside = scope.spawn(|| bystander::watch(address, None, save));
            (self.save(address), joined(beside))
        });
        let beside = saved.and(beside)?;
        if let Some(error) = beside.errors.first().or(beside.lease_error.as_ref()) {
            return Err(format!("the quiet client: {error}"));
        }
        drop(cluster);
        disk::evict_below(self.server.data)?;
        let restore = self.restore()?;
        disk::evict_below(self.server.data)?;
        let (bytes, copy) = self.copy().map_err(at(self.file))?;
        let [alone, beside] = [alone, beside].map(|seen| seen.quantile(0.99).as_secs_f64() * 1e3);
        let [save, restore, copy] = [save, restore, copy].map(|time| time.as_secs_f64());
        Ok(format!(
            "{:.2} GB | {save:.2} s | {restore:.2} s | {copy:.2} s | {alone:.1} ms | {beside:.1} ms |",
            bytes as f64 / 1e9
        ))
    }

    fn save(&self, address: SocketAddr) -> Result<Duration, String> {
        let endpoints = format!("--endpoints={address}");
        timed(self.server.tool("etcdctl").args([&endpoints, "snapshot", "save"]).arg(self.file))
    }

    /// Returns the time of the command alone, without the start and the reads that check its result.
    fn restore(&self) -> Result<Duration, String> {
        let mut cluster = self.server.place(1, vec![LARGE_QUOTA.to_owned()])?;
        let mut command = self.server.tool("etcdutl");
        let time =
            timed(command.args(["snapshot", "restore"]).arg(self.file).args(cluster.identity()))?;
        cluster.restart()?;
        let reads = self.calls(Op::Range, cluster.endpoints()[0]);
        right(&Config { calls: Some(1_000), ..reads }).map(|_| time)
    }

    /// Copies and syncs the snapshot file. Returns its size, and the time that this took.
    fn copy(&self) -> std::io::Result<(u64, Duration)> {
        let (copy, begun) = (self.file.with_extension("copy"), Instant::now());
        let copied = fs::copy(self.file, &copy)
            .and_then(|bytes| File::open(&copy)?.sync_all().map(|()| (bytes, begun.elapsed())));
        copied.and_then(|copied| fs::remove_file(&copy).map(|()| copied))
    }

    fn calls(&self, op: Op, address: SocketAddr) -> Config {
        Config { keys: self.objects, val_size: self.value_bytes, ..Config::new(op, &[address]) }
    }
}

fn timed(command: &mut Command) -> Result<Duration, String> {
    let begun = Instant::now();
    output_of(command).map(|_| begun.elapsed())
}
