//! Writes a planned file from front to back. It holds one leaf page at a time.
//!
//! Page 0 and 1 are the meta pages and page 2 is an empty list of free pages. Then come the
//! buckets, each with its leaves before its branches. The bucket that holds all others is the last.

use std::io::Write;
use std::vec;

use crate::error::WriteError;
use crate::format::{BRANCH, BUCKET, ELEMENT, FREELIST, HEADER, Header, LEAF, META, Meta, fnv};
use crate::plan::{Layout, Node, PAGE, PlannedBucket, Tree, element_bytes, pair_sum};

/// The second pass, which writes the file. It must get the same content as the first pass.
///
/// The sink may be a `Vec` that the caller sends and clears from time to time
/// ([`Writer::sink_mut`]).
pub struct Writer<W> {
    sink: W,
    waiting: vec::IntoIter<PlannedBucket>,
    open: Option<OpenBucket>,
    /// The names and headers of the buckets written so far.
    written: Vec<(Vec<u8>, [u8; BUCKET])>,
    root: Tree,
}

struct OpenBucket {
    name: Vec<u8>,
    tree: OpenTree,
}

/// A tree whose leaves are being written.
struct OpenTree {
    tree: Tree,
    /// The flags of each leaf element: 1 if the values are buckets.
    flags: u32,
    /// The leaf that is being filled, its elements, and its keys and values.
    leaf: usize,
    elements: Vec<u8>,
    data: Vec<u8>,
    sum: u64,
}

impl<W: Write> Writer<W> {
    /// Writes the meta pages and the list of free pages.
    pub fn new(layout: Layout, mut sink: W) -> Result<Self, WriteError> {
        let Layout { buckets, root, pages } = layout;
        let written = Vec::with_capacity(buckets.len());
        // bbolt writes transaction n to meta page n % 2.
        for (id, transaction) in [(0, 2), (1, 1)] {
            let (root, page_size) = (root.root(), PAGE as u32);
            let meta = Meta { page_size, root, sequence: 0, freelist: 2, pages, transaction };
            let header = Header { id, kind: META, count: 0, overflow: 0 };
            write_page(&mut sink, header, &[&meta.encode()])?;
        }
        write_page(&mut sink, Header { id: 2, kind: FREELIST, count: 0, overflow: 0 }, &[])?;
        Ok(Self { sink, waiting: buckets.into_iter(), open: None, written, root })
    }

    /// Begins the next bucket.
    ///
    /// # Errors
    /// The plan has another bucket here, the previous bucket got other pairs than planned, or
    /// writing to the sink fails.
    pub fn bucket(&mut self, name: &[u8]) -> Result<(), WriteError> {
        self.close_bucket()?;
        let Some(planned) = self.waiting.next().filter(|planned| planned.name == name) else {
            let why = format!("bucket {} was not planned here", name.escape_ascii());
            return Err(WriteError::Differs(why));
        };
        let PlannedBucket { name, sequence, tree } = planned;
        let mut header = [0; BUCKET];
        header[..8].copy_from_slice(&tree.root().to_le_bytes());
        header[8..].copy_from_slice(&sequence.to_le_bytes());
        self.written.push((name.clone(), header));
        self.open = Some(OpenBucket { name, tree: OpenTree::new(tree, 0) });
        Ok(())
    }

    /// Writes the next pair of the bucket.
    ///
    /// # Errors
    /// The plan has another pair here, or writing to the sink fails. Some differences are found
    /// only at the end of the bucket.
    pub fn pair(&mut self, key: &[u8], value: &[u8]) -> Result<(), WriteError> {
        let Some(OpenBucket { name, tree }) = &mut self.open else {
            return Err(WriteError::Differs("a pair comes before the first bucket".to_owned()));
        };
        tree.pair(key, value, &mut self.sink).map_err(|error| within(name, error))
    }

    pub fn sink_mut(&mut self) -> &mut W {
        &mut self.sink
    }

    /// Ends the file, which is valid only after this call.
    ///
    /// # Errors
    /// The plan has more content, or writing to the sink fails.
    pub fn finish(mut self) -> Result<W, WriteError> {
        self.close_bucket()?;
        if let Some(missing) = self.waiting.next() {
            let why = format!("bucket {} is missing", missing.name.escape_ascii());
            return Err(WriteError::Differs(why));
        }
        let mut root = OpenTree::new(self.root, 1);
        for (name, header) in &self.written {
            root.pair(name, header, &mut self.sink)?;
        }
        root.finish(&mut self.sink)?;
        Ok(self.sink)
    }

    fn close_bucket(&mut self) -> Result<(), WriteError> {
        let Some(OpenBucket { name, tree }) = self.open.take() else { return Ok(()) };
        tree.finish(&mut self.sink).map_err(|error| within(&name, error))
    }
}

impl OpenTree {
    fn new(tree: Tree, flags: u32) -> Self {
        Self { tree, flags, leaf: 0, elements: Vec::new(), data: Vec::new(), sum: fnv(&[]) }
    }

    fn pair(&mut self, key: &[u8], value: &[u8], sink: &mut impl Write) -> Result<(), WriteError> {
        let leaf = self.tree.nodes[..self.tree.leaves].get(self.leaf).filter(|leaf| leaf.count > 0);
        let Some(leaf) = leaf else { return Err(differs(key, "comes after the planned end")) };
        let is_first = self.elements.is_empty();
        if is_first && self.tree.key(leaf) != key {
            return Err(differs(key, "comes where another key was planned"));
        }
        let used = (HEADER + self.elements.len() + self.data.len()) as u64;
        if used + element_bytes(key, value.len()) > leaf.bytes {
            return Err(differs(key, "or one before it has a longer value than planned"));
        }
        // The position is an offset from the element itself.
        let elements_left = leaf.count as usize * ELEMENT - self.elements.len();
        let position = (elements_left + self.data.len()) as u32;
        for field in [self.flags, position, key.len() as u32, value.len() as u32] {
            self.elements.extend_from_slice(&field.to_le_bytes());
        }
        self.data.extend_from_slice(key);
        self.data.extend_from_slice(value);
        self.sum = pair_sum(self.sum, key, value.len());
        if self.elements.len() == leaf.count as usize * ELEMENT {
            if used + element_bytes(key, value.len()) != leaf.bytes {
                return Err(differs(key, "or one before it has a shorter value than planned"));
            }
            self.write_leaf(sink)?;
        }
        Ok(())
    }

    fn write_leaf(&mut self, sink: &mut impl Write) -> Result<(), WriteError> {
        let leaf = &self.tree.nodes[self.leaf];
        write_page(sink, leaf.header(LEAF), &[&self.elements, &self.data])?;
        self.leaf += 1;
        self.elements.clear();
        self.data.clear();
        // Do not keep the memory of one large value until the file ends.
        self.data.shrink_to(PAGE as usize * 16);
        Ok(())
    }

    fn finish(mut self, sink: &mut impl Write) -> Result<(), WriteError> {
        if self.tree.nodes[0].count == 0 {
            self.write_leaf(sink)?;
        }
        if self.leaf < self.tree.leaves || !self.elements.is_empty() {
            return Err(WriteError::Differs("pairs are missing at its end".to_owned()));
        }
        if self.sum != self.tree.sum {
            return Err(WriteError::Differs("some keys or lengths of values changed".to_owned()));
        }
        let mut children = self.tree.nodes.iter();
        for branch in &self.tree.nodes[self.tree.leaves..] {
            self.elements.clear();
            self.data.clear();
            for child in children.by_ref().take(branch.count as usize) {
                let key = self.tree.key(child);
                let elements_left = branch.count as usize * ELEMENT - self.elements.len();
                let position = (elements_left + self.data.len()) as u32;
                self.elements.extend_from_slice(&position.to_le_bytes());
                self.elements.extend_from_slice(&(key.len() as u32).to_le_bytes());
                self.elements.extend_from_slice(&child.page.to_le_bytes());
                self.data.extend_from_slice(key);
            }
            write_page(sink, branch.header(BRANCH), &[&self.elements, &self.data])?;
        }
        Ok(())
    }
}

impl Node {
    fn header(&self, kind: u16) -> Header {
        let overflow = (self.pages() - 1) as u32;
        Header { id: self.page, kind, count: self.count as u16, overflow }
    }
}

/// Writes a page, and pads it with zeros.
fn write_page(sink: &mut impl Write, header: Header, parts: &[&[u8]]) -> Result<(), WriteError> {
    sink.write_all(&header.encode())?;
    let mut used = HEADER;
    for part in parts {
        sink.write_all(part)?;
        used += part.len();
    }
    let zeros = [0; PAGE as usize];
    sink.write_all(&zeros[..used.next_multiple_of(zeros.len()) - used])?;
    Ok(())
}

fn differs(key: &[u8], why: &str) -> WriteError {
    WriteError::Differs(format!("key {} {why}", key.escape_ascii()))
}

/// Adds the bucket's name to an error which says that the two passes differ.
fn within(bucket: &[u8], error: WriteError) -> WriteError {
    match error {
        WriteError::Differs(why) => {
            WriteError::Differs(format!("in bucket {}, {why}", bucket.escape_ascii()))
        }
        other => other,
    }
}
