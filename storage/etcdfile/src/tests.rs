//! Tests with the files of real etcds in `tests/fixtures`.

mod files;
mod v2;
mod wal;

use std::io::Read;

/// The content of `tests/fixtures/NAME.gz`.
fn fixture(name: &str) -> Vec<u8> {
    let path = format!("{}/tests/fixtures/{name}.gz", env!("CARGO_MANIFEST_DIR"));
    let packed = std::fs::read(&path).unwrap_or_else(|cause| panic!("{path}: {cause}"));
    let mut bytes = Vec::new();
    flate2::read::GzDecoder::new(&packed[..]).read_to_end(&mut bytes).expect("it is sound");
    bytes
}
