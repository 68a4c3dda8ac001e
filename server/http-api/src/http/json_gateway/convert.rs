//! Converts JSON to messages and back, large ones on another thread.

use bytes::Bytes;
use holdfast_net::gateway::Route;
use holdfast_net::json::{JsonPieces, to_json, to_message};
use holdfast_net::runtime;
use tokio::sync::mpsc::Sender;
use tonic::{Code, Status};

use super::call::{Answer, Answers, WHOLE_BYTES_MAX};
use super::memory_budget::{Held, MemoryBudget, SMALL_BYTES};

/// The bytes of a long answer that are converted at a time.
const PIECE_BYTES: usize = 256 << 10;

pub(super) async fn read(route: &'static Route, json: Bytes) -> Result<Bytes, Status> {
    let size = json.len();
    let message = aside(size, move || to_message(&route.request, &json)).await;
    message.map(Bytes::from).map_err(Status::invalid_argument)
}

/// Converts an answer to JSON. If the call has many answers, each becomes a line.
///
/// # Errors
/// The message is malformed, which is an error of this server.
pub(super) async fn write(route: &'static Route, answer: Answer) -> Result<Bytes, Status> {
    let Answer { message, room } = answer;
    let size = message.len();
    let convert = move || {
        let (before, after) = around(route);
        let mut json = Vec::with_capacity(message.len() / 2 * 3 + before.len() + after.len());
        json.extend_from_slice(before.as_bytes());
        to_json(&route.answer, &message, &mut json)?;
        json.extend_from_slice(after.as_bytes());
        Ok::<_, String>(json)
    };
    let json = aside(size, convert).await.map_err(Status::internal)?;
    Ok(match room {
        Some(_) => Bytes::from_owner(Held { json, _room: room }),
        None => json.into(),
    })
}

/// Converts the next answer, which has `length` bytes, while it arrives. Each piece of its JSON goes to
/// `out`.
///
/// # Errors
/// The call has failed, or the client has gone.
pub(crate) async fn write_in_pieces(
    route: &'static Route,
    answers: &mut Answers,
    mut length: usize,
    room: &MemoryBudget,
    out: &Sender<Result<Bytes, Status>>,
) -> Result<(), Status> {
    // Reserves memory for the largest value and its JSON.
    let _room = room.take(WHOLE_BYTES_MAX).await?;
    let (before, after) = around(route);
    let mut json = before.as_bytes().to_vec();
    let mut pieces = JsonPieces::begin(&route.answer, length, &mut json);
    while length > 0 {
        let bytes = answers.take(length.min(PIECE_BYTES)).await?;
        length -= bytes.len();
        let convert = move || pieces.push(&bytes, &mut json).map(|()| (pieces, json));
        (pieces, json) = aside(PIECE_BYTES, convert).await.map_err(Status::internal)?;
        if length == 0 {
            json.extend_from_slice(after.as_bytes());
        }
        if !json.is_empty() && out.send(Ok(std::mem::take(&mut json).into())).await.is_err() {
            return Err(Status::cancelled("context canceled"));
        }
    }
    Ok(())
}

/// The text before and after the JSON of an answer.
fn around(route: &Route) -> (&'static str, &'static str) {
    if route.is_stream { ("{\"result\":", "}\n") } else { ("", "") }
}

/// Does small work at once, and large work on another thread.
async fn aside<T: Send + 'static>(size: usize, work: impl FnOnce() -> T + Send + 'static) -> T {
    if size <= SMALL_BYTES {
        return work();
    }
    runtime::aside::aside(work).await
}

/// An error in the form of etcd's gateway. Fields with default values are left out.
pub(crate) fn error_json(status: &Status) -> String {
    let mut fields = Vec::new();
    if status.code() != Code::Ok {
        fields.push(format!("\"code\":{}", status.code() as i32));
    }
    if !status.message().is_empty() {
        fields.push(format!("\"message\":{}", serde_json::Value::from(status.message())));
    }
    format!("{{{}}}", fields.join(","))
}
