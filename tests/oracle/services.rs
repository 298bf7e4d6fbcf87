//! The servers behind the proxy. All record what they receive.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use portcullis_testing::backend::{After, Backend};
use portcullis_testing::message::Request;

use crate::case::{Case, STEP};
use crate::certificates::CERTIFICATES;

/// `secure` uses TLS, and `mutual` also requires a client certificate.
pub const NAMES: [&str; 6] = ["backend", "login", "mirror", "errors", "secure", "mutual"];
/// A Service without endpoints.
pub const IDLE: &str = "idle";

pub struct Services(BTreeMap<&'static str, Backend>);

impl Services {
    pub fn start(cases: &[Case]) -> Self {
        let cases: Arc<[Case]> = cases.into();
        let start = |name: &'static str| {
            let cases = cases.clone();
            let backend = match name {
                "secure" => Backend::secured_echo(&CERTIFICATES.backend),
                "mutual" => {
                    Backend::describing_tls(&CERTIFICATES.backend, Some(&CERTIFICATES.authority))
                }
                _ => Backend::on_request(move |request, wire| {
                    if request.field("x-silent") == Some(name) {
                        return After::Close;
                    }
                    wire.send(response(name, request, &cases))
                        .map_or(After::Close, |()| After::KeepAlive)
                }),
            };
            (name, backend)
        };
        Self(NAMES.map(start).into())
    }

    pub fn address(&self, name: &str) -> SocketAddr {
        self.0[name].address()
    }

    pub fn received(&self, name: &str) -> Vec<Request> {
        self.0[name].requests()
    }
}

fn response(service: &str, request: &Request, cases: &[Case]) -> String {
    let (status, mut lines) = match service {
        "login" => login(request),
        "errors" => (request.field("x-code").unwrap_or("200"), vec![]),
        _ => (requested_status(request).unwrap_or("200"), vec![]),
    };
    let case = request
        .field(STEP)
        .and_then(|step| cases.get(step.split_once('.')?.0.parse::<usize>().ok()?));
    lines.extend(
        case.and_then(|case| case.replies.get(service))
            .into_iter()
            .flatten()
            .cloned(),
    );
    lines.extend(requested_redirect(service, request));
    let lines: String = lines.iter().map(|line| format!("{line}\r\n")).collect();
    let body = if request.method == "HEAD" {
        ""
    } else {
        service
    };
    let length = service.len();
    format!(
        "HTTP/1.1 {status} Status\r\nContent-Type: text/x-{service}\r\nContent-Length: {length}\r\n{lines}\r\n{body}"
    )
}

/// Returns the status that the path requests: `/status/404` gets 404.
fn requested_status(request: &Request) -> Option<&str> {
    request.target.split_once("/status/")?.1.get(..3)
}

/// Returns the internal redirect that the path requests: the backend sends `/accel/PATH` to
/// `/PATH`.
fn requested_redirect(service: &str, request: &Request) -> Option<String> {
    let path = request
        .target
        .strip_prefix("/accel")
        .filter(|_| service == "backend")?;
    Some(format!("X-Accel-Redirect: {path}"))
}

/// Identifies users by the `session` cookie, a bearer token, or the `token` parameter.
fn login(request: &Request) -> (&'static str, Vec<String>) {
    let cookies = request.fields.all("cookie").flat_map(|it| it.split(';'));
    let sessions = cookies.filter_map(|it| it.trim().strip_prefix("session="));
    let bearers = request
        .fields
        .all("authorization")
        .filter_map(|it| it.strip_prefix("Bearer "));
    let tokens = request
        .target
        .split(['?', '&'])
        .filter_map(|it| it.strip_prefix("token="));
    match sessions.chain(bearers).chain(tokens).next() {
        Some(user @ ("ann" | "bob")) => ("200", vec![format!("X-User: {user}")]),
        Some("nameless") => ("202", vec![]),
        Some("banned") => ("403", vec![]),
        Some("moved") => ("302", vec!["Location: https://login.example/".into()]),
        Some("broken") => ("503", vec![]),
        _ => (
            "401",
            vec!["WWW-Authenticate: Bearer realm=\"login\"".into()],
        ),
    }
}
