use std::fmt;

use crate::keys::KeyPairError;

/// An invalid certificate, private key or setting.
///
/// The message says what is wrong and where. It never contains key material, so it can be logged.
#[derive(Clone)]
pub struct Error(pub(super) Cause);

#[derive(Clone)]
pub(super) enum Cause {
    KeyPair(KeyPairError),
    Cidr(String),
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Cause::KeyPair(error) => error.fmt(f),
            Cause::Cidr(text) => {
                write!(f, "{text:?} is not a network such as 10.0.0.0/8, 10.1.2.3/32 or fd00::/8")
            }
        }
    }
}

/// Shows the message, because `unwrap` and a `main` that returns an error print this form.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Error").field(&format_args!("{self}")).finish()
    }
}

impl std::error::Error for Error {}
