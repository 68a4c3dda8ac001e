//! Calls through the JSON gateway: a message's bytes become JSON, and the answer's JSON becomes
//! bytes again.
//!
//! So these answers are compared in the same way as gRPC answers. The parts that only HTTP has are
//! checked here, or added to a status as [`HEAD`].
//!
//! Laws:
//!  1. An answer's JSON has one form: fields have their names of the .proto files, 64-bit numbers
//!     are text, and fields with their default value are left out. JSON of another form is reported
//!     as it is.
//!  2. A successful answer always has the same HTTP status and headers ([`USUAL`]). Any others are
//!     reported.

use bytes::Bytes;
use http::{HeaderMap, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use prost::Message;
use prost_reflect::{DynamicMessage, MessageDescriptor, SerializeOptions};
use serde_json::Value;
use tokio::sync::mpsc;
use tonic::{Code, Status};

use super::wire::{CallMetadata, Item};
use crate::harness::MemberAccess;

/// The key in a gRPC status's metadata that holds the HTTP status and headers of the response.
pub(crate) const HEAD: &str = "http";

/// The prefix of the headers for browsers, which are not reported. etcd sends them by default, and
/// Holdfast only with `--cors`.
const FOR_BROWSERS: &str = "access-control-";

/// The prefix of the headers that the gateway copies from its internal gRPC call. TLS changes which
/// of them appear, so only the one in [`USUAL`] is reported.
const PASSED_ON: &str = "grpc-metadata-";

/// The HTTP status and headers of every successful answer.
const USUAL: &str = "200 content-type=application/json grpc-metadata-content-type=application/grpc";

/// A request to the gateway, and the type of its answers.
#[derive(Clone, Debug)]
pub(crate) struct GatewayRequest {
    /// `/v3/kv/range`
    pub path: String,
    pub body: String,
    pub answer: MessageDescriptor,
    /// Whether each answer is a line of its own.
    pub streams: bool,
}

/// A message as the JSON of a request.
pub(crate) fn to_json(message: Bytes, kind: &MessageDescriptor) -> Result<String, String> {
    let message = DynamicMessage::decode(kind.clone(), message);
    let message = message.map_err(|cause| format!("{}: {cause}", kind.name()))?;
    value_of(&message, &SerializeOptions::new()).map(|json| json.to_string())
}

/// Converts a message to JSON with the given options.
///
/// # Errors
/// JSON cannot represent the message.
pub(crate) fn value_of(
    message: &DynamicMessage,
    options: &SerializeOptions,
) -> Result<Value, String> {
    let json = message.serialize_with_options(serde_json::value::Serializer, options);
    json.map_err(|cause| cause.to_string())
}

/// Posts JSON, and sends the answers to `items`. Returns how the call ended.
///
/// # Errors
/// The member's error, or the reason why there is no answer.
pub(crate) async fn post(
    door: &MemberAccess,
    request: &GatewayRequest,
    ticket: &CallMetadata,
    items: &mpsc::UnboundedSender<Item>,
) -> Result<(), Status> {
    let response = send(door, request, ticket).await?;
    let head = head(response.status(), response.headers());
    let mut body = response.into_body();
    if head != USUAL {
        let text = body.collect().await.map_err(broken)?.to_bytes();
        return Err(failure(&text, Some(&head)));
    }
    let mut text = Vec::new();
    while let Some(frame) = body.frame().await {
        text.extend_from_slice(&frame.map_err(broken)?.into_data().unwrap_or_default());
        while request.streams
            && let Some(end) = text.iter().position(|byte| *byte == b'\n')
        {
            let line: Vec<u8> = text.drain(..=end).collect();
            // This fails only if the caller has cancelled the call.
            drop(items.send(Item::Message(result(&line, &request.answer)?)));
        }
    }
    if !request.streams {
        drop(items.send(Item::Message(message(&text, &request.answer)?)));
    } else if !text.is_empty() {
        return Err(failure(&text, None));
    }
    Ok(())
}

async fn send(
    door: &MemberAccess,
    request: &GatewayRequest,
    ticket: &CallMetadata,
) -> Result<Response<Incoming>, Status> {
    let unreachable = |cause: String| Status::unavailable(format!("no connection: {cause}"));
    let stream = door.open().await.map_err(|cause| unreachable(cause.to_string()))?;
    let connection = http1::handshake(TokioIo::new(stream)).await;
    let (mut sender, connection) = connection.map_err(|cause| unreachable(cause.to_string()))?;
    // The task ends after the connection's only response.
    tokio::spawn(connection);
    let mut http = Request::post(&request.path).header(header::HOST, door.address().to_string());
    if let Some(token) = &ticket.token {
        http = http.header(header::AUTHORIZATION, token);
    }
    if ticket.require_leader {
        http = http.header("grpc-metadata-hasleader", "true");
    }
    let http = http.body(Full::new(Bytes::from(request.body.clone())));
    let http = http.map_err(|cause| Status::internal(cause.to_string()))?;
    sender.send_request(http).await.map_err(|cause| unreachable(cause.to_string()))
}

fn broken(cause: hyper::Error) -> Status {
    Status::unavailable(format!("the answer breaks off: {cause}"))
}

/// The status and the header fields, without the date and the fields that only describe the body's
/// transfer.
fn head(status: StatusCode, fields: &HeaderMap) -> String {
    let untold = [header::DATE, header::CONTENT_LENGTH, header::TRANSFER_ENCODING];
    let told = fields.iter().filter_map(|(name, value)| {
        let value = String::from_utf8_lossy(value.as_bytes());
        let is_cors = name.as_str().starts_with(FOR_BROWSERS);
        let is_wanted = status == StatusCode::OK && name == "grpc-metadata-content-type";
        let is_passed_on = name.as_str().starts_with(PASSED_ON) && !is_wanted;
        (!is_cors && !is_passed_on && !untold.contains(name)).then(|| format!(" {name}={value}"))
    });
    let mut parts: Vec<_> = told.collect();
    parts.sort();
    format!("{}{}", status.as_u16(), parts.concat())
}

/// Decodes the message in one line of a streamed response.
fn result(line: &[u8], kind: &MessageDescriptor) -> Result<Bytes, Status> {
    let value: Option<Value> = serde_json::from_slice(line).ok();
    match value.as_ref().and_then(Value::as_object) {
        Some(fields) if fields.len() == 1 && fields.contains_key("result") => {
            message(fields["result"].to_string().as_bytes(), kind)
        }
        _ => Err(failure(line, None)),
    }
}

fn message(json: &[u8], kind: &MessageDescriptor) -> Result<Bytes, Status> {
    let unusual = || Status::unknown(format!("unusual JSON: {}", String::from_utf8_lossy(json)));
    let value: Value = serde_json::from_slice(json).map_err(|_| unusual())?;
    let read = DynamicMessage::deserialize(kind.clone(), &value).map_err(|_| unusual())?;
    let usual = value_of(&read, &SerializeOptions::new().use_proto_field_name(true));
    if usual.as_ref() == Ok(&value) { Ok(read.encode_to_vec().into()) } else { Err(unusual()) }
}

/// Parses the gRPC status in an error's JSON. In a stream, the status is in the field `error`.
fn failure(text: &[u8], head: Option<&str>) -> Status {
    let value: Value = serde_json::from_slice(text).unwrap_or_default();
    let (error, is_inner) = match value.get("error") {
        Some(error) => (error, true),
        None => (&value, false),
    };
    let known = |fields: &serde_json::Map<String, Value>| {
        let code = Code::from_i32(i32::try_from(fields.get("code")?.as_i64()?).ok()?);
        let message = fields.get("message").map_or(Some(""), Value::as_str)?;
        let is_all = fields.keys().all(|name| name == "code" || name == "message");
        (is_all && (!is_inner || value.as_object()?.len() == 1)).then(|| Status::new(code, message))
    };
    let unknown = || Status::unknown(format!("the text {:?}", String::from_utf8_lossy(text)));
    let mut status = error.as_object().and_then(known).unwrap_or_else(unknown);
    let head =
        head.map(|head| if is_inner { format!("{head} as a line") } else { head.to_owned() });
    if let Some(head) = head.and_then(|head| head.parse().ok()) {
        status.metadata_mut().insert(HEAD, head);
    }
    status
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::twin::client::schema::Schema;

    #[test]
    fn only_the_canonical_json_of_an_answer_is_accepted() {
        let put = Schema::new(true).method("KV.Put").expect("a method").output;
        let read = |text: &str| message(text.as_bytes(), &put).map_err(|error| error.code());
        assert_eq!(
            read(r#"{"header":{"revision":"2"}}"#),
            Ok(Bytes::from_static(b"\x0a\x02\x18\x02"))
        );
        for text in [
            r#"{"header":{"revision":2}}"#,
            r#"{"header":{"memberId":"2"}}"#,
            r#"{"header":null}"#,
            r#"{"more":1}"#,
            "",
        ] {
            assert_eq!(read(text), Err(Code::Unknown), "{text}");
        }
    }

    #[test]
    fn the_json_of_an_error_is_parsed_into_its_status() {
        let plain = failure(br#"{"code":5,"message":"gone"}"#, Some("404 a=b"));
        assert_eq!((plain.code(), plain.message()), (Code::NotFound, "gone"));
        assert_eq!(plain.metadata().get(HEAD).expect("the head"), "404 a=b");
        let line = failure(br#"{"error":{"code":5,"message":"gone"}}"#, None);
        assert_eq!((line.code(), line.metadata().len()), (Code::NotFound, 0));
        for text in [&b"gone"[..], br#"{"code":5,"message":"gone","error_code":1}"#] {
            assert!(failure(text, None).message().starts_with("the text "));
        }
    }
}
