//! Makes the gRPC calls of the generated clients.
//!
//! All calls use encoded messages, so tonic's code is compiled only once. Each method only adds the
//! encoding of its messages. If calls were compiled for each method, they would be a third of the
//! server's code and of the build time of its tests.
//!
//! Worked example: `KvClient::from(Stub::new(channel)).put(PutRequest { .. })`
//! calls `unary("/etcdserverpb.KV/Put", ..)`.

use std::future::Future;
use std::marker::PhantomData;
use std::pin::Pin;

use bytes::{Buf, BufMut, Bytes};
use prost::Message;
use tonic::client::Grpc;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::codegen::tokio_stream::{self, Stream, StreamExt};
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

/// A method with requests of type `Q` and answers of type `A`.
#[derive(Debug)]
pub struct Rpc<Q, A> {
    pub path: &'static str,
    types: PhantomData<fn(Q) -> A>,
}

impl<Q, A> Rpc<Q, A> {
    pub const fn new(path: &'static str) -> Rpc<Q, A> {
        Rpc { path, types: PhantomData }
    }
}

#[derive(Clone, Debug)]
pub struct Stub {
    grpc: Grpc<Channel>,
}

/// The future of a call.
type Answer<T> = Pin<Box<dyn Future<Output = Result<Response<T>, Status>> + Send>>;
type Messages = Pin<Box<dyn Stream<Item = Bytes> + Send>>;

impl Stub {
    /// Creates a stub for this channel. Answers may have any size.
    pub fn new(channel: Channel) -> Stub {
        let grpc = Grpc::new(channel).max_decoding_message_size(usize::MAX);
        Stub { grpc }
    }

    /// Sets the largest sizes of requests and answers in bytes. A call that exceeds one of them
    /// fails.
    pub fn with_limits(self, request: usize, answer: usize) -> Stub {
        let grpc = self.grpc.max_encoding_message_size(request).max_decoding_message_size(answer);
        Stub { grpc }
    }

    pub async fn unary<Q: Message, A: Message + Default>(
        &self,
        path: &'static str,
        request: Request<Q>,
    ) -> Result<Response<A>, Status> {
        let answer = self.ask(path, request.map(|message| encode(&message))).await?;
        let (metadata, message, extensions) = answer.into_parts();
        Ok(Response::from_parts(metadata, decode(message)?, extensions))
    }

    /// Makes a call with one message and several answers.
    ///
    /// # Errors
    /// The status of a call that has failed before the first answer.
    pub async fn listen<Q: Message + 'static, A>(
        &self,
        path: &'static str,
        request: Request<Q>,
    ) -> Result<Response<Streaming<A>>, Status> {
        self.converse(path, request.map(tokio_stream::once)).await
    }

    /// Makes a call with several messages and several answers.
    ///
    /// # Errors
    /// The status of a call that has failed before the first answer.
    pub async fn converse<Q: Message, A>(
        &self,
        path: &'static str,
        request: Request<impl Stream<Item = Q> + Send + 'static>,
    ) -> Result<Response<Streaming<A>>, Status> {
        let encoded = |messages| Box::pin(StreamExt::map(messages, |message| encode(&message)));
        let answers = self.talk(path, request.map(|messages| encoded(messages) as Messages));
        Ok(answers.await?.map(Streaming::of))
    }

    fn ask(&self, path: &'static str, request: Request<Bytes>) -> Answer<Bytes> {
        let mut grpc = self.grpc.clone();
        Box::pin(async move {
            ready(&mut grpc).await?;
            grpc.unary(request, PathAndQuery::from_static(path), Raw).await
        })
    }

    fn talk(
        &self,
        path: &'static str,
        request: Request<Messages>,
    ) -> Answer<tonic::Streaming<Bytes>> {
        let mut grpc = self.grpc.clone();
        Box::pin(async move {
            ready(&mut grpc).await?;
            grpc.streaming(request, PathAndQuery::from_static(path), Raw).await
        })
    }
}

async fn ready(grpc: &mut Grpc<Channel>) -> Result<(), Status> {
    grpc.ready().await.map_err(|cause| Status::unknown(format!("no connection: {cause}")))
}

fn encode(message: &impl Message) -> Bytes {
    message.encode_to_vec().into()
}

fn decode<A: Message + Default>(message: Bytes) -> Result<A, Status> {
    A::decode(message).map_err(|cause| Status::internal(format!("the answer is broken: {cause}")))
}

/// The answers of a call, one after the other.
#[derive(Debug)]
pub struct Streaming<A> {
    messages: tonic::Streaming<Bytes>,
    of: PhantomData<fn() -> A>,
}

impl<A> Streaming<A> {
    fn of(messages: tonic::Streaming<Bytes>) -> Streaming<A> {
        Streaming { messages, of: PhantomData }
    }
}

impl<A: Message + Default> Streaming<A> {
    /// Waits for the next answer. `None` if the call has succeeded. The future may be dropped, and
    /// the function called again.
    pub async fn message(&mut self) -> Result<Option<A>, Status> {
        self.messages.message().await?.map(decode).transpose()
    }
}

/// A codec that passes encoded messages through.
#[derive(Clone, Copy, Debug, Default)]
pub struct Raw;

impl Codec for Raw {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Raw;
    type Decoder = Raw;

    fn encoder(&mut self) -> Raw {
        Raw
    }

    fn decoder(&mut self) -> Raw {
        Raw
    }
}

impl Encoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, item: Bytes, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        out.put(item);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(from.copy_to_bytes(from.remaining())))
    }
}
