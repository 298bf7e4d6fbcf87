//! Builds paths from a certificate to an anchor, depth first, until one is valid (RFC 4158).
//!
//! Only paths that reach an anchor cost signatures, and those are verified from the top. So a peer cannot make the gateway
//! compute with a key that no trusted CA has certified.

use super::bundle::Trusted;
use super::checks::Checks;
use super::link::Link;
use super::signature::Signatures;
use super::{Certificate, ChainError, MAX_LENGTH, Purpose, Refusal, Trust, ValidPath};

// The limits of one search, for all its paths together.
const MAX_CANDIDATES: usize = 256;
const MAX_SIGNATURES: usize = 100;
const MAX_COMPARISONS: usize = 250_000;

pub struct Search<'a> {
    checks: Checks<'a>,
    presented: &'a [Certificate],
    candidates_left: usize,
    /// The most telling failure so far.
    failure: Option<(ChainError, &'a Certificate)>,
}

impl<'a> Search<'a> {
    pub fn new(trust: &'a Trust, presented: &'a [Certificate], purpose: Purpose, now: u64) -> Self {
        let signatures = Signatures(MAX_SIGNATURES);
        let comparisons = MAX_COMPARISONS;
        let checks = Checks {
            trust,
            purpose,
            now,
            presented_at: now,
            signatures,
            comparisons,
        };
        Self {
            checks,
            presented,
            candidates_left: MAX_CANDIDATES,
            failure: None,
        }
    }

    /// `presented_at` is when the certificates of the peer must be valid.
    pub fn of_leaf(
        mut self,
        leaf: &'a Certificate,
        presented_at: u64,
    ) -> Result<ValidPath, Refusal> {
        self.checks.presented_at = presented_at;
        self.run(Link::Leaf(leaf))
    }

    /// Judges the part that all leaves of `authority` have in common.
    pub fn of_authority(self, authority: &'a Trusted) -> Result<ValidPath, Refusal> {
        self.run(Link::Trusted(authority))
    }

    fn run(mut self, start: Link<'a>) -> Result<ValidPath, Refusal> {
        self.extend(&mut vec![start]).ok_or_else(|| {
            let start = start.certificate();
            let unknown = if start.is_self_issued() {
                ChainError::SelfSigned
            } else {
                ChainError::UnknownIssuer
            };
            let (error, certificate) = self.failure.unwrap_or((unknown, start));
            Refusal::new(error, certificate)
        })
    }

    fn extend(&mut self, path: &mut Vec<Link<'a>>) -> Option<ValidPath> {
        let last = *path.last()?;
        if last.is_anchor() {
            return self
                .checks
                .check(path)
                .map_err(|failure| self.note(failure))
                .ok();
        }
        for issuer in self.issuers_of(last.certificate(), path) {
            if path.len() >= MAX_LENGTH || self.candidates_left == 0 {
                let error = if self.candidates_left == 0 {
                    ChainError::TooComplex
                } else {
                    ChainError::TooLong
                };
                self.note((error, last.certificate()));
                break;
            }
            self.candidates_left -= 1;
            path.push(issuer);
            if let Some(valid) = self.extend(path) {
                return Some(valid);
            }
            path.pop();
        }
        None
    }

    /// The most promising first.
    fn issuers_of(&self, child: &Certificate, path: &[Link<'a>]) -> Vec<Link<'a>> {
        let trusted = self
            .checks
            .trust
            .bundle
            .named(&child.issuer)
            .map(Link::Trusted);
        let presented = self
            .presented
            .iter()
            .filter(|it| it.subject == child.issuer)
            .map(Link::Presented);
        let is_repeated = |new: &Certificate| {
            let mut authorities = path
                .iter()
                .filter(|it| !matches!(it, Link::Leaf(_)))
                .map(|it| it.certificate());
            authorities.any(|it| it.subject == new.subject && it.key == new.key)
        };
        let mut issuers: Vec<_> = trusted
            .chain(presented)
            .filter(|it| !is_repeated(it.certificate()))
            .collect();
        issuers.sort_by_key(|link| {
            let issuer = link.certificate();
            let has_other_id =
                issuer.is_identified_by(child.extensions.issuer_key_id.as_deref()) == Some(false);
            (
                has_other_id,
                issuer.check_time(self.checks.now).is_err(),
                !link.is_anchor(),
            )
        });
        issuers
    }

    fn note(&mut self, failure: (ChainError, &'a Certificate)) {
        // These may only show that the path was a wrong guess.
        let weight = |error| match error {
            ChainError::UnknownIssuer => 0,
            ChainError::BadSignature | ChainError::TooLong | ChainError::TooComplex => 1,
            _ => 2,
        };
        if weight(failure.0) > self.failure.map_or(0, |(error, _)| weight(error)) {
            self.failure = Some(failure);
        }
    }
}
