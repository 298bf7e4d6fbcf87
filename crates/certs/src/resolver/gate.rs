use portcullis_base::clock;

use super::error::{Error, ErrorCause};
use super::key_pair::KeyPair;
use crate::gate::{GateCandidate, GateDecision, Strictness, choose};
use crate::keys::CaCertificate;

/// Decides whether a renewal may replace a certificate, by comparing the two.
///
/// | the renewal | [`Gate::new`] | [`Gate::strict`] |
/// |---|---|---|
/// | is expired, not yet valid or not for servers, or lacks a name | refused | refused |
/// | is older than the old one, and expires within a day | refused | refused |
/// | is from a staging CA, or a temporary one of cert-manager | refused | refused |
/// | lacks an intermediate that the old chain has | completed | completed |
/// | is a lone leaf from a public CA, or from a new issuer after a chain with an intermediate | refused | refused |
/// | is self-signed, unlike the old one | refused | refused |
/// | ends at no known public root, unlike the old one | refused | refused |
/// | has another private root or key type, or has only a common name | a warning | refused |
///
/// Anything may replace a certificate that is no longer valid.
#[derive(Clone, Copy, Debug, Default)]
pub struct Gate {
    is_strict: bool,
}

/// A renewal that has passed a [`Gate`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Renewal {
    /// The new certificate, with the intermediates of the old one that it lacked.
    pub pair: KeyPair,
    /// Why some clients may still reject it.
    pub warning: Option<Error>,
}

impl Gate {
    /// Creates a gate that refuses what clients are certain or very likely to reject.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a gate that also refuses what would otherwise be a warning.
    pub fn strict() -> Self {
        Self { is_strict: true }
    }

    /// Checks `new` as the replacement of `old`. [`Resolver::renew`](crate::Resolver::renew) also
    /// applies the result.
    ///
    /// # Errors
    ///
    /// `old` should stay in use.
    pub fn check(self, old: &KeyPair, new: KeyPair) -> Result<Renewal, Error> {
        self.check_with(old, new, |_| false)
    }

    /// Decides whether `new` may replace `old`, given what the caller knows about revocations.
    pub(super) fn check_with(
        self,
        old: &KeyPair,
        new: KeyPair,
        is_revoked: impl Fn(&KeyPair) -> bool,
    ) -> Result<Renewal, Error> {
        // A renewal that lacks an intermediate is completed from the old chain before it is
        // checked. The first certificate is the old leaf, and only CA certificates can be issuers.
        let old_issuers: Vec<_> = old
            .chain()
            .iter()
            .skip(1)
            .cloned()
            .filter_map(CaCertificate::new)
            .collect();
        let is_new_revoked = is_revoked(&new);
        let now = clock::now();
        let pair = new
            .inner()
            .completed(&old_issuers)
            .map_or(new, KeyPair::new);

        // There is no point in keeping a certificate that clients already reject.
        if !old.inner().is_accepted_at(now) || is_revoked(old) {
            return Ok(Renewal {
                pair,
                warning: None,
            });
        }

        // Clients of a name that the renewal does not cover would lose their certificate.
        if let Some(name) = old.inner().hosts().find(|name| !pair.inner().covers(name)) {
            return Err(Error(ErrorCause::NameMissing(name.to_string())));
        }

        let candidate = GateCandidate {
            pair: pair.inner(),
            is_revoked: is_new_revoked,
        };

        // A renewal that only some clients would reject is refused if strict, and otherwise served
        // with a warning.
        let strictness = if self.is_strict {
            Strictness::Strict
        } else {
            Strictness::Lenient
        };
        match choose(&[old.inner()], candidate, strictness, now) {
            GateDecision::Hold { flaw, .. } => Err(Error(ErrorCause::Flaw(flaw))),
            GateDecision::Serve(flaw) => Ok(Renewal {
                pair,
                warning: flaw.map(|flaw| Error(ErrorCause::Flaw(flaw))),
            }),
        }
    }
}
