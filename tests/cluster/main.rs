//! Tests with a real API server and kubectl.
//!
//! Tests share one control plane and use separate namespaces, except for those that stop it.

mod backend;
mod balancer;
mod certificates;
mod control_plane;
mod gateway;
#[path = "../support/required.rs"]
mod required;

mod acme;
mod addresses;
mod admission;
mod ca;
mod chart;
mod classes;
mod client_certificates;
mod conformance;
mod differential;
mod gateway_api;
mod gateway_status;
mod hbone;
mod ingress_nginx;
mod object_cache;
mod ocsp;
mod outage;
mod policies;
mod proxy;
mod replicas;
mod restrictions;
mod rights;
mod rotation;
mod scope;
mod secrets;
mod settings;
mod shipping;
mod status;
mod zones;

use std::time::{Duration, Instant};

/// Repeats `check` until it returns `Ok`. The last error is the panic message.
fn eventually<T>(what: &str, check: impl FnMut() -> Result<T, String>) -> T {
    within(Duration::from_secs(60), what, check)
}

/// With another timeout.
fn within<T>(timeout: Duration, what: &str, mut check: impl FnMut() -> Result<T, String>) -> T {
    let deadline = Instant::now() + timeout;
    loop {
        match check() {
            Ok(answer) => return answer,
            Err(reason) if Instant::now() > deadline => panic!("{what}: {reason}"),
            Err(_) => std::thread::sleep(Duration::from_millis(50)),
        }
    }
}
