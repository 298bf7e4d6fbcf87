//! The schemas of Istio's policies. Any unknown key in a `spec` could narrow the policy. The
//! decoders check the values.

use super::Shape::{Bool, Entries, List, Text};
use super::formats::{KIND, METADATA, NAME_OR_EMPTY, SELECTING_LABELS, TEXTS, WORD};
use super::formats::{by_port, document};
use super::{Kind, Map, Shape, UnknownKeyPolicy, harmless, map, required, target, used};

pub(super) fn for_kind(kind: Kind) -> Option<Shape> {
    Some(match kind {
        Kind::AuthorizationPolicy => AUTHORIZATION_POLICY,
        Kind::PeerAuthentication => PEER_AUTHENTICATION,
        Kind::RequestAuthentication => REQUEST_AUTHENTICATION,
        _ => return None,
    })
}

const SELECTOR: Shape = map!(Close: used("matchLabels", SELECTING_LABELS));

const TARGET: Shape = map!(Close:
    used("group", NAME_OR_EMPTY),
    target("kind", KIND),
    target("name", WORD),
    used("namespace", Text),
);

const MTLS: Shape = map!(Close: used("mode", Text));

const PEER_AUTHENTICATION: Shape = document!(Ignore, METADATA:
    used("spec", map!(Close:
        used("selector", SELECTOR),
        used("mtls", MTLS),
        used("portLevelMtls", Entries(&const { by_port(MTLS) })),
    ));
    .with_harmless(&["status"])
);

const AUTHORIZATION_POLICY: Shape = document!(Ignore, METADATA:
    used("spec", map!(Close:
        used("selector", SELECTOR),
        used("targetRef", TARGET),
        used("targetRefs", List(&TARGET)),
        used("action", Text),
        used("provider", Shape::Any),
        used("rules", List(&map!(Close:
            used("from", List(&map!(Close: required("source", SOURCE)))),
            used("to", List(&map!(Close: required("operation", OPERATION)))),
            used("when", List(&map!(Close:
                required("key", Text), used("values", TEXTS), used("notValues", TEXTS),
            ))),
        ))),
    ));
    .with_harmless(&["status"])
);

const SOURCE: Shape = map!(Close:
    used("principals", TEXTS), used("notPrincipals", TEXTS),
    used("requestPrincipals", TEXTS), used("notRequestPrincipals", TEXTS),
    used("namespaces", TEXTS), used("notNamespaces", TEXTS),
    used("ipBlocks", TEXTS), used("notIpBlocks", TEXTS),
    used("remoteIpBlocks", TEXTS), used("notRemoteIpBlocks", TEXTS),
    used("serviceAccounts", TEXTS), used("notServiceAccounts", TEXTS),
    used("trustDomains", TEXTS), used("notTrustDomains", TEXTS),
);

const OPERATION: Shape = map!(Close:
    used("hosts", TEXTS), used("notHosts", TEXTS),
    used("ports", TEXTS), used("notPorts", TEXTS),
    used("methods", TEXTS), used("notMethods", TEXTS),
    used("paths", TEXTS), used("notPaths", TEXTS),
);

const REQUEST_AUTHENTICATION: Shape = document!(Ignore, METADATA:
    used("spec", map!(Close:
        used("selector", SELECTOR),
        used("targetRef", TARGET),
        used("targetRefs", List(&TARGET)),
        used("jwtRules", List(&JWT_RULE)),
    ));
    .with_harmless(&["status"])
);

const JWT_RULE: Shape = map!(Close:
    used("audiences", TEXTS),
    used("forwardOriginalToken", Bool),
    used("fromCookies", TEXTS),
    used("fromHeaders", List(&map!(Close: required("name", Text), used("prefix", Text)))),
    used("fromParams", TEXTS),
    used("issuer", WORD),
    used("jwks", Text),
    used("jwksUri", WORD),
    used("jwks_uri", WORD),
    used("outputClaimToHeaders", List(&map!(Close: required("header", Text), required("claim", Text)))),
    used("outputPayloadToHeader", Text),
    used("presence", Text),
    used("spaceDelimitedClaims", TEXTS),
    harmless("timeout", Shape::Any),
);
