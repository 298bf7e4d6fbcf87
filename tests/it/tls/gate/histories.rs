//! No ordinary edit removes a working certificate, in random sequences of edits that OpenSSL
//! checks. [`property`] has the rules and their exceptions.

#[path = "../../../support/histories/certificates.rs"]
mod certificates;
#[path = "../../../support/histories/edits.rs"]
mod edits;
mod folder;
mod memory;
#[path = "../../../support/histories/objects.rs"]
mod objects;
#[path = "../../../support/histories/program.rs"]
mod program;
#[path = "../../../support/histories/property.rs"]
mod property;

pub use self::edits::seeds;
use super::damage;
