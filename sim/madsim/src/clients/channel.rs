//! A connection of a client, on the crate `h2`. The server's own HTTP/2 code does not use that crate.
//!
//! Laws:
//!  1. The future of [`CallStream::next`] may be dropped. No message is lost then.
//!  2. A dropped stream cancels its call, and a dropped channel closes its connection.

use std::time::Duration;

use bytes::Bytes;
use h2::client::{ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use holdfast_member::auth::Credential;
use holdfast_net::tls::{MaybeTls, TlsStream};
use holdfast_sim::clients::wire::answer::Origin;
use holdfast_sim::clients::wire::frame::{framed, take_message};
use holdfast_sim::shared::token_of;
use http::{HeaderMap, Request};
use madsim::task::AbortHandle;
use madsim::time::timeout;
use rustls::ClientConnection;

use crate::world::World;
use crate::world::settings::{CLIENTS, address};

/// The longest time for opening a connection.
const CONNECT: Duration = Duration::from_secs(1);

/// A connection to one process of a member.
pub(crate) struct Channel {
    pub host: usize,
    pub member: usize,
    pub process: u64,
    /// The ids that the member's answers must have.
    pub origin: Origin,
    requests: SendRequest<Bytes>,
    task: AbortHandle,
}

pub(super) enum End {
    /// The call has ended with this gRPC code and text.
    Status(u32, String),
    Lost,
}

pub(super) struct CallStream {
    sender: SendStream<Bytes>,
    response: ResponseFuture,
    body: Option<RecvStream>,
    unread: Vec<u8>,
}

impl Drop for Channel {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Channel {
    /// Connects to a host. `None` if that fails or takes too long.
    pub(crate) async fn open(world: &World, host: usize) -> Option<Channel> {
        timeout(CONNECT, Channel::connect(world, host)).await.ok()?
    }

    async fn connect(world: &World, host: usize) -> Option<Channel> {
        let stream = world.network.dial(CLIENTS, &format!("{}:2379", address(host))).await.ok()?;
        let process = world.hosts[host].process()?;
        let (member, boot) = world.hosts[host].state.borrow().member.clone()?;
        let stream =
            match world.settings.certificates.as_ref().filter(|_| world.settings.client_tls) {
                Some(certificates) => {
                    let session =
                        ClientConnection::new(certificates.client.clone(), address(host).into());
                    let session = Box::new(session.expect("the name is valid").into());
                    MaybeTls::Tls(TlsStream::connect(stream, session).await.ok()?)
                }
                None => MaybeTls::Plain(stream),
            };
        let (requests, connection) = h2::client::handshake(stream).await.ok()?;
        // The result can be dropped, because each call gets the connection's error.
        let task = madsim::task::spawn_local(async move { drop(connection.await) }).abort_handle();
        world.count(|counts| counts.connections += 1);
        let origin = (boot.cluster, boot.member);
        Some(Channel { host, member, process, origin, requests, task })
    }

    /// Begins a call. `None` if the connection has ended.
    pub(super) async fn call(&self, path: &str, by: &Credential) -> Option<CallStream> {
        let mut head = Request::post(format!("http://member{path}"))
            .header("content-type", "application/grpc")
            .header("te", "trailers");
        if let Some((name, token)) = token_of(by) {
            head = head.header(name, token);
        }
        let head = head.body(()).expect("the head is well formed");
        let mut requests = self.requests.clone().ready().await.ok()?;
        let (response, sender) = requests.send_request(head, false).ok()?;
        Some(CallStream { sender, response, body: None, unread: Vec::new() })
    }
}

impl CallStream {
    /// Sends a message. `is_last` ends the client's side of the stream.
    pub(super) fn send(&mut self, message: &[u8], is_last: bool) {
        // If the stream has ended, the next read says so.
        drop(self.sender.send_data(framed(message).into(), is_last));
    }

    /// The next message, or how the call has ended.
    pub(super) async fn next(&mut self) -> Result<Bytes, End> {
        loop {
            if let Some(message) = take_message(&mut self.unread).expect("messages are well formed")
            {
                return Ok(message);
            }
            let Some(body) = &mut self.body else {
                let response = (&mut self.response).await.map_err(|_| End::Lost)?;
                status(response.headers()).map_or(Ok(()), Err)?;
                self.body = Some(response.into_body());
                continue;
            };
            let Some(data) = body.data().await else {
                let trailers = body.trailers().await.ok().flatten();
                return Err(trailers.as_ref().and_then(status).unwrap_or(End::Lost));
            };
            let data = data.map_err(|_| End::Lost)?;
            self.unread.extend_from_slice(&data);
            body.flow_control().release_capacity(data.len()).map_err(|_| End::Lost)?;
        }
    }
}

fn status(headers: &HeaderMap) -> Option<End> {
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
    let code = text("grpc-status")?.parse().ok()?;
    Some(End::Status(code, text("grpc-message").unwrap_or_default().to_owned()))
}
