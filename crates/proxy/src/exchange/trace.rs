//! The tracing span of a request, which lasts until its response ends.

use std::sync::Arc;
use std::time::Duration;

use http::{HeaderName, HeaderValue, StatusCode};
use portcullis_base::clock;
use portcullis_base::fields::Fields;
use portcullis_base::grpc::GrpcStatus;
use portcullis_settings::Settings;
use portcullis_telemetry::traces::context::TraceContext;
use portcullis_telemetry::traces::export::SpanQueue;
use portcullis_telemetry::traces::otlp::{KeyValue, STATUS_CODE_ERROR, Span, SpanStatus};

pub const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");
pub const TRACESTATE: HeaderName = HeaderName::from_static("tracestate");

/// The trace context of a request, and its span if it is sampled.
pub struct Trace {
    pub context: TraceContext,
    pub has_parent: bool,
    /// `None` if the request is not sampled.
    pub recording: Option<Recording>,
    /// The same reason as in the access log.
    pub reason: &'static str,
    pub is_broken: bool,
}

/// An unfinished span, and the exporter queue that will receive it.
pub struct Recording {
    pub span: Span,
    pub queue: Arc<SpanQueue>,
    pub settings: Arc<Settings>,
}

impl Trace {
    /// Makes this span the parent of the backend's span.
    #[cold]
    pub fn propagate(&self, headers: &mut Fields) {
        // A `tracestate` without a usable parent belongs to another trace.
        if !self.has_parent {
            headers.remove(TRACESTATE);
        }
        if let Ok(value) = HeaderValue::try_from(self.context.to_string()) {
            headers.insert(TRACEPARENT, value);
        }
    }

    /// Completes the span with the outcome of the request, and queues it for export.
    #[cold]
    pub fn finish(&mut self, status: StatusCode, call: Option<GrpcStatus>, duration: Duration) {
        // A request that is not sampled has no span.
        let Some(Recording {
            mut span,
            queue,
            settings,
        }) = self.recording.take()
        else {
            return;
        };

        let nanos = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        span.end_time_unix_nano = nanos(clock::since_epoch());
        span.start_time_unix_nano = span.end_time_unix_nano.saturating_sub(nanos(duration));

        span.attributes.push(KeyValue::integer(
            "http.response.status_code",
            status.as_u16().into(),
        ));
        if let Some(call) = call {
            span.attributes.push(KeyValue::integer(
                "rpc.grpc.status_code",
                call.code().into(),
            ));
        }
        if !self.reason.is_empty() {
            span.attributes
                .push(KeyValue::text("portcullis.reason", self.reason));
        }

        // In OpenTelemetry, a 4xx is not an error of a server span. A broken response is one that
        // the client did not get in full.
        let status = call.and_then(GrpcStatus::server_error).unwrap_or(status);
        if status.is_server_error() || self.is_broken {
            // A broken response can have any status, so its reason identifies the error.
            let kind = if self.is_broken {
                self.reason
            } else {
                status.as_str()
            };
            span.attributes.push(KeyValue::text("error.type", kind));
            span.status = Some(SpanStatus {
                code: STATUS_CODE_ERROR,
            });
        }

        queue.push(span, &settings);
    }
}
