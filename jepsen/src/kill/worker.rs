//! One client connection. It writes, deletes, swaps and reads, one call at a time, until the test
//! ends.
//!
//! Not handled here: the faults. After an error the connection is made again, always to the same
//! member, because the test also checks that all members answer equally well.
//!
//! Worked example: connection 4 of a cluster with three members belongs to member 2. While this
//! member is down, connecting fails. As nothing was sent, no outcome is unknown.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use tonic::Status;

use crate::client::Client;
use crate::dice::Dice;
use crate::kill::history::{History, Outcome, register_key, single_key, single_value, swap_value};

const RECONNECT: Duration = Duration::from_millis(30);

/// The state that the connections and the test share.
pub struct Shared {
    pub history: RefCell<History>,
    /// Once this many writes are acknowledged, the connections only read.
    pub writes_max: Cell<u64>,
    pub stop: Cell<bool>,
    /// How often each member was killed.
    pub kills: Vec<Cell<u64>>,
}

pub struct Worker {
    shared: Rc<Shared>,
    connection: usize,
    member: usize,
    url: String,
    dice: Dice,
}

impl Worker {
    pub fn new(
        shared: Rc<Shared>,
        connection: usize,
        (member, url): (usize, String),
        dice: Dice,
    ) -> Worker {
        Worker { shared, connection, member, url, dice }
    }

    pub async fn run(mut self) {
        while !self.shared.stop.get() {
            let kills = self.shared.kills[self.member].get();
            match Client::connect(&self.url).await {
                Ok(mut client) => {
                    if let Err(status) = self.use_up(&mut client).await {
                        let text = format!("{:?}: {}", status.code(), status.message());
                        let was_killed = self.shared.kills[self.member].get() != kills;
                        let mut history = self.shared.history.borrow_mut();
                        match was_killed {
                            true => history.error(&text),
                            false => history.error_of_living(self.member, &text),
                        }
                    }
                }
                Err(_) => tokio::time::sleep(RECONNECT).await,
            }
        }
    }

    /// Makes calls on a connection until one fails.
    async fn use_up(&mut self, client: &mut Client) -> Result<(), Status> {
        const THINK: Duration = Duration::from_millis(8);
        while !self.shared.stop.get() {
            let ahead = self.shared.history.borrow().totals.acked() >= self.shared.writes_max.get();
            match self.dice.below(20) {
                0..=1 => self.read_single(client).await?,
                2 => self.read_register(client).await.map(drop)?,
                _ if ahead => tokio::time::sleep(THINK).await,
                3..=6 => self.swap(client).await?,
                7 => self.delete(client).await?,
                _ => self.put(client).await?,
            }
            tokio::time::sleep(self.dice.within(THINK)).await;
        }
        Ok(())
    }

    fn floor(&self) -> i64 {
        self.shared.history.borrow().floor
    }

    async fn put(&self, client: &mut Client) -> Result<(), Status> {
        let number = self.shared.history.borrow_mut().begin_put(self.connection);
        let floor = self.floor();
        let key = single_key(self.connection, number);
        let revision = client.put(key, single_value(self.connection, number)).await?;
        self.shared.history.borrow_mut().acked_put((self.connection, number), revision, floor);
        Ok(())
    }

    async fn delete(&mut self, client: &mut Client) -> Result<(), Status> {
        let Some(number) = self.choose_single() else { return Ok(()) };
        let single = (self.connection, number);
        self.shared.history.borrow_mut().begin_delete(single);
        let floor = self.floor();
        let answer = client.delete(single_key(self.connection, number)).await?;
        self.shared.history.borrow_mut().acked_delete(single, answer, floor);
        Ok(())
    }

    async fn swap(&mut self, client: &mut Client) -> Result<(), Status> {
        let (register, before, parent) = self.read_register(client).await?;
        if before > 0 && parent.is_none() {
            return Ok(());
        }
        let swap = self.shared.history.borrow_mut().begin_swap(register, before, parent);
        let floor = self.floor();
        let (revision, swapped) =
            client.swap(register_key(register), before, swap_value(swap)).await?;
        let mut history = self.shared.history.borrow_mut();
        match swapped {
            true => history.acked_swap(swap, revision, floor),
            false => history.missed_swap(swap, revision, floor),
        }
        Ok(())
    }

    async fn read_single(&mut self, client: &mut Client) -> Result<(), Status> {
        let Some(number) = self.choose_single() else { return Ok(()) };
        let floor = self.floor();
        let found = client.get(single_key(self.connection, number)).await?;
        let found = (found.revision, found.pair.as_ref());
        self.shared.history.borrow_mut().saw_single((self.connection, number), found, floor);
        Ok(())
    }

    /// Reads a random register. Returns its number, the revision at which it was written, and the
    /// swap that wrote it.
    async fn read_register(
        &mut self,
        client: &mut Client,
    ) -> Result<(usize, i64, Option<u64>), Status> {
        let registers = self.shared.history.borrow().registers as u64;
        let register = self.dice.below(registers) as usize;
        let floor = self.floor();
        let found = client.get(register_key(register)).await?;
        let before = found.pair.as_ref().map_or(0, |pair| pair.mod_revision);
        let seen = (found.revision, found.pair.as_ref());
        let parent = self.shared.history.borrow_mut().saw_register(register, seen, floor);
        Ok((register, before, parent))
    }

    /// Chooses a write-once key of this connection that was acknowledged and not deleted. It is
    /// mostly one of the newest.
    fn choose_single(&mut self) -> Option<usize> {
        let history = self.shared.history.borrow();
        let singles = &history.singles[self.connection];
        let recent = if self.dice.once_in(4) { singles.len() } else { singles.len().min(50) };
        if recent == 0 {
            return None;
        }
        let number = singles.len() - 1 - self.dice.below(recent as u64) as usize;
        let single = singles[number];
        let untouched = single.delete.is_none() && matches!(single.put, Outcome::Acked { .. });
        untouched.then_some(number)
    }
}
