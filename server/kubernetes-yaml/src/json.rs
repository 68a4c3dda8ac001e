//! Reads JSON if its tree fits into the budget.

use serde_json::Value;

use crate::limits::{Budget, MAP_COST};

pub(crate) fn parse(text: &[u8], budget: &mut Budget) -> Option<Value> {
    budget.spend(cost(text)).then(|| serde_json::from_slice(text).ok())?
}

/// Estimates the tree's cost from the punctuation, because serde_json cannot limit its size.
fn cost(text: &[u8]) -> usize {
    let (mut cost, mut in_string) = (0, false);
    let mut bytes = text.iter();
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next(),
            b'"' => in_string = !in_string,
            b'{' if !in_string => cost += MAP_COST,
            b'[' | b',' if !in_string => cost += 1,
            _ => {}
        }
    }
    cost
}
