//! Data plane: handles requests and connections after the TLS handshake.
//!
//! Everything here except `limit_sharing` runs on a single worker thread. `docs/architecture.md` lists the features
//! that synchronize with other threads. Each module may use those listed below it:
//!
//! ```text
//! worker      accepts, starts and drains connections
//! dry_run     routes a request without a connection, for `explain`
//! layer4      relays connections without HTTP
//! pipeline    phases of a request
//! client      HTTP/1, HTTP/2 and HBONE servers, generic over the service
//! upstream    connection pool and HTTP/1 and HTTP/2 clients, generic over the request body
//! exchange    shared types: access log record, policy authorization, limits, header fields
//! ```

mod client;
pub mod dry_run;
pub mod exchange;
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
