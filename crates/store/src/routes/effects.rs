//! The options that an object sets for its routes and hosts. `None` selects the default, which
//! comes from the settings for Ingresses and from the specification for Gateway API routes.

use std::sync::Arc;

use http::header::HOST;
use http::{HeaderName, Method, StatusCode};
use ipnet::IpNet;
use portcullis_base::names::HostPattern;
use portcullis_base::names::object::ObjectName;
use portcullis_base::regex::RegexError;
use portcullis_net::proxy_protocol::ProxyVersion;
use portcullis_settings::Settings;
use portcullis_settings::choices::{HttpVersion, TlsVersion};
use portcullis_snapshot::access::client_addresses::SourceRanges;
use portcullis_snapshot::access::external_auth::AuthCache;
use portcullis_snapshot::access::limits::{DownloadRate, Limits};
use portcullis_snapshot::backends::affinity::{Affinity, Hashing};
use portcullis_snapshot::backends::clusters::{ClusterKey, Endpoint};
use portcullis_snapshot::backends::retries::RetryRules;
use portcullis_snapshot::routing::cors::Cors;
use portcullis_snapshot::routing::error_pages::ErrorPages;
use portcullis_snapshot::routing::fail_closed::FailClosedCause;
use portcullis_snapshot::routing::fixed_response::FixedResponse;
use portcullis_snapshot::routing::path_change::PathChange;
use portcullis_snapshot::routing::redirects::{LocationTemplate, Redirect};
use portcullis_snapshot::routing::rewrites::{PathTarget, Template, UrlTarget};
use portcullis_snapshot::routing::route_policy::{
    BackendProtocol, HttpsRedirect, Persistence, RoutePolicy, StatedPolicy,
};
use portcullis_snapshot::routing::traces::TraceOptions;
use portcullis_snapshot::tls::client_auth::{StandardFields, VerifyClient};
use portcullis_snippets::Snippet;
use portcullis_snippets::header_rules::HeaderRules;
use portcullis_snippets::replacements::{ResponsePart, ResponseReplacement};
use portcullis_snippets::request_text::RequestText;
use portcullis_tls::client::CertificatePin;
use portcullis_tls::client_auth::{AllowedNames, SubjectPattern};
use portcullis_tls::policy::TlsOptions;

use super::ServiceBackend;
use super::backend_host::BackendHost;
use super::oidc::StatedOidc;
use super::references::SecretNameError;
pub use super::tokens::StatedProvider;
use super::tokens::StatedToken;

/// Options for the requests of a rule.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Effects {
    pub policy: StatedPolicy,
    /// Set if an annotation restricts access but cannot be enforced. All requests then get 503.
    pub refusal: Option<FailClosedCause>,
    /// Redirects all requests.
    pub redirect: Option<Arc<Redirect>>,
    /// A response that is sent instead of forwarding. `redirect` takes precedence.
    pub response: Option<Arc<FixedResponse>>,
    pub https: HttpsEffects,
    pub rewriting: Rewriting,
    pub replacements: Replacements,
    pub sources: AddressLists,
    pub token: Option<Box<StatedToken>>,
    pub api_key: Option<Box<StatedApiKey>>,
    pub password: Option<Password>,
    pub login: Option<Box<StatedExternalAuth>>,
    /// Whether global external authentication applies if `login` is not set.
    pub global_login: Option<bool>,
    pub oidc: Option<Box<StatedOidc>>,
    /// The options of the parent Gateway, whose guards a request has already passed.
    pub gateway: Option<Arc<Self>>,
    pub limits: Option<Arc<Limits>>,
    /// `global-rate-limit` is set without `global-rate-limit-window`.
    pub lacks_rate_window: bool,
    /// `global-rate-limit-window` is set without `global-rate-limit`.
    pub lacks_global_rate: bool,
    pub downloads: DownloadEffects,
    /// `configuration-snippet`.
    pub snippet: Option<Arc<Snippet>>,
    pub identity: IdentityHeaders,
    /// One of the object's valid snippet annotations, if any. The settings can forbid these.
    pub snippet_annotation: Option<&'static str>,
    /// The snippet variables that the `custom-headers` ConfigMap can read.
    pub response_variables: Box<[Box<str>]>,
    /// The Services that the object's snippets forward to.
    pub passed: Vec<PassedService>,
    /// The zones that the snippets refer to, each with its annotation.
    pub zones: Vec<(&'static str, Box<str>)>,
    /// The named locations that the snippets expect in the `server-snippet` setting.
    pub pages: Vec<(&'static str, Box<str>)>,
    pub cors: Option<Arc<Cors>>,
    pub affinity: Option<Arc<Affinity>>,
    pub hash_by: Option<Arc<Hashing>>,
    pub backend: BackendEffects,
    pub errors: ErrorEffects,
    pub mirror: Option<Box<StatedMirror>>,
    pub traces: TraceOptions,
}

/// The default of `api-key-name-header`.
pub const API_KEY_NAME: HeaderName = HeaderName::from_static("x-api-key-name");

/// The request headers in which an object can name a user to its backend. They come from the text
/// of its annotations, so an invalid object has them too.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct IdentityHeaders {
    /// Whether an annotation is meant to authenticate clients.
    pub authenticates: bool,
    /// The headers that such annotations set, such as those in `auth-response-headers`.
    pub listed: Vec<HeaderName>,
    /// The headers that snippets fill from a variable. They count only with authentication, which
    /// can also come from the settings, a filter or a Gateway.
    pub filled: Vec<HeaderName>,
}

/// A Service that a snippet names with `proxy_pass` or `$proxy_upstream_name`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PassedService {
    pub annotation: &'static str,
    pub backend: ServiceBackend,
    /// The Service is in another namespace.
    pub is_foreign: bool,
}

/// Replacements in responses that override the defaults. `None` turns the default off.
pub type Replacements = Vec<(ResponsePart, Option<ResponseReplacement>)>;

/// A server that receives copies of requests.
#[derive(Clone, Debug, PartialEq)]
pub struct StatedMirror {
    pub url: LocationTemplate,
    pub server: SubrequestServer,
    pub host: Option<RequestText>,
    pub gets_body: bool,
}

/// Redirects from plain HTTP to HTTPS.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HttpsEffects {
    pub redirect: Option<bool>,
    /// Also redirects hosts without TLS. Takes precedence over `redirect`.
    pub force_redirect: Option<bool>,
}

/// Changes to the forwarded request.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Rewriting {
    pub target: Option<Arc<PathTarget>>,
    pub redirect: Option<Arc<UrlTarget>>,
    /// `strip-prefix`.
    pub path: Option<PathChange>,
    /// `X-Forwarded-Prefix`.
    pub prefix: Option<Arc<Template>>,
    pub host: Option<BackendHost>,
    /// Used instead of `host` if the value depends on the request.
    pub variable_host: Option<RequestText>,
}

impl Rewriting {
    pub fn path_change(&self) -> Option<PathChange> {
        self.path.clone().filter(|_| self.target.is_none())
    }
}

/// The allowlist and the denylist of client addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AddressLists {
    pub allowed: Option<Box<[IpNet]>>,
    pub denied: Option<Box<[IpNet]>>,
    /// Whether `denied` adds to the denylist in the settings, as on a site, instead of replacing it.
    pub extends_default: bool,
}

/// The `api-key-*` annotations. Any of them makes the routes require a key.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StatedApiKey {
    pub secret: Option<Result<ObjectName, SecretNameError>>,
    pub field: Option<HeaderName>,
    pub name_field: Option<HeaderName>,
}

/// Basic or digest authentication.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Password {
    /// The Secret that contains the users, if one is set.
    pub secret: Option<Result<ObjectName, SecretNameError>>,
    /// The Secret has one key per user instead of a single `auth` key.
    pub is_map: bool,
    pub is_digest: bool,
    pub realm: Box<str>,
}

/// The server of an authentication or mirror URL.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SubrequestServer {
    /// `None` if the host depends on the request.
    pub endpoint: Option<Endpoint>,
    /// Set if the hostname refers to a Service in the cluster.
    pub service: Option<ServiceBackend>,
}

/// External authentication.
#[derive(Clone, Debug, PartialEq)]
pub struct StatedExternalAuth {
    pub url: LocationTemplate,
    pub server: SubrequestServer,
    pub ca_secret: Option<Result<ObjectName, SecretNameError>>,
    pub method: Method,
    pub sign_in: Option<RequestText>,
    pub response_fields: Box<[HeaderName]>,
    /// ConfigMap with headers for the authentication service.
    pub request_fields: Option<ObjectName>,
    /// The snippet variables that these headers can use.
    pub variables: Box<[Box<str>]>,
    /// `auth-snippet`.
    pub snippet: Option<Arc<Snippet>>,
    pub request_redirect: Option<RequestText>,
    pub always_set_cookie: bool,
    pub cache: Option<AuthCache>,
}

/// How the gateway connects to the backends of a rule.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackendEffects {
    pub protocol: Option<BackendProtocol>,
    /// The endpoints are mesh workloads and use mutual TLS.
    pub mtls: bool,
    pub tls: Option<Box<StatedTls>>,
    /// Sends requests to the cluster IP of the Service instead of its endpoints.
    pub by_service: Option<bool>,
    pub persistence: Persistence,
    pub version: Option<HttpVersion>,
    pub retries: Option<Box<RetryRules>>,
    /// The Service that is used while the rule's own Service has no endpoints.
    pub fallback: Option<ObjectName>,
}

/// Rate limit for responses, in KiB. 0 means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DownloadEffects {
    /// KiB per second.
    pub rate: Option<u32>,
    /// The number of KiB that are sent before the limit applies.
    pub after: Option<u32>,
}

/// The `proxy-ssl-*` annotations, which configure TLS to backends.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StatedTls {
    /// Secret with the client certificate and the CA certificates.
    pub secret: Option<Result<ObjectName, SecretNameError>>,
    /// `proxy-ssl-secret` has Portcullis's own prefix.
    pub has_own_prefix: bool,
    pub verify: Option<bool>,
    /// If any pins are set, they replace the checks that `verify` enables.
    pub pins: Box<[CertificatePin]>,
    /// Maximum number of intermediate certificates.
    pub depth: Option<usize>,
    pub name: Option<Box<str>>,
    /// The name that the `default-backend` is verified for.
    pub standby_name: Option<Box<str>>,
    /// Do not send SNI.
    pub hides_name: bool,
    /// If empty, all versions are allowed.
    pub versions: Box<[TlsVersion]>,
    /// If empty, all cipher suites are allowed.
    pub ciphers: Box<[String]>,
}

impl StatedTls {
    /// Returns the options for the `default-backend`, if they differ.
    pub fn for_standby(&self) -> Option<Self> {
        Some(Self {
            name: Some(self.standby_name.clone()?),
            verify: Some(true),
            ..self.clone()
        })
    }

    /// Merges these host-level options with a route's `own` options. As in ingress-nginx, a route
    /// that names a Secret inherits nothing.
    #[must_use]
    pub fn inherited_by(&self, own: Option<&Self>) -> Self {
        match own.cloned() {
            None => self.clone(),
            Some(own) if own.secret.is_some() => own,
            Some(own) => Self {
                secret: None,
                has_own_prefix: false,
                verify: own.verify.max(self.verify),
                // A snippet cannot pin a certificate, so there are no host-level pins to inherit.
                pins: own.pins,
                depth: own.depth.or(self.depth),
                name: own.name.or_else(|| self.name.clone()),
                standby_name: own.standby_name,
                hides_name: own.hides_name || self.hides_name,
                versions: if own.versions.is_empty() {
                    self.versions.clone()
                } else {
                    own.versions
                },
                ciphers: if own.ciphers.is_empty() {
                    self.ciphers.clone()
                } else {
                    own.ciphers
                },
            },
        }
    }
}

/// Errors that are replaced with responses of the default backend.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ErrorEffects {
    pub statuses: Option<Box<[StatusCode]>>,
    /// Replace only errors of the gateway.
    pub keeps_backend: Option<bool>,
    /// `default-backend` names a Service that a rule also uses.
    pub is_own_backend: bool,
}

/// Options for whole hosts, including the rules of other objects. `compile::routing::ownership`
/// limits them if another namespace owns the host.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct HostEffects {
    /// Set if an annotation may restrict access to the hosts but cannot be enforced. All requests
    /// then get 503.
    pub refusal: Option<FailClosedCause>,
    /// `server-snippet`.
    pub snippet: Option<Arc<Snippet>>,
    /// The snippet's locations also keep the password, `auth-url` and address lists, which they
    /// lose in ingress-nginx.
    pub locations_keep_all_guards: bool,
    /// The variables that the snippet assigns, even if it is refused.
    pub variables: Box<[Box<str>]>,
    /// `proxy_ssl_*` in the snippet.
    pub backend_tls: Option<Box<StatedTls>>,
    pub client_certificates: StatedClientAuth,
    pub tls_options: Option<TlsOptions>,
    /// TLS passthrough to the backend of `/`, if the object serves that path.
    pub passthrough: Option<StatedPassthrough>,
    /// Redirects requests for `/`, if the object serves that path.
    pub app_root: Option<Arc<Redirect>>,
    pub paths: PathSyntax,
    /// Additional names for the hosts, unless an object has rules for them. Sorted.
    pub aliases: Box<[HostPattern]>,
    /// Hosts that redirect to the object's hosts by adding or removing `www.`, unless an object has
    /// rules for them.
    pub redirected: Box<[HostPattern]>,
    /// Gateway API routes take over the hosts, even if they are newer.
    pub prefers_gateway_api: bool,
    /// The hosts get no spare certificate.
    pub declines_spare: bool,
}

/// The options of `ssl-passthrough`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StatedPassthrough {
    /// PROXY protocol header that is sent to the backend.
    pub proxy_header: Option<ProxyVersion>,
}

/// Whether the paths of a host are regular expressions (`use-regex`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PathSyntax {
    #[default]
    Plain,
    /// All paths of the hosts are regular expressions.
    Patterns,
    /// The value is invalid. Paths are matched in both syntaxes, so that access restrictions cover
    /// both.
    Unreadable,
}

/// The `auth-tls-*` annotations.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StatedClientAuth {
    /// Secret with the CA certificates.
    pub secret: Option<Result<ObjectName, SecretNameError>>,
    pub verify: Option<VerifyClient>,
    /// `auth-tls-verify-client` has an invalid value, which must not fall back to the host's value.
    pub has_invalid_verify: bool,
    pub depth: Option<usize>,
    pub subject: Option<Result<Arc<SubjectPattern>, RegexError>>,
    /// The error is the first invalid entry.
    pub names: Option<Result<Arc<AllowedNames>, Box<str>>>,
    /// `auth-tls-scope: paths`.
    pub is_for_own_paths: bool,
    /// `auth-tls-scope: host`.
    pub is_for_host: bool,
    pub pass_certificate: bool,
    pub standard_fields: StandardFields,
    pub error_page: Option<LocationTemplate>,
    /// `ssl_verify_client optional_no_ca` in a snippet.
    pub needs_no_ca: bool,
}

impl StatedClientAuth {
    /// Returns whether certificates are requested and passed to the backend without verification.
    pub fn is_without_ca(&self) -> bool {
        self.needs_no_ca && self.secret.is_none() && !self.selects_clients()
    }

    /// Returns whether the subject or an alternative name must match.
    pub fn selects_clients(&self) -> bool {
        self.subject.is_some() || self.names.is_some()
    }

    /// Returns the value of `auth-tls-verify-client` or its default, or `None` if the annotations
    /// only add options to the host's rule.
    pub fn verification(&self) -> Option<VerifyClient> {
        let is_rule = self.secret.is_some()
            || self.selects_clients()
            || self.is_for_own_paths
            || self.has_invalid_verify;
        self.verify.or(is_rule.then_some(VerifyClient::On))
    }

    /// Returns whether a client can be rejected for not presenting a certificate.
    pub fn requires_certificate(&self) -> bool {
        self.verification() == Some(VerifyClient::On) || self.selects_clients()
    }

    /// Returns an annotation that restricts access but has no effect without the Secret.
    pub fn protection(&self) -> Option<&'static str> {
        if self.subject.is_some() {
            Some("auth-tls-match-cn")
        } else if self.names.is_some() {
            Some("auth-tls-match-san")
        } else if self
            .verify
            .is_some_and(|verify| verify != VerifyClient::Off)
        {
            Some("auth-tls-verify-client")
        } else {
            None
        }
    }
}

/// Defaults for options that an object does not set.
pub struct RouteDefaults {
    pub policy: RoutePolicy,
    pub redirect_to_https: bool,
    pub force_redirect_to_https: bool,
    pub allowed_sources: Box<[IpNet]>,
    pub denied_sources: Box<[IpNet]>,
    pub download_rate: u32,
    pub download_after: u32,
    pub error_statuses: Box<[StatusCode]>,
    pub keeps_backend_errors: bool,
    pub default_backend: Option<ObjectName>,
    pub version: HttpVersion,
    /// `location-snippet`.
    pub snippet: Option<Arc<Snippet>>,
    /// See [`Snippet::defer`].
    pub deferring_variables: Vec<Box<str>>,
    /// The headers from `add-headers` and `proxy-set-headers`, which are applied before snippet
    /// headers.
    pub headers: HeaderRules,
}

impl RouteDefaults {
    /// Returns the defaults for Ingresses.
    pub fn of_settings(settings: &Settings) -> Self {
        let is_nginx = settings.is_nginx();
        Self {
            policy: RoutePolicy {
                buffers_body: settings.buffers_requests(),
                buffers_response: settings.proxy_buffering.0,
                is_tolerant: settings.is_tolerant(),
                is_nginx,
                follows_accel: is_nginx,
                completes_location: is_nginx,
                ..RoutePolicy::new(settings)
            },
            redirect_to_https: settings.ssl_redirect,
            force_redirect_to_https: settings.force_ssl_redirect,
            allowed_sources: settings.whitelist_source_range.clone().into(),
            denied_sources: settings.denylist_source_range.clone().into(),
            download_rate: settings.limit_rate,
            download_after: settings.limit_rate_after,
            error_statuses: error_statuses(settings),
            keeps_backend_errors: settings.disable_proxy_intercept_errors,
            default_backend: settings.default_backend_service.clone(),
            version: settings.proxy_http_version,
            snippet: settings.location_snippet.snippet(),
            deferring_variables: settings.deferring_variables(),
            // `compile` fills these in, because they come from ConfigMaps.
            headers: HeaderRules::default(),
        }
    }

    /// Returns the defaults for Gateway API routes, which inherit only gateway-wide settings.
    pub fn of_gateway_api(settings: &Settings) -> Self {
        Self {
            redirect_to_https: false,
            force_redirect_to_https: false,
            download_rate: 0,
            download_after: 0,
            policy: RoutePolicy {
                max_body: None,
                buffers_body: settings
                    .proxy_request_buffering
                    .is_some_and(|stated| stated.0),
                buffers_response: settings.proxy_buffering.0,
                ..RoutePolicy::new(settings)
            },
            error_statuses: Box::default(),
            default_backend: None,
            ..Self::of_settings(settings)
        }
    }
}

fn error_statuses(settings: &Settings) -> Box<[StatusCode]> {
    settings
        .custom_http_errors
        .iter()
        .filter_map(|status| StatusCode::from_u16(*status).ok())
        .collect()
}

impl Effects {
    pub fn token(&mut self) -> &mut StatedToken {
        self.token.get_or_insert_default()
    }

    pub fn api_key(&mut self) -> &mut StatedApiKey {
        self.api_key.get_or_insert_default()
    }

    pub fn oidc(&mut self) -> &mut StatedOidc {
        self.oidc.get_or_insert_default()
    }

    /// Returns the Services for external authentication, mirroring and snippets, each with the
    /// annotation that names it.
    pub fn other_services(&self) -> impl Iterator<Item = (&'static str, &ServiceBackend)> {
        let login = self.login.as_ref().map(|login| ("auth-url", &login.server));
        let mirror = self
            .mirror
            .as_ref()
            .map(|mirror| ("mirror-target", &mirror.server));
        let named = login
            .into_iter()
            .chain(mirror)
            .filter_map(|(name, server)| Some((name, server.service.as_ref()?)));
        named.chain(
            self.passed
                .iter()
                .map(|passed| (passed.annotation, &passed.backend)),
        )
    }

    /// Fills in a route's unset options from its Gateway. `own` lists the annotations that the
    /// route sets itself.
    #[must_use]
    pub fn with_gateway_defaults(&self, gateway: &Arc<Self>, own: &[&str]) -> Self {
        let mut all = Self {
            gateway: Some(gateway.clone()),
            ..self.clone()
        };

        // The Gateway's `satisfy` applies only to its own guards, so it is not inherited.
        all.policy = StatedPolicy {
            satisfy: self.policy.satisfy,
            ..self.policy.or(&gateway.policy)
        };

        // These options belong together, so each group is inherited whole or not at all.
        if self.https == HttpsEffects::default() {
            all.https = gateway.https.clone();
        }

        // The names are checked rather than the values, because a route that turns a feature off
        // must not inherit it. All three balancing annotations choose the endpoint, so any of them
        // overrides the Gateway's choice.
        if !own.contains(&"enable-cors") {
            all.cors = gateway.cors.clone();
        }
        let balancing = ["affinity", "load-balance", "upstream-hash-by"];
        if !balancing.iter().any(|name| own.contains(name)) {
            all.affinity = gateway.affinity.clone();
            all.hash_by = gateway.hash_by.clone();
        }

        all.downloads.rate = self.downloads.rate.or(gateway.downloads.rate);
        all.downloads.after = self.downloads.after.or(gateway.downloads.after);
        if let Some(defaults) = &gateway.backend.retries {
            let retries = all.backend.retries();
            retries.causes = retries.causes.take().or_else(|| defaults.causes.clone());
            retries.tries = retries.tries.or(defaults.tries);
            retries.timeout = retries.timeout.or(defaults.timeout);
        }
        all
    }

    /// Combines the options with `defaults`. `compile` later adds whatever comes from other
    /// objects.
    pub fn to_policy(&self, defaults: &RouteDefaults) -> RoutePolicy {
        let Self {
            sources,
            downloads,
            snippet,
            backend,
            ..
        } = self;
        let allowed = sources
            .allowed
            .as_ref()
            .unwrap_or(&defaults.allowed_sources);
        let denied = match &sources.denied {
            Some(own) if sources.extends_default => {
                &[&**own, &defaults.denied_sources].concat().into()
            }
            Some(own) => own,
            None => &defaults.denied_sources,
        };

        RoutePolicy {
            redirect: self.https.with_defaults(defaults),
            protocol: backend.protocol(),
            // `persistence` says whether backend connections are reused. With
            // `proxy-http-version: 1.0`, the version decides that, whatever the backend's own
            // option says.
            persistence: match backend.version.unwrap_or(defaults.version) {
                HttpVersion::Http10 => Persistence::Http10,
                HttpVersion::Http11 => backend.persistence,
            },
            backend_mtls: backend.mtls,
            headers: header_rules(defaults, self),
            snippet: active_snippet(defaults, snippet.as_ref()),
            cors: self.cors.clone(),
            sources: SourceRanges::new(allowed, denied),
            limits: self.limits.clone(),
            download_rate: DownloadRate::new(
                downloads.rate.unwrap_or(defaults.download_rate),
                downloads.after.unwrap_or(defaults.download_after),
            ),
            affinity: self.affinity.clone(),
            hash_by: self.hash_by.clone(),
            retries: backend.retries.clone(),
            error_pages: self
                .errors
                .with_defaults(defaults, backend.fallback.as_ref()),
            ..self.policy.over(&defaults.policy)
        }
    }
}

/// Builds a route's header rules: the defaults first, then the snippets' rules. Returns `None` if
/// there are none.
fn header_rules(defaults: &RouteDefaults, effects: &Effects) -> Option<Arc<HeaderRules>> {
    let is_grpc = effects.backend.protocol().is_http2();
    let mut rules = defaults.headers.clone();
    if let Some(host) = &effects.rewriting.variable_host {
        rules.request.push((HOST, host.clone()));
    }

    for snippet in [&defaults.snippet, &effects.snippet].into_iter().flatten() {
        rules.extend(&snippet.headers);
        if is_grpc {
            rules.request.extend(snippet.grpc_fields.iter().cloned());
        }
    }

    // An annotation replaces the earlier rules for its part of the response, or turns them off.
    for (part, replacement) in &effects.replacements {
        rules.replacements.retain(|default| default.part != *part);
        rules.replacements.extend(replacement.clone());
    }

    (!rules.is_empty()).then(|| Arc::new(rules))
}

/// Merges the `location-snippet` setting with the route's own snippet. A snippet is skipped if it
/// only sets headers and reads no capture groups from the path.
fn active_snippet(defaults: &RouteDefaults, own: Option<&Arc<Snippet>>) -> Option<Arc<Snippet>> {
    let is_active = |snippet: &&Arc<Snippet>| !snippet.is_passive() || snippet.reads_groups;
    let setting = defaults.snippet.as_ref().filter(is_active);

    match (setting, own.filter(is_active)) {
        (Some(setting), Some(own)) => {
            let mut all = Snippet::clone(setting);
            all.extend(own);
            all.defer(setting, &defaults.deferring_variables);
            Some(all.into())
        }
        (setting, own) => setting.or(own).cloned(),
    }
}

impl HttpsEffects {
    fn with_defaults(&self, defaults: &RouteDefaults) -> HttpsRedirect {
        if self
            .force_redirect
            .unwrap_or(defaults.force_redirect_to_https)
        {
            HttpsRedirect::Always
        } else if self.redirect.unwrap_or(defaults.redirect_to_https) {
            HttpsRedirect::IfTls
        } else {
            HttpsRedirect::Never
        }
    }
}

impl ErrorEffects {
    /// Builds the error pages. As in ingress-nginx, `own_backend` is only used for statuses that
    /// the object itself sets.
    fn with_defaults(
        &self,
        defaults: &RouteDefaults,
        own_backend: Option<&ObjectName>,
    ) -> Option<Arc<ErrorPages>> {
        let (statuses, own_backend) = match &self.statuses {
            Some(own) => (own, own_backend),
            None => (&defaults.error_statuses, None),
        };
        if statuses.is_empty() {
            return None;
        }
        let service = own_backend.or(defaults.default_backend.as_ref());
        Some(Arc::new(ErrorPages {
            statuses: statuses.clone(),
            replaces_backend: !self.keeps_backend.unwrap_or(defaults.keeps_backend_errors),
            default_backend: service.map(|service| Arc::new(ClusterKey::default_of(service))),
            is_own_backend: own_backend.is_some() && self.is_own_backend,
        }))
    }
}

impl BackendEffects {
    pub fn tls(&mut self) -> &mut StatedTls {
        self.tls.get_or_insert_default()
    }

    pub fn retries(&mut self) -> &mut RetryRules {
        self.retries.get_or_insert_default()
    }

    /// Returns the effective protocol. A backend with mutual TLS never gets unencrypted requests.
    pub fn protocol(&self) -> BackendProtocol {
        match (self.protocol.unwrap_or(BackendProtocol::Http1), self.mtls) {
            (BackendProtocol::Http1 | BackendProtocol::ClientScheme, true) => {
                BackendProtocol::Https
            }
            (BackendProtocol::H2c, true) => BackendProtocol::Grpcs,
            (protocol, _) => protocol,
        }
    }
}
