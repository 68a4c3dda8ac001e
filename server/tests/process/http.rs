//! Tests of the JSON gateway and of the other services over HTTP/1.

mod apisix;
mod gateway;
mod gateway_twin;
mod peer_port;
mod web;
mod websocket;
