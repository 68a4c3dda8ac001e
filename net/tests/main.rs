//! The tests of this crate from the outside. They are one program, because each program takes time
//! to link.

mod api;
mod grpc;
mod wire_answers;
mod wire_rules;
