//! Turns the bytes of the fuzzer into the choices that determine a test program.
//!
//! Worked example: with the bytes `[3, 40]`, `byte()` returns 3, `near(5)` returns the largest
//! number, and every later `byte()` returns 0.

/// The remaining bytes. When they are used up, all choices are 0.
pub(crate) struct Choices<'a>(&'a [u8]);

impl<'a> Choices<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Choices<'a> {
        Choices(bytes)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn byte(&mut self) -> u8 {
        let Some((first, rest)) = self.0.split_first() else { return 0 };
        self.0 = rest;
        *first
    }

    /// A number near `around`, or any number.
    pub(crate) fn near(&mut self, around: u64) -> u64 {
        match self.byte() {
            near @ 0..=31 => around.saturating_add(u64::from(near)).saturating_sub(8),
            32..=39 => 0,
            40 => u64::MAX,
            far => u64::from(far) << (self.byte() % 57),
        }
    }
}
