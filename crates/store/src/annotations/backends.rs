//! Connections to backends, TLS passthrough, and certificates from the workload CA.

use std::time::Duration;

use portcullis_net::proxy_protocol::ProxyVersion;
use portcullis_settings::choices::{HttpVersion, NextUpstream};
use portcullis_settings::field::Unit;
use portcullis_settings::value::Scalar;
use portcullis_snapshot::routing::hosts::{BackendProtocol, Persistence};

use super::readers::{ON_OFF, SWITCH, WHOLE, seconds, size};
use super::row::OnInvalid::Ignored;
use super::row::{Annotation, Invalid, Reader, annotations};

const PROTOCOL: Reader<BackendProtocol> = Reader {
    expects: "`HTTP`, `HTTPS`, `AUTO_HTTP`, `GRPC` or `GRPCS`",
    read: |value| match value.text.to_ascii_uppercase().as_str() {
        "HTTP" => Ok(BackendProtocol::Http1),
        "HTTPS" => Ok(BackendProtocol::Https),
        "GRPC" => Ok(BackendProtocol::H2c),
        "GRPCS" => Ok(BackendProtocol::Grpcs),
        "AUTO_HTTP" => Ok(BackendProtocol::ClientScheme),
        "FCGI" => Err(Invalid::Refused(
            "put a web server in front of the application, see docs/companions.md#fastcgi",
        )),
        _ => Err(Invalid::Value),
    },
};

const CONNECTION: Reader<Persistence> = Reader {
    expects: "`keep-alive`, `upgrade` or `close`",
    read: |value| match value.text.to_ascii_lowercase().as_str() {
        "keep-alive" | "upgrade" => Ok(Persistence::KeepAlive),
        "close" => Ok(Persistence::Close),
        _ => Err(Invalid::Value),
    },
};

const VERSION: Reader<HttpVersion> = Reader {
    expects: "`1.0` or `1.1`",
    read: |value| HttpVersion::read(value.text, Unit::None).ok_or(Invalid::Value),
};

/// In bytes; `None` is unlimited.
const BODY_SIZE: Reader<Option<u64>> = Reader {
    expects: "a size such as `8m`, or `0` for no limit",
    read: |value| size(value.text).map(|size| (size > 0).then_some(size)),
};

const FILE_SIZE: Reader<u64> = Reader {
    expects: "a size such as `64m`, or `0` for no file",
    read: |value| size(value.text),
};

const PROXY_VERSION: Reader<ProxyVersion> = Reader {
    expects: "`v1` or `v2`",
    read: |value| match value.text {
        "v1" => Ok(ProxyVersion::V1),
        "v2" => Ok(ProxyVersion::V2),
        _ => Err(Invalid::Value),
    },
};

const SECONDS: Reader<Duration> = Reader {
    expects: "a whole number of seconds, at least 1",
    read: |value| seconds(value.text),
};

const NEXT_UPSTREAM: Reader<Box<[NextUpstream]>> = Reader {
    expects: "causes such as `error`, `timeout` or `http_503`, separated by blanks",
    read: |value| {
        let causes = value
            .text
            .split([' ', ','])
            .filter(|cause| !cause.is_empty());
        causes
            .map(|cause| NextUpstream::read(cause, Unit::None).ok_or(Invalid::Value))
            .collect()
    },
};

pub const ROWS: &[Annotation] = annotations! {
    /// Protocol of the endpoints, not case-sensitive: `HTTP` (HTTP/1.1), `HTTPS`, `GRPC` (HTTP/2
    /// without TLS), `GRPCS`, or `AUTO_HTTP` (the scheme in `X-Forwarded-Proto`; with the
    /// controller class of ingress-nginx, that of the connection). `FCGI` [needs a web
    /// server](companions.md#fastcgi): requests get 503.
    "backend-protocol": PROTOCOL => |stated, protocol| stated.route.backend.protocol = Some(protocol),
        Ignored, "`HTTP`", "GRPC";
    /// `close` opens a new connection to the backend for each request. WebSockets work with every
    /// value.
    "connection-proxy-header": CONNECTION => |stated, persistence| stated.route.backend.persistence = persistence,
        Ignored, "`keep-alive`", "close";
    /// `1.0` sends HTTP/1.0 requests, each on a new connection. Requests that need HTTP/1.1 still
    /// use it: WebSockets, bodies of unknown length and `Expect: 100-continue`.
    "proxy-http-version": VERSION => |stated, version| stated.route.backend.version = Some(version),
        Ignored, "the setting `proxy-http-version`", "1.0";
    /// Mutual TLS with workloads of the mesh (`HTTP` becomes `HTTPS`, and `GRPC` becomes `GRPCS`):
    /// the gateway presents its own certificate (setting `ca-gateway-account`, or else
    /// `hbone-certificate`) and accepts only certificates of the mesh from its trust domain.
    /// For clients of the public ports, `mesh-edge-certificate` takes precedence. Without any of
    /// these settings, requests fail.
    "backend-mtls": SWITCH => |stated, on| stated.route.backend.mtls = on,
        Ignored, "`false`", "true";
    /// Sends requests to the cluster IP of the Service instead of its endpoints, for a mesh or
    /// network that balances the load. The gateway then does not know which endpoints are ready.
    /// Headless Services are reached through their endpoints. If mesh policies could apply to the
    /// pods, requests get 403, because the gateway cannot know which pod would respond.
    "service-upstream": SWITCH => |stated, on| stated.route.backend.by_service = Some(on),
        Ignored, "the setting `service-upstream`", "true";
    /// Forwards TLS connections for the hosts of the Ingress to the backend of the path `/`, which
    /// terminates TLS with its own certificate. Requires the setting `enable-ssl-passthrough`. See
    /// [the rules](rules/protocols.md#tls-pass-through) for the annotations that apply to such
    /// connections, and for the requests that are not passed through.
    "ssl-passthrough": SWITCH => |stated, on| stated.is_passed_through = on,
        Ignored, "`false`", "true";
    /// Version of the PROXY protocol header that backends receive with `ssl-passthrough`. It
    /// contains the client address.
    "proxy-protocol": PROXY_VERSION => |stated, version| stated.passthrough.proxy_header = Some(version),
        Ignored, "no header", "v2";
    /// The workload CA (setting `ca`) issues and renews the Secrets in the `tls` section. This
    /// annotation exists only under the prefix `portcullis.dev`. Secrets that the CA did not issue
    /// are not changed.
    "issue-certificate": SWITCH => |_, _| {},
        Ignored, "`false`", "true";
    /// Maximum size of a request body, in bytes or with `k`, `m` or `g`. Larger ones get 413. `0`
    /// means no limit.
    "proxy-body-size": BODY_SIZE => |stated, size| stated.route.policy.max_body = Some(size),
        Ignored, "the setting `proxy-body-size`", "8m";
    /// `on` [buffers request bodies](rules/backends.md#request-buffering), so that slow clients do not
    /// occupy the backend and each body has a `Content-Length`. `off` forwards them as they arrive.
    "proxy-request-buffering": ON_OFF => |stated, on| stated.route.policy.buffers_body = Some(on),
        Ignored, "the setting `proxy-request-buffering`", "off";
    /// `on` [buffers responses](rules/backends.md#response-buffering), so that slow clients do not occupy
    /// the backend. Data is still sent as soon as the client takes it.
    "proxy-buffering": ON_OFF => |stated, on| stated.route.policy.buffers_response = Some(on),
        Ignored, "the setting `proxy-buffering`", "on";
    /// Size of the file for one buffered response. The rest is forwarded at the speed of the
    /// client.
    "proxy-max-temp-file-size": FILE_SIZE => |stated, size| stated.route.policy.max_response_file = Some(size),
        Ignored, "the setting `proxy-max-temp-file-size`", "64m";
    /// Timeout for connecting to an endpoint, in seconds.
    "proxy-connect-timeout": SECONDS => |stated, time| stated.route.policy.connect_timeout = Some(time),
        Ignored, "the setting `proxy-connect-timeout`", "5";
    /// Timeout for the response of an endpoint and for pauses within it, in seconds. For WebSockets
    /// and bidirectional streams, the maximum time without data.
    "proxy-read-timeout": SECONDS => |stated, time| stated.route.policy.read_timeout = Some(time),
        Ignored, "the setting `proxy-read-timeout`", "3600";
    /// Timeout for pauses while a request is sent to an endpoint, in seconds.
    "proxy-send-timeout": SECONDS => |stated, time| stated.route.policy.send_timeout = Some(time),
        Ignored, "the setting `proxy-send-timeout`", "3600";
    /// Causes for a retry at another endpoint: `error`, `timeout` (of connecting), `http_500`,
    /// `http_502`, `http_503`, `http_504`, `http_403`, `http_404`, `http_429`, `non_idempotent` or
    /// `off`. A request is not repeated after more than 64 KiB of its body were read, unless that
    /// is buffered; [HTTP/2 allows more](rules/backends.md#retries).
    "proxy-next-upstream": NEXT_UPSTREAM => |stated, causes| stated.route.backend.retries().causes = Some(causes),
        Ignored, "the setting `proxy-next-upstream`", "error timeout http_503";
    /// Attempts for one request; 0 means one for every endpoint.
    "proxy-next-upstream-tries": WHOLE => |stated, tries| stated.route.backend.retries().tries = Some(tries),
        Ignored, "the setting `proxy-next-upstream-tries`", "2";
    /// Time limit for retries, in seconds; 0 means no limit.
    "proxy-next-upstream-timeout": WHOLE => |stated, seconds| {
            stated.route.backend.retries().timeout = Some(Duration::from_secs(seconds.into()));
        },
        Ignored, "the setting `proxy-next-upstream-timeout`", "10";
};
