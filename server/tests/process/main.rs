//! Tests of the binary: real processes on this machine, called by gRPC clients that are generated
//! from this repository's .proto files.

mod api;
mod backup;
mod cluster;
mod config;
mod http;
mod migration;
mod rig;
mod security;
mod storage;
mod telemetry;
mod tools;

use holdfast_net::proto;
