//! The errors of reading etcd's files.

use std::{error, fmt, io};

#[derive(Debug)]
pub enum Error {
    /// The file cannot be read, or its pages are damaged.
    File(holdfast_bolt::Error),
    /// The file is a database, but not etcd's.
    Foreign,
    /// A row of a bucket is damaged.
    Row {
        bucket: &'static str,
        /// The row's key. Bytes that are not printable are escaped.
        key: String,
        why: String,
    },
    /// The log is damaged or incomplete.
    Log {
        file: String,
        /// The offset in the file, in bytes.
        offset: u64,
        why: String,
    },
    /// Bytes break a rule of their format. The caller knows their place.
    Malformed(String),
    /// A file of the log cannot be read.
    Unreadable { file: String, cause: io::Error },
    /// The checksum at the end of a snapshot does not match the content.
    Sum {
        /// The checksum in the file, in hexadecimal digits.
        stored: String,
        /// The checksum that was computed from the content.
        found: String,
    },
}

impl Error {
    pub(crate) fn row(bucket: &'static str, key: &[u8], why: impl ToString) -> Self {
        Self::Row { bucket, key: key.escape_ascii().to_string(), why: why.to_string() }
    }

    pub(crate) fn log(file: impl ToString, offset: u64, why: impl ToString) -> Self {
        Self::Log { file: file.to_string(), offset, why: why.to_string() }
    }

    pub(crate) fn malformed(why: impl ToString) -> Self {
        Self::Malformed(why.to_string())
    }

    pub(crate) fn unreadable(file: impl ToString, cause: io::Error) -> Self {
        Self::Unreadable { file: file.to_string(), cause }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(cause) => write!(f, "{cause}"),
            Self::Foreign => f.write_str("this is no database of etcd: it has no bucket `key`"),
            Self::Row { bucket, key, why } => {
                write!(f, "row {key} of bucket `{bucket}` is damaged: {why}")
            }
            Self::Log { file, offset, why } => write!(f, "{file}, byte {offset}: {why}"),
            Self::Malformed(why) => f.write_str(why),
            Self::Unreadable { file, cause } => write!(f, "cannot read {file}: {cause}"),
            Self::Sum { stored, found } => {
                write!(
                    f,
                    "the snapshot is damaged: its checksum is {found}, not {stored} as stored"
                )
            }
        }
    }
}

impl error::Error for Error {
    fn source(&self) -> Option<&(dyn error::Error + 'static)> {
        match self {
            Self::File(cause) => Some(cause),
            Self::Unreadable { cause, .. } => Some(cause),
            _ => None,
        }
    }
}

impl From<holdfast_bolt::Error> for Error {
    fn from(cause: holdfast_bolt::Error) -> Self {
        Self::File(cause)
    }
}

impl From<prost::DecodeError> for Error {
    fn from(cause: prost::DecodeError) -> Self {
        Self::malformed(cause)
    }
}
