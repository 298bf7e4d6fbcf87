//! The schemas of the built-in Kubernetes kinds. New releases add fields to them, so an unknown key
//! never makes anything fail closed.

use super::Shape::{Any, Bool, List, OneOf, Text};
use super::formats::{
    CONTROLLER, FILES, HOST_OR_EMPTY, LABEL_OR_EMPTY, LABELS, METADATA, NAME, NAME_OR_EMPTY,
    NUMBER, PATH, PORT, SELECTED_METADATA, TEXTS, WORD, document,
};
use super::{
    Element, Kind, Map, Shape, UnknownKeyPolicy, harmless, map, required, selects, target, used,
};

pub(super) fn for_kind(kind: Kind) -> Option<Shape> {
    Some(match kind {
        Kind::ClusterTrustBundle => CLUSTER_TRUST_BUNDLE,
        Kind::ConfigMap => CONFIG_MAP,
        Kind::EndpointSlice => ENDPOINT_SLICE,
        Kind::Ingress => INGRESS,
        Kind::IngressClass => INGRESS_CLASS,
        Kind::Namespace => NAMESPACE,
        Kind::Pod => POD,
        Kind::Secret => SECRET,
        Kind::Service => SERVICE,
        _ => return None,
    })
}

const INGRESS: Shape = document!(Ignore, METADATA:
    required("spec", map!(Warn:
        selects("ingressClassName", NAME),
        used("defaultBackend", BACKEND),
        used("tls", List(&map!(Warn:
            used("hosts", List(&HOST_OR_EMPTY)),
            used("secretName", NAME_OR_EMPTY),
        ))),
        selects("rules", List(&map!(Warn:
            selects("host", HOST_OR_EMPTY),
            used("http", map!(Warn: target("paths", List(&INGRESS_PATH)))),
        ))),
    ));
    .with_harmless(&["status"])
);

/// An entry of `http.paths`. The decoder decides whether it needs a backend, because in a manifest
/// folder an annotation can supply the response.
const INGRESS_PATH: Shape = map!(Warn:
    selects("path", PATH),
    selects("pathType", OneOf(&["Exact", "Prefix", "ImplementationSpecific"])).required(),
    used("backend", BACKEND);
    .with_rule(|entry| {
        let has_path = entry.get_str("path").is_some_and(|path| !path.is_empty());
        let needs_path = matches!(entry.get_str("pathType"), Some("Exact" | "Prefix"));
        (needs_path && !has_path).then(|| "the path is missing: for all paths, write path: /".into())
    })
);

const BACKEND: Shape = map!(Warn:
    used("service", map!(Warn:
        required("name", WORD),
        // If there is a name, the number may be 0. The decoder checks this.
        required("port", map!(Warn: used("name", LABEL_OR_EMPTY), used("number", NUMBER))),
    )),
    used("resource", Any),
);

const INGRESS_CLASS: Shape = document!(Ignore, METADATA:
    required("spec", map!(Ignore: required("controller", CONTROLLER); .with_harmless(&["parameters"]))),
);

const PROTOCOL: Shape = OneOf(&["TCP", "UDP", "SCTP", ""]);

const SERVICE: Shape = document!(Ignore, SELECTED_METADATA:
    required("spec", map!(Ignore:
        used("type", OneOf(&["ClusterIP", "ExternalName", "LoadBalancer", "NodePort", ""])),
        used("externalName", Text),
        used("ports", List(&map!(Ignore:
            used("name", LABEL_OR_EMPTY),
            required("port", PORT),
            used("targetPort", Any),
            used("protocol", PROTOCOL),
            used("appProtocol", Text);
            .with_harmless(&["nodePort"])
            .unique_by(&[&["name"], &["port", "protocol"]])
        ))),
        used("clusterIP", Text),
        used("clusterIPs", TEXTS),
        harmless("externalIPs", TEXTS),
        harmless("selector", LABELS);
        .with_harmless(&[
            "allocateLoadBalancerNodePorts", "externalTrafficPolicy", "healthCheckNodePort",
            "internalTrafficPolicy", "ipFamilies", "ipFamilyPolicy", "loadBalancerClass",
            "loadBalancerIP", "loadBalancerSourceRanges", "publishNotReadyAddresses",
            "sessionAffinity", "sessionAffinityConfig", "trafficDistribution",
        ])
        .with_rule(has_service_ports)
    )),
    harmless("status", Any),
);

fn has_service_ports(spec: &Element<'_>) -> Option<String> {
    let may_lack_ports =
        spec.get_str("type") == Some("ExternalName") || spec.get_str("clusterIP") == Some("None");
    let has_ports = !spec.items_at(["ports"]).is_empty();
    (!has_ports && !may_lack_ports).then(|| "the Service has no ports".into())
}

const ENDPOINT_SLICE: Shape = document!(Ignore, SELECTED_METADATA:
    used("addressType", Text),
    used("ports", List(&map!(Ignore:
        used("name", LABEL_OR_EMPTY),
        used("port", PORT),
        used("protocol", PROTOCOL),
        used("appProtocol", Text);
        .unique_by(&[&["name"]])
    ))),
    used("endpoints", List(&map!(Ignore:
        required("addresses", TEXTS),
        used("conditions", map!(Ignore:
            used("ready", Bool), used("serving", Bool), used("terminating", Bool),
        )),
        harmless("hints", Any),
        harmless("targetRef", Any);
        .with_harmless(&["deprecatedTopology", "hostname", "nodeName", "zone"])
    ))),
);

const SECRET: Shape = document!(Ignore, METADATA:
    used("type", Text), selects("data", FILES), selects("stringData", FILES);
    .with_harmless(&["immutable"])
);

const CONFIG_MAP: Shape = document!(Ignore, METADATA:
    selects("data", FILES);
    .with_harmless(&["binaryData", "immutable"])
);

const CLUSTER_TRUST_BUNDLE: Shape = document!(Ignore, METADATA:
    required("spec", map!(Ignore: required("trustBundle", Text); .with_harmless(&["signerName"]))),
);

const NAMESPACE: Shape = document!(Ignore, SELECTED_METADATA:
    harmless("status", Any);
    .with_harmless(&["spec"])
);

const POD: Shape = document!(Ignore, SELECTED_METADATA:
    used("spec", map!(Ignore:
        selects("serviceAccountName", NAME_OR_EMPTY),
        used("hostNetwork", Bool),
        used("nodeName", Text),
        // A field that is indented too far lands in a container.
        harmless("containers", List(&map!(Ignore: ; .with_harmless(CONTAINER))));
        .with_harmless(POD_SPEC)
    )),
    selects("status", map!(Ignore:
        used("phase", Text),
        selects("podIP", Text),
        selects("podIPs", List(&map!(Ignore: required("ip", Text))));
        .with_harmless(POD_STATUS)
    )),
);

#[rustfmt::skip]
const CONTAINER: &[&str] = &[
    "args", "command", "env", "envFrom", "hostCgroupNamespace", "image", "imagePullPolicy",
    "lifecycle", "livenessProbe", "name", "ports", "readinessProbe", "resizePolicy", "resources",
    "restartPolicy", "restartPolicyRules", "securityContext", "startupProbe", "stdin", "stdinOnce",
    "terminationMessagePath", "terminationMessagePolicy", "tty", "volumeDevices", "volumeMounts",
    "workingDir",
];

#[rustfmt::skip]
const POD_SPEC: &[&str] = &[
    "activeDeadlineSeconds", "affinity", "automountServiceAccountToken", "dnsConfig", "dnsPolicy",
    "enableServiceLinks", "ephemeralContainers", "evictionResponders", "hostAliases", "hostIPC",
    "hostPID", "hostUsers", "hostname", "hostnameOverride", "imagePullSecrets", "initContainers",
    "nodeSelector", "os", "overhead", "podNetwork", "preemptionPolicy", "priority",
    "priorityClassName", "readinessGates", "resourceClaims", "resources", "restartPolicy",
    "runtimeClassName", "schedulerName", "schedulingGates", "schedulingGroup", "securityContext",
    "serviceAccount", "setHostnameAsFQDN", "shareProcessNamespace", "subdomain",
    "terminationGracePeriodSeconds", "tolerations", "topologySpreadConstraints", "volumes",
];

#[rustfmt::skip]
const POD_STATUS: &[&str] = &[
    "allocatedResources", "conditions", "containerStatuses", "ephemeralContainerStatuses",
    "extendedResourceClaimStatus", "extraNodeAllocatableResources", "hostIP", "hostIPs",
    "initContainerStatuses", "message", "nodeAllocatableResourceClaimStatuses", "nominatedNodeName",
    "observedGeneration", "qosClass", "reason", "resize", "resourceClaimStatuses", "resources",
    "startTime", "volumeHealth", "volumeStatuses",
];
