//! Stores the objects of the archive in a directory or in a bucket of S3, and reads them back.
//!
//! [`holdfast_member::archive`] decides what to write.

pub(crate) mod bucket;
pub(crate) mod directory;
pub mod keys;
pub mod location;
pub(crate) mod s3_transport;
pub mod uploader;

#[doc(hidden)]
pub use s3_transport::fuzz::fuzz_s3;
