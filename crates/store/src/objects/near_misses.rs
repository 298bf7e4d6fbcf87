//! Warnings about fields that the decoders ignore. They never change what is served.

use portcullis_base::diagnostics::{Diagnostic, Reason, quoted};

use super::{Diagnostics, Element, Field, Kind, Object};
use crate::near_misses::words::{field_advice, nearest};

/// The fields of `ObjectMeta`.
const METADATA: &str = "name namespace annotations labels creationTimestamp \
                        deletionGracePeriodSeconds deletionTimestamp finalizers generateName \
                        generation managedFields ownerReferences resourceVersion selfLink uid";

const SERVICE_SPEC: &str = "type externalName ports selector allocateLoadBalancerNodePorts clusterIP clusterIPs \
     externalIPs externalTrafficPolicy healthCheckNodePort internalTrafficPolicy ipFamilies \
     ipFamilyPolicy loadBalancerClass loadBalancerIP loadBalancerSourceRanges \
     publishNotReadyAddresses sessionAffinity sessionAffinityConfig trafficDistribution";

/// The warnings about `document`, from which `object` was decoded.
pub(super) fn of_object(object: &Object, document: &Element<'_>) -> Vec<Diagnostic> {
    let root = Field::root(document);
    let mut found = Diagnostics::new();
    found.enter(object.kind(), &object.metadata().name);
    match object.kind() {
        Kind::ConfigMap => check_top_level(&root, &["data", "binaryData", "immutable"], &mut found),
        Kind::EndpointSlice => {
            check_top_level(&root, &["addressType", "endpoints", "ports"], &mut found)
        }
        Kind::Ingress => check_top_level(&root, &["spec", "status"], &mut found),
        Kind::Secret => check_secret(&root, &mut found),
        Kind::Service => check_service(&root, &mut found),
        kind if kind.is_route() => check_route(&root, &mut found),
        _ => {}
    }
    found.into_list()
}

/// Reports the fields for which there is advice. Others may be newer than `known`, or hold YAML
/// anchors.
fn check_spelling<'a>(
    mapping: &Field<'_>,
    known: impl Iterator<Item = &'a str> + Clone,
    found: &mut Diagnostics,
) {
    let entries = mapping.entries(&mut Diagnostics::new());
    for (key, field) in entries
        .filter(|(key, _)| known.clone().all(|name| name != *key))
        .take(MAX_UNKNOWN)
    {
        if let Some(advice) = field_advice(key, &known.clone().collect::<Vec<_>>()) {
            found.ignored(
                &field,
                Reason::UnknownField,
                format!("unknown field, which is ignored; {advice}"),
            );
        }
    }
}

/// Limit for the entries of one mapping that are compared with all known names.
const MAX_UNKNOWN: usize = 20;

/// Checks the top level, which has the fields `own`, and the metadata.
fn check_top_level(root: &Field<'_>, own: &[&str], found: &mut Diagnostics) {
    check_spelling(
        root,
        ["apiVersion", "kind", "metadata"]
            .iter()
            .chain(own)
            .copied(),
        found,
    );
    check_spelling(&root.member("metadata"), METADATA.split(' '), found);
}

fn check_route(root: &Field<'_>, found: &mut Diagnostics) {
    check_top_level(root, &["spec", "status"], found);
    let spec = root.member("spec");
    if spec.get("parentRefs").is_none() && spec.get("useDefaultGateways").is_none() {
        let message = "the route is not served: name its Gateway in spec.parentRefs";
        found.ignored(&spec, Reason::MissingField, message);
    }
}

/// Warns about misspelled fields, types and protocols of a Service.
fn check_service(root: &Field<'_>, found: &mut Diagnostics) {
    const TYPES: [&str; 4] = ["ClusterIP", "ExternalName", "LoadBalancer", "NodePort"];

    check_top_level(root, &["spec", "status"], found);
    let spec = root.member("spec");
    check_spelling(&spec, SERVICE_SPEC.split(' '), found);

    let kind = spec.element().get_str("type").unwrap_or_default();
    if kind != "ExternalName" && spec.get("externalName").is_some() {
        let message = "externalName has no effect without type: ExternalName; set that";
        found.warning(&spec.member("type"), Reason::InvalidValue, message);
    } else if let Some(meant) = nearest(kind, TYPES).filter(|meant| *meant != kind) {
        let message = format!("unknown type: did you mean {meant}?");
        found.warning(&spec.member("type"), Reason::InvalidValue, message);
    }

    let ports = spec.member("ports");
    for port in ports.items(&mut Diagnostics::new()) {
        check_spelling(
            &port,
            "name port targetPort protocol appProtocol nodePort".split(' '),
            found,
        );

        if let Some(given) = port.element().get_str("appProtocol")
            && let Some(meant) = meant_app_protocol(given)
        {
            let message = format!(
                "the appProtocol {} is unknown and has no effect: did you mean {meant}?",
                quoted(given)
            );
            found.warning(&port.member("appProtocol"), Reason::InvalidValue, message);
        }

        // An SCTP port is not served either, but is valid in Kubernetes and so no mistake.
        if let Some(protocol) = port.element().get_str("protocol")
            && !["TCP", "UDP", "SCTP"].contains(&protocol)
        {
            let message = format!(
                "the port is ignored: the protocol must be TCP or UDP, not {}",
                quoted(protocol)
            );
            found.warning(&port.member("protocol"), Reason::InvalidValue, message);
        }
    }
}

/// The `appProtocol` that `given` probably misspells. Any other name is valid in Kubernetes, and
/// may be meant for another program.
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
        // Unlike the other names, this one only counts in lower case.
        H2C | "h2c" | "k8s.io/h2c" | "kubernetes.io/http2" | "kubernetes.io/grpc" => Some(H2C),
        "kubernetes.io/http" => Some("http"),
        "kubernetes.io/https" => Some("https"),
        name if KNOWN.contains(&name) || OTHERS.contains(&name) => None,
        // `htts` is as close to `http`, but a backend that needs TLS fails with that.
        name if name.ends_with('s') && nearest(name, ["https"]).is_some() => Some("https"),
        name => nearest(name, KNOWN),
    }
}

/// Warns about misspelled fields of a Secret, and about PEM that is encoded once too often.
fn check_secret(root: &Field<'_>, found: &mut Diagnostics) {
    // Each entry has a map, `-----BEGIN` as that mistake encodes it there, and the message.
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

    check_top_level(root, &["type", "data", "stringData", "immutable"], found);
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
