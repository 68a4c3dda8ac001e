//! The files that describe a saved state, and the code that reads a state from them.
//!
//! The superblock names a manifest, and the manifest lists all other files. `FORMAT.md` has their
//! bytes.

pub(crate) mod changes;
pub(crate) mod checked;
pub(crate) mod load;
pub(crate) mod manifest;
pub(crate) mod superblock;
