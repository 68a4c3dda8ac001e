//! The reasons for which a member cannot follow the log, and sends its clients to other members.
//!
//! Leaves out when a member does that (`node/members/health.rs`).

use crate::fencing::advice::Finding;

/// What keeps a running member from following the log. The numbers are those of the peer protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Trouble {
    Fenced = 1,
    LacksState = 2,
    DiskFull = 3,
    NoRoomForSnapshot = 4,
    DiskHangs = 5,
    /// Another trouble has ended, but only just, or the member has not caught up since.
    CatchesUp = 6,
}

impl Trouble {
    pub const ALL: [Trouble; 6] = {
        use Trouble::*;
        [Fenced, LacksState, DiskFull, NoRoomForSnapshot, DiskHangs, CatchesUp]
    };

    /// Describes the trouble, as the rest of a sentence that begins with the member.
    pub(crate) fn words(self) -> &'static str {
        match self {
            Trouble::Fenced => "is fenced",
            Trouble::LacksState => "waits for a snapshot of the state",
            Trouble::DiskFull => "has a full disk",
            Trouble::NoRoomForSnapshot => "has no room for a snapshot",
            Trouble::DiskHangs => "has a disk that hangs",
            Trouble::CatchesUp => "is catching up",
        }
    }
}

/// Why a member that is not fenced serves no clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Withdrawal {
    /// The member was removed, or cannot keep up with the etcd members of its cluster.
    Finding(Finding),
    Trouble(Trouble),
}

impl Withdrawal {
    pub fn message(self) -> String {
        match self {
            Withdrawal::Finding(finding) => finding.message().to_owned(),
            Withdrawal::Trouble(trouble) => format!("this member {}", trouble.words()),
        }
    }
}
