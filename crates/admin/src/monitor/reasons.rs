//! Describes the causes of errors as sentences.

use portcullis_base::grpc::GrpcStatus;
use portcullis_telemetry::reasons::{HostErrorCause, Reason};

pub fn describe(cause: HostErrorCause) -> &'static str {
    match cause {
        HostErrorCause::Refusal(reason) => reason.description(),
        HostErrorCause::Exchange(failure) => describe_failure(failure),
        HostErrorCause::BackendTls(fault) => fault.description(),
        HostErrorCause::Backend => "The backend responded with a server error.",
        HostErrorCause::GrpcStatus(status) => describe_call(status),
        HostErrorCause::Handshake(cause) => cause.description(),
    }
}

fn describe_call(fault: GrpcStatus) -> &'static str {
    match fault {
        GrpcStatus::DEADLINE_EXCEEDED => "A gRPC call ended with DEADLINE_EXCEEDED.",
        GrpcStatus::UNIMPLEMENTED => "The backend ended a gRPC call with UNIMPLEMENTED.",
        GrpcStatus::INTERNAL => "The backend ended a gRPC call with INTERNAL.",
        GrpcStatus::UNAVAILABLE => "The backend ended a gRPC call with UNAVAILABLE.",
        GrpcStatus::DATA_LOSS => "The backend ended a gRPC call with DATA_LOSS.",
        _ => "The backend ended a gRPC call with UNKNOWN, or without a status.",
    }
}

/// Returns the sentence for a failed request, given the machine-readable name of its failure.
fn describe_failure(name: &str) -> &'static str {
    match name {
        "backend_limit" => Reason::BackendLimit.description(),
        "body_too_large" => Reason::BodyTooLarge.description(),
        "client_host" => "The request is invalid.",
        "client_body" => {
            "The request body was incomplete or invalid, or paused for client-body-timeout."
        }
        "memory_limit" => Reason::MemoryLimit.description(),
        "policy_changed" | "policy_denied" => {
            "The backend's authorization policy denies the client."
        }
        "upstream_address_refused" => {
            "The backend's name resolves to a local address or the API server."
        }
        "upstream_body_truncated" | "upstream_closed" => {
            "The endpoint closed the connection too early."
        }
        "upstream_connect_failed" => "The endpoint is unreachable.",
        "upstream_connect_timeout" => {
            "The endpoint did not accept a connection within proxy-connect-timeout."
        }
        "upstream_connect_refused" => "The endpoint refused the connection.",
        "upstream_invalid_response" => {
            "The endpoint's response is not valid HTTP: it may expect another protocol."
        }
        "upstream_name_not_found" => "The backend's DNS name does not resolve.",
        "upstream_no_endpoint" => "The Service has no ready endpoint.",
        "upstream_response_head_too_large" => "The endpoint's response headers are too large.",
        "upstream_send_timeout" => {
            "The endpoint did not read the request within proxy-send-timeout."
        }
        "upstream_timeout" => {
            "The endpoint did not respond within proxy-read-timeout, or the HTTPRoute's timeouts."
        }
        "upstream_cert_expired" => {
            "A certificate in the endpoint's chain has expired, or is not valid yet."
        }
        "upstream_cert_invalid" => "The endpoint's certificate failed verification.",
        "upstream_cert_not_pinned" => "The endpoint's certificate is not the pinned one.",
        "upstream_cert_unknown_ca" => "The endpoint's certificate is not from a trusted CA.",
        "upstream_cert_wrong_name" => {
            "The endpoint's certificate does not cover the expected name."
        }
        "upstream_tls_protocol" => {
            "The endpoint does not offer the HTTP version that backend-protocol requires in its \
             handshake."
        }
        _ => "The request to the endpoint failed.",
    }
}
