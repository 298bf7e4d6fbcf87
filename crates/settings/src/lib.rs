//! Settings from flags, environment variables, files and ConfigMaps.
//!
//! The table in `schema` defines all settings, with their defaults and documentation. [`Settings`]
//! do not change after loading.
//!
//! Start with [`field`], whose [`ChangeClass`] says whether a change is dynamic or requires a
//! restart, and [`reload`], which applies changes by that class. [`load`] merges the sources, and
//! [`value`] parses single values.

pub mod buckets;
pub mod certificate_folders;
mod check;
pub mod choices;
pub mod class_defaults;
#[cfg(test)]
mod docs;
pub mod field;
pub mod flags;
pub mod gateway_addresses;
mod http_snippet;
mod ingress_nginx;
mod installation;
pub mod issuer_key;
pub mod issuers;
pub mod listeners;
pub mod load;
pub mod locations;
pub mod log_line;
pub mod map_pattern;
pub mod openssl;
pub mod reload;
mod replacements;
pub mod schema;
pub mod serial;
mod serialized;
pub mod server_url;
mod snippet;
pub mod traces;
pub mod user_agents;
pub mod value;
mod waypoint;
pub mod yaml;

pub use field::{ChangeClass, ChangeCounts, SettingChange};
pub use schema::Settings;
