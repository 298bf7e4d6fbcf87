//! One certificate of a path.

use super::Certificate;
use super::bundle::Trusted;

#[derive(Clone, Copy)]
pub enum Link<'a> {
    Leaf(&'a Certificate),
    Presented(&'a Certificate),
    Trusted(&'a Trusted),
}

impl<'a> Link<'a> {
    pub fn certificate(self) -> &'a Certificate {
        match self {
            Self::Leaf(certificate) | Self::Presented(certificate) => certificate,
            Self::Trusted(trusted) => &trusted.certificate,
        }
    }

    pub fn is_anchor(self) -> bool {
        matches!(self, Self::Trusted(trusted) if trusted.is_anchor())
    }
}
