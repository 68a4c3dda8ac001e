//! Finds the blocks in a PEM file, as people and their tools save it.
//!
//! The crate `pem` decodes a block. Its errors are dropped, because they can quote a part of a key.
//!
//! Laws: (1) text around the blocks, a byte order mark, UTF-16 and white space do not matter; (2) a
//! damaged block does not affect the others, as in Go; (3) a block is skipped if other text precedes
//! BEGIN on its line, so `#` takes an authority out of a bundle.
//!
//! Worked example: a bundle of three authorities whose second block was cut short gives two blocks,
//! and `damaged` is 1.

use std::borrow::Cow;

pub use pem::Pem;

const BEGIN: &[u8] = b"-----BEGIN ";
const END: &[u8] = b"-----END ";

/// What may directly precede BEGIN: the end of a line or of a block, or a byte order mark.
const BEFORE_BEGIN: [&[u8]; 6] =
    [b"\n", b"\r", b"-----", b"\xEF\xBB\xBF", b"\xFF\xFE", b"\xFE\xFF"];

#[derive(Default)]
pub struct Blocks {
    /// The blocks that can be read, in their order.
    pub whole: Vec<Pem>,
    /// The number of blocks that cannot be read.
    pub damaged: usize,
    /// Whether the file ends within a block.
    pub(crate) is_cut: bool,
}

impl Blocks {
    pub fn of(file: &[u8]) -> Blocks {
        Blocks::read(file, |before| {
            let blanks = before.iter().rev().take_while(|byte| b" \t".contains(byte)).count();
            let before = &before[..before.len() - blanks];
            before.is_empty() || BEFORE_BEGIN.iter().any(|end| before.ends_with(end))
        })
    }

    /// Like `of`, but also accepts other text before BEGIN on the same line (unlike law 3). This is
    /// for a file with one key.
    pub fn anywhere(file: &[u8]) -> Blocks {
        Blocks::read(file, |_| true)
    }

    fn read(file: &[u8], may_follow: fn(&[u8]) -> bool) -> Blocks {
        let text = narrowed(file);
        let is_begin = |at: &usize| text[*at..].starts_with(BEGIN) && may_follow(&text[..*at]);
        let mut begins = (0..text.len()).filter(is_begin).peekable();
        let mut blocks = Blocks::default();
        while let Some(begin) = begins.next() {
            let part = &text[begin..begins.peek().copied().unwrap_or(text.len())];
            let block = block(part);
            let end = part.windows(END.len()).position(|word| word == END);
            let has_end = end
                .is_some_and(|at| part[at + END.len()..].windows(5).any(|word| word == b"-----"));
            blocks.is_cut = block.is_none() && !has_end;
            match block {
                Some(block) => blocks.whole.push(block),
                None => blocks.damaged += 1,
            }
        }
        blocks
    }

    /// The contents of the blocks whose label ends with these words.
    pub fn labelled<'a>(&'a self, end: &'a str) -> impl Iterator<Item = &'a [u8]> {
        self.whole.iter().filter(move |block| block.tag().ends_with(end)).map(Pem::contents)
    }
}

/// If the file is UTF-16, drops its zero bytes. PEM has only ASCII, so no block is changed.
fn narrowed(file: &[u8]) -> Cow<'_, [u8]> {
    match file {
        [0xFF, 0xFE, ..] | [0xFE, 0xFF, ..] | [0, 1..=0x7F, 0, ..] | [1..=0x7F, 0, _, 0, ..] => {
            file.iter().copied().filter(|byte| *byte != 0).collect()
        }
        _ => Cow::Borrowed(file),
    }
}

fn block(text: &[u8]) -> Option<Pem> {
    // The crate `pem` treats all lines before an empty line as headers. So empty lines are dropped
    // if the block has no headers.
    pem::parse(text).ok().or_else(|| {
        let lines = text.split(|byte| *byte == b'\n').filter(|line| !line.trim_ascii().is_empty());
        pem::parse(lines.collect::<Vec<_>>().join(&b'\n')).ok()
    })
}
