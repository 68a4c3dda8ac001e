//! Finds the faults that a failure needs, by leaving out faults while the same law is still broken.
//!
//! Each fault has its own random generator, so leaving one out does not change the others. The
//! cluster may still behave differently. If the law is then not broken any more, the fault is
//! needed. The search first leaves out halves, then quarters, and so on down to single faults.

use std::collections::BTreeSet;

use crate::faults::schedule::Mask;

/// The largest mask found with which the run still fails as it did with `mask`. The schedule has
/// `faults` faults, and `still_fails` runs it with a mask.
pub fn shrink_mask(faults: u32, mask: Mask, mut still_fails: impl FnMut(&Mask) -> bool) -> Mask {
    let mut left: Vec<u32> = (0..faults).filter(|ordinal| !mask.0.contains(ordinal)).collect();
    let mut best = mask;
    let mut size = left.len().div_ceil(2).max(1);
    loop {
        let mut smaller = false;
        let mut start = 0;
        while start < left.len() {
            let end = (start + size).min(left.len());
            let mut masked: BTreeSet<u32> = best.0.clone();
            masked.extend(&left[start..end]);
            let candidate = Mask(masked);
            if still_fails(&candidate) {
                best = candidate;
                left.drain(start..end);
                smaller = true;
            } else {
                start = end;
            }
        }
        if size == 1 && !smaller {
            return best;
        }
        size = (size / 2).max(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_two_faults_that_matter() {
        let fails = |mask: &Mask| !mask.0.contains(&7) && !mask.0.contains(&31);
        let shrunk = shrink_mask(40, Mask::default(), fails);
        assert_eq!(shrunk.to_string(), "0-6,8-30,32-39");
    }
}
