//! The outages and the operator's answers to them. Each episode begins with three members that
//! serve, and with an archive that has caught up.

use holdfast_core::id::Revision;
use holdfast_settings::config::ids;
use madsim::time::sleep;

use super::{Backup, FOLLOWING, HOSTS, Operator, Outcome, founders, others, within};
use crate::forgetful::laws::{HostData, Side};
use crate::site::backup::Source;
use crate::site::clients::Keys;
use crate::world::settings::{InitialCluster, address};

impl Operator<'_> {
    pub(super) async fn play_episode(&mut self) -> Outcome {
        if self.snapshot.is_none() || self.rng.chance(60) {
            self.save_snapshot().await;
        }
        self.pause(1_500).await;
        let is_flag_left = (0..HOSTS).any(|host| self.site.unit(host).forces);
        match self.rng.below(if is_flag_left { 14 } else { 9 }) {
            0..=3 => self.lose_majority().await,
            4..=6 => self.restore_cluster().await,
            7 | 8 => self.start_empty().await,
            _ => {
                self.restart().await;
                Ok(())
            }
        }
    }

    fn any_host(&mut self) -> usize {
        self.rng.below(HOSTS as u64) as usize
    }

    /// All hosts, beginning with any of them.
    fn in_any_order(&mut self) -> Vec<usize> {
        let first = self.any_host();
        (first..HOSTS).chain(0..first).collect()
    }

    fn owed(&self) -> Keys {
        self.ledger.borrow().owed(self.side)
    }

    async fn save_snapshot(&mut self) {
        let host = self.any_host();
        let keys = &self.owed() & &self.data(host).holds;
        let source = Source::save(&self.world.hosts[host]).await;
        self.snapshot = Some(Backup { source: source.expect("the member serves"), keys });
    }

    /// Restarts the members one by one, or after an outage of all. Their units are as they were left.
    async fn restart(&mut self) {
        let is_rolling = self.rng.chance(50);
        if !is_rolling {
            self.stop_all().await;
        }
        for host in self.in_any_order() {
            self.stop(host).await;
            self.start(host).await;
            sleep(if is_rolling { FOLLOWING } else { FOLLOWING / 100 }).await;
            let most_ms = if !is_rolling && self.rng.chance(40) { 9_000 } else { 500 };
            self.pause(most_ms).await;
        }
    }

    /// Two members lose their disks. The survivor may have been stopped or cut off before.
    async fn lose_majority(&mut self) -> Outcome {
        let survivor = self.any_host();
        let both_ways = |peer| [(survivor, peer), (peer, survivor)];
        let links = others(survivor).flat_map(both_ways).map(|(a, b)| (address(a), address(b)));
        let links = if self.rng.chance(40) { links.collect() } else { Vec::new() };
        self.world.network.set_cut(&links, true);
        if self.rng.chance(40) {
            self.stop(survivor).await;
        }
        self.pause(4_000).await;
        for host in others(survivor) {
            self.wipe(host).await;
        }
        self.stop(survivor).await;
        self.world.network.set_cut(&links, false);
        if self.rng.chance(30) {
            let side = self.side_of_founders(None, self.has_archive);
            self.found((survivor + 1) % HOSTS, side, self.has_archive).await;
        }
        self.force(survivor).await?;
        self.site.unit(survivor).forces &= self.rng.chance(65);
        Ok(())
    }

    /// Forces a new cluster. After a refusal, the operator accepts the loss, or restores the archive.
    async fn force(&mut self, host: usize) -> Outcome {
        let (site, bucket) = (self.site, self.site.bucket(self.cluster));
        bucket.set_away(self.rng.chance(20));
        site.unit(host).archives &= self.rng.chance(90);
        while self.rng.chance(35) {
            // This attempt lacks the flag, or is interrupted.
            site.unit(host).forces = self.rng.chance(75);
            self.start(host).await;
            let most_ms = if self.rng.chance(50) { 20 } else { 7_000 };
            self.pause(most_ms).await;
            self.stop(host).await;
        }
        site.unit(host).forces = true;
        self.start(host).await;
        let is_over =
            async || (!self.site.runs(host) || self.put(host).await.is_some()).then_some(());
        self.wait("the forced start", is_over).await?;
        bucket.set_away(false);
        if self.site.runs(host) && site.unit(host).archives != self.has_archive {
            self.stop(host).await;
            (site.unit(host).forces, site.unit(host).archives) = (false, true);
            self.start(host).await;
        } else if !self.site.runs(host) && self.rng.chance(50) && site.unit(host).accept_loss() {
            self.start(host).await;
        } else if !self.site.runs(host) {
            let hosts = if self.rng.chance(50) { vec![host] } else { self.in_any_order() };
            self.restore(&self.newest_of_archive()?, &hosts).await?;
        }
        Ok(())
    }

    /// Two or three members lose their disks, and start as on their first day. Then the operator
    /// notices, and restores.
    async fn start_empty(&mut self) -> Outcome {
        let survivor = Some(self.any_host()).filter(|_| self.rng.chance(50));
        let lost = Vec::from_iter((0..HOSTS).filter(|host| Some(*host) != survivor));
        for host in &lost {
            self.wipe(*host).await;
        }
        if let Some(survivor) = survivor.filter(|_| self.rng.chance(40)) {
            self.stop(survivor).await;
        }
        let archives = self.has_archive && self.rng.chance(85);
        let side = self.side_of_founders(survivor.filter(|host| self.site.runs(*host)), archives);
        for host in lost {
            self.found(host, side, archives).await;
            self.pause(1_000).await;
        }
        sleep(FOLLOWING).await;
        self.stop_all().await;
        let hosts = self.in_any_order();
        let backup =
            if self.has_archive { self.newest_of_archive()? } else { self.take_snapshot() };
        self.restore(&backup, &hosts).await
    }

    /// Empty founders owe what the archive and a running peer of their cluster hold.
    fn side_of_founders(&self, peer: Option<usize>, archives: bool) -> Side {
        let (_, cluster) = ids::of(&self.world.settings.config(0, &founders()));
        let mut held = if archives { self.site.archived(cluster) } else { Keys::new() };
        if let Some(peer) = peer.filter(|_| cluster == self.cluster) {
            held.extend(&self.data(peer).holds);
        }
        let owed = &self.owed() & &held;
        self.ledger.borrow_mut().begin_side(Some(self.side).filter(|_| !owed.is_empty()), owed)
    }

    async fn found(&self, host: usize, side: Side, archives: bool) {
        (self.site.unit(host).initial, self.data(host).side) = (founders(), side);
        self.site.unit(host).archives = archives;
        self.start(host).await;
    }

    /// Goes back to a backup, in some runs twice.
    async fn restore_cluster(&mut self) -> Outcome {
        let backup = match self.has_archive && self.rng.chance(60) {
            true => self.moment_of_archive().await?,
            false => self.take_snapshot(),
        };
        let hosts = self.in_any_order();
        self.restore(&backup, &hosts).await?;
        if self.rng.chance(40) {
            self.find_serving().await?;
            self.pause(2_000).await;
            // A member that has not run yet would rightly join the first restore, if that still ran.
            self.stop_all().await;
            self.restore(&backup, &hosts).await?;
        } else if self.rng.chance(30) {
            // Repeats the command for one member, once the others have recorded its first start.
            self.complete_cluster().await?;
            let side = self.ledger.borrow_mut().begin_side(Some(self.side), backup.keys.clone());
            self.restore_member(&backup, hosts[0], (&hosts, side), None).await?;
            self.start(hosts[0]).await;
            sleep(FOLLOWING).await;
        }
        Ok(())
    }

    fn take_snapshot(&mut self) -> Backup {
        self.snapshot.take().expect("each episode begins with one")
    }

    fn open_archive(&self, at: Option<Revision>) -> Outcome<Source> {
        let bucket = self.site.bucket(self.cluster);
        let state = bucket.restore(at, &self.world.config.limits)?;
        Ok(Source::Archive(Box::new(state), bucket))
    }

    fn newest_of_archive(&self) -> Outcome<Backup> {
        let source = self.open_archive(None)?;
        let keys = &self.owed() & &self.site.archived(self.cluster);
        Ok(Backup { source, keys })
    }

    async fn moment_of_archive(&mut self) -> Outcome<Backup> {
        let (keys, host) = (self.owed(), self.any_host());
        let (key, at) = self.wait("a write", async || self.put(host).await).await?;
        self.await_archive(key).await?;
        self.pause(1_500).await;
        let source = self.open_archive(Some(at))?;
        Ok(Backup { source, keys })
    }

    /// Restores and starts the members one by one. The old members may run until their turn.
    async fn restore(&mut self, backup: &Backup, hosts: &[usize]) -> Outcome {
        // A larger number would put the revision ahead of the clock, where BACKUP.md promises less.
        let bump = [Some(0), Some(100)].get(self.rng.below(10) as usize).copied().flatten();
        let like = Some(self.side).filter(|_| bump.is_none());
        let ledger = self.ledger;
        let begin_side = || ledger.borrow_mut().begin_side(like, backup.keys.clone());
        let is_rolling = hosts.len() == HOSTS && self.rng.chance(30);
        if !is_rolling {
            self.stop_all().await;
        }
        if self.rng.chance(25) {
            // This restore may end before the power fails. The next one then gives up its writes.
            self.interrupt_restore(backup, hosts, begin_side(), bump).await;
        }
        let side = begin_side();
        for host in hosts {
            self.restore_member(backup, *host, (hosts, side), bump).await?;
            self.start(*host).await;
            self.pause(2_500).await;
        }
        Ok(())
    }

    /// The power fails during the first member's restore, and the member is started afterwards.
    async fn interrupt_restore(
        &mut self,
        backup: &Backup,
        hosts: &[usize],
        side: Side,
        bump: Option<u64>,
    ) {
        let host = hosts[0];
        self.prepare_restore(backup, host, (hosts, side)).await;
        let (disk, config) =
            (self.world.hosts[host].disk(), self.site.unit(host).config(self.world, host));
        disk.cut_after(self.rng.between(1, 25));
        let outcome = backup.source.restore(self.world, host, &config, bump);
        disk.crash();
        self.site.say(format_args!("has interrupted a restore of h{host}: {outcome:?}"));
        self.start(host).await;
        within(FOLLOWING / 2, async || (!self.site.runs(host)).then_some(())).await;
    }

    async fn restore_member(
        &mut self,
        backup: &Backup,
        host: usize,
        cluster: (&[usize], Side),
        bump: Option<u64>,
    ) -> Outcome {
        self.prepare_restore(backup, host, cluster).await;
        self.site.say(format_args!("has restored h{host} with --bump-revision {bump:?}"));
        backup.source.restore(
            self.world,
            host,
            &self.site.unit(host).config(self.world, host),
            bump,
        )
    }

    async fn prepare_restore(&mut self, backup: &Backup, host: usize, cluster: (&[usize], Side)) {
        self.wipe(host).await;
        let unit = &mut *self.site.unit(host);
        unit.initial = InitialCluster { hosts: cluster.0.to_vec(), is_new: true };
        unit.archives = self.has_archive;
        *self.data(host) = HostData { side: cluster.1, holds: backup.keys.clone() };
    }
}
