//! The data plane: worker threads that accept connections and proxy their requests.
//!
//! Start reading at [`worker`] for the life of a connection, and at `pipeline.rs` for the stages
//! of a request. `pipeline/route.rs` has the order of the guards that precede authentication.
//!
//! A connection and its requests stay on one worker thread. `docs/architecture.md` lists the
//! features that synchronize with other threads. Each module may use those listed below it:
//!
//! ```text
//! worker      accepts connections, runs their TLS handshakes, and drains them
//! dry_run     routes a request without a connection, for `explain`
//! layer4      relays connections without HTTP
//! pipeline    the stages of a request
//! client      HTTP/1, HTTP/2, HTTP/3 and HBONE servers, generic over the service
//! upstream    connection pool and HTTP/1 and HTTP/2 clients, generic over the request body
//! exchange    shared types: access log record, policy authorization, limits, header fields
//! ```
//!
//! Two modules are off the request path: [`health_checks`] probes endpoints, and [`limit_sharing`]
//! exchanges the counts of rate limits with other replicas.

mod client;
pub mod dry_run;
pub mod exchange;
pub mod files;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
pub mod health_checks;
mod layer4;
pub mod limit_sharing;
mod pipeline;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod upstream;
pub mod worker;
