//! Tests of `--enable-distributed-tracing`. The test is the collector.

use std::time::Duration;

use h2::server;
use holdfast_telemetry::traces::otlp::{ExportRequest, SpanRecord, Value};
use http::{HeaderMap, HeaderValue, Response};
use prost::Message;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tonic::Request;

use crate::rig::{Server, free_port, get, put};

const PATIENCE: Duration = Duration::from_secs(20);

/// Receives spans as a collector does, and passes them to the test.
async fn collect(listener: TcpListener, requests: mpsc::UnboundedSender<ExportRequest>) {
    while let Ok((stream, _)) = listener.accept().await {
        let requests = requests.clone();
        tokio::spawn(async move {
            let mut connection = server::handshake(stream).await.expect("it speaks HTTP/2");
            while let Some(Ok((request, mut respond))) = connection.accept().await {
                let requests = requests.clone();
                tokio::spawn(async move {
                    let path = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";
                    assert_eq!(request.uri().path(), path);
                    let (mut body, mut bytes) = (request.into_body(), Vec::new());
                    while let Some(Ok(piece)) = body.data().await {
                        bytes.extend_from_slice(&piece);
                        body.flow_control().release_capacity(piece.len()).expect("it was received");
                    }
                    let export = ExportRequest::decode(&bytes[5..]).expect("is one");
                    requests.send(export).expect("is read");
                    let response = Response::builder().header("content-type", "application/grpc");
                    let response = response.body(()).expect("is valid");
                    let mut answer = respond.send_response(response, false).expect("it waits");
                    answer.send_data(vec![0; 5].into(), false).expect("it waits");
                    let ok = HeaderValue::from_static("0");
                    let trailers =
                        HeaderMap::from_iter([("grpc-status".parse().expect("a name"), ok)]);
                    answer.send_trailers(trailers).expect("it waits");
                });
            }
        });
    }
}

/// A request in the trace of its client. The flags `01` mean that the trace is sampled.
fn traced<T>(flags: &str, message: T) -> Request<T> {
    let parent = format!("00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-{flags}");
    let mut request = Request::new(message);
    request.metadata_mut().insert("traceparent", parent.parse().expect("is ASCII"));
    request
}

/// The next span of the service `m`.
async fn next(
    requests: &mut mpsc::UnboundedReceiver<ExportRequest>,
    waiting: &mut Vec<SpanRecord>,
) -> SpanRecord {
    while waiting.is_empty() {
        let request =
            timeout(PATIENCE, requests.recv()).await.expect("in time").expect("it goes on");
        for part in request.resource_spans {
            let attributes = part.resource.expect("it has names").attributes;
            let text = |at: usize| attributes[at].value.clone().and_then(|value| value.value);
            assert_eq!([text(0), text(1)], ["m", "1"].map(|it| Some(Value::Text(it.into()))));
            waiting.extend(part.scope_spans.into_iter().flat_map(|scope| scope.spans));
        }
    }
    waiting.remove(0)
}

#[tokio::test]
async fn calls_have_spans_in_the_trace_of_their_client() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("there is a port");
    let address = listener.local_addr().expect("it has one");
    let (sender, mut requests) = mpsc::unbounded_channel();
    let collector = tokio::spawn(collect(listener, sender));
    let flags = [
        "--enable-distributed-tracing",
        &format!("--distributed-tracing-address={address}"),
        "--distributed-tracing-service-name=m",
        "--distributed-tracing-instance-id=1",
    ];
    let mut server = Server::start("spans", &flags).await;
    let mut kv = server.kv().await;
    // No span is recorded for the first call, whose trace is not sampled, or for the second, which
    // has no trace. The last two calls are recorded.
    kv.put(traced("00", put("a", "1"))).await.expect("is put");
    kv.put(put("a", "2")).await.expect("is put");
    kv.put(traced("01", put("a", "3"))).await.expect("is put");
    kv.range(traced("01", get(""))).await.expect_err("the key is empty");
    let mut waiting = Vec::new();
    for (name, code) in [("etcdserverpb.KV/Put", 0), ("etcdserverpb.KV/Range", 3)] {
        let span = next(&mut requests, &mut waiting).await;
        assert_eq!((&*span.name, span.kind), (name, 2));
        assert_eq!(span.trace_id[..2], [0x0a, 0xf7]);
        assert_eq!(span.parent_span_id[..2], [0xb7, 0xad]);
        assert!(span.span_id.len() == 8 && span.span_id != span.parent_span_id);
        assert!(span.start_time_unix_nano <= span.end_time_unix_nano);
        let status = span.attributes.last().and_then(|last| last.value.clone());
        assert_eq!(status.and_then(|value| value.value), Some(Value::Number(code)));
        assert_eq!(span.status, None, "the client is to blame");
    }
    // Spans that end before the process does must be sent, too.
    kv.put(traced("01", put("a", "4"))).await.expect("is put");
    drop(kv);
    server.stop().await;
    assert_eq!(next(&mut requests, &mut waiting).await.name, "etcdserverpb.KV/Put");
    collector.abort();
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn calls_go_on_without_the_collector() {
    let address = format!("--distributed-tracing-address=127.0.0.1:{}", free_port());
    let flags =
        ["--enable-distributed-tracing", &address, "--distributed-tracing-sampling-rate=1000000"];
    let server = Server::start("spans-none", &flags).await;
    server.put_all(vec![put("a", "1"); 100]).await;
    server.says("the collector of traces takes no spans").await;
}
