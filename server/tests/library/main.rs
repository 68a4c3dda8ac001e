//! Tests of the library, through its public interface. Calls over the network use gRPC clients that
//! are generated from the .proto files, as those of other programs are.

mod calls;
mod cluster;
mod descriptors;
mod faults;
mod locks;
mod member;
mod network;
mod process;

use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::time::Duration;

use holdfast_server::{Client, Config, Error, Keys, Member};
use tonic::transport::{Channel, Endpoint};

type Outcome = Result<(), Error>;

/// This variable is set in a child process that runs one test alone.
const ALONE: &str = "HOLDFAST_TEST_ALONE";

const FREE_PORT: SocketAddr = SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::LOCALHOST, 0));

/// Longer than any test, so that only the test ends a lease.
const LONG: Duration = Duration::from_secs(600);

/// How long a test waits for something that must not happen.
const BRIEF: Duration = Duration::from_millis(100);

async fn start(config: Config) -> Result<(Member, Client), Error> {
    let member = Member::start(config).await?;
    let client = member.client();
    Ok((member, client))
}

async fn temporary() -> Result<(Member, Client), Error> {
    start(Config::temporary()).await
}

/// Runs a test that cannot be an async test, because it must prepare its thread or its process.
fn block_on(test: impl Future<Output = Outcome>) -> Outcome {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(test)
}

/// A configuration from these flags, with free ports instead of the default ones.
fn flags(flags: &[&str]) -> Config {
    let config = Config::from_flags(flags.iter().copied()).expect("the flags are valid");
    config.listen_clients(FREE_PORT).listen_peers(FREE_PORT).log_file_mib(1).unsafe_no_fsync()
}

async fn channel(url: &str) -> Channel {
    Endpoint::from_shared(url.to_owned()).expect("a URL").connect().await.expect("it listens")
}

/// The entries as `key=value`, with spaces between them.
async fn listed(client: &Client, get: impl Into<holdfast_server::Get>) -> Result<String, Error> {
    let entries = client.range(get).await?.entries;
    let shown =
        entries.iter().map(|e| format!("{}={}", e.key.escape_ascii(), e.value.escape_ascii()));
    Ok(shown.collect::<Vec<_>>().join(" "))
}

async fn until_count(client: &Client, prefix: &str, count: u64) -> Outcome {
    let mut changes = client.watch(Keys::prefix(prefix)).await?;
    while client.range(Keys::prefix(prefix)).await?.count != count {
        tokio::time::timeout(Duration::from_secs(60), changes.next()).await.expect("a change")?;
    }
    Ok(())
}
