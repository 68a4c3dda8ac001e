//! Makes the channel of the crate `etcd-client`, with the timeouts and keep-alives of its options.
//!
//! The options have no getters, and the crate applies them only to endpoints that it creates
//! itself. So this module lets the crate connect through a dummy channel, and takes the endpoint
//! that the crate adds to it.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use etcd_client::{BalancedChannelBuilder, Channel, Client, ConnectOptions, Error};
use tokio::sync::mpsc::{Sender, channel};
use tonic::transport::Endpoint;
use tonic::transport::channel::Change;
use tower::ServiceExt;
use tower::util::BoxCloneSyncService;

use crate::world::clients::{self, URL};
use crate::world::members::MEMBERS;
use crate::world::processes::Owner;

type Updates = Sender<Change<tonic::transport::Uri, Endpoint>>;

struct Nowhere(Updates);

impl BalancedChannelBuilder for Nowhere {
    type Error = Error;

    fn balanced_channel(self, _: usize) -> Result<(Channel, Updates), Error> {
        let refuse = tower::service_fn(|_| async { Err("the channel leads nowhere".into()) });
        Ok((Channel::Custom(BoxCloneSyncService::new(refuse)), self.0))
    }
}

/// Like a client with all endpoints, the channel has a connection to each member and spreads its calls.
pub(crate) async fn channel_of(owner: Owner, options: &ConnectOptions) -> Result<Channel, Error> {
    let (settings, calls) = (endpoint_of(options).await?, Arc::new(AtomicUsize::new(0)));
    let channels: [_; MEMBERS] =
        std::array::from_fn(|at| clients::channel(owner, settings.clone(), at));
    let spread = tower::service_fn(move |request| {
        let channel = channels[calls.fetch_add(1, Ordering::Relaxed) % MEMBERS].clone();
        async move { Ok(channel.oneshot(request).await?) }
    });
    Ok(Channel::Custom(BoxCloneSyncService::new(spread)))
}

async fn endpoint_of(options: &ConnectOptions) -> Result<Endpoint, Error> {
    let (updates, mut updated) = channel(1);
    let client =
        Client::connect_with_balanced_channel([URL], Some(options.clone()), Nowhere(updates)).await;
    // A login on the dummy channel fails, but `etcd-client` has already sent the endpoint by then.
    match updated.try_recv() {
        Ok(Change::Insert(_, endpoint)) => Ok(endpoint),
        _ => Err(client.err().expect("a client has its endpoint")),
    }
}
