//! The source of a [`Reader`](crate::Reader): anything that returns bytes at an offset.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

/// A file, or something like it, that does not change while it is read.
pub trait ReadAt {
    /// Fills `into` with the bytes that begin at `offset`.
    ///
    /// # Errors
    /// The source cannot be read, or ends too early.
    fn fill(&self, into: &mut [u8], offset: u64) -> io::Result<()>;

    fn size(&self) -> io::Result<u64>;
}

impl ReadAt for File {
    fn fill(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        self.read_exact_at(into, offset)
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }
}

impl ReadAt for [u8] {
    fn fill(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        let rest = usize::try_from(offset).ok().and_then(|offset| self.get(offset..));
        let found = rest.and_then(|rest| rest.get(..into.len()));
        into.copy_from_slice(found.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.len() as u64)
    }
}

impl ReadAt for Vec<u8> {
    fn fill(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        self.as_slice().fill(into, offset)
    }

    fn size(&self) -> io::Result<u64> {
        self.as_slice().size()
    }
}

impl<S: ReadAt + ?Sized> ReadAt for &S {
    fn fill(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        (**self).fill(into, offset)
    }

    fn size(&self) -> io::Result<u64> {
        (**self).size()
    }
}
