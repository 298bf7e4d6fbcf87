//! Tests with a real API server and kubectl.
//!
//! Tests use `ControlPlane::shared`, unless one of the reasons listed at
//! `ControlPlane::start_private` applies.

mod backend;
mod balancer;
mod busy_server;
mod certificates;
mod control_plane;
mod gateway;
#[path = "../support/required.rs"]
mod required;

mod acme;
mod addresses;
mod admission;
mod ca;
mod certificate_folders;
mod chart;
mod classes;
mod client_certificates;
mod company;
mod conformance;
mod differential;
mod draining;
mod export;
mod gateway_api;
mod gateway_status;
mod grants;
mod hbone;
mod health_checks;
mod histories;
mod holds;
mod ingress_nginx;
mod notices;
mod object_cache;
mod ocsp;
mod outage;
mod policies;
mod proxy;
mod replicas;
mod restrictions;
mod rights;
mod rotation;
mod schemas;
mod scope;
mod secrets;
mod service_account_tokens;
mod settings;
mod shipping;
mod slips;
mod spare;
mod status;
mod truth;
mod unenforced;
mod xds;
mod zones;
