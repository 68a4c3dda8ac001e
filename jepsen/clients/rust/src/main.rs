//! The stock Rust client against one endpoint: one line per check, exit code 1 at the first failure.
//!
//! A check fails with a description of the mismatch, or with [`Skipped`]. Each check has the same
//! name as in the other clients.

use std::error::Error;
use std::fmt::{self, Debug, Display, Formatter};
use std::process::ExitCode;
use std::time::Duration;

use etcd_client::{Certificate, Client, ConnectOptions, Identity, TlsOptions};

mod kv;
mod lease;
mod locks;
mod maintenance;
mod members;
mod users;
mod watch;

type Outcome = Result<(), Box<dyn Error>>;

const PREFIX: &str = "clients/rust/";

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let Some(endpoint) = std::env::args().nth(1) else {
        eprintln!("usage: holdfast-client-check <endpoint>, e.g. 127.0.0.1:2379");
        return ExitCode::from(2);
    };
    match checks(&endpoint).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("FAIL {error}");
            ExitCode::FAILURE
        }
    }
}

async fn checks(endpoint: &str) -> Outcome {
    let client = &mut connect(&[endpoint], ConnectOptions::new()).await?;
    check("put", kv::put(client)).await?;
    check("range", kv::range(client)).await?;
    check("stream", kv::stream(client)).await?;
    check("txn", kv::txn(client)).await?;
    check("watch", watch::watch(client)).await?;
    check("delete", kv::delete(client)).await?;
    check("lease", lease::lease(client)).await?;
    check("compaction", kv::compaction(client)).await?;
    check("lock", locks::lock(client)).await?;
    check("election", locks::election(client)).await?;
    check("status", maintenance::status(client)).await?;
    check("hash", maintenance::hash(client)).await?;
    check("snapshot", maintenance::snapshot(client)).await?;
    check("defragment", maintenance::defragment(client)).await?;
    check("move-leader", maintenance::move_leader(client)).await?;
    check("alarms", maintenance::alarms(client)).await?;
    check("members", members::members(client)).await?;
    check("users", users::users(client, endpoint)).await
}

/// Connects to members. If they serve `https://`, the variables of etcdctl name the certificates.
async fn connect(
    endpoints: &[impl AsRef<str>],
    mut options: ConnectOptions,
) -> Result<Client, Box<dyn Error>> {
    if endpoints.iter().any(|endpoint| endpoint.as_ref().starts_with("https://")) {
        let tls = TlsOptions::new()
            .ca_certificate(Certificate::from_pem(file("ETCDCTL_CACERT")?))
            .identity(Identity::from_pem(file("ETCDCTL_CERT")?, file("ETCDCTL_KEY")?));
        options = options.with_tls(tls);
    }
    Ok(Client::connect(endpoints, Some(options)).await?)
}

/// Reads the file that a variable names.
fn file(variable: &str) -> Result<Vec<u8>, Box<dyn Error>> {
    let path = std::env::var(variable).map_err(|error| format!("{variable}: {error}"))?;
    Ok(std::fs::read(&path).map_err(|error| format!("{path}: {error}"))?)
}

/// Runs a check with a timeout of one minute, and prints its result.
async fn check(name: &str, run: impl Future<Output = Outcome>) -> Outcome {
    match tokio::time::timeout(Duration::from_secs(60), run).await {
        Ok(Ok(())) => println!("ok {name}"),
        Ok(Err(error)) if error.is::<Skipped>() => println!("skip {name}: {error}"),
        Ok(Err(error)) => return Err(format!("{name}: {error}").into()),
        Err(_) => return Err(format!("{name}: not done after a minute").into()),
    }
    Ok(())
}

fn expect(holds: bool, what: &str, got: impl Debug) -> Outcome {
    if holds { Ok(()) } else { Err(format!("{what}: got {got:?}").into()) }
}

/// Why a check does not apply to the server.
#[derive(Debug)]
struct Skipped(&'static str);

impl Error for Skipped {}

impl Display for Skipped {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}
