//! The causes of failed requests that a custom format omits. They go to the gateway's own log, as
//! they go to the error log in nginx.

use portcullis_base::grpc::GrpcStatus;
use portcullis_settings::log_line::{LogLineFormat, Variable};

use super::AccessLogEntry;
use super::custom::split_target;
use crate::logging::TRAFFIC;

/// Logs why a request has failed, unless `format` shows that. `is_aborted` is set if the gateway
/// has ended a response that it had started.
pub fn log_omitted(format: &LogLineFormat, entry: &AccessLogEntry<'_>, is_aborted: bool) {
    let call = entry.grpc_status.unwrap_or(GrpcStatus::OK);
    // Status 499 has a reason only if the client has given up waiting for a backend that is down.
    let has_failed = is_aborted || entry.status.as_u16() >= 499 || call.server_error().is_some();
    let is_refused = entry.status.is_client_error() || call != GrpcStatus::OK;

    let is_omitted = if entry.reason.is_empty() {
        // The backend has answered, but the HTTP status of a call does not show its failure.
        call.server_error().is_some() && !format.has(Variable::GrpcStatus)
    } else {
        (has_failed || is_refused) && !format.has(Variable::Reason)
    };
    if !is_omitted {
        return;
    }

    // The line has no client address and no query, which the format may omit on purpose.
    macro_rules! log {
        ($message:literal) => {
            tracing::info!(
                target: TRAFFIC,
                host = &*String::from_utf8_lossy(entry.host),
                path = &*String::from_utf8_lossy(split_target(entry.path).0),
                status = entry.status.as_u16(),
                grpc_status = entry.grpc_status.map(GrpcStatus::code),
                reason = Some(entry.reason).filter(|reason| !reason.is_empty()),
                object = entry.ingress.map(display),
                id = &*String::from_utf8_lossy(entry.request_id),
                $message
            )
        };
    }

    // Each statement has its own limit, so the 404s of a scanner cannot hide an outage.
    if has_failed {
        log!("request failed");
    } else {
        log!("request refused");
    }
}
