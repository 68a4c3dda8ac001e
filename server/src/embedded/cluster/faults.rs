//! The faults that a test can inject into a cluster.
//!
//! Worked example: `tokio::join!(cluster.cut_off(ttl * 2), lock.lost())` shows that the holder of a
//! lock notices its loss.

use std::sync::Arc;
use std::time::Duration;

use holdfast_fault_relay::relay::Relay;
use holdfast_host::start::control::Stop;
use tokio::time::sleep;

use super::Cluster;
use crate::error::Error;

/// Fault injection. Each future completes when its fault ends, so run the code under test
/// concurrently. The relay cannot read TLS: `lose_answer`, `break_stream` and
/// `compact_during_reconnect` leave such connections alone.
///
/// Dropping a future ends its fault at once. But killed and stopped members stay down until
/// [`Cluster::restart`].
impl Cluster {
    /// Loses the answer to the next put, delete, transaction, grant or revocation of a lease, or
    /// change of a lock or an election. The cluster carries out the call. Then its connection breaks.
    pub fn lose_answer(&self) {
        self.relay().lose_answer();
    }

    /// Delivers `after` more stream messages, and breaks the connection that carries the next one.
    /// Watches and renewals of leases are streams. A further call adds a break after this one.
    pub fn break_stream(&self, after: usize) {
        self.relay().break_stream(after);
    }

    /// Lets all requests pass, and delays the answers until this time has passed.
    pub async fn delay_answers(&self, lasts: Duration) {
        self.relay().delay_answers(lasts).await;
    }

    /// Makes the open connections of clients half-open: they die silently. New connections work.
    /// After `lasts`, a dead connection breaks once its client has sent something, such as a ping,
    /// or at once if it has no open call. Other dead connections break a minute later, because the
    /// relay cannot see TCP keep-alives.
    pub async fn leave_half_open(&self, lasts: Duration) {
        self.relay().leave_half_open(lasts).await;
    }

    /// Stops a running member for this time, as SIGSTOP stops a process. Its port still accepts connections
    /// and requests. The member handles them afterwards.
    pub async fn freeze_member(&self, index: usize, lasts: Duration) {
        let Some(member) = self.member(index) else { return sleep(lasts).await };
        // The relay pauses, too, because the member also serves clients on other threads.
        member.shared.control.frozen(self.relay().pause_member(index, lasts)).await;
    }

    /// Loses all messages between a running member and its peers for this time. The member still answers
    /// its clients as far as it can.
    pub async fn isolate_member(&self, index: usize, lasts: Duration) {
        let Some(member) = self.member(index) else { return sleep(lasts).await };
        member.shared.control.isolated(sleep(lasts)).await;
    }

    /// Lets no byte pass between clients and members for this time. Then the connections break.
    pub async fn cut_off(&self, lasts: Duration) {
        self.relay().cut_off(u64::MAX, lasts).await;
    }

    /// Delays all bytes between clients and members until this time has passed. The members see a paused
    /// client, and the client gets answers that are out of date. The client's own code keeps running.
    pub async fn pause(&self, lasts: Duration) {
        self.relay().pause(lasts).await;
    }

    /// Withholds the events of all watches for this time, compacts at the newest revision, and breaks
    /// the connections of the watches.
    ///
    /// # Errors
    /// The compaction has failed: no majority runs, or authentication is on.
    pub async fn compact_during_reconnect(&self, lasts: Duration) -> Result<(), Error> {
        let compact = async {
            sleep(lasts).await;
            self.direct_client().compact_all().await
        };
        self.relay().starve_watches(compact).await
    }

    /// Kills the leader, and restarts it after this time.
    ///
    /// # Errors
    /// Those of [`Cluster::leader`] and [`Cluster::restart`].
    pub async fn kill_leader(&mut self, lasts: Duration) -> Result<(), Error> {
        let leader = self.leader().await?;
        self.kill(leader).await?;
        sleep(lasts).await;
        self.spawn(leader)?;
        self.ready_unless_removed().await
    }

    /// Stops a member gracefully, as a rolling upgrade does, and restarts it after this time.
    ///
    /// # Errors
    /// Those of [`Cluster::restart`].
    pub async fn restart_member(&mut self, index: usize, lasts: Duration) -> Result<(), Error> {
        match self.stop(index).await {
            Err(Error::Removed(_)) => return Ok(()),
            stopped => stopped?,
        }
        sleep(lasts).await;
        self.spawn(index)?;
        self.ready_unless_removed().await
    }

    /// Kills all running members at once, and restarts them after this time.
    ///
    /// # Errors
    /// Those of [`Cluster::restart`].
    pub async fn restart_all(&mut self, lasts: Duration) -> Result<(), Error> {
        self.forget_removed();
        let running =
            Vec::from_iter((0..self.size()).filter(|index| self.member(*index).is_some()));
        let mut members = Vec::new();
        for seat in &mut self.seats {
            members.extend(seat.take_member().await);
        }
        members.iter().for_each(|member| member.shared.control.stop(Stop::Abrupt));
        for member in members {
            member.kill().await?;
        }
        sleep(lasts).await;
        running.into_iter().try_for_each(|index| self.spawn(index))?;
        self.ready_unless_removed().await
    }

    /// Waits until the running members are ready. Skips those that the code under test has removed.
    async fn ready_unless_removed(&mut self) -> Result<(), Error> {
        while self.is_majority(self.running()) {
            match self.ready().await {
                Err(Error::Removed(_)) => self.forget_removed(),
                ended => return ended,
            }
        }
        Ok(())
    }

    fn forget_removed(&mut self) {
        self.seats.iter_mut().filter(|seat| seat.is_removed()).for_each(|seat| seat.member = None);
    }

    #[doc(hidden)]
    pub fn relay(&self) -> &Arc<Relay> {
        &self.relay.handle.relay
    }
}
