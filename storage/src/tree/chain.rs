//! Overflow pages: a chain of pages for the rest of a long key, or for a long value.
//!
//! Left out: the owner of a chain, which is always exactly one entry.
//!
//! Laws:
//!  1. Every page of a chain except the last is full.
//!  2. The chain has exactly `Tail::len` bytes, at least one.
//!
//! Worked example: of a key of 5,000 bytes, 256 are in its leaf. The other 4,744 are in a chain of
//! two pages.

use std::cmp::Ordering;

use super::frame::{Frame, Frames, View};
use super::page::{HEADER, Image, Kind, SIZE, Tail, field, get_u16, get_u32, put_u16, put_u32};

/// The bytes of data in a full overflow page.
pub(super) const ROOM: usize = SIZE - HEADER;

/// The next-page reference that marks the last page of a chain.
pub(super) const END: u32 = u32::MAX;

pub(super) fn data(image: &Image) -> &[u8] {
    &image[HEADER..HEADER + get_u16(image, field::COUNT)]
}

pub(super) fn next(image: &Image) -> Option<Frame> {
    let next = get_u32(image, field::NEXT);
    (next != END).then_some(Frame(next))
}

/// Stores `bytes` in a new chain. There must be at least one byte.
pub(super) fn store(frames: &mut Frames, bytes: &[u8]) -> Tail {
    let len = u32::try_from(bytes.len()).expect("keys and values are far below 4 GiB");
    let mut following = Frame(END);
    for part in bytes.chunks(ROOM).rev() {
        let frame = frames.take();
        let image = frames.image_mut(frame);
        image.fill(0);
        image[field::KIND] = Kind::Overflow as u8;
        put_u16(image, field::COUNT, part.len());
        put_u32(image, field::NEXT, following.0);
        image[HEADER..HEADER + part.len()].copy_from_slice(part);
        following = frame;
    }
    Tail { first: following, len }
}

pub(super) fn retire(frames: &mut Frames, tail: Tail) {
    let mut at = Some(tail.first);
    while let Some(frame) = at {
        at = next(frames.view().image(frame));
        frames.retire(frame);
    }
}

pub(super) fn frames_of(view: View<'_>, tail: Tail) -> impl Iterator<Item = Frame> {
    std::iter::successors(Some(tail.first), move |frame| next(view.image(*frame)))
}

pub(super) fn append(view: View<'_>, tail: Tail, out: &mut Vec<u8>) {
    out.reserve(tail.len as usize);
    for frame in frames_of(view, tail) {
        out.extend_from_slice(data(view.image(frame)));
    }
}

pub(super) fn compare(view: View<'_>, tail: Tail, mut other: &[u8]) -> Ordering {
    for frame in frames_of(view, tail) {
        let part = data(view.image(frame));
        let common = part.len().min(other.len());
        let order = part[..common].cmp(&other[..common]);
        if order != Ordering::Equal {
            return order;
        }
        if common < part.len() {
            return Ordering::Greater;
        }
        other = &other[common..];
    }
    if other.is_empty() { Ordering::Equal } else { Ordering::Less }
}
