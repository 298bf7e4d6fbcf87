//! Reasons for which the gateway responds to a request itself, or a request fails.

use http::StatusCode;
use portcullis_base::backend_tls_fault::TlsFault;
use portcullis_base::grpc::GrpcStatus;
use portcullis_base::handshake_cause::HandshakeCause;

/// Declares [`Reason`] from rows of the form `Variant: "name", STATUS, "description", "repair";`.
macro_rules! reasons {
    ($($variant:ident: $name:literal, $status:ident, $description:literal $(, $repair:literal)?;)+) => {
        /// Why the gateway responds itself.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum Reason {
            $(#[doc = $description] $variant,)+
        }

        impl Reason {
            /// Returns the value of `reason` in the access log.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)+
                }
            }

            /// Returns the response status, which the configuration may override.
            pub fn status(self) -> StatusCode {
                match self {
                    $(Self::$variant => StatusCode::$status,)+
                }
            }

            /// Returns a one-sentence explanation for operators.
            pub fn description(self) -> &'static str {
                match self {
                    $(Self::$variant => $description,)+
                }
            }

            /// Returns the suggested fix, if the configuration is the likely cause.
            pub fn repair(self) -> Option<&'static str> {
                match self {
                    $(Self::$variant => None$(.or(Some($repair)))?,)+
                }
            }
        }
    };
}

reasons! {
    AccelRedirect: "accel_redirect", INTERNAL_SERVER_ERROR, "The X-Accel-Redirect of the backend cannot be followed.",
        "Let the backend send a path of the same host that does not redirect in a loop.";
    AcmeChallenge: "acme_challenge", OK, "The gateway answers a challenge of its ACME server.";
    AmbiguousPath: "ambiguous_path", BAD_REQUEST, "A backend could take the path for another one.";
    ApiKeyInvalid: "api_key_invalid", UNAUTHORIZED, "The API key is not in the Secret, or its header is repeated.",
        "Compare it with the Secret in api-key-secret. The warning UnusableApiKeys reports entries that are ignored.";
    ApiKeyMissing: "api_key_missing", UNAUTHORIZED, "The request has no API key.",
        "Send it as X-API-Key, or where api-key-header says. For preflight requests of browsers, set enable-cors.";
    AuthFilterBodyTooLarge: "auth_filter_body_too_large", PAYLOAD_TOO_LARGE,
        "The request body is larger than forwardBody.maxSize of an ExternalAuth filter.",
        "Raise maxSize, or give uploads a rule without forwardBody.";
    AuthFilterBufferFull: "auth_filter_buffer_full", SERVICE_UNAVAILABLE,
        "There is no memory to hold the request body for an ExternalAuth filter.",
        "Lower forwardBody.maxSize, raise memory-limit, or add replicas.";
    AuthFilterDenied: "auth_filter_denied", FORBIDDEN, "The Service of an ExternalAuth filter denied the request.";
    AuthFilterInvalid: "auth_filter_invalid", INTERNAL_SERVER_ERROR,
        "The backendRef of an ExternalAuth filter of the listener cannot be resolved.",
        "Correct what the condition ResolvedRefs of the listener reports.";
    AuthFilterNot200: "auth_filter_not_200", FORBIDDEN,
        "The Service of an ExternalAuth filter responded with a success other than 200, which is a denial.",
        "Let it allow requests with 200; for oauth2-proxy, use --upstream=static://200.";
    AuthFilterUnavailable: "auth_filter_unavailable", INTERNAL_SERVER_ERROR,
        "The Service of an ExternalAuth filter is unavailable or sent an unexpected response.",
        "Check its endpoints, its BackendTLSPolicy and the protocol of the filter; the debug log has the error.";
    AuthUnavailable: "auth_unavailable", INTERNAL_SERVER_ERROR,
        "The authentication service is unavailable or sent an unexpected response.",
        "Check that auth-url responds with 2xx, 401 or 403.";
    BackendLimit: "backend_limit", SERVICE_UNAVAILABLE,
        "The backend has too many requests in flight, probably because it hangs.";
    BadRequest: "bad_request", BAD_REQUEST, "The request is invalid.";
    BodyTooLarge: "body_too_large", PAYLOAD_TOO_LARGE, "The request body is larger than proxy-body-size.",
        "Raise proxy-body-size, or set it to 0.";
    ClaimMissing: "claim_missing", FORBIDDEN, "The token is valid, but lacks a claim that the route requires.",
        "Compare jwt-required-claims with the claims that the issuer puts into its tokens.";
    ClientAuthUnavailable: "client_auth_unavailable", FORBIDDEN,
        "The host or path requires client certificates, but has no usable CA.";
    ClientBlocked: "client_blocked", FORBIDDEN, "The User-Agent or Referer is blocked.",
        "Check the settings block-user-agents and block-referers.";
    ClientBody: "client_body", BAD_REQUEST, "The request body ended early, paused for too long, or is invalid.";
    ClientCertificateBad: "client_certificate_bad", BAD_REQUEST, "The client certificate is invalid.";
    ClientCertificateInClear: "client_certificate_in_clear", FORBIDDEN, "The host or path requires a client certificate.",
        "Use HTTPS.";
    ClientCertificateMissing: "client_certificate_missing", BAD_REQUEST, "The host or path requires a client certificate.";
    ClientCertificateName: "client_certificate_name", FORBIDDEN,
        "The client certificate has none of the names in auth-tls-match-san.";
    ClientCertificateSubject: "client_certificate_subject", FORBIDDEN,
        "The client certificate does not match auth-tls-match-cn.";
    ConnectionsLimited: "connections_limited", SERVICE_UNAVAILABLE, "The client exceeded limit-connections.";
    FixedResponse: "fixed_response", OK, "The route has a fixed response.";
    FixedResponseToAuth: "fixed_response_to_auth", INTERNAL_SERVER_ERROR,
        "An auth-url leads to a route with a fixed 2xx response, which would allow every client.",
        "Point auth-url to the authentication service, or remove fixed-response-* from its route.";
    Forbidden: "forbidden", FORBIDDEN, "The authentication service denied the request.";
    GeoDatabaseMissing: "geo_database_missing", SERVICE_UNAVAILABLE,
        "The route or its access rules read a MaxMind database that is missing.",
        "Provide the file that portcullis problems names.";
    FolderUnavailable: "folder_unavailable", SERVICE_UNAVAILABLE,
        "The site's folder is missing or unreadable, or overlaps the gateway's own.",
        "Correct the folder that portcullis problems names.";
    HealthCheck: "health_check", OK, "The gateway answers this path for health checks of load balancers.";
    HttpsRedirect: "https_redirect", PERMANENT_REDIRECT, "Plain HTTP is redirected to HTTPS.";
    HttpsRequired: "https_required", FORBIDDEN, "The path has a guarded rule that is only attached to the HTTPS listener.",
        "Attach that route to this listener too.";
    InvalidBackend: "invalid_backend", INTERNAL_SERVER_ERROR, "The route has no valid backend.";
    LoginCompleted: "login_completed", FOUND, "The user has logged in, and returns to the first page.";
    LoginDenied: "login_denied", FORBIDDEN, "The user does not meet oidc-allow, or the provider denied the login.",
        "Compare oidc-allow with the claims of the user. Groups may need oidc-scopes, and addresses need email_verified.";
    LoginFailed: "login_failed", BAD_GATEWAY, "The login provider rejected the client, or sent an invalid ID token.",
        "Compare oidc-secret and oidc-scopes with the client at the provider. The body of the response names the fault.";
    LoginInClear: "login_in_clear", FORBIDDEN, "The route requires a login, which requires HTTPS.",
        "Give the host a certificate, and set force-ssl-redirect. Behind a load balancer with TLS, set use-forwarded-headers.";
    LoginInvalid: "login_invalid", BAD_REQUEST, "The callback belongs to no open login of this browser.";
    Logout: "logout", OK, "The gateway deletes the sessions of the browser.";
    MatchingLimit: "matching_limit", SERVICE_UNAVAILABLE,
        "Matching the request, or running its snippets, takes more work than the limit allows.",
        "Simplify the regular expressions, matches and snippets of the host.";
    MaxForwards: "max_forwards", OK, "The gateway answers OPTIONS requests with Max-Forwards: 0.";
    MemoryLimit: "memory_limit", SERVICE_UNAVAILABLE, "The gateway is close to its memory limit.",
        "Raise memory-limit, or add replicas.";
    MethodNotAllowed: "method_not_allowed", METHOD_NOT_ALLOWED, "The method is not allowed.";
    Misdirected: "misdirected", MISDIRECTED_REQUEST, "The connection was opened for a different host, or has a TLS version or cipher suite that the host does not allow.";
    NoBackend: "no_backend", SERVICE_UNAVAILABLE, "The route has no valid backend.";
    NoRoute: "no_route", NOT_FOUND, "No route serves this host and path.";
    PasswordInvalid: "password_invalid", UNAUTHORIZED, "The user name or the password is wrong.";
    PasswordsBusy: "passwords_busy", SERVICE_UNAVAILABLE, "Too many passwords were checked at the same time.";
    Preflight: "preflight", NO_CONTENT, "The gateway answers CORS preflight requests.";
    ProviderUnavailable: "provider_unavailable", SERVICE_UNAVAILABLE,
        "The identity provider is unavailable, or its keys could not be fetched.",
        "Check the URL of the issuer, and that the gateway can reach it. The gateway's log has the error.";
    RateLimited: "rate_limited", SERVICE_UNAVAILABLE, "The client exceeded the rate limit.";
    Redirect: "redirect", FOUND, "The route redirects.";
    RequestBufferFull: "request_buffer_full", SERVICE_UNAVAILABLE, "There is no room to buffer the request body.",
        "Raise request-buffer-limit, or set proxy-request-buffering to off.";
    RequestBufferUnusable: "request_buffer_unusable", SERVICE_UNAVAILABLE,
        "The request body cannot be written to a temporary file.",
        "Set request-buffer-dir to a writable folder with free space, or proxy-request-buffering to off.";
    Rewrite: "rewrite", BAD_REQUEST, "The rewritten path is invalid.";
    SessionTooLarge: "session_too_large", INTERNAL_SERVER_ERROR, "The groups of the user do not fit into a cookie.",
        "Remove oidc-pass-groups, or let the provider send only the groups that the application needs.";
    SignIn: "sign_in", FOUND, "The client is redirected to the login page.";
    Snippet: "snippet", FORBIDDEN, "A snippet responds.";
    SolverResponseInvalid: "solver_response_invalid", BAD_GATEWAY,
        "The solver of an ACME challenge did not respond with the key authorization.",
        "Read the log of the solver pod. If the backend is no solver, remove the label acme.cert-manager.io/http01-solver.";
    SourceDenied: "source_denied", FORBIDDEN, "The client address is not allowed.";
    SubrequestLoop: "subrequest_loop", INTERNAL_SERVER_ERROR,
        "The route of auth-url requires the same authentication.",
        "Give the path of auth-url a route without authentication.";
    SubrequestUnrouted: "subrequest_unrouted", INTERNAL_SERVER_ERROR, "No route may receive the request for auth-url.",
        "Give the path of auth-url a route in the same namespace, or name its namespace in subrequest-namespaces.";
    TokenInvalid: "token_invalid", UNAUTHORIZED, "The token is expired, or not of the issuer for this audience.",
        "The body of the response names the fault. Compare iss and aud of the token with those that the route accepts.";
    TokenMissing: "token_missing", UNAUTHORIZED, "The request has no token.",
        "Send it as Authorization: Bearer, or where jwt-source says. For preflight requests of browsers, set enable-cors.";
    TooManyFields: "too_many_fields", REQUEST_HEADER_FIELDS_TOO_LARGE, "The request has too many header fields.",
        "Raise the client-max-header-count setting.";
    Unauthorized: "unauthorized", UNAUTHORIZED, "Credentials are missing or wrong.";
    UnsupportedProtection: "unsupported_protection", SERVICE_UNAVAILABLE,
        "The route is closed, because its access control cannot be enforced.";
    WebSocketNotAccepted: "websocket_not_accepted", BAD_GATEWAY,
        "The response to a WebSocket handshake over HTTP/2 or HTTP/3 was 2xx instead of 101.",
        "Route the path to a backend that serves WebSockets over HTTP/1.1.";
}

impl Reason {
    /// Returns whether a client certificate check or a limit rejected the client, whatever the
    /// status is.
    pub fn is_denial(self) -> bool {
        matches!(
            self,
            Self::ClientCertificateBad
                | Self::ClientCertificateInClear
                | Self::ClientCertificateMissing
                | Self::ClientCertificateSubject
                | Self::ConnectionsLimited
                | Self::RateLimited
        )
    }
}

/// The origin of an error that a client got.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum HostErrorCause {
    Refusal(Reason),
    /// The exchange with the backend failed. The value names the failure.
    Exchange(&'static str),
    BackendTls(TlsFault),
    /// The backend itself responded with 5xx.
    Backend,
    /// The backend ended a gRPC call with a server's fault.
    GrpcStatus(GrpcStatus),
    Handshake(HandshakeCause),
}

impl HostErrorCause {
    /// Returns the value of `reason` in the access log.
    pub fn name(self) -> &'static str {
        match self {
            Self::Refusal(reason) => reason.name(),
            Self::Exchange(name) => name,
            Self::BackendTls(_) => "upstream_tls_failed",
            Self::Backend | Self::GrpcStatus(_) => "backend_error",
            Self::Handshake(_) => "handshake_failed",
        }
    }
}
