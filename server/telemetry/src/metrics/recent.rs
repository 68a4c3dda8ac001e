//! The last events of one kind, with their times, for the console.

use std::cell::RefCell;
use std::collections::VecDeque;

use holdfast_member::archive::wall_clock;
use serde_json::Value;

const EVENTS_MAX: usize = 50;

/// Events as JSON objects. The newest comes first.
#[derive(Debug, Default)]
pub struct Recent(RefCell<VecDeque<Value>>);

impl Recent {
    pub fn add(&self, mut event: Value) {
        event["time"] = wall_clock().0.into();
        let mut events = self.0.borrow_mut();
        events.truncate(EVENTS_MAX - 1);
        events.push_front(event);
    }

    pub fn all(&self) -> Value {
        self.0.borrow().iter().cloned().collect()
    }
}
