//! Tests of the binary: real processes on this machine, called by gRPC clients that are generated
//! from this repository's .proto files.
//!
//! The modules of the kill test belong to the program `holdfast-jepsen`, which runs the test at
//! length. The short version is here, because only tests of this package know the binary's path.

#[path = "../../../jepsen/src/client.rs"]
mod client;
#[path = "../../../jepsen/src/dice.rs"]
mod dice;
#[path = "../../../jepsen/src/history.rs"]
mod history;
#[path = "../../../jepsen/src/kill.rs"]
mod kill;
#[expect(dead_code, reason = "the panic hook of the program uses the rest")]
#[path = "../../../jepsen/src/member.rs"]
mod member;
#[path = "../../../jepsen/src/verdict.rs"]
mod verdict;
#[path = "../../../jepsen/src/worker.rs"]
mod worker;

mod apisix;
mod archive;
mod authority;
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
