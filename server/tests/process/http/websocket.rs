//! Tests of the JSON gateway over WebSockets, as web pages use it.

use std::time::Duration;

use futures_util::{SinkExt, StreamExt};
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::tungstenite::error::Error;
use tokio_tungstenite::tungstenite::http::{HeaderName, HeaderValue};
use tokio_tungstenite::tungstenite::protocol::Message;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::{WebSocketStream, client_async};

use crate::http::gateway::{add_user, ask, log_in, until_watches};
use crate::rig::{Server, http_get, parsed, put};

const PATIENCE: Duration = Duration::from_secs(20);

type Socket = WebSocketStream<TcpStream>;

/// Connects with these header fields. Also returns the field `Sec-WebSocket-Protocol` of the
/// response.
async fn connect(
    port: u16,
    path: &str,
    fields: &[(&'static str, &str)],
) -> Result<(Socket, Option<HeaderValue>), Error> {
    let mut request = format!("ws://127.0.0.1:{port}{path}").into_client_request()?;
    for (name, value) in fields {
        let value = HeaderValue::from_str(value).expect("a valid value");
        request.headers_mut().insert(HeaderName::from_static(name), value);
    }
    let stream = TcpStream::connect(("127.0.0.1", port)).await?;
    let (socket, response) = client_async(request, stream).await?;
    Ok((socket, response.headers().get("sec-websocket-protocol").cloned()))
}

async fn open(port: u16, path: &str) -> Socket {
    connect(port, path, &[]).await.expect("it becomes a WebSocket").0
}

async fn next(socket: &mut Socket) -> Message {
    let message = tokio::time::timeout(PATIENCE, socket.next()).await.expect("in time");
    message.expect("it goes on").expect("no error")
}

async fn line(socket: &mut Socket) -> Value {
    parsed(&next(socket).await.into_text().expect("it is text"))
}

async fn send(socket: &mut Socket, value: Value) {
    socket.send(Message::text(value.to_string())).await.expect("it reads");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_websocket_client_watches_and_renews_a_lease() {
    let server = Server::start("ws", &[]).await;
    let port = server.port();
    let mut watch = open(port, "/v3/watch").await;
    for id in ["1", "2"] {
        send(&mut watch, json!({"create_request": {"key": "YQ==", "watch_id": id}})).await;
        let created = line(&mut watch).await;
        assert_eq!(created["result"]["watch_id"], id, "{created}");
    }
    send(&mut watch, json!({"cancel_request": {"watch_id": 2}})).await;
    assert_eq!(line(&mut watch).await["result"]["canceled"], true);
    server.kv().await.put(put("a", "1")).await.expect("is put");
    let event = line(&mut watch).await;
    assert_eq!(event["result"]["events"][0]["kv"]["value"], "MQ==", "{event}");
    watch.close(None).await.expect("it is open");
    until_watches(port, 0).await;
    let lease = ask(port, "/v3/lease/grant", &json!({"TTL": 30}))["ID"].clone();
    let mut renewals = open(port, "/v3/lease/keepalive").await;
    for _ in 0..2 {
        send(&mut renewals, json!({"ID": lease})).await;
        assert_eq!(line(&mut renewals).await["result"]["TTL"], "30");
    }
}

/// Calls with one answer work on every route, and the connection ends with the answer.
#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_call_with_one_answer_ends_its_connection() {
    let server = Server::start("ws-one", &[]).await;
    let port = server.port();
    for (path, request, field) in [
        ("/v3/kv/put", json!({"key": "YQ==", "value": "MQ=="}), "header"),
        ("/v3/kv/range", json!({"key": "YQ=="}), "kvs"),
        ("/v3/kv/range", json!({}), "code"),
        ("/v3/nope", json!({}), "code"),
        ("/v3/maintenance/snapshot", json!({}), "result"),
    ] {
        let mut socket = open(port, path).await;
        send(&mut socket, request).await;
        let answer = line(&mut socket).await;
        assert!(answer.get(field).is_some(), "{path}: {answer}");
        let last = loop {
            match next(&mut socket).await {
                Message::Close(frame) => break frame,
                Message::Text(_) => {}
                other => panic!("{path}: {other:?}"),
            }
        };
        assert_eq!(last.map(|frame| frame.code), Some(CloseCode::Normal), "{path}");
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_token_is_accepted_as_a_websocket_protocol_or_as_a_cookie() {
    let server = Server::start("ws-token", &[]).await;
    let port = server.port();
    add_user(port, "root", "root");
    ask(port, "/v3/auth/enable", &json!({}));
    let token = log_in(port, "root");
    let protocol = [("sec-websocket-protocol", &*format!("Bearer, {token}"))];
    let cookie = [("cookie", &*format!("token={token}"))];
    for (fields, answered, is_let_in) in
        [(&protocol[..], Some("Bearer"), true), (&cookie, None, true), (&[], None, false)]
    {
        let (mut socket, given) =
            connect(port, "/v3/watch", fields).await.expect("it becomes a WebSocket");
        assert_eq!(given.as_ref().and_then(|value| value.to_str().ok()), answered);
        send(&mut socket, json!({"create_request": {"key": "YQ=="}})).await;
        let created = line(&mut socket).await;
        assert_eq!(created["result"].get("canceled").is_none(), is_let_in, "{created}");
    }
}

#[tokio::test]
async fn invalid_websocket_requests_are_refused() {
    let server = Server::start("ws-bad", &["--cors=http://page:80"]).await;
    let port = server.port();
    for (fields, status) in [
        (&[("origin", "http://page:80")][..], 101),
        (&[("origin", "http://evil:80")], 403),
        (&[("sec-websocket-version", "8")], 400),
        // Without the complete header fields of a WebSocket, this is an ordinary GET.
        (&[("connection", "close")], 501),
    ] {
        let got = match connect(port, "/v3/watch", fields).await {
            Ok(_) => 101,
            Err(Error::Http(response)) => response.status().as_u16(),
            Err(error) => panic!("{fields:?}: {error}"),
        };
        assert_eq!(got, status, "{fields:?}");
    }
    let mut large = open(port, "/v3/kv/put").await;
    let value = "QUFB".repeat(3 << 20);
    // The member may close the connection before it has everything.
    drop(large.send(Message::text(value)).await);
    let mut odd = open(port, "/v3/watch").await;
    odd.send(Message::text("[]")).await.expect("it reads");
    let answer = line(&mut odd).await;
    assert_eq!(answer["error"]["code"], 3, "{answer}");
    assert!(http_get(port, "/health").contains("\"health\":\"true\""));
    assert!(!server.said().contains("panicked"), "{}", server.said());
}
