//! HTTP/1.1 server of the admin port, with its limits and host name check.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use http::header::{
    ALLOW, CACHE_CONTROL, CONNECTION, CONTENT_SECURITY_POLICY, HOST, HeaderName, HeaderValue,
    REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS, X_FRAME_OPTIONS,
};
use http::{HeaderMap, Method, Request, Response, StatusCode, Version};
use hyper::body::Incoming;
use portcullis_base::clock::{Timestamp, now};
use portcullis_base::names::canonical_host;
use portcullis_net::connect::{AdminClient, record_connections_to};
use portcullis_net::control_port::http1::{self, ControlTimeouts};
use portcullis_net::control_port::{ControlPort, Stop};
use portcullis_settings::Settings;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, Semaphore};
use tokio::task::JoinSet;

use super::api::query::{ApiRejection, Query};
use super::api::{
    self, changes, expiry, explain, host, overview, ports, problems, routes, verdicts,
};
use super::scrape::{AdminBody, full_body, scrape};
use super::{AdminState, metrics, page, response};

/// Replaces the query string. A proxy in front of the admin port logs URLs, so the page sends
/// credentials in this header.
const QUERY: HeaderName = HeaderName::from_static("portcullis-query");
const CONNECTIONS: usize = 64;
/// The limit on requests that are rendering or waiting to render. The remaining connections are
/// left for probes.
const MAX_RENDERING: usize = 48;
const TIMEOUTS: ControlTimeouts = ControlTimeouts {
    header: Duration::from_secs(12),
    lifetime: Some(Duration::from_secs(120)),
};

/// Headers that the gateway adds to requests. Other proxies, such as the API server's, send
/// `X-Forwarded-For` but not these.
const GATEWAY_HEADERS: [&str; 2] = ["x-forwarded-scheme", "x-scheme"];

/// The paths that `admin-local-only` leaves open.
const PUBLIC_PATHS: [&str; 3] = ["/healthz", "/readyz", "/metrics"];
/// With `share-ports`, this header names the pod that responded.
pub const POD: HeaderName = HeaderName::from_static("portcullis-pod");

/// Responses have this header while the manifest folders are refused.
pub const EDITS_WAITING: HeaderName = HeaderName::from_static("portcullis-edits-waiting");

type AdminResponse = Response<AdminBody>;
/// Renders one API resource. The last argument is the current time.
type Render = fn(&AdminState, &Query, Timestamp) -> Result<String, ApiRejection>;

pub(super) const API: [(&str, Render); 17] = [
    ("/api/v1/overview", |state, _, now| {
        Ok(overview::overview(state, now))
    }),
    ("/api/v1/verdicts", |state, query, now| {
        verdicts::verdicts(started(state)?, query, now)
    }),
    ("/api/v1/host", |state, query, now| {
        host::host(started(state)?, query, now)
    }),
    ("/api/v1/ports", ports::ports),
    ("/api/v1/problems", problems::problems),
    ("/api/v1/explain", |state, query, now| {
        explain::explain(started(state)?, query, now)
    }),
    ("/api/v1/issuance", api::issuance::issuance),
    ("/api/v1/renewal", |state, query, now| {
        api::renewal::renewal(started(state)?, query, now)
    }),
    ("/api/v1/changes", changes::changes),
    ("/api/v1/expiry", expiry::expiry),
    ("/api/v1/handshakes", |state, query, _| {
        api::handshakes::handshakes(state, query)
    }),
    ("/api/v1/status", |state, _, now| {
        Ok(api::status(state, now))
    }),
    ("/api/v1/certificates", |state, query, now| {
        Ok(api::certificates(state, query.get("secret"), now))
    }),
    ("/api/v1/hosts", |state, query, _| {
        Ok(routes::hosts(started(state)?, query))
    }),
    ("/api/v1/policies", |state, _, _| Ok(api::policies(state))),
    ("/api/v1/grants", |state, _, _| Ok(api::grants(state))),
    ("/api/v1/diagnostics", |state, _, _| {
        Ok(api::diagnostics(state))
    }),
];

/// Rejects a question about hosts until the first configuration is served, because an empty answer
/// would say that there are none.
fn started(state: &AdminState) -> Result<&AdminState, ApiRejection> {
    if state.monitor.configuration().is_served {
        return Ok(state);
    }
    let why = state.view().unready().unwrap_or_default();
    Err(ApiRejection {
        status: StatusCode::SERVICE_UNAVAILABLE,
        message: format!("the gateway is starting: {why}"),
    })
}

/// Serves the admin port on `listeners`. The returned future completes when they have drained. This
/// must be called inside the runtime that polls the future.
pub fn serve(
    listeners: Vec<std::net::TcpListener>,
    state: Arc<AdminState>,
    stop: Stop,
) -> std::io::Result<impl Future<Output = ()>> {
    let admin = Arc::new(Admin {
        state,
        turn: Arc::default(),
        rendering: Semaphore::new(MAX_RENDERING),
    });

    let mut ports = JoinSet::new();
    for listener in listeners {
        // This lets the port recognize requests that the gateway's own workers have proxied.
        record_connections_to(listener.local_addr()?.port());
        let listener = TcpListener::from_std(listener)?;
        let admin = admin.clone();
        let port = ControlPort {
            listener,
            name: "admin",
            max_connections: CONNECTIONS,
            stop: stop.clone(),
        };
        ports.spawn(port.serve(move |stream, stop| admin.clone().connection(stream, stop)));
    }
    Ok(async move { while ports.join_next().await.is_some() {} })
}

struct Admin {
    state: Arc<AdminState>,
    /// Only one response at a time reads the snapshot, so that the admin port takes at most one CPU
    /// core from the workers.
    turn: Arc<Mutex<()>>,
    rendering: Semaphore,
}

/// Where a request comes from.
#[derive(Clone, Copy)]
struct RequestOrigin {
    /// A worker of this gateway opened the connection, as it does to a backend.
    is_gateway: bool,
    /// The connection is from this machine or pod.
    is_local: bool,
}

impl Admin {
    /// Serves one connection. A peer that has this socket's own address counts as local.
    async fn connection(self: Arc<Self>, stream: TcpStream, stop: Stop) {
        let (Ok(peer), Ok(local)) = (stream.peer_addr(), stream.local_addr()) else {
            return;
        };
        let client = AdminClient::new(peer);
        let is_local = peer.ip().to_canonical().is_loopback() || peer.ip() == local.ip();

        let answer = move |request| {
            let admin = self.clone();
            let peer = RequestOrigin {
                is_gateway: client.is_gateway(),
                is_local,
            };
            async move { admin.answer(&request, peer).await }
        };
        http1::serve(stream, TIMEOUTS, stop, answer).await;
    }

    /// Checks access and builds the response. hyper omits the body for HEAD requests.
    async fn answer(&self, request: &Request<Incoming>, peer: RequestOrigin) -> AdminResponse {
        let settings = self.state.shared.load().settings.clone();
        let query = match request.headers().get(QUERY) {
            Some(value) => value.to_str().ok(),
            None => request.uri().query(),
        };
        let mut answer = match check_access(request, peer, &settings) {
            Some(refusal) => refusal,
            None => self.resource(request.uri().path(), query).await,
        };

        add_security_headers(answer.headers_mut());

        if answer.status().is_success() && self.state.view().waiting_edits().is_some() {
            answer
                .headers_mut()
                .insert(EDITS_WAITING, HeaderValue::from_static("true"));
        }

        // Pods that share a port take each other's connections, so a local client needs to know
        // which pod it reached.
        if peer.is_local
            && settings.share_ports
            && let Some(pod) = &self.state.view().pod
            && let Ok(name) = HeaderValue::from_str(&pod.name)
        {
            answer.headers_mut().insert(POD, name);
        }
        answer
    }

    /// Responds to a permitted request by its path: probes, metrics, the API or the status page.
    async fn resource(&self, path: &str, query: Option<&str>) -> AdminResponse {
        match path {
            "/healthz" if self.state.view().is_stalled => {
                text(StatusCode::INTERNAL_SERVER_ERROR, "the control loop hangs")
            }
            "/healthz" if self.state.view().draining => {
                text(StatusCode::INTERNAL_SERVER_ERROR, "draining")
            }
            "/healthz" => text(StatusCode::OK, "ok"),
            "/readyz" if drains_quic_in_a_pod(&self.state) => text(StatusCode::OK, "draining"),
            "/readyz" => match self.state.view().unready() {
                None => text(StatusCode::OK, "ready"),
                Some(reason) => text(StatusCode::SERVICE_UNAVAILABLE, reason),
            },
            "/" => page(),
            "/metrics" => self.metrics().await,
            _ => {
                if let Some((_, render)) = API.iter().find(|(known, _)| *known == path) {
                    let query = Query::new(query.unwrap_or_default());
                    self.json(*render, query).await
                } else if let Some((content_type, file)) = page::file(path) {
                    response(StatusCode::OK, content_type, full_body(file))
                } else {
                    not_found()
                }
            }
        }
    }

    async fn metrics(&self) -> AdminResponse {
        let Ok(_rendering) = self.rendering.try_acquire() else {
            return busy();
        };
        match scrape(self.state.clone(), self.turn.clone()).await {
            Ok(body) => response(StatusCode::OK, metrics::CONTENT_TYPE, body),
            Err(_) => internal_error(),
        }
    }

    /// Creates the response on another thread, so that it does not delay probes.
    async fn json(&self, render: Render, query: Query) -> AdminResponse {
        let Ok(_rendering) = self.rendering.try_acquire() else {
            return busy();
        };
        let state = self.state.clone();
        let turn = self.turn.clone().lock_owned().await;
        let rendered = tokio::task::spawn_blocking(move || {
            state.monitor.publishing.wait();
            let _turn = turn;
            render(&state, &query, now())
        });
        match rendered.await {
            Ok(Ok(body)) => response(StatusCode::OK, "application/json", full_body(body)),
            Ok(Err(ApiRejection { status, message })) => text(status, message),
            Err(_) => internal_error(),
        }
    }
}

/// Returns the error response for a request that must not be served, or `None` if the request is
/// allowed.
fn check_access(
    request: &Request<Incoming>,
    peer: RequestOrigin,
    settings: &Settings,
) -> Option<AdminResponse> {
    let names = &settings.admin_hosts;

    // Probes and metrics are always open to other machines. Setting `admin-hosts` opens the other
    // paths too, even with `admin-local-only`.
    let is_public = !settings.admin_local_only
        || !names.is_empty()
        || PUBLIC_PATHS.contains(&request.uri().path());
    if !peer.is_local && !is_public {
        // kubectl is only an option in a cluster.
        let message = if settings.source.capabilities().api_server {
            "the admin port answers other machines only for probes and metrics: use kubectl \
             portcullis or kubectl port-forward, or set admin-hosts"
        } else {
            "the admin port answers other machines only for probes and metrics: connect from its \
             own machine or container, or set admin-hosts"
        };
        return Some(text(StatusCode::FORBIDDEN, message));
    }

    let headers = request.headers();
    let authority = request.uri().host();

    // This check prevents DNS rebinding.
    if let Err(reason) = check_host(request.version(), headers, authority, names) {
        return Some(text(StatusCode::MISDIRECTED_REQUEST, reason));
    }

    // A route with the admin port as its backend must not publish it without the operator's
    // consent, which is listing its host in `admin-hosts`. The connection reveals this gateway's
    // own workers, and the headers reveal a request that another replica has proxied.
    let is_proxied = peer.is_gateway
        || GATEWAY_HEADERS
            .iter()
            .any(|name| headers.contains_key(*name));
    if is_proxied && !is_published(headers, authority, names) {
        return Some(text(
            StatusCode::FORBIDDEN,
            "the admin port refuses requests that the gateway proxied, unless their host is in \
             admin-hosts",
        ));
    }

    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        let mut answer = text(
            StatusCode::METHOD_NOT_ALLOWED,
            "the admin port only answers GET and HEAD",
        );
        answer
            .headers_mut()
            .insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
        return Some(answer);
    }
    None
}

/// Such a pod must stay ready, because kube-proxy drops the UDP flows of a pod that is not ready. A
/// terminating pod leaves its Services regardless.
fn drains_quic_in_a_pod(state: &AdminState) -> bool {
    let settings = &state.shared.load().settings;
    state.view().draining && settings.serves_http3() && settings.source.capabilities().api_server
}

fn not_found() -> AdminResponse {
    let api = API.map(|(path, _)| path).join(", ");
    text(
        StatusCode::NOT_FOUND,
        format!("not found; available paths: /, /healthz, /readyz, /metrics, {api}"),
    )
}

/// Returns a 503 that closes the connection, to free its slot for a probe.
fn busy() -> AdminResponse {
    let mut answer = text(
        StatusCode::SERVICE_UNAVAILABLE,
        "too many concurrent requests to the admin port",
    );
    answer
        .headers_mut()
        .insert(CONNECTION, HeaderValue::from_static("close"));
    answer
}

fn internal_error() -> AdminResponse {
    text(
        StatusCode::INTERNAL_SERVER_ERROR,
        "internal error: the response could not be created",
    )
}

fn page() -> AdminResponse {
    let mut answer = response(
        StatusCode::OK,
        "text/html; charset=utf-8",
        full_body(page::HTML),
    );
    answer.headers_mut().insert(
        CONTENT_SECURITY_POLICY,
        HeaderValue::from_static(page::POLICY),
    );
    answer
}

fn text(status: StatusCode, body: impl Into<String>) -> AdminResponse {
    response(
        status,
        "text/plain; charset=utf-8",
        full_body(body.into() + "\n"),
    )
}

/// Sets headers that prevent browsers from embedding, caching or misinterpreting the response.
fn add_security_headers(headers: &mut HeaderMap) {
    const RESOURCE_POLICY: HeaderName = HeaderName::from_static("cross-origin-resource-policy");
    for (name, value) in [
        (CACHE_CONTROL, "no-store"),
        (REFERRER_POLICY, "no-referrer"),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (X_FRAME_OPTIONS, "DENY"),
        (RESOURCE_POLICY, "same-origin"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
    if !headers.contains_key(CONTENT_SECURITY_POLICY) {
        let nothing = HeaderValue::from_static("default-src 'none'; frame-ancestors 'none'");
        headers.insert(CONTENT_SECURITY_POLICY, nothing);
    }
}

/// Rejects unknown host names, to prevent DNS rebinding: a website whose DNS name is changed to
/// this address could otherwise read the admin port. IP addresses and `localhost` are safe.
fn check_host(
    version: Version,
    headers: &HeaderMap,
    authority: Option<&str>,
    names: &[String],
) -> Result<(), String> {
    let mut hosts = headers.get_all(HOST).iter();
    let host = hosts.next();
    if hosts.next().is_some() {
        return Err("more than one Host header".into());
    }

    let host = match host {
        Some(host) => Some(
            host.to_str()
                .map_err(|_| "the Host header is not a valid host name")?,
        ),
        // HTTP/1.0 has no Host header; browsers do not use it.
        None if version == Version::HTTP_10 => None,
        None => return Err("no Host header".into()),
    };

    for name in [host, authority].into_iter().flatten() {
        check_name(name, names)?;
    }
    Ok(())
}

fn check_name(host: &str, names: &[String]) -> Result<(), String> {
    let host = canonical_host(host)
        .map_err(|error| format!("the Host header is not a valid host name: {error}"))?;
    if host == "localhost" || is_address(&host) || is_listed(&host, names) {
        Ok(())
    } else {
        Err(format!(
            "host name {host} is not allowed on the admin port: add it to admin-hosts, or use an \
             IP address"
        ))
    }
}

/// Returns whether the request names a host, and every host that it names is in `admin-hosts`.
fn is_published(headers: &HeaderMap, authority: Option<&str>, names: &[String]) -> bool {
    let is_allowed = |host: &str| canonical_host(host).is_ok_and(|host| is_listed(&host, names));
    headers
        .get(HOST)
        .is_some_and(|host| host.to_str().is_ok_and(is_allowed))
        && authority.is_none_or(is_allowed)
}

fn is_listed(canonical: &str, names: &[String]) -> bool {
    names
        .iter()
        .any(|name| canonical_host(name).is_ok_and(|name| name == canonical))
}

fn is_address(host: &str) -> bool {
    let bare = host
        .strip_prefix('[')
        .and_then(|host| host.strip_suffix(']'))
        .unwrap_or(host);
    bare.parse::<IpAddr>().is_ok()
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use futures_util::future::join_all;

    use super::*;

    fn check(
        version: Version,
        hosts: &[&'static str],
        authority: Option<&str>,
    ) -> Result<(), String> {
        let mut headers = HeaderMap::new();
        hosts.iter().for_each(|host| {
            headers.append(HOST, HeaderValue::from_static(host));
        });
        check_host(version, &headers, authority, &["Admin.example.com".into()])
    }

    #[test]
    fn only_known_host_names_are_allowed() {
        for host in [
            "127.0.0.1:10254",
            "10.1.2.3",
            "[::1]:10254",
            "localhost:10254",
            "LOCALHOST",
            "admin.example.com:80",
            "admin.example.com.",
        ] {
            assert_eq!(check(Version::HTTP_11, &[host], None), Ok(()), "{host}");
        }
        for host in [
            "evil.example",
            "localhost.evil.example",
            "127.0.0.1.evil.example",
            "x.admin.example.com",
            "",
            "a b",
            "admin.example.com:x",
        ] {
            assert!(check(Version::HTTP_11, &[host], None).is_err(), "{host}");
        }
    }

    #[test]
    fn all_host_names_of_a_request_are_checked() {
        assert!(check(Version::HTTP_11, &["localhost", "evil.example"], None).is_err());
        assert!(check(Version::HTTP_11, &["localhost"], Some("evil.example")).is_err());
        assert!(check(Version::HTTP_11, &[], None).is_err());
        assert!(check(Version::HTTP_10, &[], None).is_ok());
        assert!(check(Version::HTTP_10, &["evil.example"], None).is_err());
    }

    #[tokio::test]
    async fn probes_do_not_wait_for_rendering() {
        let (state, _view) = crate::fixtures::GatewayFixture::new(Default::default()).state();
        let rendering = Semaphore::new(MAX_RENDERING);
        let admin = Admin {
            state: Arc::new(state),
            turn: Arc::default(),
            rendering,
        };
        let [list, probe] = ["/api/v1/hosts", "/healthz"];
        let turn = admin.turn.lock().await;
        let mut waiting: Vec<_> = (0..MAX_RENDERING)
            .map(|_| Box::pin(admin.resource(list, None)))
            .collect();
        assert!(
            waiting
                .iter_mut()
                .all(|request| request.now_or_never().is_none())
        );
        let status = |path| admin.resource(path, None).now_or_never().unwrap().status();
        assert_eq!(
            [status(probe), status(list)],
            [StatusCode::OK, StatusCode::SERVICE_UNAVAILABLE]
        );
        drop(turn);
        assert!(
            join_all(waiting)
                .await
                .iter()
                .all(|answer| answer.status() == StatusCode::OK)
        );
    }
}
