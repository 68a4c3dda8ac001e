//! Tests of the command-line client and of the proxies, with a member behind them.

mod commands;
mod grpc_proxy;
pub(crate) mod proxies;
mod test_cluster;
