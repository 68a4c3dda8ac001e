//! Decides where everything lies in a file before its first byte is written.
//!
//! The meta pages come first in a file, and name pages that come last. So the writer needs two
//! passes over the same pairs. The first pass gives a [`Plan`] all keys and the lengths of all
//! values.
//!
//! A plan keeps the first key of each leaf page, and 32 bytes besides. Leaf pages hold 64 KiB, so
//! the plan for 10 GB of etcd's data takes 8 MB.

use std::ops::Range;

use crate::error::WriteError;
use crate::format::{BUCKET, ELEMENT, HEADER, fnv, fnv_more};
use crate::{KEY_BYTES_MAX, VALUE_BYTES_MAX};

/// Bytes of a page in files that we write.
pub(crate) const PAGE: u64 = 4096;

/// The largest size of a leaf page with several pairs. bbolt splits such a page when it changes it.
const LEAF_BYTES: u64 = 64 << 10;

/// Page 2 is the list of free pages. Data begins after it.
const FIRST_PAGE: u64 = 3;

/// The first pass over the content of a file. Buckets come in the order of their names, and pairs
/// in the order of their keys.
pub struct Plan {
    buckets: Vec<PlannedBucket>,
    open: Option<OpenBucket>,
    pages: u64,
}

/// Where everything will lie in a file. See [`Plan::finish`].
pub struct Layout {
    pub(crate) buckets: Vec<PlannedBucket>,
    /// The tree of the bucket that holds all others.
    pub(crate) root: Tree,
    pub(crate) pages: u64,
}

pub(crate) struct PlannedBucket {
    pub name: Vec<u8>,
    pub sequence: u64,
    pub tree: Tree,
}

struct OpenBucket {
    bucket: PlannedBucket,
    last_key: Vec<u8>,
}

/// The pages of a bucket: its leaves, then each level of branches. The last one is the root.
///
/// Each page except the root is the child of exactly one later page. Children have the same order
/// as their parents.
pub(crate) struct Tree {
    pub nodes: Vec<Node>,
    pub leaves: usize,
    /// A checksum of all keys and the lengths of all values.
    pub sum: u64,
    /// The first keys of all leaves, one after the other.
    keys: Vec<u8>,
}

pub(crate) struct Node {
    /// The id of the node's first page.
    pub page: u64,
    /// Bytes in use, from the header on.
    pub bytes: u64,
    /// The number of pairs or children.
    pub count: u32,
    key_bytes: u32,
    key_start: usize,
}

impl Default for Plan {
    fn default() -> Self {
        Self::new()
    }
}

impl Plan {
    #[must_use]
    pub fn new() -> Self {
        Self { buckets: Vec::new(), open: None, pages: FIRST_PAGE }
    }

    /// Begins the next bucket. The pairs that follow belong to it; it may have none.
    ///
    /// # Errors
    /// The name is empty, too long, or not above the one before.
    pub fn bucket(&mut self, name: &[u8], sequence: u64) -> Result<(), WriteError> {
        self.close_bucket();
        check_key("bucket", self.buckets.last().map(|last| &last.name[..]), name)?;
        let bucket = PlannedBucket { name: name.to_vec(), sequence, tree: Tree::new() };
        self.open = Some(OpenBucket { bucket, last_key: Vec::new() });
        Ok(())
    }

    /// Adds a pair to the bucket.
    ///
    /// # Errors
    /// There is no bucket yet. The key is empty, too long, or not above the one before. The value
    /// is too long.
    pub fn pair(&mut self, key: &[u8], value_bytes: usize) -> Result<(), WriteError> {
        let Some(OpenBucket { bucket, last_key }) = &mut self.open else {
            return Err(WriteError::Refused("a pair comes before the first bucket".to_owned()));
        };
        let last = Some(&last_key[..]).filter(|last| !last.is_empty());
        check_key("key", last, key)?;
        if value_bytes > VALUE_BYTES_MAX {
            let key = key.escape_ascii();
            return Err(WriteError::Refused(format!(
                "the value of {key} has {value_bytes} bytes, and {VALUE_BYTES_MAX} are allowed"
            )));
        }
        last_key.clear();
        last_key.extend_from_slice(key);
        bucket.tree.add(key, value_bytes);
        Ok(())
    }

    /// Ends the first pass.
    #[must_use]
    pub fn finish(mut self) -> Layout {
        self.close_bucket();
        let mut root = Tree::new();
        for bucket in &self.buckets {
            root.add(&bucket.name, BUCKET);
        }
        root.place(&mut self.pages);
        Layout { buckets: self.buckets, root, pages: self.pages }
    }

    fn close_bucket(&mut self) {
        if let Some(OpenBucket { mut bucket, .. }) = self.open.take() {
            bucket.tree.place(&mut self.pages);
            self.buckets.push(bucket);
        }
    }
}

impl Layout {
    pub fn file_bytes(&self) -> u64 {
        self.pages * PAGE
    }
}

impl Tree {
    fn new() -> Self {
        Self { nodes: Vec::new(), leaves: 0, sum: fnv(&[]), keys: Vec::new() }
    }

    fn add(&mut self, key: &[u8], value_bytes: usize) {
        self.sum = pair_sum(self.sum, key, value_bytes);
        let bytes = element_bytes(key, value_bytes);
        match self.nodes.last_mut() {
            Some(leaf) if leaf.bytes + bytes <= LEAF_BYTES => {
                leaf.bytes += bytes;
                leaf.count += 1;
            }
            _ => {
                let (key_start, key_bytes) = (self.keys.len(), key.len() as u32);
                self.keys.extend_from_slice(key);
                let bytes = HEADER as u64 + bytes;
                self.nodes.push(Node { page: 0, bytes, count: 1, key_bytes, key_start });
            }
        }
    }

    /// Adds the branches, and gives all pages their numbers.
    fn place(&mut self, pages: &mut u64) {
        if self.nodes.is_empty() {
            let bytes = HEADER as u64;
            self.nodes.push(Node { page: 0, bytes, count: 0, key_bytes: 0, key_start: 0 });
        }
        self.leaves = self.nodes.len();
        let mut level = 0..self.leaves;
        while level.len() > 1 {
            let next = self.nodes.len();
            while !level.is_empty() {
                let branch = self.branch(level.clone());
                level.start += branch.count as usize;
                self.nodes.push(branch);
            }
            level = next..self.nodes.len();
        }
        for node in &mut self.nodes {
            node.page = *pages;
            *pages += node.pages();
        }
    }

    /// Makes a branch page for the first nodes of `level`: as many as fit, but at least two, as
    /// bbolt demands. Never leaves just one node over for the next branch.
    fn branch(&self, level: Range<usize>) -> Node {
        let mut bytes = HEADER as u64;
        let fitting = self.nodes[level.clone()].iter().take_while(|child| {
            bytes += ELEMENT as u64 + u64::from(child.key_bytes);
            bytes <= PAGE
        });
        let mut count = fitting.count().max(2);
        if level.len() - count == 1 {
            count = if count > 2 { count - 1 } else { count + 1 };
        }
        let children = &self.nodes[level.start..level.start + count];
        let keys = children.iter().map(|child| ELEMENT as u64 + u64::from(child.key_bytes));
        Node {
            page: 0,
            bytes: HEADER as u64 + keys.sum::<u64>(),
            count: count as u32,
            key_bytes: children[0].key_bytes,
            key_start: children[0].key_start,
        }
    }

    /// The first key of a page. Empty for an empty bucket.
    pub(crate) fn key(&self, node: &Node) -> &[u8] {
        &self.keys[node.key_start..][..node.key_bytes as usize]
    }

    pub(crate) fn root(&self) -> u64 {
        self.nodes.last().expect("a planned tree has a root").page
    }
}

impl Node {
    pub(crate) fn pages(&self) -> u64 {
        self.bytes.div_ceil(PAGE)
    }
}

/// The number of bytes that a pair takes in a leaf page.
pub(crate) fn element_bytes(key: &[u8], value_bytes: usize) -> u64 {
    (ELEMENT + key.len() + value_bytes) as u64
}

/// Adds a pair to the checksum by which the second pass is compared with the first.
pub(crate) fn pair_sum(sum: u64, key: &[u8], value_bytes: usize) -> u64 {
    fnv_more(fnv_more(sum, key), &(value_bytes as u32).to_le_bytes())
}

fn check_key(what: &str, last: Option<&[u8]>, key: &[u8]) -> Result<(), WriteError> {
    let why = if key.is_empty() {
        format!("a {what} is empty")
    } else if key.len() > KEY_BYTES_MAX {
        format!("a {what} has {} bytes, and {KEY_BYTES_MAX} are allowed", key.len())
    } else if let Some(last) = last.filter(|last| *last >= key) {
        format!("{what} {} comes after {}", key.escape_ascii(), last.escape_ascii())
    } else {
        return Ok(());
    };
    Err(WriteError::Refused(why))
}
