//! Finds the faults that a failure needs, by leaving out faults while the run fails in the same way.
//!
//! Each fault has its own random generator, so leaving one out does not change the others. The
//! cluster may still behave differently. If the run then passes, the fault is
//! needed. The search first leaves out halves, then quarters, and so on down to single faults.

use std::collections::BTreeSet;
use std::fmt;

/// No seed has this many faults.
const FAULTS_MAX: u32 = 10_000;

/// The numbers of the faults that a run leaves out.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Mask(pub BTreeSet<u32>);

impl Mask {
    /// Reads `3,5-9,12`.
    pub fn parse(text: &str) -> Result<Mask, String> {
        let mut masked = BTreeSet::new();
        for part in text.split(',').filter(|part| !part.is_empty()) {
            let (low, high) = part.split_once('-').unwrap_or((part, part));
            let number = |text: &str| {
                text.parse::<u32>().map_err(|_| format!("{text:?} in {part:?} is not a number"))
            };
            let (low, high) = (number(low)?, number(high)?);
            if low > high {
                return Err(format!("{part:?} must begin with the lower number"));
            }
            masked.extend(low..=high.min(FAULTS_MAX));
        }
        Ok(Mask(masked))
    }
}

impl fmt::Display for Mask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all: Vec<u32> = self.0.iter().copied().collect();
        let mut separator = "";
        let mut start = 0;
        while start < all.len() {
            let mut end = start;
            while end + 1 < all.len() && all[end + 1] == all[end] + 1 {
                end += 1;
            }
            match end - start {
                0 => write!(f, "{separator}{}", all[start])?,
                _ => write!(f, "{separator}{}-{}", all[start], all[end])?,
            }
            separator = ",";
            start = end + 1;
        }
        Ok(())
    }
}

/// Masks as many more faults as it can while the run still fails in the same way. The schedule has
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
    fn shrinking_finds_the_two_faults_that_matter() {
        let fails = |mask: &Mask| !mask.0.contains(&7) && !mask.0.contains(&31);
        let shrunk = shrink_mask(40, Mask::default(), fails);
        assert_eq!(shrunk.to_string(), "0-6,8-30,32-39");
    }
}
