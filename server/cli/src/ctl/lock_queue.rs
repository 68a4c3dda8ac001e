//! A place in the queue of a lock or an election, adapted to the client and the errors of `ctl`.
//!
//! [`holdfast_client::lock_queue`] implements the queue.

use holdfast_client::client::Failure;
use holdfast_client::exit::Exit;
pub(crate) use holdfast_client::lock_queue::oldest;
use holdfast_client::lock_queue::{self, WaitError};
use holdfast_net::proto::etcdserverpb as pb;

use crate::ctl::client::Client;

#[derive(Clone, Debug)]
pub(crate) struct Place {
    /// A client whose calls have no time limit.
    pub client: Client,
    pub key: Vec<u8>,
    place: lock_queue::Place,
}

impl Place {
    /// Takes a place at the end of the queue.
    pub(crate) async fn take(
        client: &Client,
        name: &[u8],
        lease: i64,
        value: &[u8],
    ) -> Result<Place, Failure> {
        let place = lock_queue::Place::take(client, name, lease, value).await?;
        Ok(Place { client: client.patient(), key: place.key.clone(), place })
    }

    /// Waits until this place is the first one. Returns a revision that grows from holder to
    /// holder.
    ///
    /// # Errors
    /// A call failed, or the place was lost in the meantime.
    pub(crate) async fn wait(&self) -> Result<i64, Exit> {
        self.place.wait().await.map_err(|error| match error {
            WaitError::Call(failure) => failure.into(),
            WaitError::Watch(reason) => Exit::new(Exit::ERROR, reason),
            WaitError::Lost => Exit::new(Exit::ERROR, "mutex: session is expired"),
        })
    }

    /// Waits until the key of this place is deleted.
    pub(crate) async fn deleted(&self) {
        self.place.deleted().await;
    }

    pub(crate) async fn read(&self) -> Result<pb::RangeResponse, Failure> {
        self.place.read().await
    }
}
