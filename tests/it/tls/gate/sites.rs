//! One host for each source of certificates, and a client that verifies them.

use std::net::TcpStream;
use std::sync::{Arc, LazyLock};

use portcullis_base::pem;
use portcullis_testing::backend::Backend;
use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::wire::Wire;
use rustls::{ClientConfig, RootCertStore};

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::launcher::Folder;
use crate::fixtures::manifests::{Ingress, secret};

/// A CA that alternates between two intermediates.
pub struct Pki {
    pub root: Authority,
    pub first: Authority,
    pub second: Authority,
}

impl Pki {
    pub fn new() -> Self {
        let root = Authority::new("root");
        Self {
            first: root.intermediate("first"),
            second: root.intermediate("second"),
            root,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Source {
    Ingress,
    Listener,
    ListenerSet,
    File,
    Default,
}

pub const SOURCES: [Source; 5] = [
    Source::Ingress,
    Source::Listener,
    Source::ListenerSet,
    Source::File,
    Source::Default,
];

impl Source {
    pub fn host(self) -> String {
        format!("{}.example", self.name())
    }

    fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    /// Returns the file's name and content.
    pub fn file(self, pair: &PemPair) -> (String, String) {
        match self {
            Self::File => ("file.pem".into(), pair.certificates_pem() + &pair.key_pem),
            _ => (self.name() + ".yaml", secret(&self.name(), pair)),
        }
    }

    pub fn write(self, folder: &Folder, pair: &PemPair) {
        let (name, text) = self.file(pair);
        folder.write(&format!("manifests/{name}"), &text);
    }
}

pub const API: &str = "---\napiVersion: gateway.networking.k8s.io/v1\nkind:";

/// Returns a Gateway with these listeners, and a route for all their hosts.
pub fn edge(listeners: &[String]) -> String {
    format!(
        "{API} GatewayClass\nmetadata: {{name: portcullis}}\nspec: {{controllerName: portcullis.dev/gateway-controller}}\n\
         {API} Gateway\nmetadata: {{name: edge}}\n\
         spec: {{gatewayClassName: portcullis, allowedListeners: {{namespaces: {{from: Same}}}}, listeners: [{}]}}\n{}",
        listeners.join(", "),
        route("Gateway", "edge")
    )
}

/// Returns a ListenerSet for the Gateway from [`edge`], with a route.
pub fn listener_set(listener: &str) -> String {
    format!(
        "{API} ListenerSet\nmetadata: {{name: set}}\nspec: {{parentRef: {{name: edge}}, listeners: [{listener}]}}\n"
    ) + &route("ListenerSet", "set")
}

fn route(kind: &str, parent: &str) -> String {
    format!(
        "{API} HTTPRoute\nmetadata: {{name: {parent}}}\n\
         spec: {{parentRefs: [{{kind: {kind}, name: {parent}}}], rules: [{{backendRefs: [{{name: web, port: 80}}]}}]}}\n"
    )
}

/// Returns a listener. Without a Secret, it uses files and issuers.
pub fn listener(host: &str, secret: Option<&str>) -> String {
    let tls = secret.map_or_else(
        || "options: {portcullis.dev/default-certificate: 'true'}".to_owned(),
        |secret| format!("certificateRefs: [{{name: {secret}}}]"),
    );
    let name = host.replace("*.", "all-").replace('.', "-");
    format!("{{name: {name}, hostname: '{host}', port: 443, protocol: HTTPS, tls: {{{tls}}}}}")
}

/// Returns an Ingress. Without a Secret, it uses files, issuers and the default certificate.
pub fn ingress(host: &str, secret: Option<&str>) -> String {
    let ingress = Ingress::new(&host.replace('.', "-"), host).path("Prefix", "/", "web");
    ingress.tls(secret.unwrap_or("\"\"")).yaml()
}

pub fn setup(settings: &str) -> Setup {
    static BACKEND: LazyLock<Backend> = LazyLock::new(Backend::echo);
    settings
        .lines()
        .fold(Setup::new().setting("state-dir: state"), Setup::setting)
        .service("web", &[BACKEND.address()])
}

pub fn start(pairs: &[PemPair; 5], settings: &str) -> Gateway {
    with_all_sources(pairs, settings).start()
}

pub fn with_all_sources(pairs: &[PemPair; 5], settings: &str) -> Setup {
    let routes = [
        ingress("ingress.example", Some("ingress")),
        edge(&[listener("listener.example", Some("listener"))]),
        listener_set(&listener("listenerset.example", Some("listenerset"))),
        ingress("file.example", None),
        ingress("default.example", None),
    ];
    let setup = setup(settings)
        .setting("default-ssl-certificate: default/default")
        .manifest(routes.concat());
    let files = SOURCES
        .iter()
        .zip(pairs)
        .map(|(source, pair)| source.file(pair));
    files.fold(setup, |setup, (name, text)| setup.named(&name, &text))
}

/// Calls `check` now and after each interruption, with a description of the stage.
pub fn through_interruptions(gateway: Gateway, check: impl Fn(&Gateway, &str)) -> Gateway {
    check(&gateway, "while running");
    gateway.restart();
    check(&gateway, "after a restart");
    gateway.crash();
    check(&gateway, "after a crash");
    let gateway = gateway.stop_and_start();
    check(&gateway, "after a stop and start");
    gateway
}

/// Returns the leaf that a client with only this root accepts, or the client's error.
pub fn verified(gateway: &Gateway, root_pem: &str, host: &str) -> Result<Vec<u8>, String> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(pem::certificates(root_pem.as_bytes()).unwrap());
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap();
    let config = builder.with_root_certificates(roots).with_no_client_auth();
    let wire = TcpStream::connect(gateway.https)
        .and_then(|tcp| Wire::with_config(tcp, Some(host), config));
    wire.map(|wire| wire.certificate().to_vec())
        .map_err(|error| error.to_string())
}

pub fn leaf_of(pair: &PemPair) -> Vec<u8> {
    pem::certificates(pair.leaf_pem.as_bytes()).unwrap()[0].to_vec()
}
