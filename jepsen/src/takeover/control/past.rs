//! Fills the three etcds with data, and puts them through earlier events, such as a restore or a
//! defragmentation.

use std::fs;
use std::ops::Range;

use clap::ValueEnum;
use tokio::task::JoinSet;
use tonic::transport::Channel;

use super::Trial;
use crate::faults::event_loop;
use crate::harness::at;
use crate::proto::etcdserverpb::{self as pb, KvClient, LeaseClient};
use crate::takeover::patiently;
use crate::takeover::site::Site;

/// The ids of leases that outlive the run. Each has a key, 80 MB in total. They take more log
/// entries than an etcd keeps, so the new member needs a snapshot.
pub(super) const LASTING: Range<i64> = 1..8001;
const VALUE_BYTES: usize = 10_000;

const CALLS_AT_A_TIME: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
pub(super) enum Past {
    Restored,
    /// Restored with --bump-revision.
    Bumped,
    Defragmented,
    /// The largest database has 94 % of the quota.
    NearlyFull,
}

pub(super) async fn connect(site: &Site, place: usize) -> Result<Channel, String> {
    site.endpoints.open(place).await.map_err(|why| format!("{}: {why}", site.places[place].name))
}

impl Trial<'_> {
    pub(super) fn make_past(&mut self) -> Result<(), String> {
        self.await_service(0..3)?;
        self.grant(LASTING, 3600, VALUE_BYTES)?;
        self.link("etcdutl")?;
        if self.options.upgraded_from.is_some() {
            self.upgrade()?;
        }
        self.options.past.iter().try_for_each(|past| match past {
            Past::Restored => self.restore(""),
            Past::Bumped => self.restore("--bump-revision=1000000000 --mark-compacted"),
            Past::Defragmented => self
                .compact()
                .and_then(|()| self.ask(0, "defrag --cluster --command-timeout=50s").map(drop)),
            Past::NearlyFull => self.lower_quota(),
        })
    }

    /// Grants leases, and attaches one key to each.
    pub(super) fn grant(
        &self,
        ids: Range<i64>,
        ttl: i64,
        value_bytes: usize,
    ) -> Result<(), String> {
        event_loop()?.block_on(async {
            let (channel, mut callers) = (connect(&self.site, 0).await?, JoinSet::new());
            for first in 0..CALLS_AT_A_TIME {
                let (mut kv, mut leases) =
                    (KvClient::new(channel.clone()), LeaseClient::new(channel.clone()));
                let ids = ids.clone().skip(first).step_by(CALLS_AT_A_TIME);
                callers.spawn(async move {
                    for id in ids {
                        leases.lease_grant(pb::LeaseGrantRequest { ttl, id }).await?;
                        let (key, value) =
                            (format!("/{ttl}/{id}").into(), vec![id as u8; value_bytes].into());
                        kv.put(pb::PutRequest { key, value, lease: id, ..Default::default() })
                            .await?;
                    }
                    Ok(())
                });
            }
            let all: Result<(), tonic::Status> = callers.join_all().await.into_iter().collect();
            all.map_err(|why| format!("granting leases: {why}"))
        })
    }

    pub(super) fn compact(&mut self) -> Result<(), String> {
        self.ask(0, "put compacted here")?;
        let revision = self.status(0, "/header/revision")?;
        self.ask(0, &format!("compaction {revision} --physical --command-timeout=50s")).map(drop)
    }

    /// Links a program of the tested etcd release into the run's `bin` folder.
    fn link(&self, program: &str) -> Result<(), String> {
        let (from, to) =
            (self.options.etcd.join(program), self.site.layout.dir.join("bin").join(program));
        drop(fs::remove_file(&to));
        std::os::unix::fs::symlink(fs::canonicalize(&from).map_err(at(&from))?, &to)
            .map_err(at(&to))
    }

    fn upgrade(&mut self) -> Result<(), String> {
        let version = |trial: &mut Self| {
            let fields = trial.ask(0, "endpoint status -w fields")?;
            fields
                .lines()
                .find(|line| line.contains("StorageVersion"))
                .map(str::to_owned)
                .ok_or(fields)
        };
        let old = version(self)?;
        self.link("etcd")?;
        self.restart_each()?;
        patiently(|| if version(self)? == old { Err(format!("it is still {old}")) } else { Ok(()) })
    }

    fn restore(&mut self, flags: &str) -> Result<(), String> {
        self.ask(0, "snapshot save past.db")?;
        for place in 0..3 {
            self.site.kill(place);
            let (name, url) = (&self.site.places[place].name, self.site.peer_url(place));
            let data = self.site.layout.dir.join(name);
            fs::remove_dir_all(&data).map_err(at(&data))?;
            self.terminal.run(&format!(
                "etcdutl snapshot restore past.db --name={name} --data-dir={name} \
                 --initial-advertise-peer-urls={url} --initial-cluster={} {flags}",
                self.site.founders()
            ))?;
        }
        (0..3).try_for_each(|place| self.site.start(place))?;
        self.await_service(0..3)
    }

    fn lower_quota(&mut self) -> Result<(), String> {
        let largest = (0..3)
            .try_fold(0, |most, place| self.status(place, "/dbSize").map(|size| size.max(most)))?;
        self.site.flags += &format!(" --quota-backend-bytes={}", largest * 100 / 94);
        self.restart_each()
    }

    fn restart_each(&mut self) -> Result<(), String> {
        (0..3).try_for_each(|place| {
            self.site.kill(place);
            self.site.start(place)?;
            self.await_service(0..3)
        })
    }
}
