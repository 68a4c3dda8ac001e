//! Earlier paths of public items, so that programs that use these paths keep compiling.

use holdfast_core::id::Position;

use crate::catalog::Catalog;
use crate::inventory::{Inventory, Object};
use crate::name::Timeline;

pub mod segment {
    #[cfg(feature = "test-aids")]
    pub use crate::log_object::fuzz_log_object as fuzz_segment;
    pub use crate::log_object::{Dated, ENTRY_HEAD, LogObject as Segment};
}

pub mod piece {
    #[cfg(feature = "test-aids")]
    pub use crate::log_object::fuzz_log_object as fuzz_piece;
    pub use crate::log_object::{Dated, ENTRY_HEAD, LogObject as Piece};
}

pub mod history {
    pub use crate::inventory::{Inventory as History, Object, Plan, Retention, Stretch, Target};

    pub mod dates {
        pub use crate::inventory::dates::{Located, ReadLogObject as ReadPiece};
    }
}

#[doc(hidden)]
impl Catalog {
    pub fn history(&self, timeline: Timeline) -> Option<&Inventory> {
        self.inventory(timeline)
    }
}

#[doc(hidden)]
impl Inventory {
    pub fn pieces_after(&self, at: Position) -> Vec<Object> {
        self.log_objects_after(at)
    }
}
