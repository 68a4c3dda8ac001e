//! Sends calls as bytes, over gRPC or through the JSON gateway. The caller waits for the answer, or
//! the call runs in a background task.
//!
//! This file does not interpret messages. A background call puts its answers into an unbounded
//! queue. That is safe, because our own scripts decide how much the servers send.

use bytes::Bytes;
use holdfast_net::proto::stub::Raw;
use http::uri::PathAndQuery;
use tokio::sync::mpsc;
use tonic::client::Grpc;
use tonic::codec::Streaming;
use tonic::codegen::tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use super::gateway;
use super::gateway::GatewayRequest;
use super::schema::Method;
use crate::harness::MemberAccess;

#[derive(Clone, Debug, Default)]
pub struct CallMetadata {
    pub token: Option<String>,
    /// Whether `hasleader: true` is sent.
    pub require_leader: bool,
}

impl CallMetadata {
    fn request<T>(&self, message: T) -> Result<Request<T>, Status> {
        let mut request = Request::new(message);
        let metadata = request.metadata_mut();
        if let Some(token) = &self.token {
            let token = token.parse().map_err(|_| Status::internal("no token can be so"))?;
            metadata.insert("token", token);
        }
        if self.require_leader {
            metadata.insert("hasleader", "true".parse().expect("it is ASCII"));
        }
        Ok(request)
    }
}

/// The request to the gateway. `None` if the call goes by gRPC.
fn gateway_request(method: &Method, message: Bytes) -> Option<Result<GatewayRequest, Status>> {
    let path = method.json.clone()?;
    let body = gateway::to_json(message, &method.input).map_err(Status::internal);
    let (answer, streams) = (method.output.clone(), method.streams);
    Some(body.map(|body| GatewayRequest { path, body, answer, streams }))
}

async fn client(channel: &Channel) -> Result<Grpc<Channel>, Status> {
    let mut client = Grpc::new(channel.clone()).max_decoding_message_size(usize::MAX);
    client.ready().await.map_err(|cause| Status::unavailable(format!("no connection: {cause}")))?;
    Ok(client)
}

fn path(method: &Method) -> PathAndQuery {
    method.path.parse().expect("a method's name is a path")
}

/// A call with one answer.
///
/// # Errors
/// The status with which the call has failed.
pub(crate) async fn call(
    door: &MemberAccess,
    method: &Method,
    ticket: &CallMetadata,
    message: Bytes,
) -> Result<Bytes, Status> {
    if let Some(request) = gateway_request(method, message.clone()) {
        let (items, mut received) = mpsc::unbounded_channel();
        gateway::post(door, &request?, ticket, &items).await?;
        let Ok(Item::Message(answer)) = received.try_recv() else {
            return Err(Status::unknown("the answer has no message"));
        };
        return Ok(answer);
    }
    let request = ticket.request(message)?;
    let answer = client(&door.channel).await?.unary(request, path(method), Raw).await;
    answer.map(Response::into_inner)
}

/// What a background call receives.
#[derive(Debug)]
pub(crate) enum Item {
    Message(Bytes),
    /// The end of the call. `None` is success.
    End(Option<Status>),
}

/// A call that runs in the background. Dropping it cancels the call.
#[derive(Debug)]
pub(crate) struct Ongoing {
    /// Sends further messages. `None` if the client sends no more.
    pub sender: Option<mpsc::UnboundedSender<Bytes>>,
    pub received: mpsc::UnboundedReceiver<Item>,
    task: tokio::task::JoinHandle<()>,
}

impl Ongoing {
    /// Starts a call with its first message. If the method takes only one message, the request ends
    /// with it.
    pub(crate) fn start(
        door: MemberAccess,
        method: Method,
        ticket: CallMetadata,
        message: Bytes,
    ) -> Ongoing {
        let (sender, messages) = mpsc::unbounded_channel();
        let (items, received) = mpsc::unbounded_channel();
        sender.send(message).expect("the receiver is at hand");
        let task = tokio::spawn(async move {
            let end = follow(&door, &method, &ticket, (messages, &items)).await;
            // This fails only if the caller has cancelled the call.
            drop(items.send(Item::End(end.err())));
        });
        Ongoing { sender: Some(sender), received, task }
    }

    /// Posts a text to the gateway, even if it is not valid JSON.
    pub(crate) fn post(
        door: MemberAccess,
        request: GatewayRequest,
        ticket: CallMetadata,
    ) -> Ongoing {
        let (items, received) = mpsc::unbounded_channel();
        let task = tokio::spawn(async move {
            let end = gateway::post(&door, &request, &ticket, &items).await;
            drop(items.send(Item::End(end.err())));
        });
        Ongoing { sender: None, received, task }
    }
}

impl Drop for Ongoing {
    fn drop(&mut self) {
        self.task.abort();
    }
}

type Ends<'a> = (mpsc::UnboundedReceiver<Bytes>, &'a mpsc::UnboundedSender<Item>);

async fn follow(
    door: &MemberAccess,
    method: &Method,
    ticket: &CallMetadata,
    (mut messages, items): Ends<'_>,
) -> Result<(), Status> {
    if method.json.is_some() {
        // Over HTTP/1 a request ends before its answer begins, so there is one message.
        let first = messages.recv().await.unwrap_or_default();
        let request = gateway_request(method, first).expect("the method has a path")?;
        return gateway::post(door, &request, ticket, items).await;
    }
    let mut client = client(&door.channel).await?;
    let path = path(method);
    let mut stream: Streaming<Bytes> = if method.takes_stream {
        let messages = UnboundedReceiverStream::new(messages);
        client.streaming(ticket.request(messages)?, path, Raw).await?.into_inner()
    } else {
        let first = messages.recv().await.unwrap_or_default();
        if !method.streams {
            let answer = client.unary(ticket.request(first)?, path, Raw).await?;
            drop(items.send(Item::Message(answer.into_inner())));
            return Ok(());
        }
        client.server_streaming(ticket.request(first)?, path, Raw).await?.into_inner()
    };
    while let Some(message) = stream.message().await? {
        drop(items.send(Item::Message(message)));
    }
    Ok(())
}
