//! Writes a sequence of keys, and compares what a member has with what was acknowledged.
//!
//! Each put has a unique key and value. So a key that was written after a backup is never mistaken
//! for one that was written after the restore.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use crate::dice::Dice;
use crate::harness::etcd::gateway::{Gateway, base64, list};

/// A key and its value, both in Base64.
pub(super) type Pair = (String, String);

/// What the members must have: the first acknowledged puts, without a gap.
#[derive(Clone, Default)]
pub(super) struct Expected {
    pub puts: Vec<Pair>,
    /// The least number of these puts that the members must have.
    pub least: usize,
}

impl Expected {
    pub(super) fn acknowledge(&mut self, put: Pair) {
        self.puts.push(put);
        self.least = self.puts.len();
    }

    /// Checks the pairs that a client has read. Every later read must also show these pairs.
    pub(super) fn check_read(&mut self, found: &[Pair]) -> Result<(), String> {
        let right = found.iter().zip(&self.puts).take_while(|(found, put)| found == put).count();
        let (count, least, most) = (found.len(), self.least, self.puts.len());
        if right < count || count < least {
            return Err(format!(
                "has {count} keys, of which the first {right} are right; it must have the first \
                 {least} of {most} acknowledged keys, or more of them"
            ));
        }
        self.puts.truncate(count);
        self.least = count;
        Ok(())
    }
}

/// A pair whose key is greater than all earlier ones.
pub(super) fn next_pair(bytes: usize) -> Pair {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    let number = NEXT.fetch_add(1, Relaxed);
    let mut dice = Dice::new(number);
    let value = Vec::from_iter((0..bytes.div_ceil(8)).flat_map(|_| dice.any().to_le_bytes()));
    (base64(&format!("k{number:09}")), STANDARD.encode(value))
}

pub(super) fn put(member: &Gateway, (key, value): &Pair) -> Result<(), String> {
    let answer = member.call("kv/put", json!({ "key": key, "value": value }))?;
    answer.get("header").map(drop).ok_or_else(|| format!("a put is answered with {answer}"))
}

/// Reads all keys linearizably.
pub(super) fn read(member: &Gateway) -> Result<Vec<Pair>, String> {
    let answer =
        member.call("kv/range", json!({ "key": base64("k"), "range_end": base64("l") }))?;
    let text = |field: &serde_json::Value| field.as_str().unwrap_or_default().to_owned();
    Ok(list(&answer["kvs"]).iter().map(|pair| (text(&pair["key"]), text(&pair["value"]))).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_must_show_a_long_enough_prefix_of_the_acknowledged_puts() {
        let puts = Vec::from_iter((0..4).map(|_| next_pair(8)));
        let is_right = |places: &[usize]| {
            let found = Vec::from_iter(places.iter().map(|at| puts[*at].clone()));
            Expected { puts: puts[..3].to_vec(), least: 2 }.check_read(&found).is_ok()
        };
        assert!(is_right(&[0, 1]) && is_right(&[0, 1, 2]));
        assert!(!is_right(&[0]) && !is_right(&[0, 2]) && !is_right(&[0, 1, 2, 3]));
    }
}
