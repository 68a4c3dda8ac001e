//! Single reads whose cost can grow with the store: pages of a list, old revisions, and watches
//! that resume.
//!
//! Each function returns what the server has found, so that its caller can check the answer.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use super::http2::conn::{Answers, Conn, Says};
use super::http2::frame::Call;
use super::pb;
use super::ready::{Caller, wait_for};
use super::values::prefix_end;

const PATIENCE: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, Default)]
pub(crate) struct Read<'a> {
    pub prefix: &'a str,
    pub limit: u64,
    /// The revision to read at; 0 is the newest.
    pub revision: u64,
    pub is_descending: bool,
}

pub(crate) struct Prober {
    address: SocketAddr,
    caller: Caller,
}

impl Prober {
    pub(crate) fn connect(address: SocketAddr) -> Result<Prober, String> {
        Ok(Prober { address, caller: Caller::connect(address, None)? })
    }

    /// Returns the revision of the put.
    pub(crate) fn put(&mut self, key: &str) -> Result<u64, String> {
        let answer = self.caller.call(Call::Put, |out| pb::put_bytes(out, 1, key.as_bytes()))?;
        Ok(pb::number_of(pb::bytes_of(&answer, 1), 3))
    }

    pub(crate) fn delete(&mut self, prefix: &str) -> Result<(), String> {
        self.caller.call(Call::DeleteRange, |out| keys(out, prefix.as_bytes(), prefix)).map(drop)
    }

    /// Returns the number of pairs in the first page of a list.
    pub(crate) fn page(&mut self, read: Read<'_>) -> Result<u64, String> {
        self.page_from(read.prefix.as_bytes(), read).map(|page| pairs_of(&page))
    }

    /// Reads all pages of a list, and returns the number of pairs. Checks that each page's `count`
    /// is the number of keys in this page and in all later ones.
    pub(crate) fn list(&mut self, read: Read<'_>) -> Result<u64, String> {
        let (mut start, mut pairs, mut all) = (read.prefix.as_bytes().to_vec(), 0, None);
        loop {
            let page = self.page_from(&start, read)?;
            let count = pb::number_of(&page, 4);
            if *all.get_or_insert(count) != pairs + count {
                return Err(format!("the page after {pairs} of {all:?} keys counts {count}"));
            }
            pairs += pairs_of(&page);
            match super::answers::last_key_before_more(&page) {
                Some(last) => start = [last, &[0]].concat(),
                None => return Ok(pairs),
            }
        }
    }

    /// Opens streams that watch a key from a revision on, and waits for an event on each. Returns
    /// the number of events.
    pub(crate) fn resume(&self, key: &str, revision: u64, streams: usize) -> Result<u64, String> {
        let mut conn = Conn::open(self.address, None, streams, 0).map_err(|it| it.to_string())?;
        let create = |out: &mut Vec<u8>| {
            pb::put_bytes(out, 1, key.as_bytes());
            pb::put_number(out, 3, revision);
        };
        for slot in 0..streams {
            conn.call(slot, Call::Watch, Says::More, |out| pb::put_message(out, 1, create));
        }
        let (mut events, begun) = (Events(0), Instant::now());
        while events.0 < streams as u64 && begun.elapsed() < PATIENCE && !conn.is_closed() {
            wait_for(&conn);
            conn.ready(true, true, &mut events);
        }
        Ok(events.0)
    }

    fn page_from(&mut self, start: &[u8], read: Read<'_>) -> Result<Vec<u8>, String> {
        self.caller.call(Call::Range, |out| {
            keys(out, start, read.prefix);
            pb::put_number(out, 3, read.limit);
            pb::put_number(out, 4, read.revision);
            pb::put_number(out, 5, 2 * u64::from(read.is_descending));
        })
    }
}

struct Events(u64);

impl Answers for Events {
    fn message(&mut self, _: &mut Conn, _: usize, message: &[u8]) {
        self.0 += pb::fields(message).filter(|(field, _)| *field == 11).count() as u64;
    }
}

fn keys(out: &mut Vec<u8>, start: &[u8], prefix: &str) {
    pb::put_bytes(out, 1, start);
    pb::put_bytes(out, 2, &prefix_end(prefix));
}

fn pairs_of(page: &[u8]) -> u64 {
    pb::fields(page).filter(|(field, _)| *field == 2).count() as u64
}
