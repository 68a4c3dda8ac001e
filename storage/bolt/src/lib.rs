//! Reads and writes files of bbolt, the database in which etcd keeps its data.
//!
//! A [`Reader`] finds buckets and pairs in any source that reads at an offset. A [`Plan`] and a
//! [`Writer`] make a file from front to back, so it can be sent while it is made. Neither maps
//! files into memory, and neither holds more than a few pages. `FORMAT.md` describes the bytes.
//!
//! The crate knows nothing of what etcd stores. It changes no existing file.
//!
//! Laws: a damaged or hostile file gives an error that names the page. It never causes a panic, an
//! endless loop, or an allocation that is larger than the file.
//!
//! Worked example:
//!
//! ```text
//! let reader = Reader::open(File::open("member/snap/db")?)?;
//! let bucket = reader.bucket(b"key")?.expect("etcd creates it");
//! let mut cursor = bucket.cursor()?;
//! cursor.seek(&revision)?;
//! while let Some((key, value)) = cursor.next_pair()? { … }
//! ```

mod bucket;
mod check;
mod cursor;
mod error;
mod format;
mod page;
mod plan;
mod reader;
mod source;
mod writer;

pub use bucket::Bucket;
pub use check::Summary;
pub use cursor::{Cursor, Entry, Pair};
pub use error::{Error, WriteError};
pub use plan::{Layout, Plan};
pub use reader::Reader;
pub use source::ReadAt;
pub use writer::Writer;

/// Longest key that bbolt accepts, in bytes.
pub const KEY_BYTES_MAX: usize = 32_768;

/// Longest value that bbolt accepts, in bytes.
pub const VALUE_BYTES_MAX: usize = (1 << 31) - 2;
