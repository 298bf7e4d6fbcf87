//! Enums for settings with a fixed set of values.

use portcullis_base::cipher_suites::SuiteSet;
use serde_json::Value as Json;

use super::field::SettingUnit;
use super::value::SettingScalar;

/// Declares an enum with the names of its values.
macro_rules! choice {
    ($(#[doc = $doc:literal])+ $name:ident { $($(#[doc = $variant_doc:literal])+ $variant:ident = $word:literal,)+ }) => {
        $(#[doc = $doc])+
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $name { $($(#[doc = $variant_doc])+ $variant,)+ }

        impl $name {
            /// All values, in documentation order.
            pub const ALL: &[Self] = &[$(Self::$variant),+];

            /// Returns the name used in settings, flags and logs.
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$variant => $word,)+ }
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self.as_str())
            }
        }

        impl std::str::FromStr for $name {
            type Err = String;

            fn from_str(text: &str) -> Result<Self, String> {
                Self::read(text, SettingUnit::None).ok_or_else(|| format!("expected {}", Self::expected(SettingUnit::None)))
            }
        }

        impl SettingScalar for $name {
            fn read(text: &str, _: SettingUnit) -> Option<Self> {
                Self::ALL.iter().copied().find(|choice| choice.as_str().eq_ignore_ascii_case(text))
            }

            fn write(&self, _: SettingUnit) -> Json {
                Json::from(self.as_str())
            }

            fn expected(_: SettingUnit) -> String {
                let words: Vec<_> = Self::ALL.iter().map(|choice| choice.as_str()).collect();
                format!("one of {}", words.join(", "))
            }
        }
    };
}

/// A switch in nginx's syntax. YAML can turn it into `true` or `false`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OnOff(pub bool);

impl SettingScalar for OnOff {
    fn read(text: &str, unit: SettingUnit) -> Option<Self> {
        match text {
            "on" => Some(Self(true)),
            "off" => Some(Self(false)),
            _ => bool::read(text, unit).map(Self),
        }
    }

    fn write(&self, _: SettingUnit) -> Json {
        Json::from(if self.0 { "on" } else { "off" })
    }

    fn expected(_: SettingUnit) -> String {
        "on or off".into()
    }
}

choice! {
    /// Which Secrets the gateway may read.
    SecretAccess {
        /// All Secrets in the watched namespaces.
        All = "all",
        /// Only those that their namespace grants.
        Granted = "granted",
    }
}

choice! {
    /// How much an annotation lets its author do.
    Risk {
        /// Switches and numbers.
        Low = "Low",
        /// Names of objects, and text for header fields.
        Medium = "Medium",
        /// URLs and host names.
        High = "High",
        /// Snippets.
        Critical = "Critical",
    }
}

choice! {
    /// Source of the objects.
    SourceKind {
        /// Manifests and PEM files in local folders.
        Directory = "directory",
        /// The Kubernetes API.
        Kubernetes = "kubernetes",
    }
}

choice! {
    /// Version of HTTP/1 for backends.
    HttpVersion {
        /// One request per connection.
        Http10 = "1.0",
        /// Persistent connections.
        Http11 = "1.1",
    }
}

/// The features of a source. The rest of the gateway depends on these, and not on the kind of
/// source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capabilities {
    /// The source has an API server, with status, Events, ConfigMaps and webhooks.
    pub api_server: bool,
    /// The source reports which pods are ready, so the gateway does not check their health.
    pub readiness: bool,
    /// The source also has objects for other controllers.
    pub shared: bool,
}

impl SourceKind {
    pub const fn capabilities(self) -> Capabilities {
        match self {
            Self::Directory => Capabilities {
                api_server: false,
                readiness: false,
                shared: false,
            },
            Self::Kubernetes => Capabilities {
                api_server: true,
                readiness: true,
                shared: true,
            },
        }
    }
}

choice! {
    /// What happens if a setting changes that requires a restart.
    RestartMode {
        /// Starts a new generation immediately.
        Automatic = "automatic",
        /// Waits for SIGHUP.
        Manual = "manual",
        /// Waits until the whole gateway is restarted.
        Off = "off",
    }
}

choice! {
    /// How an ACME CA validates a host.
    AcmeChallenge {
        /// A request to port 80.
        Http01 = "http-01",
        /// A handshake on port 443.
        TlsAlpn01 = "tls-alpn-01",
    }
}

choice! {
    /// Key of the certificates that ACME orders.
    AcmeKeyType {
        /// ECDSA on the curve P-256.
        EcdsaP256 = "ecdsa-p256",
        /// ECDSA on the curve P-384.
        EcdsaP384 = "ecdsa-p384",
        /// RSA with 2048 bits.
        Rsa2048 = "rsa-2048",
        /// RSA with 3072 bits.
        Rsa3072 = "rsa-3072",
        /// RSA with 4096 bits.
        Rsa4096 = "rsa-4096",
    }
}

choice! {
    /// Selection of the requests whose spans are recorded.
    Sampler {
        /// All requests.
        AlwaysOn = "AlwaysOn",
        /// No request.
        AlwaysOff = "AlwaysOff",
        /// A share of the traces.
        TraceIdRatioBased = "TraceIdRatioBased",
    }
}

choice! {
    /// Minimum severity of log lines.
    LogLevel {
        /// Problems that require an action.
        Error = "error",
        /// Problems that may require an action.
        Warn = "warn",
        /// State changes.
        Info = "info",
        /// Decisions with their reasons.
        Debug = "debug",
        /// All steps.
        Trace = "trace",
    }
}

choice! {
    /// Format of log lines.
    LogFormat {
        /// Human-readable.
        Text = "text",
        /// One JSON object per line.
        Json = "json",
    }
}

choice! {
    /// TLS version.
    TlsVersion {
        /// RFC 5246.
        Tls12 = "TLSv1.2",
        /// RFC 8446.
        Tls13 = "TLSv1.3",
    }
}

impl TlsVersion {
    /// Returns the cipher suites that belong to `versions`.
    pub fn suites(versions: &[Self]) -> SuiteSet {
        let suites = versions.iter().map(|version| match version {
            Self::Tls12 => SuiteSet::TLS12,
            Self::Tls13 => SuiteSet::TLS13,
        });
        suites.fold(SuiteSet::NONE, SuiteSet::or)
    }
}

choice! {
    /// Handling of the header `x-forwarded-client-cert`.
    ForwardClientCert {
        /// Removed.
        Sanitize = "sanitize",
        /// Forwarded if the client presented a certificate, otherwise removed.
        ForwardOnly = "forward-only",
        /// The certificate is appended to the received header. Removed without a client
        /// certificate.
        AppendForward = "append-forward",
        /// Replaced with the client certificate. Removed without one.
        SanitizeSet = "sanitize-set",
        /// Always forwarded.
        AlwaysForwardOnly = "always-forward-only",
    }
}
choice! {
    /// Load balancing algorithm.
    LoadBalance {
        /// Round robin.
        RoundRobin = "round_robin",
        /// The faster of two random endpoints, by recent response times.
        Ewma = "ewma",
        /// The endpoint with the fewest in-flight requests.
        LeastConnections = "least_conn",
    }
}

choice! {
    /// Conditions for a retry at another endpoint.
    NextUpstream {
        /// The connection fails.
        Error = "error",
        /// The connection attempt times out.
        Timeout = "timeout",
        /// The response is invalid. Without effect: the endpoint may have acted on the request.
        InvalidHeader = "invalid_header",
        /// Status 403.
        Forbidden = "http_403",
        /// Status 404.
        NotFound = "http_404",
        /// Status 429.
        TooManyRequests = "http_429",
        /// Status 500.
        InternalError = "http_500",
        /// Status 502.
        BadGateway = "http_502",
        /// Status 503.
        Unavailable = "http_503",
        /// Status 504.
        GatewayTimeout = "http_504",
        /// Also for methods that are not idempotent.
        NonIdempotent = "non_idempotent",
        /// Disables retries.
        Off = "off",
    }
}
