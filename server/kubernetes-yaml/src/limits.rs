//! The bounds on the work for one value. Any client can write a value, and a member decodes it.
//!
//! A bound on the input is not enough: two bytes of it can become a map of 600 bytes.

/// The size limit of a value. It is well above the default request limit of 1.5 MiB.
pub(crate) const INPUT_BYTES_MAX: usize = 4 << 20;
pub(crate) const OUTPUT_BYTES_MAX: usize = 4 << 20;
/// The depth to which unknown fields are read as messages. Known messages need no such bound,
/// because the schema has no cycle. serde_json stops at a depth of 128.
pub(crate) const UNKNOWN_DEPTH_MAX: usize = 12;
/// The cost of a map. A field or an element of a list costs 1.
pub(crate) const MAP_COST: usize = 6;
const COST_MAX: usize = 400_000;

#[derive(Clone, Copy)]
pub(crate) enum Flaw {
    Damaged,
    TooLarge,
}

/// The remaining work allowance for one value, and the first flaw found in the value.
pub(crate) struct Budget {
    left: usize,
    flaw: Option<Flaw>,
}

impl Budget {
    pub(crate) fn new() -> Budget {
        Budget { left: COST_MAX, flaw: None }
    }

    /// Returns whether the work may be done.
    pub(crate) fn spend(&mut self, cost: usize) -> bool {
        self.left = self.left.saturating_sub(cost);
        if self.left == 0 {
            self.note(Flaw::TooLarge);
        }
        self.left > 0
    }

    pub(crate) fn note(&mut self, flaw: Flaw) {
        self.flaw.get_or_insert(flaw);
    }

    pub(crate) fn flaw(&self) -> Option<Flaw> {
        self.flaw
    }
}
