//! The message for a collector of OpenTelemetry, `ExportTraceServiceRequest`, with the fields that
//! are used here.
//!
//! Worked example: a put that has failed because the quota is used up is a span
//! `etcdserverpb.KV/Put` with the attribute `rpc.grpc.status_code` 8.

use std::time::{SystemTime, UNIX_EPOCH};

use holdfast_member::telemetry::spans::Span;
use holdfast_net::call::Code;
use holdfast_net::wire::SERVER_VERSION;
use prost::Message;

pub(crate) const EXPORT: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";

#[derive(Clone, PartialEq, Message)]
pub struct ExportRequest {
    #[prost(message, repeated, tag = "1")]
    pub resource_spans: Vec<ResourceSpans>,
}

/// The answer. Its content is ignored.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct ExportResponse {}

#[derive(Clone, PartialEq, Message)]
pub struct ResourceSpans {
    #[prost(message, optional, tag = "1")]
    pub resource: Option<Resource>,
    #[prost(message, repeated, tag = "2")]
    pub scope_spans: Vec<ScopeSpans>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Resource {
    #[prost(message, repeated, tag = "1")]
    pub attributes: Vec<KeyValue>,
}

#[derive(Clone, PartialEq, Message)]
pub struct ScopeSpans {
    #[prost(message, optional, tag = "1")]
    pub scope: Option<Scope>,
    #[prost(message, repeated, tag = "2")]
    pub spans: Vec<SpanRecord>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Scope {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, tag = "2")]
    pub version: String,
}

/// The span of one call.
#[derive(Clone, PartialEq, Message)]
pub struct SpanRecord {
    /// 16 bytes.
    #[prost(bytes = "vec", tag = "1")]
    pub trace_id: Vec<u8>,
    /// 8 bytes.
    #[prost(bytes = "vec", tag = "2")]
    pub span_id: Vec<u8>,
    /// 8 bytes, or empty without a parent.
    #[prost(bytes = "vec", tag = "4")]
    pub parent_span_id: Vec<u8>,
    /// The method, such as `etcdserverpb.KV/Put`.
    #[prost(string, tag = "5")]
    pub name: String,
    /// The kind of span: 2 for a server.
    #[prost(int32, tag = "6")]
    pub kind: i32,
    /// Nanoseconds since 1970.
    #[prost(fixed64, tag = "7")]
    pub start_time_unix_nano: u64,
    /// Nanoseconds since 1970.
    #[prost(fixed64, tag = "8")]
    pub end_time_unix_nano: u64,
    /// The method, and the code that the call ended with.
    #[prost(message, repeated, tag = "9")]
    pub attributes: Vec<KeyValue>,
    /// Only set if the call failed by the server's fault.
    #[prost(message, optional, tag = "15")]
    pub status: Option<SpanStatus>,
}

#[derive(Clone, PartialEq, Message)]
pub struct SpanStatus {
    #[prost(string, tag = "2")]
    pub message: String,
    /// 2 for an error.
    #[prost(int32, tag = "3")]
    pub code: i32,
}

#[derive(Clone, PartialEq, Message)]
pub struct KeyValue {
    #[prost(string, tag = "1")]
    pub key: String,
    #[prost(message, optional, tag = "2")]
    pub value: Option<AnyValue>,
}

#[derive(Clone, PartialEq, Message)]
pub struct AnyValue {
    #[prost(oneof = "Value", tags = "1, 3")]
    pub value: Option<Value>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Value {
    #[prost(string, tag = "1")]
    Text(String),
    #[prost(int64, tag = "3")]
    Number(i64),
}

impl KeyValue {
    fn new(key: &str, value: Value) -> KeyValue {
        KeyValue { key: key.to_owned(), value: Some(AnyValue { value: Some(value) }) }
    }

    fn text(key: &str, value: &str) -> KeyValue {
        KeyValue::new(key, Value::Text(value.to_owned()))
    }
}

/// The resource that describes this process, with the names from its flags.
pub struct Source(Resource);

impl Source {
    /// The process with these names. An empty `instance_id` is left out.
    pub fn new(service_name: &str, instance_id: &str) -> Source {
        let mut attributes = vec![KeyValue::text("service.name", service_name)];
        if !instance_id.is_empty() {
            attributes.push(KeyValue::text("service.instance.id", instance_id));
        }
        Source(Resource { attributes })
    }
}

impl ExportRequest {
    pub fn of(source: &Source, spans: &[Span]) -> ExportRequest {
        let scope = Scope { name: "holdfast".to_owned(), version: SERVER_VERSION.to_owned() };
        let spans = spans.iter().map(SpanRecord::of).collect();
        let scope_spans = vec![ScopeSpans { scope: Some(scope), spans }];
        let resource = Some(source.0.clone());
        ExportRequest { resource_spans: vec![ResourceSpans { resource, scope_spans }] }
    }
}

impl SpanRecord {
    fn of(span: &Span) -> SpanRecord {
        let name = span.method.path().trim_start_matches('/');
        let (service, method) = name.split_once('/').unwrap_or((name, ""));
        let code = span.status.as_ref().map_or(Code::Ok, |status| status.code);
        let status = span.status.as_ref().filter(|status| is_our_fault(status.code));
        SpanRecord {
            trace_id: span.trace.to_vec(),
            span_id: span.id.to_vec(),
            parent_span_id: span.parent.map(Vec::from).unwrap_or_default(),
            name: name.to_owned(),
            kind: 2,
            start_time_unix_nano: nanoseconds(span.began),
            end_time_unix_nano: nanoseconds(span.ended),
            attributes: vec![
                KeyValue::text("rpc.system", "grpc"),
                KeyValue::text("rpc.service", service),
                KeyValue::text("rpc.method", method),
                KeyValue::new("rpc.grpc.status_code", Value::Number(code as i64)),
            ],
            status: status.map(|status| SpanStatus { message: status.message.clone(), code: 2 }),
        }
    }
}

/// The codes that OpenTelemetry counts as a server's errors.
fn is_our_fault(code: Code) -> bool {
    matches!(
        code,
        Code::Unknown
            | Code::DeadlineExceeded
            | Code::Unimplemented
            | Code::Internal
            | Code::Unavailable
            | Code::DataLoss
    )
}

fn nanoseconds(time: SystemTime) -> u64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}
