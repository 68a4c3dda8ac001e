//! The table of a thread's open calls, by stream.
//!
//! A stream's id contains its slot in the transport's table, so a call is found without a search
//! and stored without an allocation.
//!
//! Law: a slot holds at most one call, and the id of an earlier call in that slot finds nothing.
//!
//! Worked example: stream 5·7 (generation 5 of slot 7) is removed. Stream 6·7 takes the slot, and
//! 5·7 finds nothing.

use holdfast_net::call::StreamId;

/// Calls, indexed by the slots of their streams.
pub(super) struct CallTable<T> {
    places: Vec<Option<(StreamId, T)>>,
}

impl<T> Default for CallTable<T> {
    fn default() -> CallTable<T> {
        CallTable { places: Vec::new() }
    }
}

impl<T> CallTable<T> {
    /// Adds a call. Returns the call that it replaces in the same slot.
    pub(super) fn insert(&mut self, stream: StreamId, call: T) -> Option<T> {
        let place = stream.place();
        if self.places.len() <= place {
            self.places.resize_with(place + 1, || None);
        }
        self.places[place].replace((stream, call)).map(|(_, call)| call)
    }

    pub(super) fn get(&self, stream: StreamId) -> Option<&T> {
        let place = self.places.get(stream.place())?.as_ref();
        place.filter(|(there, _)| *there == stream).map(|(_, call)| call)
    }

    pub(super) fn get_mut(&mut self, stream: StreamId) -> Option<&mut T> {
        let place = self.places.get_mut(stream.place())?.as_mut();
        place.filter(|(there, _)| *there == stream).map(|(_, call)| call)
    }

    pub(super) fn remove(&mut self, stream: StreamId) -> Option<T> {
        self.get(stream)?;
        self.places[stream.place()].take().map(|(_, call)| call)
    }

    /// Frees the empty slots at the end, down to `places` slots.
    pub(super) fn shrink_to(&mut self, places: usize) {
        while self.places.len() > places && self.places.pop_if(|place| place.is_none()).is_some() {}
        self.places.shrink_to(2 * places);
    }

    /// All calls, in the order of their slots.
    pub(super) fn iter(&self) -> impl Iterator<Item = (StreamId, &T)> {
        self.places.iter().flatten().map(|(stream, call)| (*stream, call))
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (StreamId, &mut T)> {
        self.places.iter_mut().flatten().map(|(stream, call)| (*stream, call))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_stream_id_finds_no_call_after_its_slot_is_reused() {
        let mut calls = CallTable::default();
        let [old, new, other] = [5 << 20 | 7, 6 << 20 | 7, 5 << 20 | 2].map(StreamId);
        calls.insert(old, 'a');
        calls.insert(other, 'b');
        assert_eq!((calls.get(old), calls.get(new)), (Some(&'a'), None));
        assert_eq!(
            (calls.remove(new), calls.remove(old), calls.remove(old)),
            (None, Some('a'), None)
        );
        calls.insert(new, 'c');
        assert_eq!(calls.get_mut(old), None);
        assert_eq!(calls.get_mut(new), Some(&mut 'c'));
        assert_eq!(calls.iter().collect::<Vec<_>>(), [(other, &'b'), (new, &'c')]);
        calls.remove(new);
        calls.shrink_to(0);
        assert_eq!((calls.places.capacity(), calls.get(other)), (3, Some(&'b')));
    }
}
