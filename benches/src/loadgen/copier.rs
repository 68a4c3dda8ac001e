//! Reads the pairs with a prefix, and writes changed copies of them.

use std::net::SocketAddr;

use super::http2::frame::Call;
use super::ready::Caller;
use super::values::prefix_end;
use super::{Tls, answers, pb};

/// Pairs per transaction. With up to 20 KB each, they stay below a server's default limits.
const BATCH: usize = 64;

pub(crate) struct Pair {
    pub key: Vec<u8>,
    pub value: Vec<u8>,
    pub lease: u64,
}

pub(crate) struct Copier(Caller);

impl Copier {
    pub(crate) fn connect(address: SocketAddr, tls: Option<&Tls>) -> Result<Copier, String> {
        Caller::connect_with(address, tls, None).map(Copier)
    }

    pub(crate) fn read(&mut self, prefix: &str) -> Result<Vec<Pair>, String> {
        let (mut start, mut pairs) = (prefix.as_bytes().to_vec(), Vec::new());
        loop {
            let page = self.0.call(Call::Range, |out| {
                pb::put_bytes(out, 1, &start);
                pb::put_bytes(out, 2, &prefix_end(prefix));
                pb::put_number(out, 3, BATCH as u64);
            })?;
            for (_, pair) in pb::fields(&page).filter(|(field, _)| *field == 2) {
                let [key, value] = [1, 5].map(|field| pb::bytes_of(pair.bytes(), field).to_vec());
                pairs.push(Pair { key, value, lease: pb::number_of(pair.bytes(), 6) });
            }
            match answers::last_key_before_more(&page) {
                Some(last) => start = [last, &[0]].concat(),
                None => return Ok(pairs),
            }
        }
    }

    /// Puts each pair with its lease. `change` makes the new key, and the new value.
    pub(crate) fn write(
        &mut self,
        pairs: &[Pair],
        change: impl Fn(&[u8]) -> Vec<u8>,
    ) -> Result<(), String> {
        let put = |out: &mut Vec<u8>, pair: &Pair| {
            pb::put_bytes(out, 1, &change(&pair.key));
            pb::put_bytes(out, 2, &change(&pair.value));
            pb::put_number(out, 3, pair.lease);
        };
        for batch in pairs.chunks(BATCH) {
            self.0.call(Call::Txn, |out| {
                for pair in batch {
                    pb::put_message(out, 2, |out| pb::put_message(out, 2, |out| put(out, pair)));
                }
            })?;
        }
        Ok(())
    }
}
