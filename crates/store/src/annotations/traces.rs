//! OpenTelemetry traces.

use portcullis_settings::traces::SpanName;

use super::readers::SWITCH;
use super::row::{Annotation, OnInvalid::Ignored, Reader, annotations};

const NAME: Reader<SpanName> = Reader {
    expects: SpanName::EXPECTED,
    read: |value| Ok(SpanName::new(value.text)?),
};

pub const ROWS: &[Annotation] = annotations! {
    /// Records [traces](tracing.md) of requests. Requires the setting `otlp-collector-host`.
    "enable-opentelemetry": SWITCH => |stated, on| stated.route.traces.is_enabled = Some(on),
        Ignored, "the setting `enable-opentelemetry`", "true";
    /// Continues the trace in the `traceparent` header of the client. Otherwise each request starts
    /// a new one.
    "opentelemetry-trust-incoming-span": SWITCH => |stated, on| stated.route.traces.trusts_incoming = Some(on),
        Ignored, "the setting `opentelemetry-trust-incoming-span`", "false";
    /// Name of the spans.
    "opentelemetry-operation-name": NAME => |stated, name| stated.route.traces.name = Some(name.into()),
        Ignored, "the setting `opentelemetry-operation-name`", "$request_method $service_name";
};
