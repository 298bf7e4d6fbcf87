//! Route options, one per line. Annotations set them, and the request stages read them.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use http::header::HOST;
use http::{HeaderName, HeaderValue};
use portcullis_base::fields::Fields;
use portcullis_base::names::object::{ObjectName, ServicePortRef};
use portcullis_settings::Settings;
use portcullis_settings::choices::LoadBalance;
use portcullis_snippets::Snippet;
use portcullis_snippets::access_rules::Satisfy;
use portcullis_snippets::header_rules::HeaderRules;
use portcullis_snippets::locations::LocationPath;

use super::cors::Cors;
use super::error_pages::ErrorPages;
use super::from_gateway::FromGateway;
use super::mirror::RouteMirrors;
use crate::access::auth_filter::{AuthService, FieldEdit};
use crate::access::authentication::{AuthRule, Authentication};
use crate::access::client_addresses::SourceRanges;
use crate::access::limits::{DownloadRate, Limits};
use crate::backends::affinity::{Affinity, Hashing};
use crate::backends::backend_tls::BackendTls;
use crate::backends::clusters::ClusterKey;
use crate::backends::outage::BackendWait;
use crate::backends::retries::RetryRules;
use crate::tls::client_auth::ClientRules;

/// Declares [`RoutePolicy`] and [`StatedPolicy`] from lines of the form `name: Type = default`.
macro_rules! options {
    (
        plain($settings:ident) { $($(#[$plain_doc:meta])* $plain:ident: $plain_type:ty = $default:expr,)+ }
        references { $($(#[$reference_doc:meta])* $reference:ident,)+ }
        derived { $($(#[$derived_doc:meta])* $derived:ident: $derived_type:ty = $disabled:expr,)+ }
    ) => {
        /// Options from annotations and settings, shared by the routes of an object.
        #[derive(Clone, Debug, PartialEq)]
        pub struct RoutePolicy {
            $($(#[$plain_doc])* pub $plain: $plain_type,)+
            $($(#[$derived_doc])* pub $derived: $derived_type,)+
        }

        /// The plain options and references that an object sets.
        #[derive(Clone, Debug, Default, PartialEq)]
        pub struct StatedPolicy {
            $($(#[$plain_doc])* pub $plain: Option<$plain_type>,)+
            $($(#[$reference_doc])* pub $reference: Option<ObjectName>,)+
        }

        impl RoutePolicy {
            /// Creates a policy whose plain options have their defaults and whose derived options
            /// are disabled.
            pub fn new($settings: &Settings) -> Self {
                Self { $($plain: $default,)+ $($derived: $disabled,)+ }
            }
        }

        impl StatedPolicy {
            pub fn over(&self, defaults: &RoutePolicy) -> RoutePolicy {
                let mut policy = defaults.clone();
                $(if let Some(value) = &self.$plain {
                    policy.$plain.clone_from(value);
                })+
                policy
            }

            /// Fills in unset options from `defaults`.
            #[must_use]
            pub fn or(&self, defaults: &Self) -> Self {
                Self {
                    $($plain: self.$plain.clone().or_else(|| defaults.$plain.clone()),)+
                    $($reference: self.$reference.clone().or_else(|| defaults.$reference.clone()),)+
                }
            }
        }
    };
}

options! {
    // Each of these is the value of one annotation, or else the default.
    plain(settings) {
        /// The redirect to HTTPS of `/` ends with the slash.
        preserve_trailing_slash: bool = false,
        /// The redirect to HTTPS names the port.
        port_in_redirects: bool = settings.use_port_in_redirects,
        /// A path that a header rule puts into `Location` gets the scheme and the host of the
        /// request.
        completes_location: bool = false,
        satisfy: Satisfy = Satisfy::All,
        variants: VariantScope = VariantScope::OwnService,
        /// Bytes of request body; `None` is unlimited.
        max_body: Option<u64> = settings.proxy_body_size,
        /// A request body is read completely before it is forwarded.
        buffers_body: bool = false,
        /// A response is read as fast as the backend sends it.
        buffers_response: bool = false,
        /// Bytes of such a response that may wait in a file.
        max_response_file: u64 = settings.proxy_max_temp_file_size,
        /// `tolerant-http` applies to paths and responses.
        is_tolerant: bool = settings.tolerant_http.is_some_and(|stated| stated.0),
        /// Field names keep their case over HTTP/1.
        keeps_case: bool = settings.preserve_header_case,
        connect_timeout: Duration = settings.proxy_connect_timeout,
        backend_wait: BackendWait = BackendWait::UpTo(settings.wait_for_backend),
        /// Longest wait for the response, and between two reads of its body.
        read_timeout: Duration = settings.proxy_read_timeout,
        /// Longest wait between two writes of the request.
        send_timeout: Duration = settings.proxy_send_timeout,
        /// Applies without affinity and hashing.
        balance: LoadBalance = settings.load_balance,
        /// Replaces `Host` in requests to the `default-backend`.
        standby_host: Option<HeaderValue> = None,
        /// The file that a folder serves in place of a missing one, as a path below the folder.
        fallback_file: Option<Arc<Path>> = None,
        /// Replaces `client-body-timeout`, if it is longer, while a client does not read a response.
        download_pause: Duration = Duration::ZERO,
        /// Requests are in the access log.
        is_logged: bool = true,
    }
    // Objects that `compile::routing::contents` reads into derived options.
    references {
        /// ConfigMap with response headers.
        response_fields,
    }
    // These are combined from several values by `Effects::over`, or read from other objects.
    derived {
        redirect: HttpsRedirect = HttpsRedirect::Never,
        /// The route serves ACME challenges: no snippet applies, and it stays open if its host is
        /// closed.
        is_challenge: bool = false,
        /// The object itself, and not only a setting, requires an allowed address or
        /// authentication.
        states_identity: bool = false,
        protocol: BackendProtocol = BackendProtocol::Http1,
        persistence: Persistence = Persistence::KeepAlive,
        /// Endpoints, canaries and the fields of trusted proxies are chosen as in ingress-nginx.
        is_nginx: bool = false,
        /// `X-Accel-Redirect` in a response is followed, and `X-Accel-*` is removed, unless
        /// `headers` say otherwise.
        follows_accel: bool = false,
        /// TLS backends are mesh workloads and use mutual TLS.
        backend_mtls: bool = false,
        /// A URL or a snippet has named a Service in a namespace that the route has no claim to, so
        /// policies do not see the edge identity.
        has_foreign_backend: bool = false,
        /// TLS options for other backends. `None` accepts any certificate and presents none.
        backend_tls: Option<Arc<BackendTls>> = None,
        /// Replaces `backend_tls` for the `default-backend`.
        standby_tls: Option<Arc<BackendTls>> = None,
        /// Header fields that the route sets or removes.
        headers: Option<Arc<HeaderRules>> = None,
        /// Snippet directives other than header rules.
        snippet: Option<Arc<Snippet>> = None,
        /// `None` leaves CORS to the backend.
        cors: Option<Arc<Cors>> = None,
        /// Replace the host's rule for client certificates. They include it, unless the route is exempt.
        client_rules: Option<Arc<ClientRules>> = None,
        /// Allowed and denied client addresses. `None` allows all.
        sources: Option<Arc<SourceRanges>> = None,
        authentication: Authentication = Authentication::default(),
        /// Set on the route that serves the locations of a `server-snippet`.
        location_guards: Option<Arc<[LocationGuards]>> = None,
        /// `ExternalAuth` filters of a rule, in order. They apply regardless of `satisfy`.
        auth_filters: Option<Arc<[AuthService<Self>]>> = None,
        /// Set if the annotations of a Gateway apply. Its listener enforces the guards for HTTP.
        from_gateway: Option<Arc<FromGateway<Self>>> = None,
        /// What the `RequestHeaderModifier`s after those filters do. `headers` has them too.
        late_edits: Vec<FieldEdit> = Vec::new(),
        /// Rate and concurrency limits per client.
        limits: Option<Arc<Limits>> = None,
        /// Bandwidth limit for responses.
        download_rate: Option<DownloadRate> = None,
        /// Session affinity.
        affinity: Option<Arc<Affinity>> = None,
        /// Consistent hashing. Session affinity takes precedence.
        hash_by: Option<Arc<Hashing>> = None,
        /// Overrides the retry settings.
        retries: Option<Box<RetryRules>> = None,
        /// Gets a copy of each request.
        mirror: Option<Arc<RouteMirrors<Self>>> = None,
        /// Errors that are replaced with responses of the default backend.
        error_pages: Option<Arc<ErrorPages>> = None,
    }
}

impl RoutePolicy {
    /// Whether a rule or a filter checks the credentials of clients.
    #[inline]
    pub fn identifies(&self) -> bool {
        !self.authentication.is_empty() || self.auth_filters.is_some()
    }

    /// Returns the TLS options for one of the route's backends.
    pub fn tls_to(&self, backend: &ClusterKey) -> Option<&BackendTls> {
        // Only `default-backend` names a Service without a port.
        let is_standby = backend.port == ServicePortRef::First;
        let own = self.standby_tls.as_deref().filter(|_| is_standby);
        own.or(self.backend_tls.as_deref())
    }

    /// Sets the `Host` of a request that goes to the `default-backend`.
    pub fn address_standby(&self, request: &mut Fields) {
        if let Some(host) = &self.standby_host {
            request.insert(HOST, host.clone());
        }
    }

    pub fn guards_of_location(&self, path: &LocationPath) -> Option<&LocationGuards> {
        let all = self.location_guards.as_ref()?;
        let mut authors = all.iter().filter(|guards| guards.path == *path);

        // Several objects can have the same location, and one of them may be the only one with
        // guards.
        let first = authors.clone().next();
        authors.find(|it| !it.is_empty()).or(first)
    }

    /// Whether a location in a `server-snippet` keeps a guard of its object.
    pub fn has_guarded_location(&self) -> bool {
        let mut all = self.location_guards.iter().flat_map(|all| &**all);
        all.any(|guards| !guards.is_empty())
    }

    /// Whether the `server-snippet` of `object` has a location for `path`.
    pub fn has_location_of(&self, object: &ObjectName, path: &LocationPath) -> bool {
        let mut all = self.location_guards.iter().flat_map(|all| &**all);
        all.any(|guards| guards.owner == *object && guards.path == *path)
    }

    /// Returns the Gateway whose guards a client must pass first, and the policy that holds them.
    pub fn gateway_guards(&self) -> Option<(&ObjectName, &Self)> {
        let from = self.from_gateway.as_ref()?;
        Some((&from.gateway, from.guards.as_ref()?))
    }

    /// Returns the request fields that tell the backend who the client is, except the API key name
    /// and the login user. No client may send them.
    pub fn identity_fields(&self) -> impl Iterator<Item = &HeaderName> {
        self.authentication.rules().iter().flat_map(|rule| {
            let (claim_fields, names): (&[_], &[_]) = match rule {
                AuthRule::MeshToken(tokens) => (&[], &tokens.reserved),
                AuthRule::Token(auth) => (&auth.fields, &[]),
                AuthRule::Service(auth) => (&[], &auth.response_fields),
                AuthRule::Oidc(login) => (&[], login.client.options.token_field.as_slice()),
                AuthRule::ApiKey(_) | AuthRule::Password(_) => (&[], &[]),
            };
            claim_fields.iter().map(|(name, _)| name).chain(names)
        })
    }
}

/// Which requests meet a route's guards if their path differs only in case or in the final slash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VariantScope {
    None,
    /// Those that would reach the route's Service.
    OwnService,
    AnyService,
}

/// A `location` in a `server-snippet`, with its object and the guards that it keeps from there.
#[derive(Clone, Debug, PartialEq)]
pub struct LocationGuards {
    pub path: LocationPath,
    pub owner: ObjectName,
    pub authentication: Authentication,
    pub sources: Option<Arc<SourceRanges>>,
    pub satisfy: Satisfy,
    /// Applies if the location asks for credentials.
    pub redirect: HttpsRedirect,
}

impl LocationGuards {
    fn is_empty(&self) -> bool {
        self.authentication.is_empty() && self.sources.is_none()
    }
}

/// When plain HTTP is answered with a redirect to HTTPS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HttpsRedirect {
    Never,
    /// Like `Never`, and plain HTTP is allowed even if the host requires client certificates.
    Exempt,
    /// `ssl-redirect`: if the host has TLS.
    IfTls,
    /// `force-ssl-redirect`.
    Always,
}

/// The protocol in which a route talks to its backends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum BackendProtocol {
    Http1,
    /// HTTP/2 with prior knowledge, which gRPC uses.
    H2c,
    Https,
    /// `Https` if the client uses HTTPS, otherwise `Http1`.
    ClientScheme,
    /// gRPC over TLS: HTTP/2 by ALPN.
    Grpcs,
}

impl BackendProtocol {
    pub fn is_http2(self) -> bool {
        matches!(self, Self::H2c | Self::Grpcs)
    }
}

/// Reuse of HTTP/1 connections to a backend.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Persistence {
    #[default]
    KeepAlive,
    Close,
    /// Like `Close`, with HTTP/1.0 for requests that do not need HTTP/1.1.
    Http10,
}
