//! A CA that has authorized every name, and fails where a test says so. It checks no signatures.

use std::sync::{Arc, Mutex};

use data_encoding::BASE64URL_NOPAD;
use portcullis::testing::backend::{After, Backend};
use portcullis::testing::certificates::Authority;
use portcullis::testing::eventually;
use rcgen::{CertificateSigningRequestParams, CrlDistributionPoint};
use serde_json::{Value, json};
use tempfile::NamedTempFile;
use time::format_description::well_known::Rfc2822;

use crate::gateway::Gateway;

/// Receives the path, the number of requests for an order so far, and the usual status and body,
/// which it may change.
pub type Script = Box<dyn Fn(&str, usize, &mut (u16, String)) + Send>;

pub struct ScriptedCa {
    server: Backend,
    roots: NamedTempFile,
    pub state: Arc<Mutex<State>>,
}

pub struct State {
    pub issuer: Authority,
    pub script: Script,
    /// With a CRL, the CA offers no renewal information.
    pub crl_url: Option<String>,
    /// Path, status and error type, optionally with a detail. Each is the response to one request.
    pub errors: Vec<(&'static str, u16, &'static str)>,
    /// Days from now to the start and the end of the next certificates.
    pub validities: Vec<(i64, i64)>,
    pub registrations: usize,
    /// For each request for an order, whether it had `replaces`.
    pub replaces: Vec<bool>,
    /// Serial numbers count from 1.
    pub issued: Vec<rcgen::Certificate>,
}

impl ScriptedCa {
    pub fn start() -> Self {
        let (authority, roots) = (Authority::new("scripted"), NamedTempFile::new().unwrap());
        std::fs::write(&roots, authority.pem()).unwrap();
        let (issuer, (crl_url, errors, validities, registrations, replaces, issued)) =
            (authority.intermediate("issuer"), Default::default());
        let state = Arc::new(Mutex::new(State {
            issuer,
            script: Box::new(|_, _, _| ()),
            crl_url,
            errors,
            validities,
            registrations,
            replaces,
            issued,
        }));
        let shared = state.clone();
        let server = Backend::secured(
            &authority.leaf(&["localhost"]).issue(),
            move |request, wire| {
                let base = format!("https://{}", request.fields.get("host").unwrap());
                let mut state = shared.lock().unwrap();
                let mut response = state.answer(&base, &request.target, &request.body);
                (state.script)(&request.target, state.replaces.len(), &mut response);
                let (status, body) = response;
                let date = time::OffsetDateTime::now_utc()
                    .format(&Rfc2822)
                    .unwrap()
                    .replace("+0000", "GMT");
                let fields = format!(
                    "Date: {date}\r\nReplay-Nonce: a\r\nLocation: {base}/order\r\nContent-Length: {}",
                    body.len()
                );
                _ = wire.send(format!(
                    "HTTP/1.1 {status} Status\r\n{fields}\r\n\r\n{body}"
                ));
                After::Close
            },
        );
        Self {
            server,
            roots,
            state,
        }
    }

    /// Waits until `gateway` presents the certificate with this index.
    pub fn wait_until_served(&self, gateway: &Gateway, host: &str, index: usize) {
        eventually("a certificate", || {
            let served = gateway.tls_client(host).wire.certificate().to_vec();
            self.state
                .lock()
                .unwrap()
                .issued
                .get(index)
                .is_some_and(|issued| **issued.der() == served)
        });
    }

    /// The root of the first issuer.
    pub fn root_pem(&self) -> String {
        std::fs::read_to_string(&self.roots).unwrap()
    }

    pub fn settings(&self) -> String {
        let (port, roots) = (self.server.address().port(), self.roots.path().display());
        format!(
            "acme-email: ops@example.com\nacme-directory: https://localhost:{port}/\nacme-roots: {roots}"
        )
    }
}

impl State {
    fn answer(&mut self, base: &str, path: &str, body: &[u8]) -> (u16, String) {
        let decoded = |text: &Value| {
            BASE64URL_NOPAD
                .decode(text.as_str().unwrap_or_default().as_bytes())
                .unwrap()
        };
        let parsed = |json: &[u8]| serde_json::from_slice::<Value>(json).unwrap_or_default();
        let payload = parsed(&decoded(&parsed(body)["payload"]));
        self.registrations += usize::from(path == "/account");
        self.replaces
            .extend((path == "/new-order").then(|| payload["replaces"].is_string()));
        if let Some(position) = self.errors.iter().position(|error| error.0 == path) {
            let (_, status, kind) = self.errors.remove(position);
            let (kind, detail) = kind.split_once(": ").unwrap_or((kind, "as scripted"));
            let problem =
                json!({ "type": format!("urn:ietf:params:acme:error:{kind}"), "detail": detail });
            return (status, problem.to_string());
        }
        let url = |name| format!("{base}/{name}");
        let order = |status| {
            json!({
                "status": status, "authorizations": [url("authorization")], "finalize": url("finalize"),
                "certificate": url("certificate"), "replaces": payload["replaces"],
            })
        };
        let body = match path {
            "/" => json!({
                "newNonce": url("nonce"), "newAccount": url("account"), "newOrder": url("new-order"),
                "renewalInfo": self.crl_url.is_none().then(|| url("ari")),
            }),
            "/nonce" | "/account" => return (200, String::new()),
            "/new-order" => order("ready"),
            "/finalize" => {
                self.issue(decoded(&payload["csr"]));
                order("valid")
            }
            "/order" => order("valid"),
            "/authorization" => json!({
                "identifier": { "type": "dns", "value": "a.example" }, "status": "valid", "challenges": [],
            }),
            "/certificate" => {
                return (
                    200,
                    self.issued.last().unwrap().pem() + self.issuer.chain_pem(),
                );
            }
            _ => {
                json!({ "suggestedWindow": { "start": "2020-01-01T00:00:00Z", "end": "2020-01-02T00:00:00Z" } })
            }
        };
        (200, body.to_string())
    }

    fn issue(&mut self, der: Vec<u8>) {
        let mut request = CertificateSigningRequestParams::from_der(&der.into()).unwrap();
        let now = time::OffsetDateTime::now_utc();
        let (start, end) = if self.validities.is_empty() {
            (0, 90)
        } else {
            self.validities.remove(0)
        };
        request.params.not_before = now + time::Duration::days(start);
        request.params.not_after = now + time::Duration::days(end);
        request.params.use_authority_key_identifier_extension = true;
        request.params.serial_number = Some((self.issued.len() as u64 + 1).into());
        let points = self.crl_url.iter().map(|url| CrlDistributionPoint {
            uris: vec![url.clone()],
        });
        request.params.crl_distribution_points = points.collect();
        self.issued.push(self.issuer.sign_request(&request));
    }
}
