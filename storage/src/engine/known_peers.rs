//! The file `data/peers`: a second copy of the peers' births (random ids of their data directories)
//! and of the removed member ids.
//!
//! Both are part of the key index. A member that has lost its key index needs them before it has a new
//! one, because it must not take a snapshot or entries from a peer of another history.
//!
//! Worked example: the page file of n2 is damaged, and n0 returns with an empty disk. This file of
//! n2 has a different birth (id of the data directory) for n0, so n2 refuses n0.

use std::collections::BTreeMap;
use std::io;

use holdfast_core::api::membership::Membership;
use holdfast_core::id::MemberId;

use crate::disk::{BLOCK, Buffer, Disk, FileName, read_what_is_left, replace_file};
use crate::numbers::{Reader, put_u32, put_u64};

const MAGIC: &[u8; 8] = b"HFPEERS\0";
const FORMAT: u32 = 1;

/// The largest valid size of the file. It has room for a million ids.
const FILE_BYTES_MAX: u64 = 16 << 20;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KnownPeers {
    /// The birth (id of the data directory) of the member that has written the file.
    own_birth: u64,
    /// The birth (id of the data directory) of each peer, or 0 for a removed peer.
    births: BTreeMap<MemberId, u64>,
}

impl KnownPeers {
    pub fn file() -> FileName {
        FileName::new("data", "peers")
    }

    /// Collects the peers of the member `own` from its membership state.
    pub fn of(known: &Membership, own: MemberId, own_birth: u64) -> KnownPeers {
        let removed = known.removed.iter().map(|id| (*id, 0));
        let mut births: BTreeMap<_, _> = known.births.clone().into_iter().chain(removed).collect();
        births.remove(&own);
        KnownPeers { own_birth, births }
    }

    /// Reads the peers and the removed ids from the file. Empty if the file is missing or damaged,
    /// or was written for another data directory than `own_birth`.
    pub fn recall(disk: &dyn Disk, own_birth: u64) -> Membership {
        let saved = read(disk).ok().flatten().and_then(|bytes| KnownPeers::decode(&bytes));
        let saved = saved.filter(|saved| saved.own_birth == own_birth).unwrap_or_default();
        let (removed, births): (BTreeMap<_, _>, _) =
            saved.births.into_iter().partition(|(_, birth)| *birth == 0);
        Membership { births, ..Membership::decode(Vec::new(), removed.into_keys().collect()) }
    }

    /// Writes the file, unless it is up to date or no peer is known. Returns whether a damaged file
    /// was replaced.
    pub fn keep(&self, disk: &dyn Disk) -> io::Result<bool> {
        if self.births.is_empty() {
            return Ok(false);
        }
        let saved = read(disk)?.map(|bytes| KnownPeers::decode(&bytes));
        if saved.as_ref().and_then(Option::as_ref) != Some(self) {
            replace_file(disk, KnownPeers::file(), self.encode()).map_err(|(_, error)| error)?;
        }
        Ok(saved == Some(None))
    }

    fn encode(&self) -> Buffer {
        let mut bytes = MAGIC.to_vec();
        put_u32(&mut bytes, FORMAT);
        put_u32(&mut bytes, self.births.len() as u32);
        put_u64(&mut bytes, self.own_birth);
        for (id, birth) in &self.births {
            put_u64(&mut bytes, id.0);
            put_u64(&mut bytes, *birth);
        }
        let crc = crc32fast::hash(&bytes);
        put_u32(&mut bytes, crc);
        let mut out = Buffer::from_slice(&bytes);
        out.pad_to(BLOCK);
        out
    }

    fn decode(bytes: &[u8]) -> Option<KnownPeers> {
        let mut reader = Reader::new(bytes.strip_prefix(MAGIC)?);
        reader.u32().filter(|format| *format == FORMAT)?;
        let (count, own_birth) = (reader.u32()?, reader.u64()?);
        let pair = |_| Some((MemberId(reader.u64()?), reader.u64()?));
        let births = (0..count).map(pair).collect::<Option<_>>()?;
        let crc = crc32fast::hash(&bytes[..bytes.len() - reader.rest().len()]);
        (reader.u32()? == crc).then_some(KnownPeers { own_birth, births })
    }
}

/// The readable bytes of the file, if it exists.
fn read(disk: &dyn Disk) -> io::Result<Option<Vec<u8>>> {
    let file = KnownPeers::file();
    let listed = disk.list(file.folder())?.into_iter().find(|(name, _)| *name == file);
    Ok(listed.map(|(_, len)| {
        let mut bytes = vec![0; len.min(FILE_BYTES_MAX) as usize];
        read_what_is_left(disk, &file, &mut bytes);
        bytes
    }))
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::{any, prop_assert, prop_assert_eq, proptest};

    use super::*;

    proptest! {
        #[test]
        fn a_damaged_peers_file_is_refused_or_decodes_to_the_same_content(
            births in btree_map(any::<u64>(), any::<u64>(), 0..6),
            changes in vec((0..140_usize, any::<u8>()), 1..4),
            len in 0..200_usize,
        ) {
            let births = births.into_iter().map(|(id, birth)| (MemberId(id), birth)).collect();
            let peers = KnownPeers { own_birth: 7, births };
            let mut bytes = peers.encode().to_vec();
            prop_assert_eq!(KnownPeers::decode(&bytes), Some(peers.clone()));
            changes.into_iter().for_each(|(at, byte)| bytes[at] = byte);
            prop_assert!(KnownPeers::decode(&bytes[..len]).is_none_or(|read| read == peers));
        }
    }
}
