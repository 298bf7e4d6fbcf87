//! Workload CA: a root certificate, certificates for ServiceAccounts and Ingress hosts, and a CSR
//! service.
//!
//! ```text
//! candidates ────┐
//! root_list ─────┴► choice ► Authority ──► accounts (Secrets) ── distribution (ConfigMaps)
//!                               ├────────► service (gRPC) ◄── authn
//!                               └────────► pod_certificates, bundle_endpoint
//! ```
//!
//! An [`authority::Authority`] is immutable; rotation and reload replace it. Callers pass the
//! current time. Private keys never appear in logs, errors or `Debug`.
//!
//! Start with [`controller::CaController::reconcile`], one turn of the control loop. From there,
//! [`signing_ca`] reads the keys and the [`root_list`], and [`choice`] decides which key signs.
//! [`commands`] change the list. [`instance`] runs all parts together.

pub mod accounts;
pub mod authn;
pub mod authority;
pub mod bundle;
mod bundle_endpoint;
pub mod candidates;
pub mod certificate;
pub mod choice;
pub mod client;
pub mod clock;
pub mod commands;
pub mod controller;
pub mod csr;
pub mod distribution;
#[cfg(test)]
mod fixtures;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
pub mod hosts;
pub mod identity;
pub mod instance;
pub mod key;
mod leadership;
pub mod listener;
pub mod metrics;
mod oid;
pub mod own_certificate;
pub mod ownership;
pub mod plugged_in;
pub mod pod_certificates;
mod profile;
pub mod proto;
pub mod published;
mod reconcile_cache;
pub mod renewal;
pub mod requested_services;
pub mod rollover;
pub mod root_list;
pub mod roots;
pub mod server_certificate;
pub mod service;
pub mod signing_ca;
#[cfg(test)]
mod simulation;
mod source_limit;
pub mod store;
pub mod webhook;
mod write_backoff;
