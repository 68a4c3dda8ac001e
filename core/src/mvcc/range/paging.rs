//! Derives the key count for a page of a list from that of an earlier page.
//!
//! Kubernetes reads every page of a list but the first at an older revision, and each answer must count
//! all remaining keys. The index counts only the newest revision. So a page counts the keys between an
//! earlier page's start and its own, and subtracts them from that page's count. The earlier page need not
//! be the previous one, because a client with several endpoints sends its requests to the members in turn.
//!
//! Law: a paged list at one revision makes each member that serves it examine each row about twice.
//!
//! Worked example: at r9 there are 1,000 keys from a on. This member's next page of the list begins
//! at c, and there are 200 keys from a up to c. So its count is 800.

use super::{Phase, RangeScan};
use crate::api::key_range::{KeyRange, RangeEnd};
use crate::api::request::Range;
use crate::mvcc::Budget;
use crate::store::View;

/// The count of an earlier page of the list, and the scan that counts the keys between that page's
/// start and this one's.
#[derive(Debug)]
pub(super) struct EarlierPage {
    count: i64,
    passed: RangeScan,
}

impl RangeScan {
    /// Whether this is a page of a list whose answer counts the remaining keys.
    pub(super) fn is_counted_page(&self) -> bool {
        let is_page = self.limit().is_some() && self.range.keys.end != RangeEnd::Single;
        is_page && self.counts_all && !self.range.count_only
    }

    /// Takes the count from an earlier page of the list, if that is less work than counting.
    pub(super) fn derive_count(&mut self, view: &dyn View, budget: &mut Budget) {
        if let Some(mut earlier) = self.earlier_page.take().or_else(|| self.find_earlier(view)) {
            match earlier.passed.step(view, budget) {
                Ok(false) => {
                    self.earlier_page = Some(earlier);
                    return;
                }
                Ok(true) => {
                    (self.count, self.counting) = (earlier.count - earlier.passed.count, false);
                }
                // The keys before this page are damaged, so count this page's own range instead.
                Err(_) => {}
            }
        }
        self.phase = Phase::Scan;
    }

    fn find_earlier(&self, view: &dyn View) -> Option<Box<EarlierPage>> {
        let keys = &self.range.keys;
        let (start, count) = self.counts.as_ref()?.nearest(self.below, keys)?;
        let passed = KeyRange { start, end: RangeEnd::Before(keys.start.clone()) };
        if keys.is_empty() || view.count(&passed) > view.count(keys) {
            return None;
        }
        let counting = Range { count_only: true, ..Range::of(passed) };
        let passed = RangeScan::within(view, &counting, self.below);
        Some(Box::new(EarlierPage { count, passed }))
    }
}
