//! A queue that stores its first element inline, for uses with at most one element most of the time.
//!
//! A stream has such queues for what it must still send. One change may concern a thousand streams,
//! and elements on the heap would cause a thousand cache misses. Leaves out all operations that
//! streams do not need.
//!
//! Law: without a first element the queue is empty.
//!
//! Worked example: 1 and 2 are pushed. 1 is inline, and 2 is on the heap. 1 is taken, and 2 moves inline.

use std::collections::VecDeque;

#[derive(Debug)]
pub(super) struct InlineQueue<T> {
    first: Option<T>,
    others: VecDeque<T>,
}

impl<T> Default for InlineQueue<T> {
    fn default() -> InlineQueue<T> {
        InlineQueue { first: None, others: VecDeque::new() }
    }
}

impl<T> InlineQueue<T> {
    pub(super) fn push(&mut self, element: T) {
        match &self.first {
            None => self.first = Some(element),
            Some(_) => self.others.push_back(element),
        }
    }

    pub(super) fn pop(&mut self) -> Option<T> {
        let first = self.first.take();
        if !self.others.is_empty() {
            self.first = self.others.pop_front();
        }
        first
    }

    pub(super) fn front(&self) -> Option<&T> {
        self.first.as_ref()
    }

    pub(super) fn front_mut(&mut self) -> Option<&mut T> {
        self.first.as_mut()
    }

    pub(super) fn back_mut(&mut self) -> Option<&mut T> {
        match self.others.is_empty() {
            true => self.first.as_mut(),
            false => self.others.back_mut(),
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &T> {
        self.first.iter().chain(&self.others)
    }

    pub(super) fn len(&self) -> usize {
        usize::from(self.first.is_some()) + self.others.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.first.is_none()
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn an_inline_queue_behaves_like_an_ordinary_queue(pushes in vec(any::<Option<u8>>(), 0..60)) {
            let (mut few, mut queue) = (InlineQueue::default(), VecDeque::new());
            for push in pushes {
                match push {
                    Some(element) => {
                        few.push(element);
                        queue.push_back(element);
                    }
                    None => prop_assert_eq!(few.pop(), queue.pop_front()),
                }
                prop_assert_eq!((few.len(), few.is_empty()), (queue.len(), queue.is_empty()));
                prop_assert_eq!(few.front(), queue.front());
                prop_assert_eq!(few.front_mut(), queue.front_mut());
                prop_assert_eq!(few.back_mut(), queue.back_mut());
            }
        }
    }
}
