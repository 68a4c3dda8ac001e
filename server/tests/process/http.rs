//! Tests of the JSON gateway and of the other services over HTTP.

mod apisix;
mod console;
mod ctl_console;
mod gateway;
mod gateway_and_grpc;
mod http2;
mod origins;
mod peer_port;
pub(crate) mod web;
mod websocket;
