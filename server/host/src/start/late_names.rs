//! Waits for host names that do not resolve yet, as the name of a new pod does for some seconds.
//!
//! A first start compares peer URLs by their addresses if their texts differ. Law: a comparison
//! that fails is repeated only while one of its names has no address, and for at most [`PATIENCE`].
//!
//! Worked example: a member advertises `http://kv-0:2380`, and `--initial-cluster` has
//! `http://kv-0.kv:2380`. That name resolves after two seconds, and the third comparison succeeds.

use std::net::ToSocketAddrs;
use std::time::Duration;

use holdfast_core::store::Cause;
use holdfast_net::runtime::Runtime;
use holdfast_net::runtime::address::address_of;
use holdfast_net::runtime::socket::file_of;
use tracing::warn;

/// The longest wait, and the pause between two attempts. Both are etcd's.
const PATIENCE: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_secs(1);

/// Runs `compare`, and retries a failure while a host name in `urls` does not resolve. May block.
///
/// # Errors
/// The error of the last comparison. If a name was never resolved, the message begins with that name.
pub(super) async fn compared<T>(
    runtime: &impl Runtime,
    urls: &[&str],
    compare: impl Fn() -> Result<T, Cause>,
) -> Result<T, Cause> {
    let deadline = runtime.now() + PATIENCE;
    loop {
        let flaw = match compare() {
            Ok(done) => return Ok(done),
            Err(flaw) => flaw,
        };
        let Some((url, error)) = urls.iter().find_map(|url| Some((url, failure(url)?))) else {
            // Compares once more, because the last name may have become resolvable after the comparison.
            return compare();
        };
        if runtime.now() >= deadline {
            return Err(flaw.kind.because(format!(
                "failed to resolve {url:?} within {PATIENCE:?} ({error}): check the name and its \
                 DNS record. Without its address: {flaw}"
            )));
        }
        warn!(url, error, "failed to resolve URL Host");
        runtime.sleep(PAUSE).await;
    }
}

/// Why the host of a URL has no address.
fn failure(url: &str) -> Option<String> {
    let address = Some(address_of(url)).filter(|address| file_of(address).is_none())?;
    address.to_socket_addrs().err().map(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use holdfast_core::store::FaultKind;
    use holdfast_net::runtime::tokio_runtime::TokioRuntime;

    use super::*;

    /// Only comparison number `succeeding` succeeds. Returns the result and the number of comparisons.
    async fn attempts(url: &str, succeeding: u32) -> (Result<(), Cause>, u32) {
        let count = Cell::new(0);
        let compare = || {
            count.set(count.get() + 1);
            if count.get() == succeeding {
                Ok(())
            } else {
                Err(FaultKind::Setting.because("they differ"))
            }
        };
        (compared(&TokioRuntime::new(), &[url], compare).await, count.get())
    }

    #[tokio::test]
    async fn a_comparison_is_retried_only_while_a_name_does_not_resolve() {
        // An address without a port fails to resolve without a DNS query.
        assert_eq!(attempts("http://late", 3).await, (Ok(()), 3));
        for url in ["http://127.0.0.1:1", "unix:///run/etcd.sock"] {
            assert_eq!(
                attempts(url, 3).await,
                (Err(FaultKind::Setting.because("they differ")), 2),
                "{url}"
            );
        }
    }
}
