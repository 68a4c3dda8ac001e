//! A branch or leaf page in memory whose elements have been verified.
//!
//! Laws of a [`Page`]:
//! 1. Keys are not empty, and ascend.
//! 2. The keys and values lie behind the elements in the same order, without a gap or an overlap,
//!    as bbolt writes them. So no page can present more data than it has bytes.
//! 3. A branch page has at least one child.

use crate::error::{Error, Place};
use crate::format::{BUCKET, ELEMENT, HEADER, Header, LEAF, u32_at, u64_at};

/// Marks an element of a leaf page that holds a bucket.
const IS_BUCKET: u32 = 1;

/// A verified page: its keys ascend, and its data lie within its bytes.
#[derive(Clone)]
pub(crate) struct Page {
    pub place: Place,
    pub is_leaf: bool,
    pub count: usize,
    bytes: Vec<u8>,
}

/// The header of a bucket, in the value of its element.
pub(crate) struct BucketHeader {
    /// The bucket's root page; 0 if the bucket is stored inline in the value.
    pub root: u64,
    pub sequence: u64,
}

/// Where key and value of an element lie in the page.
struct Extent {
    start: usize,
    key_end: usize,
    end: usize,
}

impl Page {
    /// Verifies a page, including its header. The caller has checked the page's kind.
    pub(crate) fn verify(place: Place, bytes: Vec<u8>) -> Result<Self, Error> {
        let header = Header::decode(&bytes);
        let (is_leaf, count) = (header.kind == LEAF, usize::from(header.count));
        let page = Self { place, is_leaf, count, bytes };
        if !is_leaf && count == 0 {
            return Err(place.damaged("it is a branch page without children"));
        }
        let mut free_from = HEADER + count * ELEMENT;
        if free_from > page.bytes.len() {
            let length = page.bytes.len();
            return Err(place.damaged(format!("{count} elements do not fit into {length} bytes")));
        }
        for element in 0..count {
            let wrong = |why: &str| place.damaged(format!("element {element} of {count} {why}"));
            let Extent { start, key_end, end } = page.extent(element);
            if start != free_from {
                return Err(wrong(&format!("begins at byte {start}, not at byte {free_from}")));
            }
            if end > page.bytes.len() {
                let length = page.bytes.len();
                return Err(wrong(&format!("ends at byte {end} of a page of {length}")));
            }
            if start == key_end {
                return Err(wrong("has an empty key"));
            }
            if element > 0 && page.key(element - 1) >= page.key(element) {
                return Err(wrong("has a key that is not above the one before it"));
            }
            if is_leaf && page.flags(element) > IS_BUCKET {
                return Err(wrong(&format!("has unknown flags {:08x}", page.flags(element))));
            }
            if page.is_bucket(element) && end - key_end < BUCKET {
                return Err(wrong("is a bucket without a whole header"));
            }
            free_from = end;
        }
        Ok(page)
    }

    /// The page of the inline bucket that is stored in the value of `element`.
    pub(crate) fn inline(&self, element: usize) -> Result<Self, Error> {
        let Extent { key_end, .. } = self.extent(element);
        let offset = self.place.offset + (key_end + BUCKET) as u64;
        let place = Place { page: self.place.page, offset };
        let bytes = &self.value(element)[BUCKET..];
        if bytes.len() < HEADER {
            return Err(place.damaged("a small bucket within the page has no whole header"));
        }
        let kind = Header::decode(bytes).kind;
        if kind != LEAF {
            let why = format!("a small bucket within the page is of kind {kind:#x}, not a leaf");
            return Err(place.damaged(why));
        }
        let page = Self::verify(place, bytes.to_vec())?;
        if (0..page.count).any(|element| page.is_bucket(element)) {
            return Err(place.damaged("a small bucket within the page holds a bucket"));
        }
        Ok(page)
    }

    pub(crate) fn key(&self, element: usize) -> &[u8] {
        let Extent { start, key_end, .. } = self.extent(element);
        &self.bytes[start..key_end]
    }

    pub(crate) fn value(&self, element: usize) -> &[u8] {
        let Extent { key_end, end, .. } = self.extent(element);
        &self.bytes[key_end..end]
    }

    pub(crate) fn pair_bytes(&self, element: usize) -> u64 {
        let Extent { start, end, .. } = self.extent(element);
        (end - start) as u64
    }

    pub(crate) fn child(&self, element: usize) -> u64 {
        u64_at(&self.bytes, HEADER + element * ELEMENT + 8)
    }

    pub(crate) fn is_bucket(&self, element: usize) -> bool {
        self.is_leaf && self.flags(element) == IS_BUCKET
    }

    pub(crate) fn bucket(&self, element: usize) -> BucketHeader {
        let value = self.value(element);
        BucketHeader { root: u64_at(value, 0), sequence: u64_at(value, 8) }
    }

    /// The first element whose key does not satisfy `below`. All keys that satisfy it must come first.
    pub(crate) fn partition(&self, below: impl Fn(&[u8]) -> bool) -> usize {
        let (mut from, mut to) = (0, self.count);
        while from < to {
            let middle = from.midpoint(to);
            if below(self.key(middle)) {
                from = middle + 1;
            } else {
                to = middle;
            }
        }
        from
    }

    fn flags(&self, element: usize) -> u32 {
        u32_at(&self.bytes, HEADER + element * ELEMENT)
    }

    fn extent(&self, element: usize) -> Extent {
        let at = HEADER + element * ELEMENT;
        let field = |number: usize| u32_at(&self.bytes, at + number * 4) as usize;
        let (position, key, value) =
            if self.is_leaf { (field(1), field(2), field(3)) } else { (field(0), field(1), 0) };
        let start = at + position;
        Extent { start, key_end: start + key, end: start + key + value }
    }
}
