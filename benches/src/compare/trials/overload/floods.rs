//! The floods of `compare overload`: what each stores beforehand, and what it sends.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use crate::compare::trials::right;
use crate::loadgen::nuisance::{self, Calls, Target};
use crate::loadgen::{self, Config, Op};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flood {
    LargePuts,
    SmallPuts,
    Lists,
    Watches,
    Logins,
    Connections,
    /// Transactions of 100 ranges, each of which reads 8 MB.
    Ranges,
    /// Lists of 600 MB.
    LongLists,
    /// Repeated deletes of 600 MB, while a watcher asks for the previous values.
    Deletes,
    /// Four connections with 3,000 puts of 100 KB each.
    ManyPuts,
}

#[derive(Clone, Copy)]
pub(super) struct Flooding<'a> {
    pub flood: Flood,
    pub address: SocketAddr,
    /// A member that is not flooded. It gets the deletes, which would starve behind the floods.
    pub spared: SocketAddr,
    pub token: Option<&'a str>,
    pub time: Duration,
}

impl Flooding<'_> {
    pub(super) fn prepare(&self) -> Result<(), String> {
        let (keys, val_size, batch) = match self.flood {
            Flood::Lists => (200_000, 1_000, 100),
            Flood::Watches => (3_000, 10_000, 8),
            Flood::Ranges => (800, 10_000, 8),
            Flood::LongLists | Flood::Deletes => (60_000, 10_000, 8),
            _ => return Ok(()),
        };
        right(&Config { keys, val_size, batch, inflight: 4, ..self.load(Op::Load) }).map(drop)
    }

    pub(super) fn run(&self) -> Result<String, String> {
        let (prefix, puts) = (&self.prefix(), self.load(Op::Put));
        let target = Target { address: self.address, token: self.token, time: self.time };
        let hold = |_open: nuisance::Connections| {
            std::thread::sleep(self.time);
            "stays open".to_owned()
        };
        let put = |config| {
            let report = loadgen::run(&config)?;
            Ok(Calls { succeeded: report.tally.counted, failed: report.errors() })
        };
        let Calls { succeeded, failed } = match self.flood {
            Flood::LargePuts => {
                put(Config { conns: 8, inflight: 50, val_size: 1_000_000, keys: 10, ..puts })
            }
            Flood::SmallPuts => put(Config { conns: 100, inflight: 1_000, ..puts }),
            Flood::ManyPuts => {
                put(Config { conns: 4, inflight: 3_000, val_size: 100_000, keys: 10, ..puts })
            }
            Flood::Lists => target.list(prefix, 100),
            Flood::LongLists => target.list(prefix, 1),
            Flood::Ranges => target.list_in_transactions(prefix, 100),
            Flood::Deletes => self.delete_watched(target),
            Flood::Logins => target.log_in(1_000),
            Flood::Watches => return target.stuck_watches(prefix, 10_000).map(hold),
            Flood::Connections => return target.idle_connections(10_000).map(hold),
        }?;
        let rate = succeeded as f64 / self.time.as_secs_f64();
        Ok(format!("{succeeded} calls, {rate:.1} calls/s, {failed} errors"))
    }

    fn delete_watched(&self, target: Target<'_>) -> Result<Calls, String> {
        let (prefix, end) = (&self.prefix(), Instant::now() + self.time);
        let (writer, deleter) =
            (Flooding { address: self.spared, ..*self }, Target { address: self.spared, ..target });
        std::thread::scope(|scope| {
            let watcher = scope.spawn(|| target.watch_previous_values(prefix));
            let mut deletes = Calls::default();
            std::thread::sleep(self.time / 10);
            while Instant::now() < end {
                deletes.count(deleter.delete(prefix).is_ok());
                // Other floods may make some of these puts fail. The next delete is smaller then.
                _ = writer.prepare();
            }
            deletes.failed += watcher.join().map_err(|_| "a panic")??.failed;
            Ok(deletes)
        })
    }

    fn prefix(&self) -> String {
        format!("/flood/{:?}/", self.flood)
    }

    fn load(&self, op: Op) -> Config {
        let (prefix, token) = (self.prefix(), self.token.map(str::to_owned));
        let duration = self.time.as_secs_f64();
        Config { prefix, token, duration, warmup: 0.0, ..Config::new(op, &[self.address]) }
    }
}
