//! Measures durable puts against a real server. It starts `holdfast` in a new folder on a real
//! disk, and drives it with 1, 64 (8 connections × 8 streams) and 256 (16 × 16) clients in closed
//! loops.
//!
//! ```sh
//! cargo build --profile dist -p holdfast-server
//! cargo run --profile dist -p holdfast-benches --bin bench-put
//! ```
//!
//! Options: `--server PATH`, `--folder PATH` (on the disk to be measured), `--duration SECONDS`,
//! `--val-size BYTES`. Each line has puts a second, quantiles, and the server's CPU time for a put.

use std::net::TcpStream;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;
use holdfast_benches::loadgen::{self, Config, Op};
use holdfast_jepsen::harness::{self, Cluster, Folder};

/// Connections and streams on each.
const CLIENTS: [(u16, u16); 3] = [(1, 1), (8, 8), (16, 16)];

#[derive(Parser)]
#[command(name = "bench-put", about = "Durable puts against a server of its own")]
struct Options {
    /// The server's binary.
    #[arg(long, default_value_os_t = harness::default_holdfast())]
    server: PathBuf,
    /// Where its data goes; removed afterwards.
    #[arg(long, default_value = "target/bench-put.etcd")]
    folder: PathBuf,
    /// Seconds that each size is measured.
    #[arg(long, default_value_t = 5.0)]
    duration: f64,
    /// Bytes of a value.
    #[arg(long, default_value_t = 256)]
    val_size: usize,
}

fn main() -> ExitCode {
    match measure(&Options::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(cause) => {
            eprintln!("bench-put: {cause}");
            ExitCode::from(2)
        }
    }
}

/// Runs the loads. Returns whether every answer was right.
fn measure(options: &Options) -> Result<bool, String> {
    if options.folder.exists() {
        let folder = options.folder.display();
        return Err(format!("{folder} exists; remove it, or name another with --folder"));
    }
    let mut server = Cluster::in_folder(&options.server, Folder::at(&options.folder)?, 1)?;
    server.layout.flags.push("--log-level=error".to_owned());
    // The path of the binary may be relative.
    server.working_dir = ".".into();
    server.start(0).map_err(|error| format!("{error}; build it first"))?;
    let address = server.layout.client_address(0);
    server.blocking_wait_until(0, || TcpStream::connect(address).ok())?;
    let mut good = true;
    for (conns, inflight) in CLIENTS {
        let mut config = Config::new(Op::Put, &[address]);
        (config.conns, config.inflight) = (conns, inflight);
        (config.duration, config.val_size) = (options.duration, options.val_size);
        config.pids = server.pids();
        let report = loadgen::run(&config)?;
        println!("{report}");
        good &= report.errors() == 0;
    }
    if !good {
        eprint!("{}", server.log_excerpt(0));
    }
    Ok(good)
}
