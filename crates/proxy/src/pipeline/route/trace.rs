//! Starts the span of a request, with the attributes of the semantic conventions for HTTP servers.

use http::Version;
use http::header::USER_AGENT;
use portcullis_base::fields::Fields;
use portcullis_settings::traces::SpanName;
use portcullis_snapshot::routing::hosts::{Route, RouteAction};
use portcullis_telemetry::traces::context::TraceContext;
use portcullis_telemetry::traces::otlp::{KeyValue, MAX_TEXT, SPAN_KIND_SERVER, Span, truncated};

use super::view::RouteView;
use crate::exchange::trace::{Recording, TRACEPARENT, TRACESTATE, Trace};
use crate::pipeline::scripted;

#[cold]
pub fn start(view: &RouteView<'_>, route: Option<&Route>) -> Option<Box<Trace>> {
    let settings = view.settings();
    let traces = &view.snapshot.traces;
    let headers = view.request.headers();
    let queue = view
        .connection()
        .pipeline
        .worker
        .journal
        .stats
        .spans
        .get()?;
    // A route of the Gateway API can have the name of an Ingress.
    let options = route
        .filter(|_| view.listener.is_none())
        .and_then(|route| traces.get(&route.owner));
    if !options
        .and_then(|options| options.is_enabled)
        .unwrap_or(settings.enable_opentelemetry)
    {
        return None;
    }
    let trusts = options.and_then(|options| options.trusts_incoming);
    let parent =
        parent(headers).filter(|_| trusts.unwrap_or(settings.opentelemetry_trust_incoming_span));
    let context = TraceContext::start(parent, settings);
    let recording = context.is_sampled.then(|| {
        let name = options.and_then(|options| options.name.as_deref());
        let span = Span {
            trace_id: context.trace_id.to_be_bytes().into(),
            span_id: context.span_id.to_be_bytes().into(),
            parent_span_id: parent
                .map(|parent| parent.span_id.to_be_bytes().into())
                .unwrap_or_default(),
            trace_state: parent.and_then(|_| state(headers)).unwrap_or_default(),
            ..describe(
                view,
                route,
                name.or(settings.opentelemetry_operation_name.as_ref()),
            )
        };
        Recording {
            span,
            queue: queue.clone(),
            settings: view.request.visitor().settings.settings.clone(),
        }
    });
    Some(Box::new(Trace {
        context,
        has_parent: parent.is_some(),
        recording,
        reason: "",
        is_broken: false,
    }))
}

/// A repeated header is invalid.
fn parent(headers: &Fields) -> Option<TraceContext> {
    let mut values = headers.get_all(TRACEPARENT);
    TraceContext::parse(values.next()?.as_bytes()).filter(|_| values.next().is_none())
}

fn state(headers: &Fields) -> Option<String> {
    let values: Vec<_> = headers
        .get_all(TRACESTATE)
        .filter_map(|value| value.to_str().ok())
        .collect();
    Some(values.join(",")).filter(|state| state.len() <= MAX_TEXT)
}

/// Without the query, which often contains tokens.
fn describe(view: &RouteView<'_>, route: Option<&Route>, name: Option<&SpanName>) -> Span {
    let request = view.request.head();
    let [namespace, ingress, service, rule] = route.map(route_names).unwrap_or_default();
    let name = match name {
        Some(name) => name.fill(&scripted::values(None, view.request, route)),
        None => format!("{} {rule}", request.method()),
    };
    let version = match request.version() {
        Version::HTTP_10 => "1.0",
        Version::HTTP_2 => "2",
        Version::HTTP_3 => "3",
        _ => "1.1",
    };
    let user_agent = request
        .headers()
        .get(USER_AGENT)
        .and_then(|value| value.to_str().ok());
    let attributes = [
        ("http.request.method", request.method().as_str()),
        ("http.route", rule),
        (
            "url.scheme",
            if view.request.visitor().is_https() {
                "https"
            } else {
                "http"
            },
        ),
        ("url.path", request.uri().path()),
        ("server.address", view.request.host().unwrap_or_default()),
        (
            "client.address",
            &view.request.visitor().address.client.to_string(),
        ),
        ("network.protocol.version", version),
        ("user_agent.original", user_agent.unwrap_or_default()),
        ("portcullis.namespace", namespace),
        ("portcullis.ingress", ingress),
        ("portcullis.service", service),
    ];
    let present = attributes
        .into_iter()
        .filter(|(_, value)| !value.is_empty());
    let attributes = present
        .map(|(key, value)| KeyValue::text(key, value))
        .collect();
    Span {
        name: truncated(name.trim_end()),
        kind: SPAN_KIND_SERVER,
        attributes,
        ..Span::default()
    }
}

fn route_names(route: &Route) -> [&str; 4] {
    let service = if let RouteAction::Forward(backend) = &route.action {
        &*backend.service.name
    } else {
        ""
    };
    [
        &route.owner.namespace,
        &route.owner.name,
        service,
        &route.path,
    ]
}
