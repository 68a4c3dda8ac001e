//! Runs a call with many answers, each of which becomes a line of the response, or with one long answer.
//!
//! Watch and LeaseKeepAlive also have many requests. The call makes progress only while the
//! response's body is polled, so it ends with the response. Law: at most one line waits to be sent,
//! and no further answer is read meanwhile. A long answer is sent in pieces. If it breaks off, its
//! line ends with incomplete JSON, and a line with the error follows. For a unary call, the HTTP
//! response is then aborted, because its status 200 is already sent.
//!
//! Worked example: a watch is answered with `{"result":{"header":{…},"created":true}}`, and then
//! with a line for each batch of events. If the member stops, the last line is
//! `{"error":{"code":14,"message":"etcdserver: server stopped"}}`.

use std::cell::Cell;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::Stream;
use holdfast_net::gateway::Route;
use tokio::sync::mpsc::{self, Receiver, Sender};
use tonic::Status;

use super::call::{Answers, Call, Open, Requests, WHOLE_BYTES_MAX};
use super::convert::{error_json, read, write, write_in_pieces};
use super::memory_budget::MemoryBudget;
use super::objects::{Object, Objects};
use crate::http::{Body, HangUp};

/// A line, or the status of the failed call.
type Line = Result<Bytes, Status>;

pub(crate) struct StreamingCall {
    run: Option<Pin<Box<dyn Future<Output = ()>>>>,
    lines: Receiver<Line>,
    first: Option<Bytes>,
    /// Whether the body so far ends within a line.
    is_within_line: bool,
}

impl Stream for StreamingCall {
    type Item = Bytes;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        let line = match self.first.take() {
            Some(first) => Some(Ok(first)),
            None => std::task::ready!(self.poll(cx)),
        };
        let before = if self.is_within_line { "\n" } else { "" };
        let failed = |status| format!("{before}{}", last_line(&status)).into();
        let line: Option<Bytes> = line.map(|line| line.unwrap_or_else(failed));
        self.is_within_line = line.as_ref().is_some_and(|line| !line.ends_with(b"\n"));
        Poll::Ready(line)
    }
}

impl StreamingCall {
    /// `run` makes the call and sends its lines to `lines`.
    pub(crate) fn new(
        run: Pin<Box<dyn Future<Output = ()>>>,
        lines: Receiver<Line>,
    ) -> StreamingCall {
        StreamingCall { run: Some(run), lines, first: None, is_within_line: false }
    }

    /// Waits for the first line or the end of the call.
    ///
    /// # Errors
    /// The call has failed before its first line.
    pub(crate) async fn first(&mut self) -> Result<(), Status> {
        self.first = std::future::poll_fn(|cx| self.poll(cx)).await.transpose()?;
        Ok(())
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<Line>> {
        if let Some(run) = &mut self.run
            && run.as_mut().poll(cx).is_ready()
        {
            self.run = None;
        }
        self.lines.poll_recv(cx)
    }
}

/// The line that reports a failed call within a body.
pub(crate) fn last_line(status: &Status) -> String {
    format!("{{\"error\":{}}}\n", error_json(status))
}

/// Runs a call until it ends or its client has gone.
pub(super) async fn converse(
    route: &'static Route,
    call: Call,
    objects: Objects,
    line: HangUp,
    room: MemoryBudget,
    lines: Sender<Line>,
) {
    let converse = async {
        let Open { requests, answers } = call.open().await?;
        let ask = async {
            ask(route, objects, requests).await?;
            line.wait().await;
            Err(Status::cancelled("context canceled"))
        };
        tokio::select! {
            biased;
            ended = listen(route, answers, &room, &lines) => ended,
            ended = ask => ended,
        }
    };
    if let Err(status) = converse.await {
        // Sending fails if the client has gone.
        drop(lines.send(Err(status)).await);
    }
}

/// Passes requests on until there are no more.
async fn ask(
    route: &'static Route,
    mut objects: Objects,
    mut requests: Requests,
) -> Result<(), Status> {
    let has_many = route.method.is_client_stream();
    let mut is_first = true;
    while has_many || is_first {
        let (message, _room) = match objects.next(has_many).await? {
            Some(Object { json, room }) => (read(route, json).await?, room),
            None if has_many => break,
            None => (Bytes::new(), None),
        };
        is_first = false;
        if requests.send(message).await.is_err() {
            // The call is over. Its last answer has the reason.
            return std::future::pending().await;
        }
    }
    requests.finish();
    Ok(())
}

/// Passes answers on until the call has ended.
async fn listen(
    route: &'static Route,
    mut answers: Answers,
    room: &MemoryBudget,
    lines: &Sender<Line>,
) -> Result<(), Status> {
    while let Some(length) = answers.begin_next().await? {
        if length > WHOLE_BYTES_MAX {
            write_in_pieces(route, &mut answers, length, room, lines).await?;
            continue;
        }
        let json = write(route, answers.whole(length, room).await?).await?;
        if lines.send(Ok(json)).await.is_err() {
            return Ok(());
        }
    }
    Ok(())
}

/// Makes a call with one request and one answer. A long answer is converted while it is sent.
pub(super) async fn ask_once(
    route: &'static Route,
    call: Call,
    message: Bytes,
    room: &MemoryBudget,
) -> Result<Body, Status> {
    let Open { mut requests, mut answers } = call.open().await?;
    let send = async {
        // If the call is over, its answer has the reason.
        drop(requests.send(message).await);
        requests.finish();
        std::future::pending().await
    };
    let length = tokio::select! {
        biased;
        length = answers.begin_next() => length?,
        never = send => never,
    };
    let length = length.ok_or_else(|| Status::internal("the call has ended without an answer"))?;
    if length <= WHOLE_BYTES_MAX {
        return write(route, answers.whole(length, room).await?).await.map(Body::whole);
    }
    let ((lines, taken), room) = (mpsc::channel(1), room.clone());
    let has_failed = Rc::new(Cell::new(false));
    let failure = has_failed.clone();
    let run = async move {
        if let Err(status) = write_in_pieces(route, &mut answers, length, &room, &lines).await {
            failure.set(true);
            // Sending fails if the client has gone.
            drop(lines.send(Err(status)).await);
        }
    };
    let mut pieces = StreamingCall::new(Box::pin(run), taken);
    pieces.first().await.map(|()| Body::pieces(pieces, has_failed))
}
