//! Tests with the files of real etcds in `tests/fixtures`.

mod files;
mod v2;
mod wal;
