//! Accepts the connections of a client port, and closes the port while the member
//! [must look dead](Readiness::listens).
//!
//! Worked example: the member's disk fills up, and `connect` fails with "connection refused". The operator
//! frees space, the member catches up, and the port is open again.

use std::rc::Rc;
use std::time::Duration;

use holdfast_net::runtime::Runtime;
use holdfast_net::runtime::socket::file_of;
use tracing::{error, info};

use super::{ClientPort, ConnectionAcceptor, ConnectionLimit, Readiness};

/// The pause after another program has taken the port.
const RETRY: Duration = Duration::from_secs(1);

impl<R: Runtime> ConnectionAcceptor<R> {
    /// Serves the port until the future is dropped.
    pub(crate) async fn accept_all(
        self: Rc<Self>,
        mut listener: R::Listener,
        door: ClientPort,
        mut limit: ConnectionLimit,
    ) {
        // A unix socket stays, because a new file would lack the permissions that its operator has set.
        let (may_close, door) = (file_of(&door.address).is_none(), Rc::new(door));
        loop {
            let accepted = tokio::select! {
                biased;
                () = self.ready.wait_until(|ready| !ready.listens()), if may_close => None,
                accepted = limit.accept(&self.runtime, &mut listener) => Some(accepted),
            };
            let Some((stream, place)) = accepted else {
                drop(listener);
                listener = self.open_again(&door.address).await;
                continue;
            };
            let (own, door) = (self.clone(), door.clone());
            self.runtime.spawn(async move { own.receive(&door, stream, place).await });
        }
    }

    async fn open_again(&self, address: &str) -> R::Listener {
        info!(address, "closed a client port; probes and Prometheus need --listen-metrics-urls");
        loop {
            self.ready.wait_until(Readiness::listens).await;
            match self.runtime.listen(address).await {
                Ok(listener) => return listener,
                Err(error) => error!(address, %error, "cannot open a client port again"),
            }
            self.runtime.sleep(RETRY).await;
        }
    }
}
