//! The reasons of the access log as sentences.

use crate::telemetry::host_events::HostError;

pub fn describe(reason: &str) -> &'static str {
    match reason {
        HostError::BACKEND => "The backend responded with a server error.",
        HostError::HANDSHAKE => {
            "The TLS handshake failed, usually because the client rejected the certificate."
        }
        "acme_challenge" => "The gateway answers a challenge of its ACME server.",
        "auth_unavailable" => "The authentication service is unavailable or sent an unexpected response.",
        "bad_request" | "client_host" => "The request is invalid.",
        "body_too_large" => "The request body is larger than proxy-body-size.",
        "client_auth_unavailable" => "The host requires client certificates, but has no usable CA.",
        "client_blocked" => "The User-Agent or Referer is blocked.",
        "client_body" => "The request body was incomplete, too slow or too large.",
        "client_certificate_bad" => "The client certificate is invalid.",
        "client_certificate_in_clear" | "client_certificate_missing" => {
            "The host requires a client certificate."
        }
        "client_certificate_subject" => "The client certificate does not match auth-tls-match-cn.",
        "connections_limited" => "The client exceeded limit-connections.",
        "forbidden" => "The authentication service denied the request.",
        "health_check" => "The gateway answers this path for health checks of load balancers.",
        "https_redirect" => "Plain HTTP is redirected to HTTPS.",
        "invalid_backend" | "no_backend" => "The route has no valid backend.",
        "method_not_allowed" => "The method is not allowed.",
        "misdirected" => "The connection was opened for a different host.",
        "no_route" => "No route serves this host and path.",
        "passwords_busy" => "Too many passwords were checked at the same time.",
        "policy_changed" | "policy_denied" => "An authorization policy of the backend denies the client.",
        "preflight" => "The gateway answers CORS preflight requests.",
        "rate_limited" => "The client exceeded the rate limit.",
        "redirect" => "The route redirects.",
        "rewrite" => "The rewritten path is invalid.",
        "snippet" => "A snippet of the Ingress responds.",
        "source_denied" => "The client address is not allowed.",
        "unauthorized" => "Credentials are missing or wrong.",
        "unsupported_protection" => "The route is closed, because its access control cannot be enforced.",
        "upstream_address_refused" => "The name of the backend leads to a local address or the API server.",
        "upstream_body_truncated" | "upstream_closed" => "The endpoint closed the connection too early.",
        "upstream_connect_failed" | "upstream_connect_timeout" => "The endpoint is unreachable.",
        "upstream_connect_refused" => "The endpoint refused the connection.",
        "upstream_invalid_response" => {
            "The response of the endpoint is not valid HTTP: check backend-protocol."
        }
        "upstream_name_not_found" => "The DNS name of the backend does not resolve.",
        "upstream_no_endpoint" => "The Service has no ready endpoint.",
        "upstream_send_timeout" | "upstream_timeout" => "The endpoint did not respond in time.",
        _ if reason.starts_with("upstream_cert") => "The certificate of the endpoint failed verification.",
        _ if reason.starts_with("upstream_tls") => "TLS to the endpoint failed: check backend-protocol.",
        _ if reason.starts_with("upstream") => "The request to the endpoint failed.",
        _ => "The gateway responds itself.",
    }
}
