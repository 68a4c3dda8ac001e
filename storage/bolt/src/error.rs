//! The errors of reading and of writing a file.

use std::{error, fmt, io};

#[derive(Debug)]
pub enum Error {
    Read {
        offset: u64,
        cause: io::Error,
    },
    /// The bytes break a rule of the format.
    Damaged {
        page: u64,
        /// The offset of the page in the file, or of a small bucket that lies inside the page.
        offset: u64,
        /// The rule and what was found instead.
        why: String,
    },
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Read { offset, cause } => write!(f, "cannot read at offset {offset}: {cause}"),
            Self::Damaged { page, offset, why } => {
                write!(f, "page {page} at offset {offset} is damaged: {why}")
            }
        }
    }
}

impl error::Error for Error {
    fn source(&self) -> Option<&(dyn error::Error + 'static)> {
        match self {
            Self::Read { cause, .. } => Some(cause),
            Self::Damaged { .. } => None,
        }
    }
}

/// The position of a page, for error messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Place {
    pub page: u64,
    pub offset: u64,
}

impl Place {
    pub(crate) fn damaged(self, why: impl Into<String>) -> Error {
        Error::Damaged { page: self.page, offset: self.offset, why: why.into() }
    }
}

#[derive(Debug)]
pub enum WriteError {
    Sink(io::Error),
    /// A bucket or a pair that bbolt would refuse, or that is out of order.
    Refused(String),
    /// The second pass had other pairs than the first. The bytes that were written are not a valid
    /// file.
    Differs(String),
}

impl fmt::Display for WriteError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Sink(cause) => write!(f, "cannot write the database: {cause}"),
            Self::Refused(why) => write!(f, "the database cannot hold this: {why}"),
            Self::Differs(why) => write!(f, "the pairs changed after they were planned: {why}"),
        }
    }
}

impl error::Error for WriteError {
    fn source(&self) -> Option<&(dyn error::Error + 'static)> {
        match self {
            Self::Sink(cause) => Some(cause),
            _ => None,
        }
    }
}

impl From<io::Error> for WriteError {
    fn from(cause: io::Error) -> Self {
        Self::Sink(cause)
    }
}
