//! A CA that has authorized every name, and fails where a test tells it to. It checks no
//! signatures.
//!
//! An order's URLs end in its number, as in `/finalize/0`. Tests name paths without the number.

use std::sync::{Arc, Mutex};

use data_encoding::BASE64URL_NOPAD;
use portcullis_testing::backend::{After, Backend};
use portcullis_testing::certificates::Authority;
use portcullis_testing::eventually;
use rcgen::{CertificateSigningRequestParams, CrlDistributionPoint};
use serde_json::{Value, json};
use tempfile::NamedTempFile;
use time::format_description::well_known::Rfc2822;

use crate::fixtures::gateway::Gateway;

/// A hook that receives the path, the number of order requests so far, and the usual status and
/// body, which it may change.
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
    /// The start and end of the next certificates' validity, in days from now.
    pub validities: Vec<(i64, i64)>,
    pub registrations: usize,
    /// Whether each order request had `replaces`.
    pub replaces: Vec<bool>,
    /// The issued certificates. Serial numbers start at 1.
    pub issued: Vec<rcgen::Certificate>,
    orders: Vec<Order>,
}

struct Order {
    replaces: Value,
    /// The issued chain, or `None` until the order is finalized.
    chain: Option<String>,
}

impl ScriptedCa {
    pub fn start() -> Self {
        let (authority, roots) = (Authority::new("scripted"), NamedTempFile::new().unwrap());
        std::fs::write(&roots, authority.pem()).unwrap();
        let state = Arc::new(Mutex::new(State {
            issuer: authority.intermediate("issuer"),
            script: Box::new(|_, _, _| ()),
            crl_url: None,
            errors: Vec::new(),
            validities: Vec::new(),
            registrations: 0,
            replaces: Vec::new(),
            issued: Vec::new(),
            orders: Vec::new(),
        }));

        let shared = state.clone();
        let server = Backend::secured(
            &authority.leaf(&["localhost"]).issue(),
            move |request, wire| {
                let base = format!("https://{}", request.fields.get("host").unwrap());
                let mut state = shared.lock().unwrap();
                _ = wire.send(state.respond(&base, &request.target, &request.body));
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

    /// Returns the first issuer's root.
    pub fn root_pem(&self) -> String {
        std::fs::read_to_string(&self.roots).unwrap()
    }

    pub fn directory(&self) -> String {
        format!("https://localhost:{}/", self.server.address().port())
    }

    pub fn settings(&self) -> String {
        let (directory, roots) = (self.directory(), self.roots.path().display());
        format!("acme-email: ops@example.com\nacme-directory: {directory}\nacme-roots: {roots}")
    }
}

impl State {
    /// Returns the whole HTTP response.
    fn respond(&mut self, base: &str, target: &str, body: &[u8]) -> String {
        // `/new-order` has no number yet, and gets the next one. Other paths without one ignore it.
        let next_order = self.orders.len();
        let (path, order) = split_order_number(target).unwrap_or((target, next_order));
        let payload = parse(&decode(&parse(body)["payload"]));

        // Tests also count the requests that get an error.
        match path {
            "/account" => self.registrations += 1,
            "/new-order" => self.replaces.push(payload["replaces"].is_string()),
            _ => {}
        }

        let mut response = match self.take_error(path) {
            Some(error) => error,
            None => (200, self.answer(base, path, order, &payload)),
        };
        (self.script)(path, self.replaces.len(), &mut response);

        let (status, body) = response;
        let location = match path {
            "/account" => format!("{base}/account"),
            _ => format!("{base}/order/{order}"),
        };
        let date = time::OffsetDateTime::now_utc()
            .format(&Rfc2822)
            .unwrap()
            .replace("+0000", "GMT");
        format!(
            "HTTP/1.1 {status} Status\r\nDate: {date}\r\nReplay-Nonce: a\r\n\
             Location: {location}\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        )
    }

    fn take_error(&mut self, path: &str) -> Option<(u16, String)> {
        let position = self.errors.iter().position(|error| error.0 == path)?;
        let (_, status, kind) = self.errors.remove(position);
        let (kind, detail) = kind.split_once(": ").unwrap_or((kind, "as scripted"));
        let problem =
            json!({ "type": format!("urn:ietf:params:acme:error:{kind}"), "detail": detail });
        Some((status, problem.to_string()))
    }

    /// Returns the body of a successful response.
    fn answer(&mut self, base: &str, path: &str, order: usize, payload: &Value) -> String {
        let url = |name| format!("{base}/{name}");
        let body = match path {
            "/" => json!({
                "newNonce": url("nonce"), "newAccount": url("account"), "newOrder": url("new-order"),
                "renewalInfo": self.crl_url.is_none().then(|| url("ari")),
            }),
            "/nonce" | "/account" => return String::new(),
            "/new-order" => {
                self.orders.push(Order {
                    replaces: payload["replaces"].clone(),
                    chain: None,
                });
                self.describe_order(base, order)
            }
            "/finalize" => {
                self.orders[order].chain = Some(self.issue(decode(&payload["csr"])));
                self.describe_order(base, order)
            }
            "/order" => self.describe_order(base, order),
            "/authorization" => json!({
                "identifier": { "type": "dns", "value": "a.example" }, "status": "valid", "challenges": [],
            }),
            "/certificate" => return self.orders[order].chain.clone().expect("a finalized order"),
            // This is the renewal information. Its window has passed, so every certificate is due.
            _ => {
                json!({ "suggestedWindow": { "start": "2020-01-01T00:00:00Z", "end": "2020-01-02T00:00:00Z" } })
            }
        };
        body.to_string()
    }

    /// Returns an order object. An order is `ready` until it is finalized (RFC 8555, section
    /// 7.1.6), which a gateway that resumes it relies on.
    fn describe_order(&self, base: &str, number: usize) -> Value {
        let order = &self.orders[number];
        let mut description = json!({
            "status": "ready",
            "authorizations": [format!("{base}/authorization")],
            "finalize": format!("{base}/finalize/{number}"),
            "replaces": order.replaces,
        });
        if order.chain.is_some() {
            description["status"] = json!("valid");
            description["certificate"] = json!(format!("{base}/certificate/{number}"));
        }
        description
    }

    /// Signs a request, and returns the chain as PEM.
    fn issue(&mut self, der: Vec<u8>) -> String {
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

        let certificate = self.issuer.sign_request(&request);
        let chain = certificate.pem() + self.issuer.chain_pem();
        self.issued.push(certificate);
        chain
    }
}

fn split_order_number(target: &str) -> Option<(&str, usize)> {
    let (path, number) = target.rsplit_once('/')?;
    Some((path, number.parse().ok()?))
}

fn decode(base64: &Value) -> Vec<u8> {
    let text = base64.as_str().unwrap_or_default();
    BASE64URL_NOPAD.decode(text.as_bytes()).unwrap()
}

/// Returns `null` for a request without a body or a payload.
fn parse(json: &[u8]) -> Value {
    serde_json::from_slice(json).unwrap_or_default()
}
