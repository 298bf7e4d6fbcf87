//! Tasks that get certificates from a CA, and ask it about them later. Start reading at [`acme`].

pub mod acme;
pub mod chain_completion;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
pub mod list_downloads;
pub mod local_ca;
pub mod revocation;
