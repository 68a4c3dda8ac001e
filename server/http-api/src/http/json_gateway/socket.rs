//! Serves the gateway over WebSockets, with the protocol of etcd's proxy for browsers.
//!
//! Each message of the client is a piece of the request's body, and each line of the answer is a
//! text message. The connection is closed after the last line.
//!
//! `net/http/src/access.rs` checks which web pages may connect.
//!
//! Laws: (1) a message has at most as many bytes as the JSON of a request; (2) only one message of
//! the client waits, and answers are made no faster than the client reads them; (3) the call ends
//! with the connection.
//!
//! Worked example: a web page sends `{"create_request":{"key":"Zm9v"}}` to `ws://127.0.0.1:2379/v3/watch`.
//! It receives `{"result":{…,"created":true}}`, and then a message for each batch of events.

use std::rc::Rc;

use bytes::Bytes;
use futures_util::{Sink, SinkExt, StreamExt};
use http::header::{AUTHORIZATION, CONNECTION, COOKIE, SEC_WEBSOCKET_PROTOCOL, UPGRADE};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, request};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::error::Error;
use tokio_tungstenite::tungstenite::handshake::server::create_response_with_body;
use tokio_tungstenite::tungstenite::protocol::frame::Frame;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{CloseCode, Data, OpCode};
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Message, Role, WebSocketConfig};

use super::Gateway;
use super::objects::Source;
use crate::http::{Body, HangUp};

/// The most bytes that are read from the connection at a time.
const READ_BYTES: usize = 4 << 10;

/// A call that begins once its connection is upgraded to a WebSocket.
pub(crate) struct Socket {
    gateway: Rc<Gateway>,
    head: request::Parts,
}

pub(crate) fn is_wanted(fields: &HeaderMap) -> bool {
    has_word(fields, &CONNECTION, "upgrade") && has_word(fields, &UPGRADE, "websocket")
}

fn has_word(fields: &HeaderMap, name: &HeaderName, word: &str) -> bool {
    let values = fields.get_all(name).iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).any(|given| given.trim().eq_ignore_ascii_case(word))
}

impl Socket {
    /// The response that turns the connection into a WebSocket, and the call for it.
    pub(crate) fn accept<B>(
        gateway: Rc<Gateway>,
        request: Request<B>,
    ) -> Result<(Response<Body>, Socket), String> {
        let mut response = create_response_with_body(&request, || Body::whole(Bytes::new()))
            .map_err(|error| error.to_string())?;
        let (mut head, _) = request.into_parts();
        let protocol = head.headers.get(SEC_WEBSOCKET_PROTOCOL);
        if protocol.is_some_and(|value| value.as_bytes().starts_with(b"Bearer")) {
            let bearer = HeaderValue::from_static("Bearer");
            response.headers_mut().insert(SEC_WEBSOCKET_PROTOCOL, bearer);
        }
        if let Some(token) = token(&head.headers) {
            head.headers.insert(AUTHORIZATION, token);
        }
        head.method = Method::POST;
        Ok((response, Socket { gateway, head }))
    }

    /// Runs the call until it ends or its client has gone. `first` holds the bytes that were
    /// already read from the connection.
    pub(crate) async fn run<IO: AsyncRead + AsyncWrite + Unpin>(self, io: IO, first: Bytes) {
        let Socket { gateway, head } = self;
        let bytes_max = gateway.json_bytes_max;
        let config = WebSocketConfig::default()
            .read_buffer_size(READ_BYTES)
            .write_buffer_size(0)
            .max_message_size(Some(bytes_max))
            .max_frame_size(Some(bytes_max));
        let socket =
            WebSocketStream::from_partially_read(io, first.into(), Role::Server, Some(config));
        let (mut sink, mut stream) = socket.await.split();
        let (messages, source) = mpsc::channel(1);
        let listen = async {
            while let Some(message) = stream.next().await {
                match message {
                    Ok(message) if message.is_text() || message.is_binary() => {
                        // Messages that the call does not take any more are dropped.
                        drop(messages.send(message.into_data()).await);
                    }
                    Ok(_) => {}
                    Err(Error::Capacity(_)) => {
                        return closing(
                            CloseCode::Size,
                            &format!("the JSON of a request has more than {bytes_max} bytes"),
                        );
                    }
                    Err(_) => break,
                }
            }
            None
        };
        let speak = async {
            let response = gateway.call(head, Source::Messages(source), HangUp::never()).await;
            send_lines(response.into_body(), &mut sink).await.ok()?;
            closing(CloseCode::Normal, "")
        };
        let last = tokio::select! {
            biased;
            last = listen => last,
            last = speak => last,
        };
        if let Some(last) = last {
            // An error means that the client has gone.
            drop(sink.send(last).await);
        }
        drop(sink.close().await);
    }
}

/// Sends each line as a message. The pieces of a long line are the frames of its message.
async fn send_lines<S: Sink<Message> + Unpin>(
    mut body: Body,
    sink: &mut S,
) -> Result<(), S::Error> {
    let frame =
        |bytes, data, is_last| Message::Frame(Frame::message(bytes, OpCode::Data(data), is_last));
    let mut data = Data::Text;
    while let Some(piece) = body.line().await {
        let end = piece.len() - usize::from(piece.ends_with(b"\n"));
        let is_last = end < piece.len() || body.is_whole();
        sink.send(frame(piece.slice(..end), data, is_last)).await?;
        data = if is_last { Data::Text } else { Data::Continue };
    }
    if data == Data::Continue {
        sink.send(frame(Bytes::new(), data, true)).await?;
    }
    Ok(())
}

fn closing(code: CloseCode, reason: &str) -> Option<Message> {
    Some(Message::Close(Some(CloseFrame { code, reason: reason.into() })))
}

/// The token of a web page, which cannot set the header `Authorization`. It sends the token as a WebSocket
/// protocol, `Bearer, TOKEN`, or in a cookie with the name `token`. The cookie takes precedence.
fn token(fields: &HeaderMap) -> Option<HeaderValue> {
    let cookies = fields.get_all(COOKIE).iter().filter_map(|value| value.to_str().ok());
    let mut pairs = cookies.flat_map(|value| value.split(';'));
    let cookie = pairs.find_map(|pair| pair.trim().strip_prefix("token="));
    let protocol = fields.get(SEC_WEBSOCKET_PROTOCOL).and_then(|value| value.to_str().ok());
    let protocol = protocol.and_then(|value| value.split_once("Bearer,")).map(|(_, token)| token);
    let token = cookie.map(|value| value.trim_matches('"')).or(protocol)?;
    HeaderValue::from_str(&format!("Bearer {}", token.trim())).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fields(given: &[(&'static str, &'static str)]) -> HeaderMap {
        let pair = |(name, value): &(&'static str, &'static str)| {
            (HeaderName::from_static(name), HeaderValue::from_static(value))
        };
        given.iter().map(pair).collect()
    }

    #[test]
    fn a_token_comes_from_a_cookie_or_a_protocol() {
        for (given, token_is) in [
            (&[("sec-websocket-protocol", "Bearer, abc.7")][..], Some("Bearer abc.7")),
            (&[("sec-websocket-protocol", "Bearer,abc.7")], Some("Bearer abc.7")),
            (&[("sec-websocket-protocol", "chat")], None),
            (&[("cookie", "a=b; token=x.1; c=d")], Some("Bearer x.1")),
            (
                &[("cookie", "token=\"x.1\""), ("sec-websocket-protocol", "Bearer, y.2")],
                Some("Bearer x.1"),
            ),
            (&[("cookie", "other-token=x")], None),
        ] {
            let found = token(&fields(given));
            assert_eq!(found.as_ref().and_then(|value| value.to_str().ok()), token_is, "{given:?}");
        }
    }

    #[test]
    fn a_websocket_request_needs_both_the_connection_and_the_upgrade_header() {
        let upgrade = ("upgrade", "WebSocket");
        assert!(is_wanted(&fields(&[("connection", "keep-alive, Upgrade"), upgrade])));
        assert!(!is_wanted(&fields(&[("connection", "keep-alive"), upgrade])));
        assert!(!is_wanted(&fields(&[("connection", "upgrade"), ("upgrade", "h2c")])));
    }
}
