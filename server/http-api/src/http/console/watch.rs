//! The live watch of the console: a Watch call with the viewer's permissions, whose events become
//! lines of JSON.
//!
//! Laws:
//!  1. A line has the keys and sizes of its events, and no values.
//!  2. The watch ends when more changes arrive than a person can follow. The web page says so, and
//!     watches again after a pause. So a busy prefix costs the member little.
//!  3. The watch ends before its next event if the viewer's permissions or login have ended.
//!
//! Worked example: a prefix gets 50,000 puts a second. The web page gets the first 200 events, and
//! then the line `{"events":[…],"is_overrun":true}`.

use std::time::{Duration, Instant};

use bytes::Bytes;
use holdfast_member::auth::Credential;
use holdfast_net::gateway::Route;
use holdfast_net::proto::etcdserverpb::watch_request::RequestUnion;
use holdfast_net::proto::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use holdfast_net::proto::mvccpb::Event;
use holdfast_telemetry::monitor::key_text::text;
use http::{HeaderMap, HeaderValue, header};
use prost::Message;
use serde_json::{Value, json};
use tokio::sync::mpsc::{Sender, channel};
use tonic::Status;

use super::folders::Span;
use super::viewer::Viewer;
use crate::http::json_gateway::{Answers, Gateway, MemoryBudget, Open, StreamingCall};
use crate::http::{Body, HangUp, Reply};

/// The most events and bytes in one second (law 2).
const EVENTS_MAX: usize = 200;
const BYTES_MAX: usize = 1 << 20;
/// Longer keys are truncated, because they are converted to text on the driver's thread.
const KEY_BYTES_MAX: usize = 1 << 10;
/// A quiet watch uses its token this often, so that the token does not expire.
const RENEWAL: Duration = Duration::from_secs(20);

struct Watch {
    viewer: Viewer,
    prefix: Bytes,
    spans: Vec<Span>,
    room: MemoryBudget,
    lines: Sender<Result<Bytes, Status>>,
}

/// Watches the keys with a prefix that the viewer may read.
pub(super) async fn answer(
    gateway: &Gateway,
    viewer: Viewer,
    prefix: Bytes,
    line: HangUp,
) -> Result<Reply, Status> {
    let spans = viewer.readable(&prefix)?.spans;
    if spans.is_empty() {
        return Err(Status::permission_denied("you may read no key with this prefix"));
    }
    let mut metadata = HeaderMap::new();
    if let Credential::Token(token) = &viewer.by {
        metadata
            .extend(HeaderValue::from_str(&token.0).map(|token| (header::AUTHORIZATION, token)));
    }
    let call = gateway.inside.call(Route::find("/v3/watch").expect("the route exists"), metadata);
    let call = call.by(viewer.visitor.remote, viewer.visitor.certified_user.clone()).open().await?;
    let (lines, taken) = channel(1);
    let watch = Watch { viewer, prefix, spans, room: gateway.room.clone(), lines };
    let run = async move {
        if let Err(status) = watch.run(call, line).await {
            // Sending fails if the browser has gone.
            drop(watch.lines.send(Err(status)).await);
        }
    };
    let mut talk = StreamingCall::new(Box::pin(run), taken);
    talk.first().await?;
    Ok(super::reply("").map(|_| Body::talk(talk)))
}

impl Watch {
    async fn run(&self, call: Open, line: HangUp) -> Result<(), Status> {
        let Open { mut requests, answers } = call;
        let ask = async {
            for Span { start, end } in self.spans.clone() {
                let (key, range_end) = (start.into(), end.unwrap_or(vec![0]).into());
                let create =
                    WatchCreateRequest { key, range_end, fragment: true, ..Default::default() };
                let request =
                    WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
                // If the call is over, its answer has the reason.
                drop(requests.send(request.encode_to_vec().into()).await);
            }
            loop {
                tokio::time::sleep(RENEWAL).await;
                self.check_permissions()?;
            }
        };
        tokio::select! {
            biased;
            ended = self.listen(answers) => ended,
            ended = ask => ended,
            () = line.wait() => Ok(()),
        }
    }

    async fn listen(&self, mut answers: Answers) -> Result<(), Status> {
        let (mut second, mut events, mut bytes) = (Instant::now(), 0, 0);
        while let Some(answer) = answers.next(&self.room).await? {
            if second.elapsed() > Duration::from_secs(1) {
                (second, events, bytes) = (Instant::now(), 0, 0);
            }
            let is_overrun = bytes > BYTES_MAX;
            bytes += answer.message.len();
            let response = WatchResponse::decode(answer.message)
                .map_err(|error| Status::internal(error.to_string()))?;
            if !response.created {
                self.check_permissions()?;
            }
            if response.canceled {
                return Err(Status::aborted(format!(
                    "the member has ended the watch {}",
                    response.cancel_reason
                )));
            }
            let shown: Value =
                response.events.iter().take(EVENTS_MAX - events).filter_map(event).collect();
            events += response.events.len();
            let is_overrun = is_overrun || events > EVENTS_MAX;
            let line = format!("{}\n", json!({ "events": shown, "is_overrun": is_overrun }));
            if self.lines.send(Ok(line.into())).await.is_err() || is_overrun {
                break;
            }
        }
        Ok(())
    }

    fn check_permissions(&self) -> Result<(), Status> {
        match self.viewer.readable(&self.prefix)?.spans == self.spans {
            true => Ok(()),
            false => Err(Status::aborted("your permissions have changed")),
        }
    }
}

fn event(event: &Event) -> Option<Value> {
    let kv = event.kv.as_ref()?;
    Some(json!({
        "key": text(&kv.key[..kv.key.len().min(KEY_BYTES_MAX)]),
        "is_cut": kv.key.len() > KEY_BYTES_MAX,
        "revision": kv.mod_revision, "version": kv.version,
        "bytes": kv.value.len(),
    }))
}
