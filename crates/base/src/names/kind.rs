//! Kinds of Kubernetes objects, used by parsers, diagnostics and Events.

use std::fmt;

use serde::{Deserialize, Serialize};

const CORE: &[&str] = &["v1"];
const CERTIFICATES: &[&str] = &["certificates.k8s.io/v1"];
const NETWORKING: &[&str] = &["networking.k8s.io/v1"];
/// Both versions have the same fields.
const ISTIO: &[&str] = &["security.istio.io/v1", "security.istio.io/v1beta1"];
const GATEWAY: &[&str] = &["gateway.networking.k8s.io/v1"];
const GATEWAY_OR_ALPHA: &[&str] = &[
    "gateway.networking.k8s.io/v1",
    "gateway.networking.k8s.io/v1alpha2",
];
/// All Gateway API releases serve v1beta1.
const GATEWAY_BETA: &[&str] = &[
    "gateway.networking.k8s.io/v1beta1",
    "gateway.networking.k8s.io/v1",
];

#[derive(PartialEq)]
enum KindScope {
    Cluster,
    Namespaced,
}

/// The traffic that a route kind forwards, which determines the listeners that it can attach to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum RouteTraffic {
    Http,
    Tcp,
    Tls,
    Udp,
}

/// Calls the `$declare` macro with its arguments and the table of kinds.
///
/// A row is `Variant: "kind", "resource", API versions,
/// scope`. A Gateway API route adds `route` and its [`RouteTraffic`]. A kind that is only looked up by
/// name adds `stored` and its module in `store::objects`.
#[macro_export]
macro_rules! with_kinds {
    ($declare:ident $($arguments:tt)?) => {
        $declare! {
            $($arguments)?
            /// `istio.security.Authorization`: a policy in the form that ztunnel evaluates.
            Authorization: "Authorization", "", &[], Namespaced;
            AuthorizationPolicy: "AuthorizationPolicy", "authorizationpolicies", ISTIO, Namespaced;
            BackendTlsPolicy: "BackendTLSPolicy", "backendtlspolicies", GATEWAY, Namespaced;
            ClusterTrustBundle: "ClusterTrustBundle", "clustertrustbundles", CERTIFICATES, Cluster, stored cluster_trust_bundle;
            ConfigMap: "ConfigMap", "configmaps", CORE, Namespaced;
            EndpointSlice: "EndpointSlice", "endpointslices", &["discovery.k8s.io/v1"], Namespaced;
            /// A policy of any kind that belongs to another implementation.
            ForeignPolicy: "ForeignPolicy", "", &[], Namespaced;
            Gateway: "Gateway", "gateways", GATEWAY, Namespaced;
            GatewayClass: "GatewayClass", "gatewayclasses", GATEWAY, Cluster;
            GrpcRoute: "GRPCRoute", "grpcroutes", GATEWAY, Namespaced, route Http;
            HttpRoute: "HTTPRoute", "httproutes", GATEWAY, Namespaced, route Http;
            Ingress: "Ingress", "ingresses", NETWORKING, Namespaced;
            IngressClass: "IngressClass", "ingressclasses", NETWORKING, Cluster;
            ListenerSet: "ListenerSet", "listenersets", GATEWAY, Namespaced;
            Namespace: "Namespace", "namespaces", CORE, Cluster, stored namespace;
            PeerAuthentication: "PeerAuthentication", "peerauthentications", ISTIO, Namespaced;
            Pod: "Pod", "pods", CORE, Namespaced;
            ReferenceGrant: "ReferenceGrant", "referencegrants", GATEWAY_BETA, Namespaced;
            RequestAuthentication: "RequestAuthentication", "requestauthentications", ISTIO, Namespaced;
            Secret: "Secret", "secrets", CORE, Namespaced;
            Service: "Service", "services", CORE, Namespaced;
            TcpRoute: "TCPRoute", "tcproutes", GATEWAY_OR_ALPHA, Namespaced, route Tcp;
            TlsRoute: "TLSRoute", "tlsroutes", GATEWAY, Namespaced, route Tls;
            UdpRoute: "UDPRoute", "udproutes", GATEWAY_OR_ALPHA, Namespaced, route Udp;
        }
    };
}

macro_rules! kinds {
    ($(
        $(#[$doc:meta])* $kind:ident: $name:literal, $plural:literal, $versions:expr, $scope:ident
        $(, route $traffic:ident)? $(, stored $module:ident)?;
    )+) => {
        /// A kind of object that the gateway reads.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub enum Kind {
            $($(#[$doc])* #[serde(rename = $name)] $kind,)+
        }

        impl Kind {
            const ALL: &[Self] = &[$(Self::$kind),+];

            pub fn as_str(self) -> &'static str {
                match self { $(Self::$kind => $name,)+ }
            }

            /// Returns the resource name used in URLs.
            pub fn plural(self) -> &'static str {
                match self { $(Self::$kind => $plural,)+ }
            }

            /// Returns the supported versions, the preferred one first. The list is empty if no API
            /// has the kind.
            pub fn api_versions(self) -> &'static [&'static str] {
                match self { $(Self::$kind => $versions,)+ }
            }

            /// Returns `None` unless this is a Gateway API route.
            pub fn traffic(self) -> Option<RouteTraffic> {
                match self {
                    $($(Self::$kind => Some(RouteTraffic::$traffic),)?)+
                    _ => None,
                }
            }

            pub fn is_cluster_scoped(self) -> bool {
                KindScope::Cluster == match self { $(Self::$kind => KindScope::$scope,)+ }
            }
        }
    };
}

with_kinds!(kinds);

impl Kind {
    /// Returns the kinds that an API server can serve.
    pub fn with_api() -> impl Iterator<Item = Self> + Clone {
        Self::ALL
            .iter()
            .copied()
            .filter(|kind| !kind.api_versions().is_empty())
    }

    /// Returns whether a document with this `apiVersion` is read. The current CRDs still serve
    /// older versions with the same fields. Files can use those, but the gateway never requests
    /// them.
    pub fn is_read_in(self, api_version: &str) -> bool {
        let older: &[&str] = match self {
            Self::BackendTlsPolicy => &["v1alpha3"],
            Self::Gateway | Self::GatewayClass | Self::HttpRoute => &["v1beta1"],
            Self::TlsRoute => &["v1alpha2", "v1alpha3"],
            _ => &[],
        };
        let version = api_version.strip_prefix("gateway.networking.k8s.io/");
        self.api_versions().contains(&api_version)
            || version.is_some_and(|version| older.contains(&version))
    }

    pub fn is_mesh_policy(self) -> bool {
        matches!(
            self,
            Self::AuthorizationPolicy | Self::PeerAuthentication | Self::RequestAuthentication
        )
    }

    pub fn routes() -> impl DoubleEndedIterator<Item = Self> {
        Self::ALL.iter().copied().filter(|kind| kind.is_route())
    }

    pub fn is_route(self) -> bool {
        self.traffic().is_some()
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
