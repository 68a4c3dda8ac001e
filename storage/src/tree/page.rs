//! The layout of a leaf or branch page of the key index.
//!
//! A page has a header, the prefix that all its keys share, sorted slots, and a heap of entries
//! that grows down from the end. The values of a branch are references to children. Left out:
//! frames, chains, and the order of keys between pages.
//!
//! ```text
//! 0        40         40+p            40+p+6n              heap                4096
//! | header | prefix p | n slots of 6  |  free              | entries, any order |
//! ```
//!
//! A slot has the offset of its entry and the first four bytes of the key's suffix, padded with
//! zeros. The suffix is the part of the key behind the prefix. The entry does not repeat these four
//! bytes. Two suffixes compare as the triple (padded head, remaining bytes, length).
//!
//! Laws:
//!  1. `slots end <= heap <= 4096`, and entries and garbage fill `heap .. 4096` exactly.
//!  2. The keys of the slots ascend strictly. Only long keys may be equal in the parts that are
//!     stored in the page.
//!  3. `live` is the sum over the entries: of their flags in a leaf, of their child counts in a
//!     branch.
//!
//! Worked example: the keys `/a/x1` and `/a/x2` give the prefix `/a/x` and the heads `1\0\0\0` and
//! `2\0\0\0`. Their entries have no byte of the keys.

use crate::disk::BLOCK;

use super::frame::Frame;

pub(super) const SIZE: usize = BLOCK;

pub(super) type Image = [u8; SIZE];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Leaf = 1,
    Branch = 2,
    Overflow = 3,
}

/// Flag: `count_live` counts the entry.
pub(super) const LIVE: u8 = 1;
/// Flag: the key continues in overflow pages. A [`Tail`] follows the value.
pub(super) const KEY_LONG: u8 = 2;
/// Flag: the value is in overflow pages. The entry has a [`Tail`] instead.
pub(super) const VALUE_LONG: u8 = 4;
/// Flag: the lengths have two bytes each.
const WIDE: u8 = 8;

/// The longest key that is completely in the page.
pub(super) const KEY_INLINE_MAX: usize = 512;
/// The bytes of a longer key that are in the page.
pub(super) const KEY_HEAD: usize = 256;
/// The longest common prefix that a page stores. At least four in-page bytes of a long key then
/// remain, which the slot needs as the key's head.
pub(super) const PREFIX_MAX: usize = KEY_HEAD - 4;
pub(super) const VALUE_INLINE_MAX: usize = 512;

pub(super) const HEADER: usize = 40;
pub(super) const SLOT: usize = 6;
/// The size of a [`Tail`], in bytes.
pub(super) const TAIL: usize = 12;
/// The size of a [`Child`], in bytes.
pub(super) const CHILD: usize = 16;

pub(super) mod field {
    //! Offsets in the header. Fields with the remark "disk" are zero in memory.
    pub(crate) const CRC: usize = 0; // only on disk
    pub(crate) const NUMBER: usize = 4; // only on disk
    pub(crate) const KIND: usize = 8;
    pub(crate) const LEVEL: usize = 9;
    pub(crate) const COUNT: usize = 10;
    pub(crate) const PREFIX: usize = 12;
    pub(crate) const HEAP: usize = 14;
    pub(crate) const NEXT: usize = 16; // overflow pages: the reference of the following page
    pub(crate) const GARBAGE: usize = 16; // leaves and branches
    pub(crate) const LIVE: usize = 24;
    pub(crate) const LOW: usize = 32; // only on disk
}

pub(super) fn inline_key(key: &[u8]) -> &[u8] {
    if key.len() > KEY_INLINE_MAX { &key[..KEY_HEAD] } else { key }
}

pub(super) fn get_u16(bytes: &[u8], at: usize) -> usize {
    usize::from(u16::from_le_bytes([bytes[at], bytes[at + 1]]))
}

pub(super) fn get_u32(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(*bytes[at..].first_chunk().expect("callers stay within the page"))
}

pub(super) fn get_u64(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(*bytes[at..].first_chunk().expect("callers stay within the page"))
}

pub(super) fn put_u16(bytes: &mut [u8], at: usize, value: usize) {
    let value = u16::try_from(value).expect("offsets and lengths in a page are below 4097");
    bytes[at..at + 2].copy_from_slice(&value.to_le_bytes());
}

pub(super) fn put_u32(bytes: &mut [u8], at: usize, value: u32) {
    bytes[at..at + 4].copy_from_slice(&value.to_le_bytes());
}

pub(super) fn put_u64(bytes: &mut [u8], at: usize, value: u64) {
    bytes[at..at + 8].copy_from_slice(&value.to_le_bytes());
}

/// The first four bytes of a key suffix, zero-padded, as a number that sorts like the bytes.
pub(super) fn head_of(suffix: &[u8]) -> u32 {
    if let Some(head) = suffix.first_chunk::<4>() {
        return u32::from_be_bytes(*head);
    }
    let mut head = [0; 4];
    head[..suffix.len()].copy_from_slice(suffix);
    u32::from_be_bytes(head)
}

/// A reference to a chain of overflow pages, which holds a long value or the rest of a long key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Tail {
    pub(super) first: Frame,
    pub(super) len: u32,
}

impl Tail {
    pub(super) fn parse(bytes: &[u8]) -> Tail {
        Tail { first: Frame(get_u32(bytes, 0)), len: get_u32(bytes, 8) }
    }

    pub(super) fn encode(self) -> [u8; TAIL] {
        let mut bytes = [0; TAIL];
        put_u32(&mut bytes, 0, self.first.0);
        put_u32(&mut bytes, 8, self.len);
        bytes
    }
}

/// The value of a branch entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Child {
    pub(super) frame: Frame,
    pub(super) live: u64,
}

impl Child {
    pub(super) fn parse(bytes: &[u8]) -> Child {
        Child { frame: Frame(get_u32(bytes, 0)), live: get_u64(bytes, 8) }
    }

    pub(super) fn encode(self) -> [u8; CHILD] {
        let mut bytes = [0; CHILD];
        put_u32(&mut bytes, 0, self.frame.0);
        put_u64(&mut bytes, 8, self.live);
        bytes
    }
}

/// An entry to insert into a page. `key` is the whole key, or only the in-page bytes of a long key.
/// The page's common prefix is not yet stripped from it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Item<'a> {
    pub(super) key: &'a [u8],
    pub(super) flags: u8,
    pub(super) value: &'a [u8],
    /// An encoded [`Tail`], or nothing.
    pub(super) tail: &'a [u8],
}

impl Item<'_> {
    /// The bytes that the item takes in the heap of a page whose prefix has `prefix` bytes.
    pub(super) fn heap_bytes(&self, prefix: usize) -> usize {
        heap_bytes(self.key.len() - prefix, self.value.len(), self.tail.len())
    }
}

pub(super) fn heap_bytes(suffix: usize, value: usize, tail: usize) -> usize {
    let lengths = if suffix > 255 || value > 255 { 4 } else { 2 };
    1 + lengths + suffix.saturating_sub(4) + value + tail
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Entry<'a> {
    pub(super) head: [u8; 4],
    /// The length of the suffix in the page. Its first four bytes are `head`.
    pub(super) suffix_len: usize,
    pub(super) rest: &'a [u8],
    pub(super) flags: u8,
    pub(super) value: &'a [u8],
    pub(super) tail: &'a [u8],
}

impl Entry<'_> {
    pub(super) fn push_suffix(&self, key: &mut Vec<u8>) {
        key.extend_from_slice(&self.head[..self.suffix_len.min(4)]);
        key.extend_from_slice(self.rest);
    }

    pub(super) fn key_tail(&self) -> Option<Tail> {
        (self.flags & KEY_LONG != 0).then(|| Tail::parse(self.tail))
    }

    pub(super) fn value_tail(&self) -> Option<Tail> {
        (self.flags & VALUE_LONG != 0).then(|| Tail::parse(self.value))
    }

    pub(super) fn heap_bytes(&self) -> usize {
        heap_bytes(self.suffix_len, self.value.len(), self.tail.len())
    }
}

#[derive(Clone, Copy)]
pub(super) struct Page<'a>(pub(super) &'a Image);

impl<'a> Page<'a> {
    pub(super) fn is_leaf(self) -> bool {
        self.0[field::KIND] == Kind::Leaf as u8
    }

    pub(super) fn level(self) -> u8 {
        self.0[field::LEVEL]
    }

    pub(super) fn count(self) -> usize {
        get_u16(self.0, field::COUNT)
    }

    pub(super) fn live(self) -> u64 {
        get_u64(self.0, field::LIVE)
    }

    pub(super) fn prefix(self) -> &'a [u8] {
        &self.0[HEADER..HEADER + self.prefix_len()]
    }

    pub(super) fn prefix_len(self) -> usize {
        get_u16(self.0, field::PREFIX)
    }

    /// All slots, six bytes each.
    pub(super) fn slots(self) -> &'a [u8] {
        let start = HEADER + self.prefix_len();
        &self.0[start..start + self.count() * SLOT]
    }

    pub(super) fn entry(self, index: usize) -> Entry<'a> {
        let slot = self.slot_at(index);
        let head = *self.0[slot..].first_chunk().expect("slots are inside the page");
        let at = get_u16(self.0, slot + 4);
        let flags = self.0[at];
        let (suffix_len, value_len, start) = if flags & WIDE == 0 {
            (usize::from(self.0[at + 1]), usize::from(self.0[at + 2]), at + 3)
        } else {
            (get_u16(self.0, at + 1), get_u16(self.0, at + 3), at + 5)
        };
        let value = start + suffix_len.saturating_sub(4);
        let tail = value + value_len;
        let end = if flags & KEY_LONG == 0 { tail } else { tail + TAIL };
        Entry {
            head,
            suffix_len,
            rest: &self.0[start..value],
            flags,
            value: &self.0[value..tail],
            tail: &self.0[tail..end],
        }
    }

    /// The first four bytes of an entry's suffix, padded with zeros.
    pub(super) fn head(self, index: usize) -> u32 {
        let head = self.0[self.slot_at(index)..].first_chunk();
        u32::from_be_bytes(*head.expect("slots are inside the page"))
    }

    pub(super) fn flags(self, index: usize) -> u8 {
        self.0[get_u16(self.0, self.slot_at(index) + 4)]
    }

    pub(super) fn entry_is_live(self, index: usize) -> bool {
        self.flags(index) & LIVE != 0
    }

    /// The parts of an entry that a comparison needs: the flags, the suffix length, and the suffix
    /// without its first four bytes.
    #[inline]
    pub(super) fn key_rest(self, index: usize) -> (u8, usize, &'a [u8]) {
        let at = get_u16(self.0, self.slot_at(index) + 4);
        let flags = self.0[at];
        let (suffix_len, start) = if flags & WIDE == 0 {
            (usize::from(self.0[at + 1]), at + 3)
        } else {
            (get_u16(self.0, at + 1), at + 5)
        };
        (flags, suffix_len, &self.0[start..start + suffix_len.saturating_sub(4)])
    }

    #[inline]
    pub(super) fn child(self, index: usize) -> Child {
        Child::parse(&self.0[self.value_at(index)..])
    }

    #[inline]
    pub(super) fn value_at(self, index: usize) -> usize {
        let at = get_u16(self.0, self.slot_at(index) + 4);
        let (_, _, rest) = self.key_rest(index);
        at + if self.0[at] & WIDE == 0 { 3 } else { 5 } + rest.len()
    }

    /// The bytes in use, with header and prefix, without garbage.
    pub(super) fn used(self) -> usize {
        SIZE - self.gap() - get_u16(self.0, field::GARBAGE)
    }

    /// Bytes of the heap that belong to no entry.
    pub(super) fn garbage(self) -> usize {
        get_u16(self.0, field::GARBAGE)
    }

    fn slot_at(self, index: usize) -> usize {
        HEADER + self.prefix_len() + index * SLOT
    }

    fn slots_end(self) -> usize {
        self.slot_at(self.count())
    }

    fn gap(self) -> usize {
        get_u16(self.0, field::HEAP) - self.slots_end()
    }
}

pub(super) struct PageMut<'a>(pub(super) &'a mut Image);

impl PageMut<'_> {
    /// Makes the page empty.
    pub(super) fn format(&mut self, level: u8, prefix: &[u8]) {
        self.0[..HEADER].fill(0);
        self.0[field::KIND] = if level == 0 { Kind::Leaf as u8 } else { Kind::Branch as u8 };
        self.0[field::LEVEL] = level;
        put_u16(self.0, field::PREFIX, prefix.len());
        put_u16(self.0, field::HEAP, SIZE);
        self.0[HEADER..HEADER + prefix.len()].copy_from_slice(prefix);
    }

    pub(super) fn page(&self) -> Page<'_> {
        Page(self.0)
    }

    /// Inserts `item` at `index`. Returns false, and changes nothing, if its key does not start
    /// with the prefix, or if there is no room even after the heap is packed.
    pub(super) fn insert(&mut self, index: usize, item: &Item<'_>) -> bool {
        let page = self.page();
        if !item.key.starts_with(page.prefix()) {
            return false;
        }
        let prefix = page.prefix_len();
        let bytes = item.heap_bytes(prefix);
        if SIZE - page.used() < bytes + SLOT {
            return false;
        }
        if page.gap() < bytes + SLOT {
            self.squeeze();
        }
        let at = get_u16(self.0, field::HEAP) - bytes;
        self.write_entry(at, &item.key[prefix..], item);
        put_u16(self.0, field::HEAP, at);
        self.open_slot(index, head_of(&item.key[prefix..]), at);
        self.add_live(live_of(self.page(), item.flags, item.value) as i64);
        true
    }

    /// Removes the entry at `index`. The caller handles the chains and children that it refers to.
    pub(super) fn remove(&mut self, index: usize) {
        let page = self.page();
        let entry = page.entry(index);
        let live = live_of(page, entry.flags, entry.value);
        let (bytes, count, garbage) = (entry.heap_bytes(), page.count(), page.garbage());
        let (slot, end) = (page.slot_at(index), page.slots_end());
        self.0.copy_within(slot + SLOT..end, slot);
        put_u16(self.0, field::COUNT, count - 1);
        put_u16(self.0, field::GARBAGE, garbage + bytes);
        self.add_live(-(live as i64));
    }

    /// Replaces the flags and the value of the entry at `index`. The new value must have the same
    /// length.
    pub(super) fn overwrite(&mut self, index: usize, flags: u8, value: &[u8]) {
        let page = self.page();
        let before = live_of(page, page.entry(index).flags, page.entry(index).value);
        let at = page.value_at(index);
        let header = get_u16(self.0, page.slot_at(index) + 4);
        self.0[at..at + value.len()].copy_from_slice(value);
        self.0[header] = flags | (self.0[header] & (WIDE | KEY_LONG));
        let after = live_of(self.page(), flags, value);
        self.add_live(after as i64 - before as i64);
    }

    pub(super) fn set_child(&mut self, index: usize, frame: Frame) {
        let at = self.page().value_at(index);
        put_u32(self.0, at, frame.0);
    }

    /// Adds to the live count of a branch entry, and of the page.
    pub(super) fn bump_child(&mut self, index: usize, delta: i64) {
        let at = self.page().value_at(index);
        let live = get_u64(self.0, at + 8).wrapping_add_signed(delta);
        put_u64(self.0, at + 8, live);
        self.add_live(delta);
    }

    /// Makes the page a canonical copy of `from`, independent of earlier edits: entries are in slot
    /// order, and free bytes are zero.
    pub(super) fn copy_canonical(&mut self, from: Page<'_>) {
        let end = from.slots_end();
        self.0[..end].copy_from_slice(&from.0[..end]);
        self.pack(from);
        let heap = get_u16(self.0, field::HEAP);
        self.0[end..heap].fill(0);
    }

    /// Packs the heap, so that all free bytes are between slots and heap.
    fn squeeze(&mut self) {
        let old = *self.0;
        self.pack(Page(&old));
    }

    /// Fills the heap with the entries of `from`, whose slots were copied before.
    fn pack(&mut self, from: Page<'_>) {
        let mut heap = SIZE;
        for index in 0..from.count() {
            let slot = from.slot_at(index);
            let at = get_u16(from.0, slot + 4);
            let bytes = from.entry(index).heap_bytes();
            heap -= bytes;
            self.0[heap..heap + bytes].copy_from_slice(&from.0[at..at + bytes]);
            put_u16(self.0, slot + 4, heap);
        }
        put_u16(self.0, field::HEAP, heap);
        put_u16(self.0, field::GARBAGE, 0);
    }

    fn write_entry(&mut self, at: usize, suffix: &[u8], item: &Item<'_>) {
        let wide = suffix.len() > 255 || item.value.len() > 255;
        self.0[at] = item.flags & !WIDE | if wide { WIDE } else { 0 };
        let start = if wide {
            put_u16(self.0, at + 1, suffix.len());
            put_u16(self.0, at + 3, item.value.len());
            at + 5
        } else {
            self.0[at + 1] = suffix.len() as u8;
            self.0[at + 2] = item.value.len() as u8;
            at + 3
        };
        let rest = suffix.get(4..).unwrap_or(&[]);
        let value = start + rest.len();
        let tail = value + item.value.len();
        self.0[start..value].copy_from_slice(rest);
        self.0[value..tail].copy_from_slice(item.value);
        self.0[tail..tail + item.tail.len()].copy_from_slice(item.tail);
    }

    fn open_slot(&mut self, index: usize, head: u32, at: usize) {
        let (slot, end, count) = {
            let page = self.page();
            (page.slot_at(index), page.slots_end(), page.count())
        };
        self.0.copy_within(slot..end, slot + SLOT);
        self.0[slot..slot + 4].copy_from_slice(&head.to_be_bytes());
        put_u16(self.0, slot + 4, at);
        put_u16(self.0, field::COUNT, count + 1);
    }

    fn add_live(&mut self, delta: i64) {
        let live = get_u64(self.0, field::LIVE).wrapping_add_signed(delta);
        put_u64(self.0, field::LIVE, live);
    }
}

/// The number that an entry adds to the page's live count.
fn live_of(page: Page<'_>, flags: u8, value: &[u8]) -> u64 {
    if page.is_leaf() { u64::from(flags & LIVE) } else { Child::parse(value).live }
}
