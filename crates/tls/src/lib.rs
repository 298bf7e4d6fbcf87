//! TLS: handshakes, session tickets, verification of peers, and server and client configurations.
//! Only this crate and `portcullis-certs` use rustls.
//!
//! Start with [`accept::accept`], the handshake with a client over TCP; [`quic`] does the same for
//! HTTP/3. Their caller selects the certificate and a [`policy::TlsPolicy`]. [`client`] connects to
//! backends. [`path`] validates the chains of private CAs, for [`client_auth`], backends and the
//! [`mesh`].

pub mod accept;
pub mod acme;
mod by_workload;
mod causes;
pub mod client;
pub mod client_auth;
mod client_element;
mod compression;
mod distinguished_name;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
pub mod hbone;
pub mod hbone_client;
pub mod hello;
pub mod key_exchange;
pub mod mesh;
pub mod own_identity;
pub mod path;
mod peer_verifier;
pub mod policy;
pub mod quic;
pub mod services;
pub mod spiffe;
pub mod stream;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod tickets;
