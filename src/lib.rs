//! Portcullis: a TLS ingress gateway with dynamic certificates.
//!
//! ```text
//! sources ──events──► store ──changes──► compile ──Snapshot──► one pointer ──► workers (data plane)
//!  directory            the only           pure        immutable,               one current-thread
//!  kubernetes           mutable            function    shares structure         runtime each
//!  ocsp answers         state                 └──► Report ──► status, Events, diagnostics
//! ```
//!
//! Data flows in one direction: the data plane (`tls`, `proxy`, `net`) only reads the `snapshot`. See
//! `docs/architecture.md`.

pub mod acme;
pub mod admin;
pub mod admission;
pub mod annotations;
pub mod api_server;
pub mod app;
pub mod ca;
pub mod cli;
pub mod clock;
pub mod compile;
pub mod control_port;
pub mod demo;
pub mod diagnostics;
pub mod health_checks;
pub mod http2;
pub mod http3;
pub mod http_exchange;
pub mod local_ca;
pub mod monitor;
pub mod names;
pub mod net;
pub mod node;
pub mod pem;
pub mod pod;
pub mod proxy;
pub mod routes;
pub mod search;
pub mod settings;
pub mod snapshot;
pub mod snippets;
pub mod sources;
pub mod state_files;
pub mod status;
pub mod store;
pub mod supervisor;
pub mod telemetry;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod text;
pub mod tls;
