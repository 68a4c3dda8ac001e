//! Writes the readable records of some files to one new file.
//!
//! Worked example: there are `r2.0`, `r3.0`, `r5.0` and `r6.0`. The bound is `r6.0`, and `r3.0` can
//! be read, too. Then `r3.0` and `r6.0` are written.

use std::ops::ControlFlow;

use holdfast_core::id::RevSub;
use holdfast_core::store::Fault;

use super::Readable;
use crate::disk::{Buffer, FileName};
use crate::sizes::Sizes;
use crate::values::Values;
use crate::values::sealed::Sealed;
use crate::values::writer::ValueFileWriter;

pub(crate) struct Rewriting {
    /// The position of the new file in the list of the value files that are kept.
    pub(crate) position: usize,
    old: Values,
    readable: Readable,
    next: RevSub,
    sizes: Sizes,
    writer: ValueFileWriter,
}

impl Rewriting {
    /// Begins a file that will be at `position`. At least one record of `old` must be readable.
    pub(crate) fn new(
        writer: ValueFileWriter,
        position: usize,
        old: Values,
        readable: Readable,
        sizes: Sizes,
    ) -> Rewriting {
        Rewriting { position, old, readable, next: RevSub::default(), sizes, writer }
    }

    /// Appends the next bytes to `out`, which must be empty. Returns whether they are the last. May
    /// append nothing if most of the records read are reclaimed.
    pub(crate) fn next(&mut self, out: &mut Buffer) -> Result<bool, Fault> {
        let Rewriting { old, readable, next, sizes, writer, .. } = self;
        let Sizes { piece_bytes, step_bytes, .. } = *sizes;
        let (mut bytes, mut paused, mut found) = (0, false, Ok(true));
        writer.resume(out);
        old.scan(*next, &mut |record| {
            *next = record.at;
            paused = out.len() >= piece_bytes || bytes >= step_bytes;
            if paused {
                return ControlFlow::Break(());
            }
            bytes += record.kv.len();
            found = readable.has(record.at);
            match found {
                Ok(true) => {
                    if let Some(block) = writer.push(record, out) {
                        old.source.written(block, false);
                    }
                }
                Ok(false) => {}
                Err(_) => return ControlFlow::Break(()),
            }
            ControlFlow::Continue(())
        })?;
        found?;
        if !paused {
            readable.end()?;
            old.source.written(writer.close(out), false);
        }
        Ok(writer.pause(out))
    }

    pub(crate) fn finish(self, name: FileName) -> Sealed {
        self.writer.finish(name)
    }
}
