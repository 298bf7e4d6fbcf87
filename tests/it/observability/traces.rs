//! OpenTelemetry traces, and the histograms of the time at backends.

mod replies;

use std::net::{SocketAddr, TcpListener};

use data_encoding::HEXLOWER;
use portcullis_telemetry::traces::otlp::{ExportRequest, KeyValue, Span};
use portcullis_testing::backend::{Backend, refusing_address};
use portcullis_testing::eventually;
use portcullis_testing::grpc::Grpc;
use prost::Message;

use crate::fixtures::gateway::Gateway;

const TRACE: &str = "0123456789abcdef0123456789abcdef";
const PARENT: &str = "1122334455667788";
const ENABLED: &str = "enable-opentelemetry: true";

struct Traced {
    gateway: Gateway,
    backend: Backend,
    collector: Grpc,
}

fn exporting_to(collector: SocketAddr) -> String {
    format!(
        "otlp-collector-host: {}\notlp-collector-port: {}",
        collector.ip(),
        collector.port()
    )
}

impl Traced {
    fn start(annotations: &[(&str, &str)], settings: &[&str]) -> Self {
        let (backend, collector) = (Backend::echo(), Grpc::plain());
        let export = exporting_to(collector.address());
        let gateway = Gateway::in_front_of(
            backend.address(),
            annotations,
            &[settings, &[&export]].concat(),
        );
        Self {
            gateway,
            backend,
            collector,
        }
    }

    /// Returns `traceparent` and `tracestate` as the backend received them.
    fn request(&self, target: &str, parent: &str) -> (String, Option<String>) {
        let fields = format!("Host: a.example\r\ntraceparent: {parent}\r\ntracestate: a=b");
        assert_eq!(
            self.gateway
                .client()
                .ask(format!("GET {target} HTTP/1.1\r\n{fields}\r\n\r\n"))
                .status,
            200
        );
        let request = self.backend.requests().pop().unwrap();
        (
            request.field("traceparent").unwrap().into(),
            request.field("tracestate").map(Into::into),
        )
    }

    /// Stops the gateway, which exports its queue, and returns the spans of `a.example`.
    fn spans(mut self) -> Vec<Span> {
        self.gateway.terminate();
        self.gateway.wait();
        let calls = self.collector.requests();
        let resources = calls.iter().flat_map(|call| {
            ExportRequest::decode(&call.body[5..])
                .unwrap()
                .resource_spans
        });
        let spans = resources
            .flat_map(|resource| resource.scope_spans)
            .flat_map(|scope| scope.spans);
        spans
            .filter(|span| has(span, "server.address", "a.example"))
            .collect()
    }
}

fn has(span: &Span, key: &str, value: &str) -> bool {
    span.attributes.contains(&KeyValue::text(key, value))
}

#[test]
fn span_is_between_the_client_and_backend_spans() {
    let traced = Traced::start(&[], &[ENABLED]);
    let (forwarded, state) = traced.request(
        "/cart?token=confidential",
        &format!("00-{TRACE}-{PARENT}-01"),
    );
    assert!(
        traced
            .request("/", &format!("00-{TRACE}-{PARENT}-00"))
            .0
            .ends_with("-00")
    );
    let [span] = traced.spans().try_into().unwrap();
    assert_eq!(
        forwarded,
        format!("00-{TRACE}-{}-01", HEXLOWER.encode(&span.span_id))
    );
    assert_eq!(
        [
            HEXLOWER.encode(&span.trace_id),
            HEXLOWER.encode(&span.parent_span_id)
        ],
        [TRACE, PARENT]
    );
    assert_eq!(
        (&*span.name, &*span.trace_state, state.as_deref()),
        ("GET /", "a=b", Some("a=b"))
    );
    assert!(
        has(&span, "url.path", "/cart") && has(&span, "portcullis.service", "web"),
        "{span:?}"
    );
    assert!(
        span.attributes
            .contains(&KeyValue::integer("http.response.status_code", 200))
    );
    assert!(span.status.is_none() && span.start_time_unix_nano < span.end_time_unix_nano);
    assert!(!format!("{span:?}").contains("confidential"));
}

#[test]
fn annotations_override_the_settings() {
    let sent = format!("00-{TRACE}-{PARENT}-01");
    let annotations = [
        ("enable-opentelemetry", "true"),
        ("opentelemetry-trust-incoming-span", "false"),
        (
            "opentelemetry-operation-name",
            "HTTP $request_method $service_name $uri",
        ),
    ];
    let traced = Traced::start(&annotations, &["opentelemetry-operation-name: other"]);
    let (forwarded, state) = traced.request(&"/x".repeat(2000), &sent);
    assert!(!forwarded.contains(TRACE) && state.is_none());
    let [span] = traced.spans().try_into().unwrap();
    assert!(span.name.starts_with("HTTP GET web /x") && span.parent_span_id.is_empty());
    assert!(span.encoded_len() < 2000, "long values are truncated");

    let untraced = Traced::start(&[("enable-opentelemetry", "false")], &[ENABLED]);
    assert_eq!(untraced.request("/", &sent).0, sent);
    assert!(untraced.spans().is_empty());
}

#[test]
fn the_ratio_selects_traces_by_their_id() {
    let sampler = "otel-sampler: TraceIdRatioBased\notel-sampler-ratio: 0.25\notel-sampler-parent-based: false";
    let traced = Traced::start(&[], &[ENABLED, sampler]);
    for digit in 0..16 {
        let (forwarded, _) = traced.request(
            "/",
            &format!("00-{:.24}{digit:x}0000000-{PARENT}-01", TRACE),
        );
        assert_eq!(forwarded.ends_with("-01"), digit < 4);
    }
    assert_eq!(traced.spans().len(), 4);
}

#[test]
fn errors_of_the_gateway_have_their_reason() {
    let traced = Traced::start(&[("whitelist-source-range", "invalid")], &[ENABLED]);
    assert_eq!(traced.gateway.client().get("a.example", "/").status, 503);
    let [span] = traced.spans().try_into().unwrap();
    assert!(
        span.status.is_some() && has(&span, "error.type", "503"),
        "{span:?}"
    );
    assert!(format!("{span:?}").contains("portcullis.reason"));
}

#[test]
fn full_batches_do_not_wait_for_the_delay() {
    let traced = Traced::start(
        &[],
        &[
            ENABLED,
            "otel-schedule-delay-millis: 3600000",
            "otel-max-export-batch-size: 64",
        ],
    );
    let mut client = traced.gateway.client();
    (0..150).for_each(|_| assert_eq!(client.get("a.example", "/").status, 200));
    drop(client);
    eventually("a batch", || {
        traced.gateway.metric("portcullis_spans_exported_total") >= 64.0
    });
    assert_eq!(traced.spans().len(), 150);
}

#[test]
fn a_failing_collector_costs_only_spans() {
    let (backend, silent) = (Backend::echo(), TcpListener::bind("127.0.0.1:0").unwrap());
    let gateway = Gateway::with(
        &backend,
        &[
            ENABLED,
            &exporting_to(silent.local_addr().unwrap()),
            "otel-max-queuesize: 4",
        ],
    );
    (0..20).for_each(|_| assert_eq!(gateway.client().get("a.example", "/").status, 200));
    eventually("dropped spans", || {
        gateway.metric("portcullis_spans_dropped_total") >= 12.0
    });

    let gateway = Gateway::with(
        &backend,
        &[
            ENABLED,
            &exporting_to(refusing_address()),
            "otel-schedule-delay-millis: 1",
        ],
    );
    assert_eq!(gateway.client().get("a.example", "/").status, 200);
    eventually("the warning", || {
        gateway.log().contains("cannot export spans")
    });
}

#[test]
fn connect_and_header_durations_count_every_forwarded_request() {
    let (http1, http2) = (Backend::echo(), Grpc::plain());
    for (address, protocol) in [(http1.address(), "HTTP"), (http2.address(), "GRPC")] {
        let gateway = Gateway::in_front_of(address, &[("backend-protocol", protocol)], &[]);
        let metric = |name: &str| gateway.metric(&format!("nginx_ingress_controller_{name}"));
        let connect_times = [1.0, 2.0].map(|count| {
            assert_eq!(gateway.client().get("a.example", "/").status, 200);
            eventually("the request", || {
                metric("header_duration_seconds_count") == count
            });
            assert_eq!(metric("connect_duration_seconds_count"), count);
            metric("connect_duration_seconds_sum")
        });
        assert!(connect_times[0] > 0.0);
        assert_eq!(
            connect_times[0], connect_times[1],
            "the second request reuses the connection"
        );
    }
}
