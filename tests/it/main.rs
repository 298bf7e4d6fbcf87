//! Integration tests of the binary and the public API, one module per area.

mod cli;
mod fixtures;
mod guards;
mod input;
mod istio;
mod lifecycle;
mod migration;
mod observability;
mod properties;
mod protocols;
mod repository;
#[path = "../support/required.rs"]
mod required;
mod routes;
#[path = "../support/slips.rs"]
mod slips;
mod tls;
mod upstream;
