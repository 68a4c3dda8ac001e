//! The live watch of the console: a Watch call with the viewer's permissions, whose events become
//! lines of JSON.
//!
//! Laws:
//!  1. A line has the keys and sizes of its events, and no values.
//!  2. Each line has a revision up to which all changes were sent, or were declared as left out. The
//!     web page resumes after it. Changes of several spans may come out of order beyond it.
//!  3. A revision with more changes than a person can follow becomes a summary. If the prefix stays that
//!     busy, the watch ends, and the web page watches again after a pause. So it costs the member little.
//!  4. A quiet watch sends a line each second, and ends if its member may be stale. So silence means
//!     a fault.
//!  5. The watch ends before its next event if the viewer's permissions or login have ended.
//!
//! Worked example: revision 9 deletes 250 keys, and revision 10 puts one. The web page gets the summary
//! `{"revision":9,"puts":0,"deletes":250}`, and the put as an event.

use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use holdfast_core::store::View;
use holdfast_member::auth::Credential;
use holdfast_net::gateway::Route;
use holdfast_net::proto::etcdserverpb::watch_request::RequestUnion;
use holdfast_net::proto::etcdserverpb::{
    WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use holdfast_net::proto::mvccpb::{Event, KeyValue};
use holdfast_telemetry::monitor::key_text::text;
use http::{HeaderMap, HeaderValue, header};
use prost::Message;
use serde_json::{Value, json};
use tokio::sync::mpsc::{Sender, channel};
use tonic::Status;

use super::Console;
use super::folders::Span;
use super::freshness::Freshness;
use super::viewer::Viewer;
use crate::http::json_gateway::{Answers, MemoryBudget, Open, StreamingCall};
use crate::http::{Body, HangUp, Reply};

/// The most events and summaries, and the most bytes of events, in one second (law 3).
const ROWS_MAX: usize = 200;
const BYTES_MAX: usize = 1 << 20;
/// Longer keys are truncated, because they are converted to text on the driver's thread.
const KEY_BYTES_MAX: usize = 1 << 10;
/// The interval of the checks (law 4). They use the token, so it does not expire.
const PULSE: Duration = Duration::from_secs(1);

struct Watch {
    viewer: Viewer,
    prefix: Bytes,
    spans: Vec<Span>,
    /// The first revision.
    start: i64,
    freshness: Rc<Freshness>,
    room: MemoryBudget,
    lines: Sender<Result<Bytes, Status>>,
}

/// Watches the keys with a prefix that the viewer may read. Begins at the revision `from` if it can.
/// 0 means now.
pub(super) async fn answer(
    Console { gateway, freshness, .. }: &Console,
    viewer: Viewer,
    prefix: Bytes,
    from: i64,
    line: HangUp,
) -> Result<Reply, Status> {
    let spans = viewer.readable(&prefix)?.spans;
    if spans.is_empty() {
        return Err(Status::permission_denied("you may read no key with this prefix"));
    }
    check_freshness(freshness).await?;
    let mark = viewer.state().mark();
    let next = mark.revision.0 + 1;
    let start = if from == 0 { next } else { from.max(mark.compacted.0).min(next) };
    let mut metadata = HeaderMap::new();
    if let Credential::Token(token) = &viewer.by {
        metadata
            .extend(HeaderValue::from_str(&token.0).map(|token| (header::AUTHORIZATION, token)));
    }
    let call = gateway.inside.call(Route::find("/v3/watch").expect("the route exists"), metadata);
    let call = call.by(viewer.visitor.remote, viewer.visitor.certified_user.clone()).open().await?;
    let (lines, taken) = channel(1);
    let (freshness, room) = (freshness.clone(), gateway.room.clone());
    let watch = Watch { viewer, prefix, spans, start, freshness, room, lines };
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
        let mut send = async |request| {
            let request = WatchRequest { request_union: Some(request) };
            // If the call is over, its answer has the reason.
            drop(requests.send(request.encode_to_vec().into()).await);
        };
        let ask = async {
            for Span { start, end } in self.spans.clone() {
                let (key, range_end) = (start.into(), end.unwrap_or(vec![0]).into());
                let whole =
                    WatchCreateRequest { key, range_end, fragment: true, ..Default::default() };
                let create = WatchCreateRequest { start_revision: self.start, ..whole };
                send(RequestUnion::CreateRequest(create)).await;
            }
            loop {
                tokio::time::sleep(PULSE).await;
                self.check_permissions()?;
                check_freshness(&self.freshness).await?;
                // A watch that starts in the future gets no progress.
                if self.viewer.state().mark().revision.0 < self.start {
                    let line =
                        json!({ "events": [], "revision": self.start - 1, "is_overrun": false });
                    // Sending fails if the browser has gone, which ends the watch.
                    drop(self.lines.send(Ok(format!("{line}\n").into())).await);
                } else {
                    send(RequestUnion::ProgressRequest(WatchProgressRequest {})).await;
                }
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
        let (mut second, mut rows, mut bytes) = (Instant::now(), 0, 0);
        let mut complete = self.start - 1;
        while let Some(answer) = answers.next(&self.room).await? {
            if second.elapsed() > Duration::from_secs(1) {
                (second, rows, bytes) = (Instant::now(), 0, 0);
            }
            let had_too_many_bytes = bytes > BYTES_MAX;
            bytes += answer.message.len();
            let response = WatchResponse::decode(answer.message)
                .map_err(|error| Status::internal(error.to_string()))?;
            if !response.created {
                self.check_permissions()?;
            }
            // The revisions that a restore has skipped count as compacted, too.
            let is_compacted = response.compact_revision != 0;
            if response.canceled && !is_compacted {
                return Err(Status::aborted(format!(
                    "the member has ended the watch: {}",
                    response.cancel_reason
                )));
            }
            let (events, summaries, is_cut) = shown(&response.events, &mut rows);
            let is_overrun = is_cut || had_too_many_bytes && !response.events.is_empty();
            if is_overrun || is_compacted {
                complete = self.viewer.state().mark().revision.0;
            } else if response.events.is_empty() && !response.created {
                complete = complete.max(response.header.map_or(0, |header| header.revision));
            }
            let line = json!({
                "events": events, "summaries": summaries, "revision": complete,
                "is_overrun": is_overrun, "is_compacted": is_compacted,
            });
            let line = format!("{line}\n");
            if self.lines.send(Ok(line.into())).await.is_err() || is_overrun || is_compacted {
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

async fn check_freshness(freshness: &Freshness) -> Result<(), Status> {
    let doubt = freshness.check().await;
    doubt["reason"]
        .as_str()
        .map_or(Ok(()), |why| Err(Status::unavailable(format!("the member {why}"))))
}

/// The events and summaries that fit beside the `rows` of this second, and whether changes are left out.
fn shown(all: &[Event], rows: &mut usize) -> (Vec<Value>, Vec<Value>, bool) {
    let all = Vec::from_iter(all.iter().filter_map(|event| event.kv.as_ref()));
    let (mut events, mut summaries) = (Vec::new(), Vec::new());
    for changes in all.chunk_by(|one, next| one.mod_revision == next.mod_revision) {
        if *rows == ROWS_MAX {
            return (events, summaries, true);
        } else if *rows + changes.len() <= ROWS_MAX {
            *rows += changes.len();
            events.extend(changes.iter().copied().map(event));
        } else {
            *rows += 1;
            let (revision, puts) =
                (changes[0].mod_revision, changes.iter().filter(|kv| kv.version > 0).count());
            summaries.push(
                json!({ "revision": revision, "puts": puts, "deletes": changes.len() - puts }),
            );
        }
    }
    (events, summaries, false)
}

fn event(kv: &KeyValue) -> Value {
    json!({
        "key": text(&kv.key[..kv.key.len().min(KEY_BYTES_MAX)]),
        "is_cut": kv.key.len() > KEY_BYTES_MAX,
        "revision": kv.mod_revision, "version": kv.version,
        "bytes": kv.value.len(),
    })
}
