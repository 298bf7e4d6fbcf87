//! Reports requests that recently exceeded a size limit or a timeout, or got no valid response, as
//! rows in `problems`. Any client can cause these, so they are only warnings.

use std::collections::{BTreeMap, BTreeSet};

use http::StatusCode;
use portcullis_base::backend_tls_fault::TlsFault;
use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::{Diagnostic, Reason, Severity};
use portcullis_telemetry::reasons::HostErrorCause;

use crate::monitor::configuration::Configuration;
use crate::monitor::errors::RecentErrors;
use crate::monitor::reasons::describe;
use crate::monitor::repairs::Mode;

/// How long a row stays, in seconds.
const RECENT: i64 = 300;
const NAMED_HOSTS: usize = 5;

/// Returns one warning for each status and cause, which names the first affected hosts.
pub fn diagnostics(
    errors: &RecentErrors,
    configuration: &Configuration,
    now: Timestamp,
) -> Vec<Diagnostic> {
    let mode = Mode::of(&configuration.snapshot.settings);
    let mut hosts = BTreeMap::<_, BTreeSet<_>>::new();
    for (host, counted) in errors.all() {
        let cause = counted.error.cause;

        // Only errors from the last five minutes (`RECENT`) count. One without a status, such as a
        // failed handshake, had no response to report.
        if now - counted.last <= RECENT
            && let Some(status) = counted.error.status
            && let Some((reason, general)) = advice(status, cause)
        {
            let repair = match mode {
                // `portcullis proxy` has flags instead of annotations, so it needs different
                // advice.
                Mode::Proxy => repair_for_proxy(reason, cause).unwrap_or(general),
                _ => repair_for_site(cause)
                    .filter(|_| configuration.has_only_sites())
                    .unwrap_or(general),
            };
            hosts
                .entry((status.as_u16(), describe(cause), (reason, repair)))
                .or_default()
                .insert(host);
        }
    }

    let mut rows = Vec::new();
    for ((status, why, (reason, repair)), hosts) in hosts {
        let mut named = hosts
            .iter()
            .take(NAMED_HOSTS)
            .map(ToString::to_string)
            .collect::<Vec<_>>()
            .join(", ");
        if hosts.len() > NAMED_HOSTS {
            named += &format!(" and {} more", hosts.len() - NAMED_HOSTS);
        }
        let message =
            format!("Requests for {named} got {status} in the last 5 minutes. {why} {repair}");
        rows.push(Diagnostic::general(Severity::Warning, "", reason, message).with_hosts(hosts));
    }
    rows
}

/// Returns the reason and the suggested fix for an error. Errors without one are not listed as
/// problems.
fn advice(status: StatusCode, cause: HostErrorCause) -> Option<(Reason, &'static str)> {
    if let HostErrorCause::BackendTls(fault) = cause {
        // An endpoint that does not speak TLS at all points to a wrong `backend-protocol`, not to a
        // TLS fault.
        let reason = if fault == TlsFault::NotTls {
            Reason::BackendProtocol
        } else {
            Reason::BackendTlsFailed
        };
        return Some((reason, fault.repair()));
    }

    match (status, cause.name()) {
        (_, "upstream_cert_expired") => {
            Some((Reason::BackendTlsFailed, "Renew it, or its CA certificate."))
        }
        (_, "upstream_cert_invalid") => Some((
            Reason::BackendTlsFailed,
            "The log names the certificate and the cause.",
        )),
        (_, "upstream_cert_not_pinned") => Some((
            Reason::BackendTlsFailed,
            "The log has its fingerprint. If you have replaced the certificate, put the new \
             fingerprint in proxy-ssl-fingerprint.",
        )),
        (_, "upstream_cert_unknown_ca") => Some((
            Reason::BackendTlsFailed,
            "If it was replaced, update the certificate or CA that you trust. Otherwise add its \
             CA to proxy-ssl-secret or the BackendTLSPolicy, or have the backend send its \
             intermediate certificates.",
        )),
        (_, "upstream_cert_wrong_name") => Some((
            Reason::BackendTlsFailed,
            "Set proxy-ssl-name, or the BackendTLSPolicy hostname, to a name that the certificate \
             covers.",
        )),
        (_, "body_too_large") => Some((Reason::BodyTooLarge, "Raise that option, or set it to 0.")),
        (_, "auth_filter_body_too_large") => {
            Some((Reason::BodyTooLarge, "Raise it, or remove forwardBody."))
        }
        (StatusCode::GATEWAY_TIMEOUT, "upstream_timeout" | "upstream_send_timeout") => Some((
            Reason::BackendTimeout,
            "Find out why the backend is slow, or raise the timeout.",
        )),
        (
            StatusCode::BAD_GATEWAY,
            "upstream_closed"
            | "upstream_http2"
            | "upstream_invalid_response"
            | "upstream_tls_protocol",
        ) => Some((
            Reason::BackendProtocol,
            "Check the backend's log. If it expects another protocol, set backend-protocol \
             to HTTP, HTTPS or GRPC.",
        )),
        _ => None,
    }
}

/// Returns the fix for a site, if its option has another name than the annotation.
fn repair_for_site(cause: HostErrorCause) -> Option<&'static str> {
    Some(match cause.name() {
        "upstream_cert_unknown_ca" => "Set target-ca to a file with its CA or its certificate.",
        "upstream_cert_wrong_name" => "Set target-name to a name that the certificate covers.",
        "upstream_cert_not_pinned" => {
            "If you have replaced the certificate, copy its fingerprint from the log to \
             target-fingerprint."
        }
        _ => return None,
    })
}

/// Returns the fix for `portcullis proxy`, which has no annotations or objects to refer to. `None`
/// means that the general advice applies.
fn repair_for_proxy(reason: Reason, cause: HostErrorCause) -> Option<&'static str> {
    if let HostErrorCause::BackendTls(fault) = cause {
        return Some(match fault {
            TlsFault::NotTls => "Start the target with http://, or use its TLS port.",
            TlsFault::Version => "Enable TLS 1.2 or 1.3 in the target.",
            TlsFault::NothingInCommon | TlsFault::Closed => {
                "Enable TLS 1.3 in the target, or an ECDHE suite with AES-GCM. If it requires a \
                 server name, set --target-name."
            }
            TlsFault::ServerName => "Set --target-name to a name that it serves.",
            TlsFault::CertificateRequired => {
                "portcullis proxy presents no client certificate: write manifests with --save, \
                 and add proxy-ssl-secret to them."
            }
            TlsFault::CertificateRejected
            | TlsFault::Renegotiation
            | TlsFault::SslRequestRefused
            | TlsFault::Other => {
                return None;
            }
        });
    }

    Some(match (reason, cause.name()) {
        (_, "upstream_cert_unknown_ca") => {
            "--target-ca FILE must contain its CA or its current certificate: if that was \
             replaced, update the file and rerun the command. Or pin it: pass its fingerprint \
             from the log to --target-fingerprint."
        }
        (_, "upstream_cert_expired" | "upstream_cert_invalid") => {
            "Replace the certificate, or pin it: pass its fingerprint from the log to \
             --target-fingerprint. Even then, an RSA key must have at least 2048 bits."
        }
        (_, "upstream_cert_not_pinned") => {
            "The log has its fingerprint. If you have replaced the certificate, pass the new \
             fingerprint to --target-fingerprint."
        }
        (_, "upstream_cert_wrong_name") => {
            "Set --target-name to a name that the certificate covers: the log lists them. If none \
             is a host name, pin it: pass its fingerprint from the log to --target-fingerprint."
        }
        (Reason::BackendTimeout, _) => {
            "Find out why the target is slow, or raise PORTCULLIS_PROXY_READ_TIMEOUT or \
             PORTCULLIS_PROXY_SEND_TIMEOUT."
        }
        (Reason::BackendProtocol, _) => {
            "Check the target's log. If it expects another protocol, start the target with \
             http:// or https://."
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use portcullis_base::names::HostPattern;
    use portcullis_settings::Settings;
    use portcullis_telemetry::host_events::HostErrorEvent;
    use portcullis_telemetry::reasons::Reason;

    use super::*;
    use crate::fixtures::GatewayFixture;

    #[test]
    fn a_limit_has_one_row_for_five_minutes() {
        let host = |number: u8| HostPattern::parse(&format!("{number}.example")).unwrap();
        let refused = |reason: Reason| {
            HostErrorEvent::new(HostErrorCause::Refusal(reason), Some(reason.status()))
        };
        let mut errors = RecentErrors::default();
        errors.add(
            (0..7).map(|number| ((host(number), refused(Reason::BodyTooLarge)), 1)),
            Timestamp::EPOCH,
        );
        errors.add([((host(0), refused(Reason::NoRoute)), 1)], Timestamp::EPOCH);
        let gateway = GatewayFixture::new(Settings::default());
        let configuration = Configuration::at_startup(gateway.snapshot.into());
        let rows = diagnostics(&errors, &configuration, Timestamp::from_unix(RECENT));
        assert!(
            matches!(&rows[..], [row] if row.message().contains("4.example and 2 more got 413")),
            "{rows:?}"
        );
        assert!(diagnostics(&errors, &configuration, Timestamp::from_unix(RECENT + 1)).is_empty());
    }
}
