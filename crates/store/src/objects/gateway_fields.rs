//! The fields of the kinds of the Gateway API 1.7, in both channels.
//!
//! Any other field, or a value of another type, could restrict access, so the decoders close what
//! it covers. The only exceptions are the [`Harmless`] fields.

use super::{Diagnostics, Element, Field, Kind};
use Shape::{Bool, Elsewhere, Harmless, Labels, List, Map, Number, OneOf, Only, Text, Unsupported};

/// The expected type of a field.
pub(super) enum Shape {
    Text,
    Number,
    Bool,
    OneOf(&'static [&'static str]),
    /// A mapping of strings.
    Labels,
    Map(&'static [(&'static str, Shape)]),
    List(&'static Shape),
    /// A list whose items are checked one by one, because each covers only itself.
    Elsewhere,
    /// Cannot restrict access, or its decoder closes what it covers.
    Harmless,
    /// Known, but not implemented. Accepted only if it is empty.
    Unsupported,
    /// Like `Unsupported`, but also accepts a mapping with only this key, and `"true"` or
    /// `"false"`.
    Only(&'static str),
}

/// In `tls.options` of a listener without `certificateRefs`.
pub const DEFAULT_CERTIFICATE: &str = "portcullis.dev/default-certificate";

/// Limit for the fields that one message names.
const MAX_NAMED: usize = 3;

/// Describes what is not understood in `field`. `None` if everything is.
pub(super) fn check(field: &Field<'_>, shape: &Shape) -> Option<Box<str>> {
    let mut problems = Vec::new();
    collect(field, shape, &mut problems);
    message(&problems)
}

/// Like [`check`], for a whole object with a `spec` of this shape.
pub(super) fn check_object(object: &Field<'_>, spec: &Shape) -> Option<Box<str>> {
    const OBJECT: Shape = Map(&[
        ("apiVersion", Harmless),
        ("kind", Harmless),
        ("metadata", Harmless),
        ("spec", Harmless),
        ("status", Harmless),
    ]);
    let mut problems = Vec::new();
    collect(object, &OBJECT, &mut problems);
    collect(&object.member("spec"), spec, &mut problems);
    message(&problems)
}

fn message(problems: &[String]) -> Option<Box<str>> {
    let named = problems.iter().take(MAX_NAMED).map(String::as_str);
    let all: Vec<_> = named
        .chain((problems.len() > MAX_NAMED).then_some("and more"))
        .collect();
    (!all.is_empty()).then(|| all.join(", ").into())
}

/// Adds a message for each deviation of `field` from `shape`. It stops one past [`MAX_NAMED`],
/// which is enough to say "and more".
fn collect(field: &Field<'_>, shape: &Shape, problems: &mut Vec<String>) {
    if problems.len() > MAX_NAMED {
        return;
    }

    let unused = &mut Diagnostics::new();
    match (shape, field.element()) {
        // These values are accepted.
        (Harmless, _) | (_, Element::Null) | (Elsewhere, Element::List(_)) => {}
        (Text, Element::String(_)) | (Number, Element::Integer(_)) | (Bool, Element::Bool(_)) => {}
        (OneOf(values), Element::String(value)) if values.contains(&&**value) => {}
        (Unsupported | Only(_), element) if is_empty(element) => {}
        (Only(key), element @ Element::Map(entries))
            if entries.len() == 1 && matches!(element.get_str(key), Some("true" | "false")) => {}

        // Collections are checked member by member.
        (List(item_shape), Element::List(_)) => {
            for item in field.items(unused) {
                // A null field counts as missing, but a null item would be decoded as an empty one.
                // An empty match, for example, matches all requests.
                if item.is_null() && problems.len() <= MAX_NAMED {
                    problems.push(format!("{item} is null"));
                } else {
                    collect(&item, item_shape, problems);
                }
            }
        }
        (Labels, Element::Map(_)) => {
            for (_, value) in field.entries(unused) {
                collect(&value, &Text, problems);
            }
        }
        (Map(known), Element::Map(_)) => {
            for (key, member) in field.entries(unused) {
                match known.iter().find(|(name, _)| *name == key) {
                    Some((_, shape)) => collect(&member, shape, problems),
                    None if problems.len() <= MAX_NAMED => {
                        problems.push(format!("{member} is an unknown field"))
                    }
                    None => {}
                }
            }
        }

        (Unsupported | Only(_), _) => problems.push(format!("{field} is not supported")),
        (OneOf(values), _) => problems.push(format!("{field} is not one of {}", values.join("/"))),
        (Text, _) => problems.push(format!("{field} is not a string")),
        (Number, _) => problems.push(format!("{field} is not a whole number")),
        (Bool, _) => problems.push(format!("{field} is not true or false")),
        (List(_) | Elsewhere, _) => problems.push(format!("{field} is not a list")),
        (Map(_) | Labels, _) => problems.push(format!("{field} is not a mapping")),
    }
}

/// Whether a value has no content. That includes a mapping of empty lists.
fn is_empty(element: &Element<'_>) -> bool {
    let is_nothing =
        |element: &Element<'_>| *element == Element::Null || *element == Element::List(Vec::new());
    match element {
        Element::String(text) => text.is_empty(),
        Element::Map(entries) => entries.iter().all(|(_, value)| is_nothing(value)),
        other => is_nothing(other),
    }
}

const TEXTS: Shape = List(&Text);
const REFERENCE: Shape = Map(&[
    ("group", Text),
    ("kind", Text),
    ("name", Text),
    ("namespace", Text),
]);

const NAMESPACES: Shape = Map(&[
    ("from", OneOf(&["All", "Selector", "Same", "None"])),
    (
        "selector",
        Map(&[
            ("matchLabels", Labels),
            (
                "matchExpressions",
                List(&Map(&[
                    ("key", Text),
                    ("operator", Text),
                    ("values", TEXTS),
                ])),
            ),
        ]),
    ),
]);

pub(super) const GATEWAY_CLASS: Shape = Map(&[
    ("controllerName", Text),
    ("description", Harmless),
    ("parametersRef", Harmless),
]);

const FRONTEND: Shape = Map(&[(
    "validation",
    Map(&[
        ("caCertificateRefs", List(&REFERENCE)),
        ("mode", OneOf(&["AllowValidOnly", "AllowInsecureFallback"])),
    ]),
)]);

pub(super) const GATEWAY: Shape = Map(&[
    (
        "addresses",
        List(&Map(&[
            ("type", Text),
            ("value", Text),
            ("routability", Unsupported),
        ])),
    ),
    ("allowedListeners", Map(&[("namespaces", NAMESPACES)])),
    // Without it, fewer routes attach.
    ("defaultScope", Harmless),
    ("gatewayClassName", Text),
    (
        "infrastructure",
        Map(&[
            ("annotations", Labels),
            ("labels", Labels),
            ("parametersRef", Harmless),
        ]),
    ),
    ("listeners", Elsewhere),
    (
        "tls",
        Map(&[
            ("backend", Map(&[("clientCertificateRef", REFERENCE)])),
            (
                "frontend",
                Map(&[
                    ("default", FRONTEND),
                    (
                        "perPort",
                        List(&Map(&[("port", Number), ("tls", FRONTEND)])),
                    ),
                ]),
            ),
        ]),
    ),
]);

pub(super) const LISTENER_SET: Shape = Map(&[("listeners", Elsewhere), ("parentRef", REFERENCE)]);

pub(super) const LISTENER: Shape = Map(&[
    (
        "allowedRoutes",
        Map(&[
            ("kinds", List(&Map(&[("group", Text), ("kind", Text)]))),
            ("namespaces", NAMESPACES),
        ]),
    ),
    ("filters", Map(&[("requests", LISTENER_FILTERS)])),
    ("hostname", Text),
    ("name", Text),
    ("port", Number),
    ("protocol", Text),
    (
        "tls",
        Map(&[
            ("certificateRefs", List(&REFERENCE)),
            ("mode", OneOf(&["Terminate", "Passthrough"])),
            // Other implementations use them to require client certificates or a version of TLS.
            ("options", Only(DEFAULT_CERTIFICATE)),
        ]),
    ),
]);

pub(super) const REFERENCE_GRANT: Shape = Map(&[("from", Elsewhere), ("to", Elsewhere)]);
pub(super) const GRANT_FROM: Shape = Map(&[("group", Text), ("kind", Text), ("namespace", Text)]);
pub(super) const GRANT_TO: Shape = Map(&[("group", Text), ("kind", Text), ("name", Text)]);

pub(super) const BACKEND_TLS_POLICY: Shape = Map(&[
    ("options", Unsupported),
    (
        "targetRefs",
        List(&Map(&[
            ("group", Text),
            ("kind", Text),
            ("name", Text),
            ("namespace", Text),
            ("sectionName", Text),
        ])),
    ),
    (
        "validation",
        Map(&[
            ("caCertificateRefs", List(&REFERENCE)),
            ("hostname", Text),
            (
                "subjectAltNames",
                List(&Map(&[
                    ("type", OneOf(&["Hostname", "URI"])),
                    ("hostname", Text),
                    ("uri", Text),
                ])),
            ),
            ("wellKnownCACertificates", OneOf(&["System", ""])),
        ]),
    ),
]);

const PARENTS: Shape = List(&Map(&[
    ("group", Text),
    ("kind", Text),
    ("name", Text),
    ("namespace", Text),
    ("port", Number),
    ("sectionName", Text),
]));

/// The `spec` of a route.
pub(super) fn route(kind: Kind) -> &'static Shape {
    // Without `useDefaultGateways`, the route attaches to fewer Gateways.
    match kind {
        Kind::TcpRoute | Kind::UdpRoute => &Map(&[
            ("parentRefs", PARENTS),
            ("rules", Elsewhere),
            ("useDefaultGateways", Harmless),
        ]),
        _ => &Map(&[
            ("hostnames", TEXTS),
            ("parentRefs", PARENTS),
            ("rules", Elsewhere),
            ("useDefaultGateways", Harmless),
        ]),
    }
}

pub(super) fn rule(kind: Kind) -> &'static Shape {
    match kind {
        Kind::HttpRoute => &HTTP_RULE,
        Kind::GrpcRoute => &GRPC_RULE,
        _ => &Map(&[("backendRefs", List(&BACKEND)), ("name", Harmless)]),
    }
}

const HTTP_RULE: Shape = Map(&[
    ("backendRefs", List(&HTTP_BACKEND)),
    ("filters", FILTERS),
    (
        "matches",
        List(&Map(&[
            ("headers", VALUE_MATCHES),
            ("method", Text),
            ("path", Map(&[("type", Text), ("value", Text)])),
            ("queryParams", VALUE_MATCHES),
        ])),
    ),
    ("name", Harmless),
    ("retry", RETRY),
    ("sessionPersistence", Harmless),
    ("timeouts", TIMEOUTS),
]);

const GRPC_RULE: Shape = Map(&[
    ("backendRefs", List(&HTTP_BACKEND)),
    ("filters", FILTERS),
    (
        "matches",
        List(&Map(&[
            ("headers", VALUE_MATCHES),
            (
                "method",
                Map(&[("method", Text), ("service", Text), ("type", Text)]),
            ),
        ])),
    ),
    ("name", Harmless),
    ("retry", RETRY),
    ("sessionPersistence", Harmless),
    ("timeouts", TIMEOUTS),
]);

const VALUE_MATCHES: Shape = List(&Map(&[("name", Text), ("type", Text), ("value", Text)]));
const RETRY: Shape = Map(&[
    ("attempts", Number),
    ("backoff", Text),
    ("codes", List(&Number)),
]);
const TIMEOUTS: Shape = Map(&[("backendRequest", Text), ("request", Text)]);

const BACKEND: Shape = Map(&[
    ("group", Text),
    ("kind", Text),
    ("name", Text),
    ("namespace", Text),
    ("port", Number),
    ("weight", Number),
]);

const HTTP_BACKEND: Shape = Map(&[
    ("filters", FILTERS),
    ("group", Text),
    ("kind", Text),
    ("name", Text),
    ("namespace", Text),
    ("port", Number),
    ("weight", Number),
]);

const HEADERS: Shape = List(&Map(&[("name", Text), ("value", Text)]));
const HEADER_MODIFIER: Shape = Map(&[("add", HEADERS), ("remove", TEXTS), ("set", HEADERS)]);
const PATH_MODIFIER: Shape = Map(&[
    ("replaceFullPath", Text),
    ("replacePrefixMatch", Text),
    ("type", Text),
]);

const EXTERNAL_AUTH: Shape = Map(&[
    (
        "backendRef",
        Map(&[
            ("group", Text),
            ("kind", Text),
            ("name", Text),
            ("namespace", Text),
            ("port", Number),
        ]),
    ),
    ("forwardBody", Map(&[("maxSize", Number)])),
    ("grpc", Map(&[("allowedHeaders", TEXTS)])),
    (
        "http",
        Map(&[
            ("allowedHeaders", TEXTS),
            ("allowedResponseHeaders", TEXTS),
            ("path", Text),
        ]),
    ),
    ("protocol", Text),
]);

const LISTENER_FILTERS: Shape = List(&Map(&[
    ("extensionRef", Harmless),
    ("externalAuth", EXTERNAL_AUTH),
    ("type", Text),
]));

const FILTERS: Shape = List(&Map(&[
    (
        "cors",
        Map(&[
            ("allowCredentials", Bool),
            ("allowHeaders", TEXTS),
            ("allowMethods", TEXTS),
            ("allowOrigins", TEXTS),
            ("exposeHeaders", TEXTS),
            ("maxAge", Number),
        ]),
    ),
    // The decoder of filters rejects it.
    ("extensionRef", Harmless),
    ("externalAuth", EXTERNAL_AUTH),
    ("requestHeaderModifier", HEADER_MODIFIER),
    (
        "requestMirror",
        Map(&[
            ("backendRef", BACKEND),
            (
                "fraction",
                Map(&[("denominator", Number), ("numerator", Number)]),
            ),
            ("percent", Number),
        ]),
    ),
    (
        "requestRedirect",
        Map(&[
            ("hostname", Text),
            ("path", PATH_MODIFIER),
            ("port", Number),
            ("scheme", Text),
            ("statusCode", Number),
        ]),
    ),
    ("responseHeaderModifier", HEADER_MODIFIER),
    ("type", Text),
    (
        "urlRewrite",
        Map(&[("hostname", Text), ("path", PATH_MODIFIER)]),
    ),
]));
