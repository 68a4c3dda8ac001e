//! Finds the endpoints that DNS names for a domain (`--discovery-srv`).
//!
//! Law: without `--insecure-discovery`, an endpoint without TLS is left out.
//!
//! Worked example: the record `_etcd-client-ssl._tcp.example.com` has the host `a.example.com` and
//! the port 2379. It gives the endpoint `https://a.example.com:2379`.

use holdfast_client::exit::Exit;
use holdfast_host::discovery::clients;
use holdfast_host::discovery::clients::Endpoint;
use holdfast_host::discovery::dns::Resolver;
use holdfast_settings::go_notation;

use super::complain;

/// The endpoints of a domain, as URLs. `name` is the value of `--discovery-srv-name`, which may be
/// empty.
///
/// # Errors
/// There are none, or no name server answers.
pub async fn endpoints(domain: &str, name: &str) -> Result<Vec<String>, String> {
    let found = clients::endpoints(&Resolver::of_process()?, domain, name).await?;
    Ok(found.iter().map(Endpoint::url).collect())
}

/// The endpoints with TLS. Prints those that are left out.
///
/// # Errors
/// No endpoint is left.
pub fn secure_only(found: Vec<String>, domain: &str) -> Result<Vec<String>, Exit> {
    let (secure, plain): (Vec<_>, Vec<_>) =
        found.into_iter().partition(|url| url.starts_with("https://"));
    for url in plain {
        complain(&format!("ignoring discovered insecure endpoint {}\n", go_notation::quote(&url)));
    }
    match secure.is_empty() {
        false => Ok(secure),
        true => Err(Exit::error(format!(
            "no endpoint of {domain} has TLS: use --insecure-discovery, or name the --endpoints"
        ))),
    }
}
