//! The schemas of Gateway API 1.7, for both release channels. Any unknown key outside `metadata`
//! could restrict access.

use super::Shape::{Any, Bool, Integer, List, OneOf, Text, Word};
use super::formats::{
    ANNOTATIONS, CONTROLLER, HOST, KIND, LABEL, LABELS, METADATA, NAME, NAME_OR_EMPTY, NUMBER,
    PATH, PORT, SELECTING_LABELS, TEXTS, WORD, document,
};
use super::{
    Element, FieldRole, Kind, Map, SchemaField, Shape, StringFormat, UnknownKeyPolicy, harmless,
    map, member, required, target, unsupported, used,
};
use crate::annotations::tls::LISTENER_OPTIONS;
use crate::objects::gateway::DEFAULT_CERTIFICATE;
use crate::objects::gateway_route::{FILTER_FIELDS, parse_duration, path_problem};

pub(super) fn for_kind(kind: Kind) -> Option<Shape> {
    Some(match kind {
        Kind::BackendTlsPolicy => BACKEND_TLS_POLICY,
        Kind::Gateway => GATEWAY,
        Kind::GatewayClass => GATEWAY_CLASS,
        Kind::GrpcRoute => GRPC_ROUTE,
        Kind::HttpRoute => HTTP_ROUTE,
        Kind::ListenerSet => LISTENER_SET,
        Kind::ReferenceGrant => REFERENCE_GRANT,
        Kind::TcpRoute | Kind::UdpRoute => PORT_ROUTE,
        Kind::TlsRoute => TLS_ROUTE,
        _ => return None,
    })
}

/// Defines a whole document by the members of its `spec`.
macro_rules! object {
    ($($spec:tt)+) => {
        document!(Close, METADATA: required("spec", map!(Close: $($spec)+)), harmless("status", Any))
    };
}

/// Defines a reference to an object, with further members.
macro_rules! reference {
    ($($more:tt)*) => {
        map!(Close:
            used("group", NAME_OR_EMPTY),
            used("kind", KIND),
            required("name", WORD),
            used("namespace", LABEL),
            $($more)*
        )
    };
}

const REFERENCE: Shape = reference!();

const GATEWAY_CLASS: Shape = object!(
    required("controllerName", CONTROLLER),
    // The decoder rejects a class that has parameters.
    used("parametersRef", Any);
    .with_harmless(&["description"])
);

const GATEWAY: Shape = object!(
    used("addresses", List(&map!(Close:
        used("type", WORD), used("value", Text), unsupported("routability");
        .unique_by(&[&["value"]])
    ))),
    used("allowedListeners", map!(Close: used("namespaces", NAMESPACES))),
    required("gatewayClassName", WORD),
    used("infrastructure", map!(Close:
        used("annotations", ANNOTATIONS), used("labels", LABELS), used("parametersRef", Any),
    )),
    required("listeners", List(&LISTENER)),
    used("tls", map!(Close:
        used("backend", map!(Close: used("clientCertificateRef", REFERENCE))),
        used("frontend", map!(Close:
            // An API server requires `{}` for "no validation". Without that, its lines may be lost.
            target("default", FRONTEND),
            used("perPort", List(&map!(Close:
                required("port", PORT), target("tls", FRONTEND);
                .unique_by(&[&["port"]])
            ))),
        )),
    ));
    // Ignoring this field only means that fewer routes attach.
    .with_harmless(&["defaultScope"])
);

const FRONTEND: Shape = map!(Close: used("validation", map!(Close:
    required("caCertificateRefs", List(&REFERENCE)),
    used("mode", OneOf(&["AllowValidOnly", "AllowInsecureFallback"])),
)));

const NAMESPACES: Shape = map!(Close:
    used("from", OneOf(&["All", "Selector", "Same", "None"])),
    used("selector", map!(Close:
        used("matchLabels", SELECTING_LABELS),
        used("matchExpressions", List(&map!(Close:
            required("key", Text), required("operator", Text), used("values", TEXTS),
        ))),
    )),
);

const LISTENER_SET: Shape = object!(
    required("listeners", List(&LISTENER)),
    required("parentRef", REFERENCE),
);

const LISTENER: Shape = map!(Close:
    used("allowedRoutes", map!(Close:
        used("kinds", List(&map!(Close: used("group", NAME_OR_EMPTY), required("kind", KIND)))),
        used("namespaces", NAMESPACES),
    )),
    used("filters", map!(Close: used("requests", List(&map!(Close:
        used("extensionRef", Any),
        used("externalAuth", EXTERNAL_AUTH),
        required("type", OneOf(&["ExtensionRef", "ExternalAuth"]));
        .with_rule(has_options_of_its_type)
    ))))),
    used("hostname", HOST),
    required("name", NAME),
    required("port", PORT),
    required("protocol", WORD),
    used("tls", map!(Close:
        used("certificateRefs", List(&REFERENCE)),
        used("mode", OneOf(&["Terminate", "Passthrough"])),
        // Other implementations use these options to require client certificates or a TLS version.
        member("options", Any, TLS_OPTIONS);
        .with_rule(has_certificates)
    ));
    .with_rule(has_tls_of_its_protocol)
    .unique_by(&[&["name"], &["port", "protocol", "hostname"]])
);

const TLS_OPTIONS: FieldRole = FieldRole::UnsupportedExcept {
    switch: DEFAULT_CERTIFICATE,
    texts: &LISTENER_OPTIONS,
};

fn has_certificates(tls: &Element<'_>) -> Option<String> {
    let is_complete = tls.get_str("mode") == Some("Passthrough")
        || tls.get("options").is_some()
        || !tls.items_at(["certificateRefs"]).is_empty();
    (!is_complete).then(|| "certificateRefs is missing".into())
}

fn has_tls_of_its_protocol(listener: &Element<'_>) -> Option<String> {
    let protocol = listener.get_str("protocol")?;
    let problem = match (protocol, listener.get("tls")) {
        ("HTTP" | "TCP" | "UDP", Some(_)) => "takes no tls",
        ("TLS", None) => "needs tls",
        ("HTTPS", Some(tls)) if tls.get_str("mode") == Some("Passthrough") => {
            "cannot pass TLS through"
        }
        _ => return None,
    };
    Some(format!("a listener with the protocol {protocol} {problem}"))
}

const REFERENCE_GRANT: Shape = object!(
    required(
        "from",
        List(&map!(Close:
            required("group", NAME_OR_EMPTY), required("kind", KIND), required("namespace", LABEL),
        ))
    ),
    required(
        "to",
        List(&map!(Close:
            used("group", NAME_OR_EMPTY), required("kind", KIND), used("name", WORD),
        ))
    ),
);

const BACKEND_TLS_POLICY: Shape = object!(
    unsupported("options"),
    target(
        "targetRefs",
        List(&reference!(
            used("sectionName", NAME);
            .unique_by(&[&["group", "kind", "name", "sectionName"]])
        ))
    ),
    required(
        "validation",
        map!(Close:
            used("caCertificateRefs", List(&REFERENCE)),
            required("hostname", HOST),
            used("subjectAltNames", List(&map!(Close:
                required("type", OneOf(&["Hostname", "URI"])), used("hostname", HOST), used("uri", WORD),
            ))),
            used("wellKnownCACertificates", OneOf(&["System", ""]));
            .with_rule(has_one_source_of_trust)
        )
    ),
);

fn has_one_source_of_trust(validation: &Element<'_>) -> Option<String> {
    let has_references = !validation.items_at(["caCertificateRefs"]).is_empty();
    let has_public_roots = validation.get_str("wellKnownCACertificates") == Some("System");
    (has_references == has_public_roots)
        .then(|| "set either caCertificateRefs or wellKnownCACertificates".into())
}

/// Defines a route by its `rules`, with further members.
macro_rules! route {
    ($rules:expr $(, $more:expr)*) => {
        object!(
            $($more,)*
            used("parentRefs", List(&PARENT)),
            $rules,
            // Ignoring this field only means that the route attaches to fewer Gateways.
            harmless("useDefaultGateways", Any),
        )
    };
}

const PARENT: Shape = reference!(
    used("port", PORT), used("sectionName", NAME);
    .unique_by(&[&["group", "kind", "namespace", "name", "sectionName", "port"]])
);

const HOSTNAMES: SchemaField = used("hostnames", List(&HOST));
const PORT_ROUTE: Shape = route!(required("rules", List(&STREAM_RULE)));
const TLS_ROUTE: Shape = route!(required("rules", List(&STREAM_RULE)), HOSTNAMES);
const HTTP_ROUTE: Shape = route!(used("rules", List(&HTTP_RULE)), HOSTNAMES);
const GRPC_ROUTE: Shape = route!(used("rules", List(&GRPC_RULE)), HOSTNAMES);

const STREAM_RULE: Shape = map!(Close:
    required("backendRefs", List(&BACKEND)), harmless("name", Any);
    .unique_by(&[&["name"]])
);

/// Defines an HTTP or gRPC rule, given the shape of its `matches` items.
macro_rules! http_rule {
    ($matched:expr) => {
        map!(Close:
            used("backendRefs", List(&reference!(
                used("filters", FILTERS), used("port", PORT), used("weight", WEIGHT);
                .with_rule(has_port)
            ))),
            used("filters", FILTERS),
            used("matches", List(&$matched)),
            harmless("name", Any),
            used("retry", map!(Close:
                used("attempts", NUMBER),
                used("backoff", DURATION),
                used("codes", List(&Integer(100, 999))),
            )),
            // Session persistence does not restrict access, and its decoder warns about mistakes.
            harmless("sessionPersistence", Any),
            used("timeouts", map!(Close: used("backendRequest", DURATION), used("request", DURATION)));
            .unique_by(&[&["name"]])
        )
    };
}

const HTTP_RULE: Shape = http_rule!(map!(Close:
    used("headers", VALUE_MATCHES),
    used("method", OneOf(&[
        "GET", "HEAD", "POST", "PUT", "DELETE", "CONNECT", "OPTIONS", "TRACE", "PATCH",
    ])),
    used("path", map!(Close:
        used("type", OneOf(&["Exact", "PathPrefix", "RegularExpression"])),
        used("value", PATH);
        .with_rule(path_problem)
    )),
    used("queryParams", VALUE_MATCHES),
));

const GRPC_RULE: Shape = http_rule!(map!(Close:
    used("headers", VALUE_MATCHES),
    used("method", map!(Close:
        used("method", WORD), used("service", WORD), used("type", MATCH_TYPE);
        .with_rule(|call| {
            let is_empty = call.get("service").is_none() && call.get("method").is_none();
            is_empty.then(|| "name a service or a method".into())
        })
    )),
));

const MATCH_TYPE: Shape = OneOf(&["Exact", "RegularExpression"]);
const VALUE_MATCHES: Shape = List(&map!(Close:
    required("name", FIELD_NAME), used("type", MATCH_TYPE), required("value", WORD);
    .unique_by(&[&["name"]])
));

const FIELD_NAME: Shape = Word(&StringFormat {
    expected: "a name without spaces or separators",
    accepts: |name| http::HeaderName::try_from(name).is_ok(),
});

const DURATION: Shape = Word(&StringFormat {
    expected: "a duration such as 1m30s",
    accepts: |text| parse_duration(text).is_some(),
});

const WEIGHT: Shape = Integer(0, 1_000_000);
const BACKEND: Shape = reference!(used("port", PORT), used("weight", WEIGHT); .with_rule(has_port));

fn has_port(backend: &Element<'_>) -> Option<String> {
    let is_service = backend.get_str("kind").is_none_or(|kind| kind == "Service");
    (is_service && backend.get("port").is_none()).then(|| "the Service needs a port".into())
}

const FILTERS: Shape = List(&map!(Close:
    used("cors", map!(Close:
        used("allowCredentials", Bool),
        used("allowHeaders", TEXTS),
        used("allowMethods", TEXTS),
        used("allowOrigins", TEXTS),
        used("exposeHeaders", TEXTS),
        used("maxAge", NUMBER),
    )),
    // The filter decoder rejects this field.
    used("extensionRef", Any),
    used("externalAuth", EXTERNAL_AUTH),
    used("requestHeaderModifier", HEADER_MODIFIER),
    used("requestMirror", map!(Close:
        required("backendRef", BACKEND),
        used("fraction", map!(Close: used("denominator", NUMBER), required("numerator", NUMBER))),
        used("percent", NUMBER),
    )),
    used("requestRedirect", map!(Close:
        used("hostname", HOST),
        used("path", PATH_MODIFIER),
        used("port", PORT),
        used("scheme", Word(&StringFormat {
            expected: "http or https",
            accepts: |scheme| matches!(scheme, "http" | "https"),
        })),
        used("statusCode", Integer(300, 399)),
    )),
    used("responseHeaderModifier", HEADER_MODIFIER),
    required("type", OneOf(&[
        "CORS", "ExtensionRef", "ExternalAuth", "RequestHeaderModifier", "RequestMirror",
        "RequestRedirect", "ResponseHeaderModifier", "URLRewrite",
    ])),
    used("urlRewrite", map!(Close: used("hostname", HOST), used("path", PATH_MODIFIER)));
    .with_rule(has_options_of_its_type)
));

fn has_options_of_its_type(filter: &Element<'_>) -> Option<String> {
    let given = filter.get_str("type")?;
    for (kind, key) in FILTER_FIELDS {
        if (kind == given) != filter.get(key).is_some() {
            return Some(format!(
                "a filter of type {kind} and the {key} field require each other"
            ));
        }
    }
    None
}

const HEADERS: Shape = List(&map!(Close:
    required("name", FIELD_NAME), required("value", Text);
    .unique_by(&[&["name"]])
));
const HEADER_MODIFIER: Shape = map!(Close:
    used("add", HEADERS), used("remove", TEXTS), used("set", HEADERS),
);

const PATH_MODIFIER: Shape = map!(Close:
    used("replaceFullPath", Text),
    used("replacePrefixMatch", Text),
    required("type", OneOf(&["ReplaceFullPath", "ReplacePrefixMatch"]));
    .with_rule(|path| {
        let key = match path.get_str("type")? {
            "ReplaceFullPath" => "replaceFullPath",
            _ => "replacePrefixMatch",
        };
        path.get(key).is_none().then(|| format!("{key} is missing"))
    })
);

const EXTERNAL_AUTH: Shape = map!(Close:
    required("backendRef", reference!(used("port", PORT); .with_rule(has_port))),
    used("forwardBody", map!(Close: used("maxSize", NUMBER))),
    used("grpc", map!(Close: used("allowedHeaders", TEXTS))),
    used("http", map!(Close:
        used("allowedHeaders", TEXTS), used("allowedResponseHeaders", TEXTS), used("path", Text),
    )),
    required("protocol", OneOf(&["HTTP", "GRPC"]));
    .with_rule(|auth| {
        let has_other_options = match auth.get_str("protocol")? {
            "HTTP" => auth.get("grpc").is_some(),
            _ => auth.get("http").is_some(),
        };
        has_other_options.then(|| "the options do not belong to the protocol".into())
    })
);
