#![doc = include_str!("../README.md")]
#![deny(missing_docs)]

mod resolver;
mod server_configs;

pub use resolver::Resolver;
pub use resolver::error::{Error, ErrorKind};
pub use resolver::gate::{Gate, Renewal};
pub use resolver::key_pair::KeyPair;
pub use resolver::settings::OcspSettings;
pub use resolver::status::OcspStatus;
pub use server_configs::ServerConfigs;

// The modules below are public for the other crates of Portcullis, and may change in any release.
//
// Start with `keys`, which parses a chain and its key. `gate` decides whether the result may
// replace a served certificate, `map` finds it by server name, and `stapler` keeps its OCSP
// response fresh. `resolver` combines these four for other programs; the gateway does not use it.

#[doc(hidden)]
pub mod crypto;
#[doc(hidden)]
pub mod der;
#[doc(hidden)]
pub mod fetch;
#[cfg(any(test, feature = "testing"))]
#[doc(hidden)]
pub mod fuzz;
#[doc(hidden)]
pub mod gate;
#[doc(hidden)]
pub mod keys;
#[doc(hidden)]
pub mod lifetime;
#[doc(hidden)]
pub mod map;
#[doc(hidden)]
pub mod ocsp;
#[doc(hidden)]
pub mod revocation;
#[doc(hidden)]
pub mod roots;
#[doc(hidden)]
pub mod stapler;
#[cfg(any(test, feature = "testing"))]
#[doc(hidden)]
pub mod testing;
