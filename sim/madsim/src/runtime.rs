//! The server's [`Runtime`] for madsim: the network, the tasks and the clock of one host.
//!
//! madsim has a single clock. Each host has a [`Clock`] with its own rate, which converts both the time
//! that a member reads and the duration of its sleeps.
//!
//! Worked example: the clock of a host has the rate 1.02. Its member sleeps for 1.02 s on that clock,
//! which takes 1 s of true time.

use std::cell::RefCell;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

use holdfast_core::time::Instant;
use holdfast_net::runtime::Runtime;
use holdfast_sim::hardware::clock::Clock;
use madsim::net::TcpListener;
use madsim::task::AbortHandle;

use crate::network::{Network, Stream};
use crate::world::host_state::Host;
use crate::world::settings::address;
use crate::world::{truth, world};

/// A sleep looks at the clock this often, because a fault may change the clock meanwhile.
const NAP_MAX: Duration = Duration::from_millis(500);

/// The runtime of one event loop.
#[derive(Clone)]
pub(crate) struct HostRuntime {
    address: IpAddr,
    clock: Rc<RefCell<Clock>>,
    network: Network,
    tasks: Rc<RefCell<Vec<AbortHandle>>>,
}

impl HostRuntime {
    pub(crate) fn new(host: &Host) -> HostRuntime {
        let (clock, network) = (host.clock.clone(), world().network.clone());
        HostRuntime { address: address(host.number), clock, network, tasks: Rc::default() }
    }

    /// Ends all tasks that were started through this runtime and its clones.
    pub(crate) fn end_tasks(&self) {
        self.tasks.take().iter().for_each(AbortHandle::abort);
    }
}

impl Runtime for HostRuntime {
    type Stream = Stream;
    type Listener = TcpListener;

    fn now(&self) -> Instant {
        self.clock.borrow().read(truth())
    }

    async fn listen(&self, address: &str) -> io::Result<TcpListener> {
        TcpListener::bind(address).await
    }

    async fn accept(&self, listener: &mut TcpListener) -> io::Result<Stream> {
        let (stream, remote) = listener.accept().await?;
        Ok(self.network.add_end(stream, self.address, remote))
    }

    async fn connect(&self, address: &str) -> io::Result<Stream> {
        self.network.dial(self.address, address).await
    }

    fn remote(&self, stream: &Stream) -> Option<SocketAddr> {
        Some(stream.remote())
    }

    fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        let mut tasks = self.tasks.borrow_mut();
        if tasks.len() == tasks.capacity() {
            tasks.retain(|task| !task.is_finished());
        }
        tasks.push(madsim::task::spawn_local(task).abort_handle());
    }

    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + 'static {
        let (clock, end) = (self.clock.clone(), self.now() + duration);
        async move {
            loop {
                let left = clock.borrow().when(end).since(truth());
                madsim::time::sleep(left.min(NAP_MAX)).await;
                if clock.borrow().read(truth()) >= end {
                    return;
                }
            }
        }
    }
}
