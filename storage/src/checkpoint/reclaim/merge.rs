//! Chooses the value files that a checkpoint merges into one, with all their records.
//!
//! A member with few writes makes a small file at each checkpoint. Eight neighbours become one
//! when they are small and of similar size. So the number of files follows the size of the data.
//!
//! Law: a merged file is at least four times as large as each of its parts. So a record is
//! merged only a few times.
//!
//! Worked example, in MiB: of the files 64, 8, 1, 1, 1, 1, 1, 1, 1, none are merged. After the
//! next one of 1 MiB, the last eight become one.

use std::ops::Range;
use std::sync::Arc;

use crate::values::sealed::Sealed;

/// The number of files that are merged into one.
const TOGETHER: usize = 8;

/// Chooses the files to rewrite, if any. Their records total at most `bytes_max` bytes.
pub(crate) fn choose(value_files: &[Arc<Sealed>], bytes_max: u64) -> Option<Range<usize>> {
    let sizes: Vec<u64> = value_files.iter().map(|value_file| value_file.footer.kv_bytes).collect();
    small_group(&sizes, bytes_max / (2 * TOGETHER as u64))
}

/// Finds the newest `TOGETHER` adjacent files that are each smaller than `small_bytes`, and whose
/// total size is at least four times that of the largest.
fn small_group(sizes: &[u64], small_bytes: u64) -> Option<Range<usize>> {
    let start = sizes.windows(TOGETHER).rposition(|group| {
        let largest = *group.iter().max().expect("a window is not empty");
        largest < small_bytes && largest * 4 <= group.iter().sum()
    })?;
    Some(start..start + TOGETHER)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_value_files_stay_few_and_are_seldom_written_again() {
        let (mut sizes, mut written) = (vec![5000], 0);
        for _ in 0..10_000 {
            sizes.push(1);
            if let Some(group) = small_group(&sizes, 1000) {
                let bytes: u64 = sizes[group.clone()].iter().sum();
                sizes.splice(group, [bytes]);
                written += bytes;
            }
            assert!(sizes.len() < 40 && sizes[0] == 5000, "{sizes:?}");
        }
        assert!(written <= 5 * 10_000, "{written}");
    }
}
