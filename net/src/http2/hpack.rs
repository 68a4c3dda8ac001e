//! HPACK (RFC 7541): decodes header blocks, and encodes the few headers of answers. The decoder is
//! public, because the load generator of the benchmarks reads answers with it.
//!
//! `table` has both tables, `decode` reads blocks, `encode` writes answers, and `huffman` has the
//! code for strings. Each field has a `Tag`, its meaning for gRPC. Table entries keep their tags,
//! so a field that repeats takes one byte, one lookup and no allocation.
//!
//! Not handled here: which fields make a valid request ([`super::head`]).
//!
//! Worked example: `82` is `:method: GET` from the static table. `40 03 61 62 63 01 78` is `abc:
//! x`, which enters the dynamic table. After that, `be` means the same.

mod decode;
mod encode;
mod huffman;
mod table;

pub use decode::{Decoder, Field};
pub(super) use encode::Encoder;
#[cfg(test)]
pub(super) use table::STATIC;

use super::field::Tag;

/// An error in a header block. All errors end the connection, and all except `TooLarge` with
/// COMPRESSION_ERROR.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HpackError {
    /// The block ends inside a field.
    Short,
    /// An integer of more than 28 bits.
    Integer,
    /// An index that is 0, or past the end of the tables.
    Index,
    /// Bits that are not a Huffman-coded string.
    Huffman,
    /// A table size that is not allowed, or not at the beginning of a block.
    TableSize,
    /// The header list is larger than the caller allows.
    TooLarge,
}

impl HpackError {
    /// A description for the client's logs.
    pub fn text(self) -> &'static str {
        match self {
            HpackError::Short => "a header block ends inside a field",
            HpackError::Integer => "an integer in a header block is too large",
            HpackError::Index => "a header block names an entry that no table has",
            HpackError::Huffman => "a string in a header block is not Huffman coded",
            HpackError::TableSize => "a header block changes the table's size against the rules",
            HpackError::TooLarge => "a header list is far too large",
        }
    }
}
