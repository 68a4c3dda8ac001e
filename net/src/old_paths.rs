//! Earlier functions, so that programs that call them keep compiling.

use holdfast_core::fencing::standing::Standing;
use holdfast_core::id::MemberId;

use crate::peer::{Link, LinkOptions, LocalPeer, Role};

#[doc(hidden)]
impl Link {
    pub fn new(role: Role, local: LocalPeer, to: Option<MemberId>) -> Link {
        Link::open(role, local, LinkOptions::to(to))
    }

    pub fn with_frame_max(role: Role, local: LocalPeer, to: Option<MemberId>, max: usize) -> Link {
        Link::open(role, local, LinkOptions { frame_max: max, ..LinkOptions::to(to) })
    }

    pub fn with_standing(role: Role, local: LocalPeer, to: Option<MemberId>, of: Standing) -> Link {
        Link::open(role, local, LinkOptions { standing: of, ..LinkOptions::to(to) })
    }
}
