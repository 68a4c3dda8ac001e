//! Converts messages to JSON and back, in the format of etcd's JSON gateway.
//!
//! The format is protobuf's JSON mapping with these choices: a field is written with its name in
//! the .proto file, and left out if it has its default value. When JSON is read, unknown fields and
//! unknown names of enum values are ignored.
//!
//! Both directions convert bytes to bytes by the message's descriptor. They build no tree of
//! values, because a tree of many small messages takes many times the memory of its text. Both
//! recurse as deep as the messages are nested: a request may be as deep as over gRPC, and messages to
//! be written come from this server.
//!
//! Not handled here: field types that etcd's API does not have, which are floating point, fixed
//! width, groups and maps. A test checks that no message of the gateway has such a field.
//!
//! Worked example: `{"key":"Zm9v","limit":"1","sortTarget":"MOD"}` is a `RangeRequest` with the key
//! `foo`. Its answer has `"kvs":[{"key":"Zm9v","create_revision":"2",…}],"count":"1"`.

#[cfg(feature = "test-aids")]
mod fuzz;
mod pieces;
mod read;
mod write;

#[cfg(feature = "test-aids")]
pub use fuzz::fuzz_json;
pub use pieces::JsonPieces;
pub use read::to_message;
pub use write::to_json;

#[cfg(test)]
mod tests;
