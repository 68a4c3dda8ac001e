//! Opens a database and loads its pages.
//!
//! A page is loaded when a cursor reaches it, and is checked before it is used
//! ([`Page`](crate::page::Page)). A database that [`Reader::open`] accepts may still have damaged
//! pages. [`Reader::check`] reads all of them.

use crate::error::{Error, Place};
use crate::format::{BRANCH, HEADER, Header, LEAF, META_BYTES, Meta, PAGE_SIZE_MAX, PAGE_SIZE_MIN};
use crate::page::Page;
use crate::source::ReadAt;

/// The largest branch page that is accepted. bbolt splits pages at much smaller sizes: four keys of
/// 32 KiB fill an eighth of this.
const BRANCH_BYTES_MAX: u64 = 1 << 20;

/// The default limit for the size of a leaf page.
const LEAF_BYTES_MAX: u64 = 256 << 20;

/// A callback that gets each page's position and length in pages, before the page's body is read.
pub(crate) type Visit<'v> = dyn FnMut(Place, u64) -> Result<(), Error> + 'v;

/// A [`Visit`] that does nothing.
pub(crate) fn unnoticed(_: Place, _: u64) -> Result<(), Error> {
    Ok(())
}

/// An open database.
///
/// Several cursors may read at the same time. The file must not change meanwhile: copy the database
/// of a running etcd by its snapshot call, not by reading its file.
pub struct Reader<S> {
    pub(crate) source: S,
    pub(crate) size: u64,
    pub(crate) meta: Meta,
    /// The meta page that was chosen.
    pub(crate) chosen: Place,
    unusable_meta: Option<Error>,
    leaf_bytes_max: u64,
}

impl<S: ReadAt> Reader<S> {
    /// Reads both meta pages and takes the one of the last transaction, as bbolt does.
    ///
    /// # Errors
    /// The source cannot be read, or has no valid meta page.
    pub fn open(source: S) -> Result<Self, Error> {
        let size = source.size().map_err(|cause| Error::Read { offset: 0, cause })?;
        let (first, second) = find_metas(&source, size)?;
        let (chosen, meta, unusable_meta) = match (first, second) {
            (Ok((_, first)), Ok((place, second))) if second.transaction > first.transaction => {
                (place, second, None)
            }
            (Ok((place, meta)), other) | (other, Ok((place, meta))) => (place, meta, other.err()),
            (Err(Error::Damaged { page, offset, why }), Err(_)) => {
                let why = format!("{why}; and no other page can take its place");
                return Err(Error::Damaged { page, offset, why });
            }
            (Err(cause), Err(_)) => return Err(cause),
        };
        let leaf_bytes_max = LEAF_BYTES_MAX;
        Ok(Self { source, size, meta, chosen, unusable_meta, leaf_bytes_max })
    }

    /// Sets the largest accepted leaf page in bytes, to limit memory use. The default is 256 MiB.
    /// bbolt puts up to four large values into one page.
    #[must_use]
    pub fn with_leaf_bytes_max(self, leaf_bytes_max: u64) -> Self {
        Self { leaf_bytes_max, ..self }
    }

    /// Why the other meta page is invalid, if it is.
    ///
    /// That meta page may have been the newer one. Then the last transaction is missing, as it
    /// would be in bbolt.
    pub fn unusable_meta(&self) -> Option<&Error> {
        self.unusable_meta.as_ref()
    }

    pub fn page_size(&self) -> u32 {
        self.meta.page_size
    }

    /// Bytes that the pages of the database take, used or free. The file may be longer.
    pub fn file_bytes(&self) -> u64 {
        self.meta.pages.saturating_mul(u64::from(self.meta.page_size))
    }

    pub fn transaction(&self) -> u64 {
        self.meta.transaction
    }

    /// Loads a branch or leaf page that the page `named_by` refers to.
    pub(crate) fn load(
        &self,
        id: u64,
        named_by: Place,
        visit: &mut Visit<'_>,
    ) -> Result<Page, Error> {
        let (place, header, mut bytes) = self.first_part(id, named_by)?;
        let max = match header.kind {
            LEAF => self.leaf_bytes_max,
            BRANCH => BRANCH_BYTES_MAX,
            kind => {
                return Err(place.damaged(format!("it is of kind {kind:#x}, not a branch or leaf")));
            }
        };
        let length = self.length(place, header)?;
        if length > max {
            let why = format!("it claims to have {length} bytes, and the limit is {max}");
            return Err(place.damaged(why));
        }
        visit(place, 1 + u64::from(header.overflow))?;
        let read = bytes.len();
        bytes.resize(length as usize, 0);
        self.fill(&mut bytes[read..], place.offset + read as u64)?;
        Page::verify(place, bytes)
    }

    /// Reads a page without its overflow.
    pub(crate) fn first_part(
        &self,
        id: u64,
        named_by: Place,
    ) -> Result<(Place, Header, Vec<u8>), Error> {
        let pages = self.meta.pages;
        if id < 2 || id >= pages {
            let why = format!("it refers to page {id}, and pages 2 to {} exist", pages - 1);
            return Err(named_by.damaged(why));
        }
        let place = self.place(id);
        let page_size = u64::from(self.meta.page_size);
        if self.size.saturating_sub(place.offset) < page_size {
            return Err(place.damaged(format!("the file ends before it, at {}", self.size)));
        }
        let mut bytes = vec![0; page_size as usize];
        self.fill(&mut bytes, place.offset)?;
        let header = Header::decode(&bytes);
        if header.id != id {
            return Err(place.damaged(format!("it says that it is page {}", header.id)));
        }
        Ok((place, header, bytes))
    }

    /// The length of a page with its overflow. Checks that it lies within the file.
    pub(crate) fn length(&self, place: Place, header: Header) -> Result<u64, Error> {
        let pages = 1 + u64::from(header.overflow);
        let length = pages * u64::from(self.meta.page_size);
        if pages > self.meta.pages - place.page || length > self.size - place.offset {
            let why = format!("it claims to have {pages} pages, which go beyond the end");
            return Err(place.damaged(why));
        }
        Ok(length)
    }

    pub(crate) fn place(&self, page: u64) -> Place {
        Place { page, offset: page.saturating_mul(u64::from(self.meta.page_size)) }
    }

    pub(crate) fn fill(&self, into: &mut [u8], offset: u64) -> Result<(), Error> {
        self.source.fill(into, offset).map_err(|cause| Error::Read { offset, cause })
    }
}

type FoundMeta = Result<(Place, Meta), Error>;

/// Reads both meta pages. The first states the page size, which is the offset of the second. If the
/// first is invalid, every valid page size is tried as that offset.
fn find_metas(source: &impl ReadAt, size: u64) -> Result<(FoundMeta, FoundMeta), Error> {
    let first = read_meta(source, size, Place { page: 0, offset: 0 })?;
    if let Ok((_, meta)) = &first {
        let place = Place { page: 1, offset: u64::from(meta.page_size) };
        return Ok((first, read_meta(source, size, place)?));
    }
    let mut offset = u64::from(PAGE_SIZE_MIN);
    loop {
        let second = read_meta(source, size, Place { page: 1, offset })?;
        if second.is_ok() || offset >= u64::from(PAGE_SIZE_MAX) {
            return Ok((first, second));
        }
        offset *= 2;
    }
}

fn read_meta(source: &impl ReadAt, size: u64, place: Place) -> Result<FoundMeta, Error> {
    let mut bytes = [0; META_BYTES];
    let offset = place.offset + HEADER as u64;
    if size < offset + META_BYTES as u64 {
        return Ok(Err(place.damaged(format!("the file ends within it, at {size}"))));
    }
    source.fill(&mut bytes, offset).map_err(|cause| Error::Read { offset, cause })?;
    let found = Meta::decode(&bytes).map_err(|why| place.damaged(why));
    Ok(found.and_then(|meta| {
        let page_size = u64::from(meta.page_size);
        if place.page > 0 && page_size != place.offset {
            return Err(place.damaged(format!("it says that a page has {page_size} bytes")));
        }
        Ok((place, meta))
    }))
}

#[derive(Clone)]
pub(crate) enum Root {
    Page {
        id: u64,
        named_by: Place,
    },
    /// The bucket's only page, which lies within the value that describes the bucket.
    Inline(Page),
}

impl Root {
    /// Finds the root page of the bucket that is stored in `element`.
    pub(crate) fn of(page: &Page, element: usize) -> Result<Self, Error> {
        match page.bucket(element).root {
            0 => Ok(Self::Inline(page.inline(element)?)),
            id => Ok(Self::Page { id, named_by: page.place }),
        }
    }
}
