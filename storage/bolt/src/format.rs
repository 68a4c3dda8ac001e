//! The bytes that the reader and the writer share: page headers, meta pages, bucket headers.

/// Bytes of a page header, of an element, and of the header of a bucket.
pub(crate) const HEADER: usize = 16;
pub(crate) const ELEMENT: usize = 16;
pub(crate) const BUCKET: usize = 16;

/// Kinds of pages, as their headers name them.
pub(crate) const BRANCH: u16 = 0x01;
pub(crate) const LEAF: u16 = 0x02;
pub(crate) const META: u16 = 0x04;
pub(crate) const FREELIST: u16 = 0x10;

/// The value in a meta page which means that the list of free pages is not stored.
pub(crate) const NO_FREELIST: u64 = u64::MAX;

pub(crate) const PAGE_SIZE_MIN: u32 = 1 << 10;
pub(crate) const PAGE_SIZE_MAX: u32 = 1 << 16;

/// Bytes of the content of a meta page. The last eight are a checksum of the others.
pub(crate) const META_BYTES: usize = 64;
const META_SUMMED: usize = 56;
const MAGIC: u32 = 0xED0C_DAED;
const VERSION: u32 = 2;

/// The first 16 bytes of every page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Header {
    pub id: u64,
    pub kind: u16,
    pub count: u16,
    /// The number of overflow pages that follow this page.
    pub overflow: u32,
}

impl Header {
    pub(crate) fn decode(bytes: &[u8]) -> Self {
        Self {
            id: u64_at(bytes, 0),
            kind: u16_at(bytes, 8),
            count: u16_at(bytes, 10),
            overflow: u32_at(bytes, 12),
        }
    }

    pub(crate) fn encode(self) -> [u8; HEADER] {
        let mut bytes = [0; HEADER];
        bytes[..8].copy_from_slice(&self.id.to_le_bytes());
        bytes[8..10].copy_from_slice(&self.kind.to_le_bytes());
        bytes[10..12].copy_from_slice(&self.count.to_le_bytes());
        bytes[12..].copy_from_slice(&self.overflow.to_le_bytes());
        bytes
    }
}

/// The content of a meta page. It refers to the bucket that contains all others, and to the list of
/// free pages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Meta {
    pub page_size: u32,
    pub root: u64,
    pub sequence: u64,
    pub freelist: u64,
    /// The number of pages that the database has ever used. All page ids are lower.
    pub pages: u64,
    pub transaction: u64,
}

impl Meta {
    /// The meta page's content, or what is wrong with it.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, String> {
        let (magic, version) = (u32_at(bytes, 0), u32_at(bytes, 4));
        if magic != MAGIC {
            return Err(format!("it begins with {magic:08x}, not with bbolt's {MAGIC:08x}"));
        }
        if version != VERSION {
            return Err(format!("it has version {version} of the format, not {VERSION}"));
        }
        let (stored, found) = (u64_at(bytes, META_SUMMED), fnv(&bytes[..META_SUMMED]));
        if stored != found {
            return Err(format!("its checksum is {found:016x}, not {stored:016x} as stored"));
        }
        let page_size = u32_at(bytes, 8);
        if !page_size.is_power_of_two() || !(PAGE_SIZE_MIN..=PAGE_SIZE_MAX).contains(&page_size) {
            return Err(format!("its page size is {page_size}, not a power of two of 1 to 64 KiB"));
        }
        let pages = u64_at(bytes, 40);
        if pages <= 2 {
            return Err(format!("it counts {pages} pages, which leaves none for data"));
        }
        Ok(Self {
            page_size,
            root: u64_at(bytes, 16),
            sequence: u64_at(bytes, 24),
            freelist: u64_at(bytes, 32),
            pages,
            transaction: u64_at(bytes, 48),
        })
    }

    pub(crate) fn encode(self) -> [u8; META_BYTES] {
        let mut bytes = [0; META_BYTES];
        let small = [MAGIC, VERSION, self.page_size, 0];
        for (at, field) in small.into_iter().enumerate() {
            bytes[at * 4..][..4].copy_from_slice(&field.to_le_bytes());
        }
        let large = [self.root, self.sequence, self.freelist, self.pages, self.transaction];
        for (at, field) in large.into_iter().enumerate() {
            bytes[16 + at * 8..][..8].copy_from_slice(&field.to_le_bytes());
        }
        let sum = fnv(&bytes[..META_SUMMED]);
        bytes[META_SUMMED..].copy_from_slice(&sum.to_le_bytes());
        bytes
    }
}

/// FNV-1a of 64 bits.
pub(crate) fn fnv(bytes: &[u8]) -> u64 {
    fnv_more(0xcbf2_9ce4_8422_2325, bytes)
}

/// Continues a checksum that [`fnv`] began.
pub(crate) fn fnv_more(sum: u64, bytes: &[u8]) -> u64 {
    bytes.iter().fold(sum, |sum, byte| (sum ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3))
}

pub(crate) fn u16_at(bytes: &[u8], at: usize) -> u16 {
    u16::from_le_bytes(*bytes[at..].first_chunk().expect("callers check the length"))
}

pub(crate) fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(*bytes[at..].first_chunk().expect("callers check the length"))
}

pub(crate) fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(*bytes[at..].first_chunk().expect("callers check the length"))
}
