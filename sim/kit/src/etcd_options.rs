//! Gets the timeouts and keep-alives out of the options of the crate `etcd-client`.
//!
//! The options have no getters, and the crate applies these settings only to endpoints that it makes
//! itself. So it makes one for a channel that leads nowhere, and hands it over as a new endpoint.

use etcd_client::{BalancedChannelBuilder, Channel, Client, ConnectOptions, Error};
use tokio::sync::mpsc::{Sender, channel};
use tonic::transport::Endpoint;
use tonic::transport::channel::Change;
use tower::util::BoxCloneSyncService;

use crate::world::clients::URL;

type Updates = Sender<Change<tonic::transport::Uri, Endpoint>>;

struct Nowhere(Updates);

impl BalancedChannelBuilder for Nowhere {
    type Error = Error;

    fn balanced_channel(self, _: usize) -> Result<(Channel, Updates), Error> {
        let refuse = tower::service_fn(|_| async { Err("the channel leads nowhere".into()) });
        Ok((Channel::Custom(BoxCloneSyncService::new(refuse)), self.0))
    }
}

pub(crate) async fn endpoint_of(options: &ConnectOptions) -> Result<Endpoint, Error> {
    let (updates, mut updated) = channel(1);
    let client =
        Client::connect_with_balanced_channel([URL], Some(options.clone()), Nowhere(updates)).await;
    // A login fails on that channel, but only after the endpoint was handed over.
    match updated.try_recv() {
        Ok(Change::Insert(_, endpoint)) => Ok(endpoint),
        _ => Err(client.err().expect("a client has its endpoint")),
    }
}
