//! Files that were made to mislead a reader. Each error names the page.

use std::collections::BTreeMap;
use std::io;

use holdfast_bolt::{ReadAt, Reader};

use super::{Content, read_all, write_all};

const PAGE: usize = 4096;

/// A valid file with three leaves (`LEAVES`), a branch above them (`BRANCH`), and a page that names
/// the bucket (`ROOT`).
fn good() -> Vec<u8> {
    let pairs = (0..3_u8).map(|number| (vec![b'a' + number], vec![number; 40_000]));
    let bucket = Content { pairs: pairs.collect(), ..Content::default() };
    let buckets = vec![(b"bucket".to_vec(), bucket)];
    let bytes = write_all(&Content { buckets, ..Content::default() });
    assert_eq!(bytes.len(), PAGE * (3 + 3 * 10 + 2));
    bytes
}

const LEAVES: [usize; 3] = [3, 13, 23];
const BRANCH: usize = 33;
const ROOT: usize = 34;

/// Where element `number` of a page begins.
fn element(page: usize, number: usize) -> usize {
    page * PAGE + 16 + number * 16
}

/// The error for a file in which some bytes were replaced.
fn error(patches: &[(usize, &[u8])]) -> String {
    let mut bytes = good();
    for (at, patch) in patches {
        bytes[*at..][..patch.len()].copy_from_slice(patch);
    }
    let reader = Reader::open(&bytes).expect("the meta pages are sound");
    // A cursor detects less damage than `check` does, but it must still terminate.
    drop(read_all(&bytes));
    reader.check().expect_err("it is damaged").to_string()
}

fn place(page: usize) -> String {
    format!("page {page} at offset {} is damaged: ", page * PAGE)
}

#[test]
fn invalid_page_references_are_refused() {
    let child = |number| element(BRANCH, number) + 8;
    for (page, why) in [
        (BRANCH, "it refers to page 33, which is above it in the same tree"),
        (0, "it refers to page 0, and pages 2 to 34 exist"),
        (99, "it refers to page 99, and pages 2 to 34 exist"),
    ] {
        let found = error(&[(child(1), &page.to_le_bytes())]);
        assert_eq!(found, format!("{}{why}", place(BRANCH)));
    }
    let twice = error(&[(child(1), &LEAVES[0].to_le_bytes())]);
    assert_eq!(twice, format!("{}page 3 is in use at two places", place(3)));
    let free_list = error(&[(child(1), &2_u64.to_le_bytes())]);
    assert_eq!(free_list, format!("{}it is of kind 0x10, not a branch or leaf", place(2)));
    let inside = error(&[(child(1), &5_u64.to_le_bytes())]);
    assert_eq!(inside, format!("{}it says that it is page 0", place(5)));
}

#[test]
fn invalid_page_headers_are_refused() {
    let leaf = LEAVES[1] * PAGE;
    for (at, patch, why) in [
        (leaf, &[7][..], "it says that it is page 7"),
        (leaf + 8, &[4], "it is of kind 0x4, not a branch or leaf"),
        (leaf + 10, &[0], "it is empty, and not the only page of its tree"),
        (leaf + 10, &[2], "element 0 of 2 begins at byte 32, not at byte 48"),
        (leaf + 12, &[0xff; 4], "it claims to have 4294967296 pages, which go beyond the end"),
        (leaf + 12, &[8], "element 0 of 1 ends at byte 40033 of a page of 36864"),
        (leaf + 12, &[10], "page 23 is in use at two places"),
    ] {
        let found = error(&[(at, patch)]);
        // If two pages overlap, the order of reading decides which one the error names.
        let found = found.split(" is damaged: ").last().expect("it says why");
        assert_eq!(found, why);
    }
}

#[test]
fn invalid_page_elements_are_refused() {
    let first = element(LEAVES[1], 0);
    for (at, patch, why) in [
        (first, &[2][..], "element 0 of 1 has unknown flags 00000002"),
        (first + 4, &[0], "element 0 of 1 begins at byte 16, not at byte 32"),
        (first + 8, &[0], "element 0 of 1 has an empty key"),
        (first + 12, &[0xff; 4], "element 0 of 1 ends at byte 4294967328 of a page of 40960"),
        (first + 16, b"A", "its first key is below the key in page 33 at offset 135168"),
        (first + 16, b"x", "its last key is not below the key in page 33 at offset 135168"),
    ] {
        assert_eq!(error(&[(at, patch)]), format!("{}{why}", place(LEAVES[1])));
    }
    let second_key = element(BRANCH, 3) + 1;
    let order = error(&[(second_key, b"a")]);
    let why = "element 1 of 3 has a key that is not above the one before it";
    assert_eq!(order, format!("{}{why}", place(BRANCH)));
}

#[test]
fn a_bucket_that_holds_itself_is_found() {
    // The root page has one element. Its value follows its 6-byte key.
    let root_of_bucket = element(ROOT, 1) + 6;
    let found = error(&[(root_of_bucket, &ROOT.to_le_bytes())]);
    assert_eq!(found, format!("{}page 34 is in use at two places", place(ROOT)));
}

#[test]
fn a_limit_keeps_large_pages_out_of_memory() {
    let bytes = good();
    let reader = Reader::open(&bytes).expect("it is sound").with_leaf_bytes_max(40_000);
    let why = "it claims to have 40960 bytes, and the limit is 40000";
    let error = reader.check().expect_err("leaves are larger").to_string();
    assert_eq!(error, format!("{}{why}", place(LEAVES[0])));
}

#[test]
fn files_of_another_kind_are_refused() {
    let open = |bytes: &[u8]| Reader::open(bytes).map(drop).expect_err("it is refused").to_string();
    let start = "page 0 at offset 0 is damaged: ";
    let end = "; and no other page can take its place";
    assert_eq!(open(b""), format!("{start}the file ends within it, at 0{end}"));
    let zeros = format!("{start}it begins with 00000000, not with bbolt's ed0cdaed{end}");
    assert_eq!(open(&[0; 9000]), zeros);
}

/// A file of 300 MB that is all zeros except for a few pages.
struct Sparse {
    pages: BTreeMap<u64, Vec<u8>>,
    size: u64,
}

impl ReadAt for Sparse {
    fn fill(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        into.fill(0);
        let start = self.pages.range(..=offset).next_back();
        let (at, bytes) = start.ok_or(io::ErrorKind::UnexpectedEof)?;
        let rest = bytes.get((offset - at) as usize..).unwrap_or_default();
        let length = rest.len().min(into.len());
        into[..length].copy_from_slice(&rest[..length]);
        Ok(())
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.size)
    }
}

/// FNV-1a, the checksum of a meta page.
fn sum(bytes: &[u8]) -> u64 {
    let start = 0xcbf2_9ce4_8422_2325_u64;
    bytes.iter().fold(start, |sum, byte| (sum ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3))
}

/// With 65,535 free pages or more, the list begins with its length.
#[test]
fn a_long_list_of_free_pages_is_read() {
    let free = 70_000_u64;
    let mut good = write_all(&Content::default());
    let list_at = good.len() as u64 / PAGE as u64;
    let list_pages = (16 + 8 + free * 8).div_ceil(PAGE as u64);
    // Page 2, where the list was, is free now.
    let first_free = list_at + list_pages;
    let pages = first_free + free - 1;
    for meta in [16, PAGE + 16] {
        good[meta + 32..][..8].copy_from_slice(&list_at.to_le_bytes());
        good[meta + 40..][..8].copy_from_slice(&pages.to_le_bytes());
        let checksum = sum(&good[meta..meta + 56]);
        good[meta + 56..][..8].copy_from_slice(&checksum.to_le_bytes());
    }
    let mut list = list_at.to_le_bytes().to_vec();
    list.extend_from_slice(&[0x10, 0, 0xff, 0xff]);
    list.extend_from_slice(&(list_pages as u32 - 1).to_le_bytes());
    list.extend_from_slice(&free.to_le_bytes());
    for id in [2].into_iter().chain(first_free..pages) {
        list.extend_from_slice(&id.to_le_bytes());
    }
    let size = pages * PAGE as u64;
    let parts = BTreeMap::from([(0, good), (list_at * PAGE as u64, list.clone())]);
    let summary = Reader::open(Sparse { pages: parts.clone(), size }).unwrap().check();
    assert_eq!(summary.expect("it is sound").pages_free, free);

    let mut shorter = parts;
    list[16..24].copy_from_slice(&(free - 1).to_le_bytes());
    shorter.insert(list_at * PAGE as u64, list);
    let error = Reader::open(Sparse { pages: shorter, size }).unwrap().check().unwrap_err();
    let why = "nothing refers to it, and it is not listed as free";
    assert_eq!(error.to_string(), format!("{}{why}", place(pages as usize - 1)));
}
