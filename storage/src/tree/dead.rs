//! Finds the entries that are not live, for a compaction.
//!
//! A leaf knows how many of its entries are live. So most leaves are skipped without reading their
//! entries. Left out: removing the entries.
//!
//! Law: each call takes at least one step, so a caller that continues reaches the end.
//!
//! Worked example: the leaves are `a b`, `c d` and `e`, and only `d` is not live. One step skips
//! the first leaf, and a second one visits `d`. The scan continues with `e`.

use std::ops::ControlFlow;

use super::Top;
use super::frame::{Frame, View};
use super::page::Page;
use super::search::{child_slot, find, push_key, value_of};

pub(super) fn scan(
    view: View<'_>,
    top: Top,
    from: &[u8],
    steps: usize,
    visit: &mut dyn FnMut(&[u8], &[u8]),
) -> Option<Vec<u8>> {
    if top.live == top.keys {
        return None;
    }
    let mut scan = Scan { view, steps: steps.max(1), key: Vec::new(), visit };
    scan.page(top.root, Some(from)).is_break().then_some(scan.key)
}

struct Scan<'a, 'v> {
    view: View<'a>,
    steps: usize,
    key: Vec<u8>,
    visit: &'v mut dyn FnMut(&[u8], &[u8]),
}

impl Scan<'_, '_> {
    fn page(&mut self, frame: Frame, from: Option<&[u8]>) -> ControlFlow<()> {
        let (view, page) = (self.view, Page(self.view.image(frame)));
        if !page.is_leaf() {
            let first = from.map_or(0, |from| child_slot(view, page, from));
            return (first..page.count()).try_for_each(|index| {
                self.page(page.child(index).frame, from.filter(|_| index == first))
            });
        }
        let first = from.map_or(0, |from| find(view, page, from).unwrap_or_else(|at| at));
        if page.live() == page.count() as u64 && first < page.count() {
            return self.step(page, first);
        }
        for index in (first..page.count()).filter(|index| !page.entry_is_live(*index)) {
            self.step(page, index)?;
            (self.visit)(&self.key, &value_of(view, &page.entry(index)));
        }
        ControlFlow::Continue(())
    }

    /// Uses up one step for an entry. Breaks if no step is left.
    fn step(&mut self, page: Page<'_>, index: usize) -> ControlFlow<()> {
        self.key.clear();
        push_key(self.view, page, index, &mut self.key);
        let Some(left) = self.steps.checked_sub(1) else { return ControlFlow::Break(()) };
        self.steps = left;
        ControlFlow::Continue(())
    }
}
