//! Waits for the members of a [`Cluster`]: until they listen, serve, log a text, or end.
//!
//! Methods whose names begin with `blocking_` are for callers without an event loop. They keep the
//! other tasks of the caller's thread from running.

use std::process::ExitStatus;
use std::time::{Duration, Instant};

use tokio::time::{sleep, timeout};
use tonic::transport::Channel;

use super::{Cluster, Error, Signal, Tls, member_access};
use crate::client;

const PAUSE: Duration = Duration::from_millis(10);

/// The timeout of one read. A read that was sent to a dead leader gets no answer.
const ATTEMPT: Duration = Duration::from_secs(2);

/// Repeats an attempt until it succeeds, and blocks meanwhile. Returns its last error after `patience`.
pub fn retry<T, E>(
    patience: Duration,
    pause: Duration,
    mut attempt: impl FnMut() -> Result<T, E>,
) -> Result<T, E> {
    let began = Instant::now();
    loop {
        match attempt() {
            Err(_) if began.elapsed() < patience => std::thread::sleep(pause),
            outcome => return outcome,
        }
    }
}

impl Cluster {
    /// Waits until a member accepts a connection, and returns the connection.
    pub async fn connect(&self, at: usize) -> Result<Channel, Error> {
        let began = Instant::now();
        loop {
            if let Some(channel) = self.try_connect(at).await {
                return Ok(channel);
            }
            self.check_time(began, at, "does not listen")?;
            sleep(PAUSE).await;
        }
    }

    /// Waits until every started member answers a linearizable read. Returns the connections on
    /// which they have answered.
    pub async fn wait_until_ready(&mut self) -> Result<Vec<Channel>, Error> {
        let began = Instant::now();
        let mut channels = Vec::new();
        for at in self.started() {
            channels.push(loop {
                if let Ok(Some(channel)) = timeout(ATTEMPT, self.try_read(at)).await {
                    break channel;
                }
                self.check_alive()?;
                self.check_time(began, at, "does not answer")?;
                sleep(PAUSE).await;
            });
        }
        Ok(channels)
    }

    /// Waits until a started member says that it leads, and returns that member.
    ///
    /// # Errors
    /// No member leads in time.
    pub async fn leader(&self) -> Result<usize, Error> {
        let began = Instant::now();
        loop {
            for at in self.started() {
                if let Ok(Some(true)) = timeout(ATTEMPT, self.leads(at)).await {
                    return Ok(at);
                }
            }
            self.check_time(began, 0, "does not lead, nor does another member")?;
            sleep(PAUSE).await;
        }
    }

    /// Waits until a member's log has `text` after its first `seen` bytes. Returns the log after
    /// these bytes.
    pub async fn wait_for_log(&self, at: usize, seen: usize, text: &str) -> Result<String, Error> {
        let began = Instant::now();
        loop {
            let log = self.layout.log_text(at);
            if let Some(new) = log.get(seen..).filter(|new| new.contains(text)) {
                return Ok(new.to_owned());
            }
            self.check_time(began, at, &format!("does not say {text:?}"))?;
            sleep(PAUSE).await;
        }
    }

    /// Waits until a member's process has ended, and removes the process from the cluster.
    pub async fn wait_for_end(&mut self, at: usize) -> Result<ExitStatus, Error> {
        let began = Instant::now();
        loop {
            if let Some(status) = self.try_end(began, at)? {
                return Ok(status);
            }
            sleep(PAUSE).await;
        }
    }

    /// The blocking form of [`Cluster::wait_for_end`].
    pub fn blocking_wait_for_end(&mut self, at: usize) -> Result<ExitStatus, Error> {
        let began = Instant::now();
        loop {
            if let Some(status) = self.try_end(began, at)? {
                return Ok(status);
            }
            std::thread::sleep(PAUSE);
        }
    }

    /// Sends a signal to all members that have a process, and waits until they have ended.
    pub fn blocking_stop(&mut self, signal: Signal) -> Result<(), Error> {
        self.signal_all(signal)?;
        self.started().into_iter().try_for_each(|at| self.blocking_wait_for_end(at).map(drop))
    }

    /// Repeats the caller's readiness check of a member, until the check returns a value.
    ///
    /// # Errors
    /// A process ends, or the member is not ready in time.
    pub fn blocking_wait_until<T>(
        &mut self,
        at: usize,
        mut ready: impl FnMut() -> Option<T>,
    ) -> Result<T, Error> {
        let began = Instant::now();
        loop {
            if let Some(value) = ready() {
                return Ok(value);
            }
            self.check_alive()?;
            self.check_time(began, at, "is not ready")?;
            std::thread::sleep(PAUSE);
        }
    }

    async fn try_connect(&self, at: usize) -> Option<Channel> {
        let tls = self.tls().map(Tls::client_config);
        member_access::channel(self.layout.client_address(at), tls).await.ok()
    }

    async fn try_read(&self, at: usize) -> Option<Channel> {
        let channel = self.try_connect(at).await?;
        client::read(channel.clone(), "ready").await.ok().map(|_| channel)
    }

    async fn leads(&self, at: usize) -> Option<bool> {
        let status = client::status(self.try_connect(at).await?).await.ok()?;
        Some(status.header?.member_id == status.leader)
    }

    fn try_end(&mut self, began: Instant, at: usize) -> Result<Option<ExitStatus>, Error> {
        self.process(at).ok_or_else(|| self.not_started(at))?;
        let status = self.exit_status(at);
        match status {
            Some(_) => drop(self.take(at)),
            None => self.check_time(began, at, "does not end")?,
        }
        Ok(status)
    }

    /// Fails if the wait has timed out.
    fn check_time(&self, began: Instant, at: usize, complaint: &str) -> Result<(), Error> {
        if began.elapsed() <= self.patience {
            return Ok(());
        }
        let (name, patience, log) = (self.layout.name(at), self.patience, self.log_excerpt(at));
        Err(Error(format!("after {patience:?}, {name} {complaint}\n{log}")))
    }
}
