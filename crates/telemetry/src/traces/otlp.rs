//! The messages and fields of OTLP (`opentelemetry.proto.collector.trace.v1`) that the gateway
//! sends.

use prost::{Message, Oneof};

pub const SPAN_KIND_SERVER: i32 = 2;
pub const STATUS_CODE_ERROR: i32 = 2;
/// In bytes. Keeps a batch below the 4 MiB that collectors accept, whatever clients send.
pub const MAX_TEXT: usize = 512;

/// `ExportTraceServiceRequest`: one batch of spans.
#[derive(Message)]
pub struct ExportRequest {
    #[prost(message, repeated, tag = 1)]
    pub resource_spans: Vec<ResourceSpans>,
}

/// The spans of one resource.
#[derive(Message)]
pub struct ResourceSpans {
    #[prost(message, required, tag = 1)]
    pub resource: OtlpResource,
    #[prost(message, repeated, tag = 2)]
    pub scope_spans: Vec<ScopeSpans>,
}

/// The process that produced the spans.
#[derive(Message)]
pub struct OtlpResource {
    #[prost(message, repeated, tag = 1)]
    pub attributes: Vec<KeyValue>,
}

/// The spans of one instrumentation scope.
#[derive(Message)]
pub struct ScopeSpans {
    #[prost(message, repeated, tag = 2)]
    pub spans: Vec<Span>,
}

/// One traced request.
#[derive(Message)]
pub struct Span {
    #[prost(bytes, tag = 1)]
    pub trace_id: Vec<u8>,
    #[prost(bytes, tag = 2)]
    pub span_id: Vec<u8>,
    #[prost(string, tag = 3)]
    pub trace_state: String,
    #[prost(bytes, tag = 4)]
    pub parent_span_id: Vec<u8>,
    #[prost(string, tag = 5)]
    pub name: String,
    #[prost(int32, tag = 6)]
    pub kind: i32,
    #[prost(fixed64, tag = 7)]
    pub start_time_unix_nano: u64,
    #[prost(fixed64, tag = 8)]
    pub end_time_unix_nano: u64,
    #[prost(message, repeated, tag = 9)]
    pub attributes: Vec<KeyValue>,
    #[prost(message, optional, tag = 15)]
    pub status: Option<SpanStatus>,
}

/// The outcome of a span.
#[derive(Message)]
pub struct SpanStatus {
    #[prost(int32, tag = 3)]
    pub code: i32,
}

/// An attribute of a span or a resource.
#[derive(Message, PartialEq)]
pub struct KeyValue {
    #[prost(string, tag = 1)]
    key: String,
    #[prost(message, required, tag = 2)]
    value: AnyValue,
}

#[derive(Message, PartialEq)]
struct AnyValue {
    #[prost(oneof = "Value", tags = "1, 3")]
    value: Option<Value>,
}

#[derive(Oneof, PartialEq)]
enum Value {
    #[prost(string, tag = 1)]
    Text(String),
    #[prost(int64, tag = 3)]
    Integer(i64),
}

impl KeyValue {
    pub fn text(key: &str, text: &str) -> Self {
        Self {
            key: key.into(),
            value: AnyValue {
                value: Some(Value::Text(truncated(text))),
            },
        }
    }

    pub fn integer(key: &str, number: i64) -> Self {
        Self {
            key: key.into(),
            value: AnyValue {
                value: Some(Value::Integer(number)),
            },
        }
    }
}

/// Shortens `text` to at most [`MAX_TEXT`] bytes of whole characters.
pub fn truncated(text: &str) -> String {
    (0..=text.len().min(MAX_TEXT))
        .rev()
        .find_map(|end| text.get(..end))
        .unwrap_or_default()
        .to_owned()
}

impl ExportRequest {
    pub fn new(attributes: Vec<KeyValue>, spans: Vec<Span>) -> Self {
        let resource = OtlpResource { attributes };
        let scope_spans = vec![ScopeSpans { spans }];
        Self {
            resource_spans: vec![ResourceSpans {
                resource,
                scope_spans,
            }],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected bytes are from the Python package `opentelemetry-proto`.
    #[test]
    fn encoding_matches_official_definitions() {
        let span = Span {
            trace_id: vec![1],
            span_id: vec![2],
            trace_state: "s".into(),
            parent_span_id: vec![3],
            name: "n".into(),
            kind: SPAN_KIND_SERVER,
            start_time_unix_nano: 4,
            end_time_unix_nano: 5,
            attributes: vec![KeyValue::integer("i", 6)],
            status: Some(SpanStatus {
                code: STATUS_CODE_ERROR,
            }),
        };
        let encoded =
            ExportRequest::new(vec![KeyValue::text("k", "v")], vec![span]).encode_to_vec();
        assert_eq!(
            data_encoding::BASE64.encode(&encoded),
            "CkAKCgoICgFrEgMKAXYSMhIwCgEBEgECGgFzIgEDKgFuMAI5BAAAAAAAAABBBQAAAAAAAABKBwoBaRICGAZ6AhgC"
        );
    }
}
