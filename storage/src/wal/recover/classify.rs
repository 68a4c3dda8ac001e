//! Decides for each batch that recovery finds: keep it, cut the log there, or refuse to start.
//!
//! A checksum can be wrong for two reasons. The batch may be *torn*: the machine stopped while it
//! was being written. Nobody was told that it is durable, and it must be cut. Or the batch may have
//! *rotted*: its bytes were durable and have changed since. Cutting it could lose an acknowledged
//! write, so the member refuses to start.
//!
//! A batch is *proven* durable if the watermark of any header is at or above its number, or if the
//! [`witness`](crate::wal::witness) file names it or a later batch. The following are no proof:
//!  - a good descriptor, because it may be written at the same time as the body;
//!  - a later batch that is complete, because several are in flight at once;
//!  - the kernel's boot id, because a killed process leaves torn batches, too;
//!  - `commit`.
//!
//! The price: the last batches before a crash are not yet proven durable. If they rot, they look
//! like torn batches, and are cut with a note. Storage engines that flush twice do not pay this
//! price. Only the batches of the last second are affected.
//!
//! Laws:
//!  1. Every combination of [`Seen`] has exactly one verdict (a test enumerates them).
//!  2. A proven batch is never cut.
//!  3. An incomplete batch is never kept.
//!
//! Worked example: batch 8 is torn, and batch 9 is complete with watermark 7. Then 8 is
//! [`Verdict::Torn`], and the log ends with 7. If any batch has watermark 8, then 8 is
//! [`Verdict::Damaged`].

/// The state of a batch in the data area.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Body {
    /// The header and the records are complete.
    Whole,
    /// A header or a descriptor describes the batch, but the batch is not complete.
    Broken,
    /// There is no trace of the batch.
    Absent,
}

/// The state of a batch's slot in the directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Descriptor {
    /// Identical to the header, or merely intact if the header is unreadable.
    Same,
    /// Intact, but different from the header.
    Other,
    /// Not readable.
    Absent,
}

/// What recovery has found for one batch number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Seen {
    pub body: Body,
    pub descriptor: Descriptor,
    /// Whether its `chain` field is the checksum of the previous batch's header.
    pub chained: bool,
    /// Whether a later header or the witness file shows that the batch was durable.
    pub proven: bool,
    /// Whether there is any trace of a later batch.
    pub later: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Good,
    /// Keep it, and write its descriptor again.
    KeepAndDescribe,
    /// Refuse to start: durable bytes have changed.
    Damaged,
    /// Cut the log before it. It was being written when the machine or the process stopped.
    Torn,
    /// The log ends before it.
    End,
}

/// The verdict on a batch. All batches before it must be good.
pub(crate) fn classify(seen: Seen) -> Verdict {
    match (seen.body, seen.descriptor, seen.chained, seen.proven, seen.later) {
        (Body::Whole, Descriptor::Same, true, _, _) => Verdict::Good,
        (Body::Whole, Descriptor::Other | Descriptor::Absent, true, _, _) => {
            Verdict::KeepAndDescribe
        }
        // The chain of checksums is broken. No crash causes that, because recovery durably erases torn
        // batches before anything is appended. So a write was lost, or went to the wrong place.
        (Body::Whole, _, false, _, _) => Verdict::Damaged,
        (Body::Broken | Body::Absent, _, _, true, _) => Verdict::Damaged,
        (Body::Absent, Descriptor::Absent, _, false, false) => Verdict::End,
        (Body::Broken, _, _, false, _)
        | (Body::Absent, Descriptor::Same | Descriptor::Other, _, false, _)
        | (Body::Absent, Descriptor::Absent, _, false, true) => Verdict::Torn,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected verdicts. Each row has a pattern with one letter for each field. Body: Whole,
    /// Broken, Absent. Descriptor: Same, Other, Absent. Chained, proven and later: Yes, No. `*`
    /// stands for any letter.
    const TABLE: [(&str, Verdict); 11] = [
        ("WSY**", Verdict::Good),
        ("WOY**", Verdict::KeepAndDescribe),
        ("WAY**", Verdict::KeepAndDescribe),
        ("W*N**", Verdict::Damaged),
        ("B**Y*", Verdict::Damaged),
        ("A**Y*", Verdict::Damaged),
        ("B**N*", Verdict::Torn),
        ("AS*N*", Verdict::Torn),
        ("AO*N*", Verdict::Torn),
        ("AA*NY", Verdict::Torn),
        ("AA*NN", Verdict::End),
    ];

    fn all() -> impl Iterator<Item = (String, Seen)> {
        let bodies = [('W', Body::Whole), ('B', Body::Broken), ('A', Body::Absent)];
        let slots = [('S', Descriptor::Same), ('O', Descriptor::Other), ('A', Descriptor::Absent)];
        (0..72).map(move |case: usize| {
            let (b, body) = bodies[case % 3];
            let (d, descriptor) = slots[case / 3 % 3];
            let flag = |bit: usize| (case / 9) >> bit & 1 == 1;
            let seen = Seen { body, descriptor, chained: flag(0), proven: flag(1), later: flag(2) };
            let letter = |yes| if yes { 'Y' } else { 'N' };
            let flags = [seen.chained, seen.proven, seen.later].map(letter);
            ([b, d].iter().chain(&flags).collect(), seen)
        })
    }

    fn covers(row: &str, case: &str) -> bool {
        row.chars().zip(case.chars()).all(|(row, case)| row == '*' || row == case)
    }

    #[test]
    fn every_batch_state_matches_exactly_one_row_of_the_verdict_table() {
        let mut seen_cases = std::collections::BTreeSet::new();
        for (case, seen) in all() {
            let rows: Vec<_> = TABLE.iter().filter(|(row, _)| covers(row, &case)).collect();
            assert_eq!(rows.len(), 1, "{case} hits {rows:?}");
            assert_eq!(classify(seen), rows[0].1, "{case}");
            seen_cases.insert(case);
        }
        assert_eq!(seen_cases.len(), 72);
    }

    #[test]
    fn no_durable_batch_is_cut_and_no_incomplete_batch_is_kept() {
        for (case, seen) in all() {
            let verdict = classify(seen);
            let cut = matches!(verdict, Verdict::Torn | Verdict::End);
            assert!(!(seen.proven && cut), "{case}: proven and cut");
            let kept = matches!(verdict, Verdict::Good | Verdict::KeepAndDescribe);
            assert!(!kept || seen.body == Body::Whole, "{case}: kept and not whole");
        }
    }
}
