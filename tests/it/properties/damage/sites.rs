//! Manifests that protect `/admin` of a host, as people write them.

use fastrand::Rng;

use crate::properties::client::{OFFICE_NETWORK, USERS};
use crate::properties::{one_in, pick};

/// The file's content before the damage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum History {
    Guarded,
    /// The damaged version adds the guard.
    Open,
    Missing,
}

pub struct Site {
    pub name: String,
    pub host: String,
    pub is_route: bool,
    pub history: History,
    /// The Ingress or HTTPRoute.
    pub text: String,
    /// A document that follows it in the file.
    pub secret: String,
    unguarded: String,
}

const FILTER: &str = "    filters:
    - type: ExternalAuth
      externalAuth:
        protocol: HTTP
        backendRef:
          name: guard
          port: 80
";

impl Site {
    pub fn random(rng: &mut Rng, number: usize) -> Self {
        let (name, host, is_route) = (
            format!("admin{number}"),
            format!("site{number}.shop.test"),
            rng.bool(),
        );
        let prefix = if is_route || rng.bool() {
            "portcullis.dev"
        } else {
            "nginx.ingress.kubernetes.io"
        };
        let guards = [
            vec![("allowlist-source-range", OFFICE_NETWORK)],
            vec![("api-key-secret", &*name)],
            vec![("auth-type", "basic"), ("auth-secret", &*name)],
            vec![("auth-url", "http://guard.shop.svc.cluster.local/check")],
            vec![("configuration-snippet", "deny all;")],
        ];
        let (mut annotations, mut filter) = (String::new(), "");
        if is_route && one_in(rng, 4) {
            filter = FILTER;
        } else {
            let lines = pick(rng, &guards)
                .into_iter()
                .map(|(key, value)| format!("    {prefix}/{key}: \"{value}\"\n"));
            annotations = format!("  annotations:\n{}", lines.collect::<String>());
        }
        let has_condition = one_in(rng, 3);
        let text = |annotations: &str, filter: &str| {
            let metadata = format!("metadata:\n  name: {name}\n  namespace: shop\n{annotations}");
            if is_route {
                route(&metadata, &host, has_condition, filter)
            } else {
                ingress(&metadata, &host)
            }
        };
        let secret = format!(
            "---\napiVersion: v1\nkind: Secret\nmetadata: {{name: {name}, namespace: shop}}\nstringData: {{auth: \"{USERS}\"}}\n"
        );
        let history = pick(
            rng,
            &[
                History::Guarded,
                History::Guarded,
                History::Guarded,
                History::Open,
                History::Missing,
            ],
        );
        Self {
            text: text(&annotations, filter),
            unguarded: text("", ""),
            secret,
            history,
            is_route,
            name,
            host,
        }
    }

    pub fn file(&self) -> String {
        format!("{}.yaml", self.name)
    }

    /// Returns the server that answers for `/admin` without credentials, before the damage.
    pub fn first_server(&self) -> Option<&'static str> {
        match self.history {
            History::Guarded => None,
            History::Open => Some("app"),
            History::Missing => Some("public"),
        }
    }

    pub fn first_version(&self) -> Option<String> {
        match self.history {
            History::Guarded => Some(self.text.clone() + &self.secret),
            History::Open => Some(self.unguarded.clone()),
            History::Missing => None,
        }
    }
}

fn ingress(metadata: &str, host: &str) -> String {
    format!(
        "apiVersion: networking.k8s.io/v1
kind: Ingress
{metadata}spec:
  ingressClassName: portcullis
  rules:
  - host: {host}
    http:
      paths:
      - path: \"/admin\"
        pathType: Prefix
        backend:
          service:
            name: app
            port: {{number: 80}}
"
    )
}

fn route(metadata: &str, host: &str, has_condition: bool, filter: &str) -> String {
    let condition = if has_condition {
        "      headers:\n      - name: x-team\n        value: staff\n"
    } else {
        ""
    };
    format!(
        "apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
{metadata}spec:
  parentRefs:
  - name: edge
  hostnames: [\"{host}\"]
  rules:
  - matches:
    - path:
        type: PathPrefix
        value: /admin
{condition}{filter}    backendRefs:
    - name: app
      port: 80
"
    )
}
