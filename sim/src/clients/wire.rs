//! The client side of the protocols: encodes requests, and decodes frames and answers.
//!
//! Only the simulator uses this code. It shares no line with the server's code in `net`, so that
//! the same mistake cannot be in both sides of a call. It is strict: a malformed frame, header
//! block or message is a [`Breach`].
//!
//! ```text
//!  protobuf   fields, both ways          hpack, huffman   header blocks, both ways
//!  request    queries to messages        frame            frames, both ways
//!  answer     messages to answers        multi_step       both, of calls that are several requests
//! ```
//!
//! Leaves out connections, windows and streams ([`crate::clients::http2`]).
//!
//! Worked example: `Write::LeaseRevoke { id: 7 }` becomes the message `08 07` for
//! `/etcdserverpb.Lease/LeaseRevoke`. The number of the request in the run follows, in a field that
//! the server does not know and skips.

pub mod answer;
mod auth;
pub mod frame;
pub(crate) mod hpack;
mod huffman;
pub mod multi_step;
pub(crate) mod protobuf;
pub mod request;

/// Describes how a server has broken the protocol.
pub type Breach = String;
