//! Random sites, and their objects in each form.

use std::collections::BTreeMap;

use fastrand::Rng;
use portcullis_testing::certificates::Authority;
use serde_json::{Value, json};

use crate::properties::client::OFFICE_NETWORK;
use crate::properties::objects::{Namespace, listeners, parent};
use crate::properties::{one_in, pick};

/// Each part has its own path and Service.
const PATHS: [&str; 4] = ["/", "/admin", "/api", "/health"];
pub const SERVICES: [&str; 4] = ["shop", "admin", "api", "health"];

/// Several parts can have this path. The oldest one serves it.
pub const SHARED_PATH: &str = "/shared";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    Ingresses,
    /// HTTPRoutes with the same annotations.
    Routes,
    /// Like `Routes`, but the first part's CA is in `tls.frontend`.
    Frontend,
}

impl Form {
    const ALL: [Self; 3] = [Self::Ingresses, Self::Routes, Self::Frontend];

    fn label(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

/// Returns the owner of all hosts, and a guest.
pub fn namespaces() -> [Namespace; 2] {
    ["owner", "guest"].map(|name| Namespace {
        name: name.into(),
        year: 2000,
    })
}

/// One Ingress or HTTPRoute.
pub struct Part {
    namespace: Namespace,
    pub shares_path: bool,
    pub annotations: BTreeMap<&'static str, &'static str>,
}

impl Part {
    pub fn get(&self, annotation: &str) -> Option<&'static str> {
        self.annotations.get(annotation).copied()
    }

    /// Whether its rule for client certificates can replace the host's.
    pub fn is_exempt(&self) -> bool {
        self.get("auth-tls-scope").is_some()
    }

    /// Whether the part requests a certificate by itself, regardless of a CA in `tls.frontend`.
    pub fn requests_certificate(&self) -> bool {
        let is_verified = match self.get("auth-tls-verify-client") {
            Some("off" | "optional_no_ca") => false,
            Some(_) => true,
            None => self.is_exempt(),
        };
        is_verified || self.get("auth-tls-match-san").is_some() || self.get(SUBJECT).is_some()
    }

    /// Whether it has a rule for client certificates that is not the host's. That holds for the
    /// sites that `tls.frontend` can express.
    fn has_rule_without_ca(&self) -> bool {
        let names = [
            "auth-tls-verify-client",
            "auth-tls-match-san",
            "auth-tls-scope",
            SUBJECT,
        ];
        self.get("auth-tls-secret").is_none() && names.iter().any(|it| self.get(it).is_some())
    }

    /// Whether it denies clients on its own paths.
    fn is_guarded(&self) -> bool {
        let names = [
            "allowlist-source-range",
            "denylist-source-range",
            "auth-secret",
        ];
        let selects_clients = self
            .get("auth-tls-match-san")
            .or(self.get(SUBJECT))
            .is_some();
        let is_required = matches!(self.get("auth-tls-verify-client"), None | Some("on"));
        names.iter().any(|it| self.get(it).is_some())
            || self.has_rule_without_ca() && (is_required || selects_clients)
    }

    /// Sets the annotation in one of `rarity` cases.
    fn maybe(&mut self, rng: &mut Rng, rarity: u32, name: &'static str, values: &[&'static str]) {
        if one_in(rng, rarity) {
            self.annotations.insert(name, pick(rng, values));
        }
    }

    fn add_options(&mut self, rng: &mut Rng) {
        self.maybe(rng, 4, "ssl-redirect", &["true", "true", "false"]);
        self.maybe(rng, 12, "force-ssl-redirect", &["true"]);
        self.maybe(rng, 7, "ssl-protocols", &VERSIONS);
        self.maybe(rng, 12, "ssl-ciphers", &CIPHERS);

        self.maybe(rng, 6, "allowlist-source-range", &[OFFICE_NETWORK]);
        self.maybe(rng, 12, "denylist-source-range", &["127.0.0.1/32"]);
        self.maybe(rng, 14, "server-snippet", &["deny 127.0.0.1;"]);
        if one_in(rng, 6) {
            self.annotations.insert("auth-type", "basic");
            self.annotations.insert("auth-secret", "users");
            self.maybe(rng, 3, "satisfy", &["any"]);
        }
    }

    fn select_clients(&mut self, rng: &mut Rng) {
        self.maybe(rng, 2, "auth-tls-match-san", &["DNS:web.example"]);
        self.maybe(rng, 6, SUBJECT, &["^CN=web$", "^CN=intern$"]);
    }

    /// Adds a rule for client certificates without a CA.
    fn add_rule(&mut self, rng: &mut Rng) {
        self.select_clients(rng);
        self.maybe(rng, 2, "auth-tls-scope", &["paths"]);
        self.maybe(rng, 2, "auth-tls-verify-client", &["on", "optional", "off"]);
        self.maybe(rng, 5, "auth-tls-pass-certificate-to-upstream", &["true"]);
    }
}

const SUBJECT: &str = "auth-tls-match-cn";
const VERSIONS: [&str; 4] = ["TLSv1.3", "TLSv1.3", "TLSv1.2", "TLSv1.2 TLSv1.3"];
const CIPHERS: [&str; 2] = [
    "ECDHE-ECDSA-AES128-GCM-SHA256",
    "ECDHE-ECDSA-AES256-GCM-SHA384",
];

pub struct Site {
    number: usize,
    /// The first part has the path `/`, so no request falls through to a wider hostname.
    pub parts: Vec<Part>,
    /// Only the first part names a CA, so `tls.frontend` can have it instead.
    has_one_ca: bool,
    has_wildcard_certificate: bool,
}

impl Site {
    pub fn random(rng: &mut Rng, number: usize) -> Self {
        let has_one_ca = rng.bool();
        let count = rng.usize(1..=PATHS.len());
        let mut years = [2001, 2002, 2003, 2004];
        rng.shuffle(&mut years);

        let mut parts = Vec::new();
        for (index, year) in years.into_iter().enumerate().take(count) {
            let is_guest = !has_one_ca && index > 0 && one_in(rng, 6);
            let [owner, guest] = namespaces();
            let mut namespace = if is_guest { guest } else { owner };
            namespace.year = if is_guest { year + 10 } else { year };
            let mut part = Part {
                namespace,
                shares_path: !is_guest && !one_in(rng, 3),
                annotations: BTreeMap::new(),
            };
            part.add_options(rng);

            if has_one_ca && index == 0 {
                part.annotations.insert("auth-tls-secret", "partners");
                if count == 1 {
                    part.select_clients(rng);
                } else {
                    part.maybe(rng, 3, "auth-tls-verify-client", &["optional_no_ca"]);
                }
            } else if !one_in(rng, 3) {
                part.add_rule(rng);
                if !has_one_ca && !one_in(rng, 4) {
                    let secrets = ["partners", "partners", "partners", "others", "missing"];
                    part.maybe(rng, 1, "auth-tls-secret", &secrets);
                }
            }
            parts.push(part);
        }

        Self {
            number,
            parts,
            has_one_ca,
            has_wildcard_certificate: number.is_multiple_of(2) || rng.bool(),
        }
    }

    pub fn forms(&self) -> &'static [Form] {
        if self.has_one_ca {
            &Form::ALL
        } else {
            &Form::ALL[..2]
        }
    }

    /// Whether `tls.frontend` refuses clients without a valid certificate.
    pub fn requires_certificate(&self) -> bool {
        self.parts[0].get("auth-tls-verify-client").is_none()
    }

    /// Returns each part's own path, and then the shared one.
    pub fn paths(&self) -> Vec<&'static str> {
        let mut paths = PATHS[..self.parts.len()].to_vec();
        if self.parts.iter().any(|part| part.shares_path) {
            paths.push(SHARED_PATH);
        }
        paths
    }

    pub fn part_for(&self, path: &str) -> &Part {
        if let Some(index) = PATHS.iter().position(|own| *own == path) {
            return &self.parts[index];
        }
        let sharing = self.parts.iter().filter(|part| part.shares_path);
        let oldest = sharing
            .clone()
            .min_by_key(|part| part.namespace.year)
            .unwrap();
        if oldest.is_guarded() || oldest.has_rule_without_ca() {
            return oldest;
        }
        let guarded = sharing.filter(|part| part.is_guarded());
        guarded
            .min_by_key(|part| part.namespace.year)
            .unwrap_or(oldest)
    }

    /// Returns the name of a part's object.
    pub fn name(&self, form: Form, part: usize) -> String {
        format!("{}-{}-{part}", form.label(), self.number)
    }

    /// Returns the site's host. Two sites share a domain: the first has its wildcard, and the
    /// second an exact name in it.
    fn host(&self, form: Form) -> String {
        let is_wildcard = self.number.is_multiple_of(2);
        self.in_domain(if is_wildcard { "*" } else { "app" }, form)
    }

    fn in_domain(&self, label: &str, form: Form) -> String {
        format!("{label}.d{}.{}.example", self.number / 2, form.label())
    }

    pub fn server_name(&self, form: Form) -> String {
        self.host(form).replace('*', "other")
    }

    fn secret_name(&self) -> String {
        format!("tls-{}", self.number)
    }

    /// Returns the Secret with one certificate for all forms.
    pub fn certificate(&self, issuer: &Authority) -> Value {
        let label = if self.has_wildcard_certificate {
            "*"
        } else {
            "app"
        };
        let names = Form::ALL.map(|form| self.in_domain(label, form));
        let pair = issuer.leaf(&names.each_ref().map(String::as_str)).issue();
        let data = json!({"tls.crt": pair.certificates_pem(), "tls.key": pair.key_pem});
        namespaces()[0].secret(&self.secret_name(), data)
    }

    pub fn objects(&self, form: Form) -> Vec<Value> {
        let host = self.host(form);
        let gateway = (form != Form::Ingresses).then(|| self.gateway(form));
        let reference = gateway.as_ref().map(parent);

        let mut objects = Vec::from_iter(gateway);
        for (index, part) in self.parts.iter().enumerate() {
            let name = self.name(form, index);
            let mut route = part.namespace.route(&name, reference.as_ref(), Some(&host));
            route.path("Prefix", PATHS[index], SERVICES[index]);
            if part.shares_path {
                route.path("Prefix", SHARED_PATH, SERVICES[index]);
            }

            for (&name, &value) in &part.annotations {
                let is_validation = matches!(name, "auth-tls-secret" | "auth-tls-verify-client");
                if !(form == Form::Frontend && index == 0 && is_validation) {
                    route.annotate(name, value);
                }
            }

            let mut object = route.object();
            if form == Form::Ingresses && index == 0 {
                object["spec"]["tls"] =
                    json!([{"hosts": [host], "secretName": self.secret_name()}]);
            }
            objects.push(object);
        }
        objects
    }

    fn gateway(&self, form: Form) -> Value {
        let mut listeners = listeners(Some(&self.host(form)), "All");
        listeners[1]["tls"]["certificateRefs"][0]["name"] = json!(self.secret_name());
        let name = format!("{}-{}", form.label(), self.number);
        let mut gateway = namespaces()[0].gateway(&name, &listeners);

        if form == Form::Frontend {
            let mode = if self.requires_certificate() {
                "AllowValidOnly"
            } else {
                "AllowInsecureFallback"
            };
            let references = json!([{"group": "", "kind": "Secret", "name": "partners"}]);
            gateway["spec"]["tls"]["frontend"]["default"]["validation"] =
                json!({"mode": mode, "caCertificateRefs": references});
        }
        gateway
    }
}
