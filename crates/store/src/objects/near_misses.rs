//! Warnings about valid values that are probably not what their author meant. They never change
//! what is served.

use portcullis_base::diagnostics::{Reason, quoted};

use super::{Diagnostics, Element, Field, Kind};
use crate::near_misses::words::nearest;

pub(super) fn report(kind: Kind, root: &Field<'_>, found: &mut Diagnostics) {
    match kind {
        Kind::Secret => check_secret(root, found),
        Kind::Service => check_service(root, found),
        _ if kind.is_route() => check_route(root, found),
        _ => {}
    }
}

fn check_route(root: &Field<'_>, found: &mut Diagnostics) {
    let spec = root.member("spec");
    if spec.get("parentRefs").is_none() && spec.get("useDefaultGateways").is_none() {
        let message = "the route is not served: name its Gateway in spec.parentRefs";
        found.ignored(&spec, Reason::MissingField, message);
    }
}

/// Warns about misspelled types and protocols of a Service.
fn check_service(root: &Field<'_>, found: &mut Diagnostics) {
    const TYPES: [&str; 4] = ["ClusterIP", "ExternalName", "LoadBalancer", "NodePort"];

    let spec = root.member("spec");

    let kind = spec.element().get_str("type").unwrap_or_default();
    if kind != "ExternalName" && spec.get("externalName").is_some() {
        let message = "externalName has no effect without type: ExternalName; set that";
        found.warning(&spec.member("type"), Reason::InvalidValue, message);
    } else if !TYPES.contains(&kind)
        && let Some(meant) = nearest(kind, TYPES)
    {
        let message = format!("unknown type: did you mean {meant}?");
        found.warning(&spec.member("type"), Reason::InvalidValue, message);
    }

    let ports = spec.member("ports");
    for port in ports.items_or_none() {
        if let Some(given) = port.element().get_str("appProtocol")
            && let Some(meant) = meant_app_protocol(given)
        {
            let message = format!(
                "the appProtocol {} is unknown and has no effect: did you mean {meant}?",
                quoted(given)
            );
            found.warning(&port.member("appProtocol"), Reason::InvalidValue, message);
        }

        // An SCTP port is not served either, but it is valid in Kubernetes and so not a mistake. An
        // empty protocol means TCP.
        if let Some(protocol) = port.element().get_str("protocol")
            && !["TCP", "UDP", "SCTP", ""].contains(&protocol)
        {
            let message = format!(
                "the port is ignored: the protocol must be TCP or UDP, not {}",
                quoted(protocol)
            );
            found.warning(&port.member("protocol"), Reason::InvalidValue, message);
        }
    }
}

/// Returns the `appProtocol` that `given` probably misspells. Any other name is valid in
/// Kubernetes, and may be meant for another program.
fn meant_app_protocol(given: &str) -> Option<&'static str> {
    const H2C: &str = "kubernetes.io/h2c";
    const KNOWN: [&str; 7] = [
        "grpc",
        "http",
        "http2",
        "https",
        H2C,
        "kubernetes.io/ws",
        "kubernetes.io/wss",
    ];
    /// Real protocols that resemble a known one.
    const OTHERS: [&str; 6] = ["grpcs", "http1", "http3", "rpc", "srpc", "trpc"];

    let name = given.to_ascii_lowercase();
    match name.as_str() {
        _ if given == H2C => None,
        // Unlike the other names, `kubernetes.io/h2c` is only recognized in lower case.
        H2C | "h2c" | "k8s.io/h2c" | "kubernetes.io/http2" | "kubernetes.io/grpc" => Some(H2C),
        "kubernetes.io/http" => Some("http"),
        "kubernetes.io/https" => Some("https"),
        name if KNOWN.contains(&name) || OTHERS.contains(&name) => None,
        // `htts` is equally close to `http`, but that suggestion would break a backend that needs
        // TLS.
        name if name.ends_with('s') && nearest(name, ["https"]).is_some() => Some("https"),
        name => nearest(name, KNOWN),
    }
}

/// Warns about PEM that is base64-encoded once too often.
fn check_secret(root: &Field<'_>, found: &mut Diagnostics) {
    // Each entry has the map's name, the way `-----BEGIN` looks there after this mistake, and the
    // message.
    const ENCODED: [(&str, &str, &str); 2] = [
        (
            "stringData",
            "LS0tLS1CRUdJT",
            "the value is PEM in base64, but stringData takes plain text: move it to data",
        ),
        (
            "data",
            "TFMwdExTMUNSVWRKV",
            "the value is PEM that was encoded in base64 twice: decode it once",
        ),
    ];

    for (map, start, message) in ENCODED {
        let map = root.member(map);
        for field in ["tls.crt", "tls.key", "ca.crt", "ca.crl"]
            .into_iter()
            .filter_map(|key| map.get(key))
        {
            if matches!(field.element(), Element::String(text) if text.starts_with(start)) {
                found.warning(&field, Reason::EncodedTwice, message);
            }
        }
    }
}
