//! Types that several crates of Portcullis share, and that rarely change.
//!
//! Start with [`names`] and [`diagnostics`], which nearly every other crate uses. The rest can be
//! read in any order:
//!
//! - [`fields`] and [`message`] are the HTTP messages of the data plane.
//! - [`work`], `regex`, [`fair_queue`] and [`crash_marks`] limit what one tenant can cost others.
//! - [`outgoing`] and [`http_exchange`] send the gateway's own requests.
//! - [`document`], [`pem`], [`text`] and [`state_files`] read and write files.

// The `net` build script stops builds for other systems, but Cargo may compile this crate first.
// Any Unix passes here, because the `portcullis-certs` library does not require Linux.
#[cfg(not(unix))]
compile_error!("Portcullis requires Linux: on this system, use a container (docs/containers.md).");

pub mod backend_tls_fault;
pub mod backoff;
pub mod causes;
pub mod cipher_suites;
pub mod clock;
pub mod counter;
pub mod crash_marks;
pub mod diagnostics;
pub mod digests;
pub mod document;
pub mod fair_queue;
pub mod fields;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
pub mod grpc;
pub mod handshake_cause;
pub mod http_exchange;
pub mod ip;
pub mod message;
pub mod names;
pub mod object_status;
pub mod outgoing;
pub mod pem;
pub mod pod;
#[cfg(feature = "regex")]
pub mod regex;
pub mod shared_map;
pub mod state_files;
pub mod text;
pub mod work;
