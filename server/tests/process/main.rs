//! Tests of the binary: real processes on this machine, called by gRPC clients that are generated
//! from this repository's .proto files.

mod apisix;
mod archive;
mod bucket;
mod commands;
mod discovery;
mod disk_driver;
mod edges;
mod etcd_histories;
mod faults;
mod flags;
mod gateway;
mod gateway_twin;
mod grpc_proxy;
mod hostile;
mod keys;
mod member_folder;
mod members;
mod memory;
mod metrics;
mod name_server;
mod profile;
mod proxies;
mod restore;
mod rig;
mod secrets;
mod services;
mod settings;
mod short_kill;
mod slow_calls;
mod spans;
mod streams;
mod takeover;
mod tls;
mod users;
mod web;
mod websocket;

use holdfast_net::proto;
