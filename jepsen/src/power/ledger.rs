//! Records the puts of the power test, and checks the keys of a member against their answers.
//!
//! Law: a key has its last acknowledged value, or a later value whose put got no answer.
//!
//! Worked example: `a` was acknowledged at revision 7. A member that has `a` at revision 5 has lost
//! a write. A member may have `a` at revision 9 with the value of a put that has failed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use tokio::task::JoinSet;

use crate::client::channel;
use crate::dice::Dice;
use crate::proto::etcdserverpb::{CompactionRequest, KvClient, PutRequest};
use crate::proto::mvccpb::KeyValue;

const WRITERS: u64 = 4;

/// Few keys are written again and again, so that compactions free files.
const KEYS: u64 = 120;

const VALUE_BYTES: [u64; 8] = [16, 16, 16, 300, 300, 3_000, 3_000, 20_000];

#[derive(Clone, Default)]
pub(super) struct Ledger(Arc<Mutex<Writes>>);

#[derive(Clone, Default)]
pub(super) struct Writes {
    /// The revision and the value of the last acknowledged put of each key.
    acknowledged: BTreeMap<Bytes, (i64, Bytes)>,
    unanswered: BTreeSet<(Bytes, Bytes)>,
    revisions: BTreeSet<i64>,
    reused: Option<i64>,
}

impl Ledger {
    pub(super) fn writes(&self) -> MutexGuard<'_, Writes> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Writes to these members until the result is dropped.
    pub(super) fn load(&self, urls: &[String], dice: &mut Dice) -> JoinSet<()> {
        let writer = |_| self.clone().write(urls.to_vec(), Dice::new(dice.any()));
        (0..WRITERS).map(writer).collect()
    }

    async fn write(self, urls: Vec<String>, mut dice: Dice) {
        loop {
            let url = &urls[dice.below(urls.len() as u64) as usize];
            if let Ok(mut client) = channel(url).await.map(KvClient::new) {
                while self.put(&mut client, &mut dice).await {}
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Returns whether the put was acknowledged.
    async fn put(&self, client: &mut KvClient, dice: &mut Dice) -> bool {
        let key = Bytes::from(format!("key-{}", dice.below(KEYS)));
        let words = VALUE_BYTES[dice.below(VALUE_BYTES.len() as u64) as usize] / 8;
        let value = Bytes::from_iter((0..words).flat_map(|_| dice.any().to_le_bytes()));
        self.writes().unanswered.insert((key.clone(), value.clone()));
        let put = PutRequest { key: key.clone(), value: value.clone(), ..Default::default() };
        let Ok(answer) = client.put(put).await else { return false };
        let revision = answer.into_inner().header.unwrap_or_default().revision;
        self.writes().acknowledge(key, revision, value);
        let compaction = CompactionRequest { revision, physical: false };
        !dice.once_in(150) || client.compact(compaction).await.is_ok()
    }
}

impl Writes {
    pub(super) fn puts(&self) -> usize {
        self.revisions.len()
    }

    fn acknowledge(&mut self, key: Bytes, revision: i64, value: Bytes) {
        self.unanswered.remove(&(key.clone(), value.clone()));
        if !self.revisions.insert(revision) {
            self.reused = Some(revision);
        }
        let last = self.acknowledged.entry(key).or_default();
        *last = (revision, value).max(last.clone());
    }

    /// Compares all pairs of a member with the writes.
    pub(super) fn check(&self, pairs: &[KeyValue]) -> Result<(), String> {
        if let Some(revision) = self.reused {
            return Err(format!("two puts were acknowledged with revision {revision}"));
        }
        for (key, (revision, _)) in &self.acknowledged {
            if !pairs.iter().any(|pair| pair.key == key && pair.mod_revision >= *revision) {
                return Err(format!("the acknowledged put of {key:?} at {revision} is lost"));
            }
        }
        for KeyValue { key, value, mod_revision, .. } in pairs {
            let is_last = self.acknowledged.get(key) == Some(&(*mod_revision, value.clone()));
            let is_unanswered = !self.revisions.contains(mod_revision)
                && self.unanswered.contains(&(key.clone(), value.clone()));
            if !is_last && !is_unanswered {
                return Err(format!("nobody has put the value of {key:?} at {mod_revision}"));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_acknowledged_value_or_a_later_unanswered_one_is_accepted() {
        let mut writes = Writes::default();
        writes.acknowledge("a".into(), 7, "new".into());
        writes.acknowledge("a".into(), 5, "old".into());
        writes.unanswered.insert(("a".into(), "open".into()));
        let cases = [(7, "new", true), (9, "open", true), (5, "old", false), (6, "open", false)];
        for (mod_revision, value, is_right) in cases.into_iter().chain([(7, "open", false)]) {
            let (key, value) = ("a".into(), value.into());
            let pair = KeyValue { key, value, mod_revision, ..Default::default() };
            assert_eq!(writes.check(&[pair]).is_ok(), is_right, "{mod_revision}");
        }
        assert!(writes.check(&[]).is_err());
        writes.acknowledge("b".into(), 7, "new".into());
        assert!(writes.check(&[]).is_err_and(|why| why.contains("two puts")));
    }
}
