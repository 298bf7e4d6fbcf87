//! Connections to backends, TLS passthrough, and certificates from the workload CA.

use std::time::Duration;

use portcullis_net::proxy_protocol::ProxyVersion;
use portcullis_settings::choices::{HttpVersion, NextUpstream};
use portcullis_settings::field::SettingUnit;
use portcullis_settings::value::SettingScalar;
use portcullis_snapshot::backends::outage::BackendWait;
use portcullis_snapshot::routing::hosts::{BackendProtocol, Persistence};

use super::readers::{ON_OFF, SWITCH, WHOLE, seconds, size, whole};
use super::row::OnInvalid::Ignored;
use super::row::{Annotation, InvalidValue, ValueReader, annotations};

const PROTOCOL: ValueReader<BackendProtocol> = ValueReader {
    expects: "`HTTP`, `HTTPS`, `AUTO_HTTP`, `GRPC` or `GRPCS`",
    read: |value| match value.text.to_ascii_uppercase().as_str() {
        "HTTP" => Ok(BackendProtocol::Http1),
        "HTTPS" => Ok(BackendProtocol::Https),
        "GRPC" => Ok(BackendProtocol::H2c),
        "GRPCS" => Ok(BackendProtocol::Grpcs),
        "AUTO_HTTP" => Ok(BackendProtocol::ClientScheme),
        "FCGI" => Err(InvalidValue::Refused(
            "put a web server in front of the application, see docs/companions.md#fastcgi",
        )),
        _ => Err(InvalidValue::Value),
    },
};

const CONNECTION: ValueReader<Persistence> = ValueReader {
    expects: "`keep-alive`, `upgrade` or `close`",
    read: |value| match value.text.to_ascii_lowercase().as_str() {
        "keep-alive" | "upgrade" => Ok(Persistence::KeepAlive),
        "close" => Ok(Persistence::Close),
        _ => Err(InvalidValue::Value),
    },
};

const VERSION: ValueReader<HttpVersion> = ValueReader {
    expects: "`1.0` or `1.1`",
    read: |value| HttpVersion::read(value.text, SettingUnit::None).ok_or(InvalidValue::Value),
};

/// The body size limit in bytes. `None` means unlimited.
const BODY_SIZE: ValueReader<Option<u64>> = ValueReader {
    expects: "a size such as `8m`, or `0` for no limit",
    read: |value| size(value.text).map(|size| (size > 0).then_some(size)),
};

const FILE_SIZE: ValueReader<u64> = ValueReader {
    expects: "a size such as `64m`, or `0` for no file",
    read: |value| size(value.text),
};

const PROXY_VERSION: ValueReader<ProxyVersion> = ValueReader {
    expects: "`v1` or `v2`",
    read: |value| match value.text {
        "v1" => Ok(ProxyVersion::V1),
        "v2" => Ok(ProxyVersion::V2),
        _ => Err(InvalidValue::Value),
    },
};

const SECONDS: ValueReader<Duration> = ValueReader {
    expects: "a whole number of seconds, at least 1",
    read: |value| seconds(value.text),
};

const WAIT: ValueReader<BackendWait> = ValueReader {
    expects: "a whole number of seconds, or `auto`",
    read: |value| match value.text {
        "auto" => Ok(BackendWait::Auto),
        // The setting of the same name is written with a unit, so an `s` suffix is accepted here
        // too.
        text => {
            let seconds = whole(text.strip_suffix('s').unwrap_or(text))?;
            Ok(BackendWait::UpTo(Duration::from_secs(seconds.into())))
        }
    },
};

const NEXT_UPSTREAM: ValueReader<Box<[NextUpstream]>> = ValueReader {
    expects: "conditions such as `error`, `timeout` or `http_503`, separated by spaces",
    read: |value| {
        let causes = value
            .text
            .split([' ', ','])
            .filter(|cause| !cause.is_empty());
        causes
            .map(|cause| NextUpstream::read(cause, SettingUnit::None).ok_or(InvalidValue::Value))
            .collect()
    },
};

pub const ROWS: &[Annotation] = annotations! {
    /// Protocol that the endpoints speak (case-insensitive): `HTTP` (HTTP/1.1), `HTTPS`, `GRPC`
    /// (HTTP/2 without TLS), `GRPCS` or `AUTO_HTTP`. `AUTO_HTTP` follows the scheme in
    /// `X-Forwarded-Proto` or, with `ingress-nginx-behavior`, the connection's scheme. `FCGI`
    /// [needs a web server](companions.md#fastcgi), so requests get 503.
    "backend-protocol": PROTOCOL => |stated, protocol| stated.route.backend.protocol = Some(protocol),
        Ignored, "`HTTP`", "GRPC";
    /// `close` opens a new connection to the backend for each request. WebSockets work with any
    /// value.
    "connection-proxy-header": CONNECTION => |stated, persistence| stated.route.backend.persistence = persistence,
        Ignored, "`keep-alive`", "close";
    /// `1.0` sends HTTP/1.0 requests, each on a new connection. Requests that need HTTP/1.1 still
    /// use it: WebSockets, bodies of unknown length and `Expect: 100-continue`.
    "proxy-http-version": VERSION => |stated, version| stated.route.backend.version = Some(version),
        Ignored, "the `proxy-http-version` setting", "1.0";
    /// Uses mutual TLS with mesh workloads, so `HTTP` becomes `HTTPS` and `GRPC` becomes `GRPCS`.
    /// The gateway presents its own certificate, from the `ca-gateway-account` setting or else
    /// `hbone-certificate`, and accepts only mesh certificates from its trust domain. For clients
    /// on the public ports, `mesh-edge-certificate` takes precedence. If none of these is set,
    /// requests fail.
    "backend-mtls": SWITCH => |stated, on| stated.route.backend.mtls = on,
        Ignored, "`false`", "true";
    /// Sends requests to the Service's cluster IP instead of its endpoints. Use it when a mesh or
    /// the network does the load balancing. The gateway then can't tell which endpoints are ready.
    /// Headless Services are still reached through their endpoints. If mesh policies could apply to
    /// the pods, requests get 403, because the gateway can't know which pod would respond.
    "service-upstream": SWITCH => |stated, on| stated.route.backend.by_service = Some(on),
        Ignored, "the `service-upstream` setting", "true";
    /// Forwards TLS connections for the Ingress's hosts to the backend for `/`, which terminates
    /// TLS with its own certificate. Requires the `enable-ssl-passthrough` setting. See [the
    /// rules](rules/protocols.md#tls-pass-through) for which annotations apply to these connections
    /// and which requests aren't passed through.
    "ssl-passthrough": SWITCH => |stated, on| stated.is_passed_through = on,
        Ignored, "`false`", "true";
    /// PROXY protocol version to use with `ssl-passthrough`. The header passes the client address
    /// to the backend.
    "proxy-protocol": PROXY_VERSION => |stated, version| stated.passthrough.proxy_header = Some(version),
        Ignored, "no header", "v2";
    /// Has the workload CA (see the `ca` setting) issue and renew the Secrets in the `tls` section.
    /// The CA never changes a Secret that it didn't issue. This annotation works only with the
    /// `portcullis.dev` prefix.
    "issue-certificate": SWITCH => |_, _| {},
        Ignored, "`false`", "true";
    /// Maximum size of a request body, in bytes or with a `k`, `m` or `g` suffix. Larger requests
    /// get 413. `0` means no limit.
    "proxy-body-size": BODY_SIZE => |stated, size| stated.route.policy.max_body = Some(size),
        Ignored, "the `proxy-body-size` setting", "8m";
    /// `on` [buffers request bodies](rules/backends.md#request-buffering), so that slow clients
    /// don't tie up the backend and every body has a `Content-Length`. `off` forwards bodies as
    /// they arrive.
    "proxy-request-buffering": ON_OFF => |stated, on| stated.route.policy.buffers_body = Some(on),
        Ignored, "the `proxy-request-buffering` setting", "off";
    /// `on` [buffers responses](rules/backends.md#response-buffering), so that slow clients don't
    /// tie up the backend. Data is still sent as soon as the client can accept it.
    "proxy-buffering": ON_OFF => |stated, on| stated.route.policy.buffers_response = Some(on),
        Ignored, "the `proxy-buffering` setting", "on";
    /// Maximum size of the temporary file for one buffered response. The rest is forwarded at the
    /// client's pace.
    "proxy-max-temp-file-size": FILE_SIZE => |stated, size| stated.route.policy.max_response_file = Some(size),
        Ignored, "the `proxy-max-temp-file-size` setting", "64m";
    /// Timeout for connecting to an endpoint, in seconds.
    "proxy-connect-timeout": SECONDS => |stated, time| stated.route.policy.connect_timeout = Some(time),
        Ignored, "the `proxy-connect-timeout` setting", "5";
    /// How long to wait for an endpoint's response, and how long it can pause, in seconds. For
    /// WebSockets and bidirectional streams, this is the maximum time without data.
    "proxy-read-timeout": SECONDS => |stated, time| stated.route.policy.read_timeout = Some(time),
        Ignored, "the `proxy-read-timeout` setting", "3600";
    /// Timeout for pauses while sending a request to an endpoint, in seconds.
    "proxy-send-timeout": SECONDS => |stated, time| stated.route.policy.send_timeout = Some(time),
        Ignored, "the `proxy-send-timeout` setting", "3600";
    /// How long a client can pause a download, in seconds, if that is longer than the
    /// `client-body-timeout` setting. A paused download keeps its connection to the endpoint.
    "send-timeout": SECONDS => |stated, time| stated.route.policy.download_pause = Some(time),
        Ignored, "the `client-body-timeout` setting", "3600";
    /// When to retry a request on another endpoint: `error`, `timeout`,
    /// `http_500`, `http_502`, `http_503`, `http_504`, `http_403`, `http_404`, `http_429`,
    /// `non_idempotent` or `off`. A request isn't retried once more than 64 KiB of its body has
    /// been read, unless the body is buffered. [HTTP/2 allows more](rules/backends.md#retries).
    "proxy-next-upstream": NEXT_UPSTREAM => |stated, causes| stated.route.backend.retries().causes = Some(causes),
        Ignored, "the `proxy-next-upstream` setting", "error timeout http_503";
    /// Maximum number of attempts per request. 0 means one per endpoint.
    "proxy-next-upstream-tries": WHOLE => |stated, tries| stated.route.backend.retries().tries = Some(tries),
        Ignored, "the `proxy-next-upstream-tries` setting", "2";
    /// Time limit for retries, in seconds; 0 means no limit.
    "proxy-next-upstream-timeout": WHOLE => |stated, seconds| {
            stated.route.backend.retries().timeout = Some(Duration::from_secs(seconds.into()));
        },
        Ignored, "the `proxy-next-upstream-timeout` setting", "10";
    /// How long a request [waits for a backend](backends.md#restarts-without-errors) that has no
    /// ready endpoint or accepts no connections, in seconds. With 0 it fails at once. With `auto`,
    /// requests wait only during the first 5 s of an outage, and only if the backend worked before.
    "wait-for-backend": WAIT => |stated, wait| stated.route.policy.backend_wait = Some(wait),
        Ignored, "the `wait-for-backend` setting", "30";
};
