//! The protocol between members: messages in frames with checksums, versions and size limits.
//!
//! [`frame`] finds frames in a byte stream, [`codec`] encodes and decodes messages, [`link`] runs
//! the handshake of one connection. All three are state machines without I/O: the server connects
//! them with sockets, the simulator with its network. Not handled here: sockets, reconnecting,
//! queues, and the list of members. `net/PEER.md` defines every byte.
//!
//! ```text
//!  0        4   5    6      8        12       16              16 + length
//!  | magic  | v | k  | head | length | crc    | payload ...   |     integers are little-endian
//!  F5 'HFP'   1   1..  u16    u32      u32
//!
//!  head   low half of crc32(bytes 0..6, bytes 8..12), which shows a damaged length
//!  crc    crc32(bytes 0..12, payload)
//! ```
//!
//! Laws: (1) any bytes result in frames or one typed error, never in a panic; (2) memory grows only
//! with the bytes that have arrived; (3) a reader or link does not continue after an error; (4) a
//! message leaves a link only after both sides have checked each other's cluster, member id and
//! version.
//!
//! Worked example: member `n1` connects to `n2` and sends Hello{cluster, from n1, to n2}. `n2`
//! checks it and answers with its own Hello. Both links report `Opened`, and all later frames are
//! messages. If `n2` belonged to another cluster, it would send Refuse{wrong cluster, c9}, and both
//! members would log the reason.

pub mod codec;
pub mod frame;
#[cfg(feature = "test-aids")]
mod fuzz;
pub mod link;
pub(crate) mod member_list;
pub mod newcomer;
mod standing;

pub use codec::encode_frame;
pub use frame::{FrameError, FrameReader, Seen};
#[cfg(feature = "test-aids")]
pub use fuzz::fuzz_peer_frame;
pub use link::{Link, LinkError, LinkEvent, LinkOptions, LocalPeer, Refusal, Role, SendError};
pub use member_list::{MemberList, MemberListRequest};

/// The oldest and the newest protocol that this build supports. Each release raises the oldest
/// to the newest of the release before it. `net/PEER.md` lists what each one adds.
pub(crate) const PROTOCOLS: (u16, u16) = (11, 13);

/// The default limit for the size of a frame.
pub(crate) const FRAME_BYTES_MAX: usize = 64 << 20;
