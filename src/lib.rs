//! The crates of Portcullis, a TLS ingress gateway, under one name. `docs/architecture.md`
//! describes them.
//!
//! This library only serves the program, its tests and its benchmarks. For dynamic certificates in
//! another program, use `portcullis-certs`.

#![doc(hidden)]

pub use portcullis_admin::monitor;
pub use portcullis_base::{
    clock, crash_marks, diagnostics, http_exchange, names, pem, pod, regex as search, state_files,
    text,
};
pub use portcullis_ca as ca;
pub use portcullis_cli::{self as cli, demo};
pub use portcullis_controller::{admission, status};
pub use portcullis_daemon::{app, supervisor};
pub use portcullis_http::{http2, http3};
pub use portcullis_issuers::{acme, local_ca};
pub use portcullis_kube as api_server;
pub use portcullis_net::{self as net, control_port};
pub use portcullis_proxy::health_checks;
pub use portcullis_snippets as snippets;
pub use portcullis_store::{annotations, routes};
#[cfg(feature = "testing")]
pub use portcullis_testing as testing;

pub mod node {
    pub use portcullis_base::document::Element as Node;
    pub use portcullis_store::manifest as documents;
}

pub mod snapshot {
    pub use portcullis_certs::map as certificates;
    pub use portcullis_snapshot::access::{client_addresses as access, *};
    pub use portcullis_snapshot::backends::*;
    pub use portcullis_snapshot::mesh::*;
    pub use portcullis_snapshot::routing::*;
    pub use portcullis_snapshot::tls::*;
    pub use portcullis_snapshot::*;
}

pub mod sources {
    pub use portcullis_certs::stapler as ocsp;
    pub use portcullis_issuers::{acme, chain_completion, list_downloads, local_ca, revocation};
    pub use portcullis_sources::*;
}

pub mod store {
    pub use portcullis_store::*;

    pub mod objects {
        pub use portcullis_store::objects::{Element as Node, policy_document as document, *};
    }
}

pub mod telemetry {
    pub use portcullis_base::causes;
    pub use portcullis_telemetry::*;
}

pub mod tls {
    pub use portcullis_certs::crypto::install_provider;
    pub use portcullis_certs::{keys, ocsp};
    pub use portcullis_tls::*;
}

pub mod settings {
    pub use portcullis_settings::{locations as places, *};
    pub use portcullis_snippets::{self as snippets, modsecurity, name_pattern};
}

pub mod admin {
    pub use portcullis_admin::*;
    pub use portcullis_controller::{admission, status};
}

pub mod proxy {
    pub use portcullis_http::{http2, http3};
    pub use portcullis_proxy::*;
}

pub mod compile {
    pub use portcullis_compile::mesh::*;
    pub use portcullis_compile::routing::*;
    pub use portcullis_compile::tls::*;
    pub use portcullis_compile::*;
}
