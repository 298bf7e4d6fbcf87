//! Tests that correspond to the end-to-end tests of ingress-nginx. Names start with the row in
//! `e2e/COVERAGE.md`.

mod certificates;
mod classes;
mod endpoints;
mod lifecycle;
mod ocsp;
mod redirects;

use portcullis_testing::eventually;
use rustls::pki_types::CertificateDer;

use super::backend::Backend;
use super::certificates::Authority;
use super::control_plane::ControlPlane;
use super::gateway::Gateway;
use super::secrets;

/// A namespace with a Service `web`, an endpoint and a gateway.
struct Site {
    plane: &'static ControlPlane,
    namespace: &'static str,
    authority: Authority,
    backend: Backend,
    gateway: Gateway,
}

impl Site {
    fn start(namespace: &'static str, settings: &[(&str, &str)], arguments: &[&str]) -> Self {
        let plane = ControlPlane::shared();
        plane.namespace(namespace);
        let backend = Backend::start(namespace);
        plane.apply(&backend.manifest(namespace, "web"));
        set(plane, namespace, settings);
        let config_map = format!("--configmap={namespace}/settings");
        let gateway = Gateway::start_in(
            &plane.kubeconfig(),
            namespace,
            &[&[&*config_map], arguments].concat(),
        );
        Self {
            plane,
            namespace,
            authority: Authority::new(),
            backend,
            gateway,
        }
    }

    fn set(&self, settings: &[(&str, &str)]) {
        set(self.plane, self.namespace, settings);
    }

    fn plain(&self, name: &str, host: &str, annotations: &str) {
        self.plane
            .apply(&plain(self.namespace, name, host, "web", annotations));
    }

    fn secured(&self, name: &str, host: &str, secret: &str) {
        self.plane
            .apply(&secrets::ingress(self.namespace, name, host, secret));
    }

    fn kubectl(&self, arguments: &[&str]) -> String {
        self.plane
            .kubectl(&[&["-n", self.namespace], arguments].concat())
    }

    fn expect_https(&self, host: &str, certificate: &CertificateDer<'_>) {
        self.gateway
            .expect_https(&self.authority, host, certificate);
    }

    /// Waits until clients get this certificate, without verifying it.
    fn expect_served(&self, sni: Option<&str>, certificate: &CertificateDer<'_>) {
        eventually("a different certificate is served", || {
            if self.gateway.served(sni) == *certificate {
                Ok(())
            } else {
                Err(format!("{sni:?}"))
            }
        });
    }

    fn expect_generated(&self, sni: Option<&str>) {
        eventually("the certificate is not the generated one", || {
            if is_generated(&self.gateway.served(sni)) {
                Ok(())
            } else {
                Err(format!("{sni:?}"))
            }
        });
    }
}

fn set(plane: &ControlPlane, namespace: &str, settings: &[(&str, &str)]) {
    let data: String = settings
        .iter()
        .map(|(key, value)| format!("  {key}: '{value}'\n"))
        .collect();
    plane.apply(&format!(
        "apiVersion: v1\nkind: ConfigMap\nmetadata: {{ namespace: {namespace}, name: settings }}\ndata:\n{data}"
    ));
}

fn plain(namespace: &str, name: &str, host: &str, service: &str, annotations: &str) -> String {
    format!(
        r#"
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {{ namespace: {namespace}, name: {name}, annotations: {{ {annotations} }} }}
spec:
  ingressClassName: portcullis
  rules:
  - host: {host}
    http: {{ paths: [{{ path: /, pathType: Prefix, backend: {{ service: {{ name: {service}, port: {{ number: 80 }} }} }} }}] }}
"#
    )
}

/// Recognizes the generated certificate by its names, which are the same as in ingress-nginx.
fn is_generated(certificate: &CertificateDer<'_>) -> bool {
    let contains = |text: &str| {
        certificate
            .windows(text.len())
            .any(|window| window == text.as_bytes())
    };
    contains("Kubernetes Ingress Controller Fake Certificate")
        && contains("Acme Co")
        && contains("ingress.local")
}
