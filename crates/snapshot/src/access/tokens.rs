//! JSON Web Tokens: on routes that require one (`jwt-issuer`), and at a waypoint
//! (`RequestAuthentication`).

use std::collections::BTreeSet;
use std::sync::Arc;

use http::HeaderName;
use http::header::{AUTHORIZATION, COOKIE};
use portcullis_tokens::claims::ClaimName;
use portcullis_tokens::rules::ClaimRules;
use portcullis_tokens::token::{Audiences, ExpiryCheck, JwtRequirements};

use super::providers::IdentityProvider;

/// The query parameter of RFC 6750, section 2.3.
pub const ACCESS_TOKEN: &str = "access_token";

/// The token that a route requires.
#[derive(Clone, Debug, PartialEq)]
pub struct TokenAuth {
    /// The accepted issuers; there is at least one. A token is checked against the first one that
    /// it names.
    pub issuers: Box<[TokenIssuer]>,
    pub source: TokenSource,
    /// Request fields for the backend, with the claim that each gets.
    pub fields: Box<[(HeaderName, ClaimName)]>,
    /// Whether the claims are kept, because one of the route's rate limits is keyed by a claim.
    pub keeps_claims: bool,
}

/// An accepted issuer, with the audiences and claims that its tokens must have.
#[derive(Clone, Debug, PartialEq)]
pub struct TokenIssuer {
    pub provider: Arc<IdentityProvider>,
    pub audiences: Audiences,
    pub required: ClaimRules,
}

/// Where a request carries its token.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum TokenSource {
    /// `Authorization: Bearer`.
    #[default]
    Bearer,
    /// A header field, and the text that precedes the token in it.
    Field(HeaderName, Box<str>),
    Cookie(Box<str>),
}

/// The tokens that a waypoint accepts for a Service. Requests without one pass, unless a rule
/// requires it.
#[derive(Debug, PartialEq)]
pub struct MeshTokens {
    pub rules: Box<[(Arc<IdentityProvider>, TokenUsage)]>,
    /// The fields from which some rule removes its token.
    pub consumed: Box<[HeaderName]>,
    /// The consumed fields, and those that some rule writes.
    pub reserved: Box<[HeaderName]>,
    /// The query parameters in which some rule reads its token.
    pub parameters: Box<[Box<str>]>,
}

/// An entry of `jwtRules`, without its issuer.
#[derive(Clone, Debug, PartialEq)]
pub struct TokenUsage {
    pub audiences: Audiences,
    pub sources: Box<[TokenSource]>,
    /// `fromParams`.
    pub parameters: Box<[Box<str>]>,
    /// `forwardOriginalToken`.
    pub is_forwarded: bool,
    /// `presence: REQUIRED`.
    pub is_required: bool,
    /// `outputPayloadToHeader`.
    pub payload_field: Option<HeaderName>,
    /// `outputClaimToHeaders`.
    pub fields: Box<[(HeaderName, ClaimName)]>,
    /// The claims that policies see as lists of words.
    pub word_lists: Box<[Box<str>]>,
}

impl TokenSource {
    /// Returns the header field with the token, or `None` for a cookie.
    pub fn field(&self) -> Option<&HeaderName> {
        static BEARER: HeaderName = AUTHORIZATION;
        match self {
            Self::Bearer => Some(&BEARER),
            Self::Field(name, _) => Some(name),
            Self::Cookie(_) => None,
        }
    }
}

impl TokenUsage {
    pub fn expected<'a>(&'a self, provider: &'a IdentityProvider) -> JwtRequirements<'a> {
        let issuer = Some(&*provider.issuer).filter(|issuer| !issuer.is_empty());
        JwtRequirements {
            issuer,
            audiences: &self.audiences,
            expiry: ExpiryCheck::Lenient,
        }
    }
}

impl MeshTokens {
    /// Precomputes the header fields and query parameters that the rules remove from a request or
    /// write to it, so that requests need not search the rules.
    pub fn new(rules: Box<[(Arc<IdentityProvider>, TokenUsage)]>) -> Self {
        let usages = rules.iter().map(|(_, usage)| usage);

        // Without `forwardOriginalToken`, the token's field is removed before the request reaches
        // the backend.
        let withheld = usages
            .clone()
            .filter(|usage| !usage.is_forwarded)
            .flat_map(|usage| &usage.sources);
        let written = usages.flat_map(|usage| {
            usage
                .fields
                .iter()
                .map(|(name, _)| name)
                .chain(&usage.payload_field)
        });
        let written = distinct(written);

        let read = distinct(withheld.filter_map(TokenSource::field));

        // `consumed` are the fields that tokens are removed from, which are passed on if they hold
        // other credentials. A field that some rule writes is only `reserved`, because the client's
        // value must never reach the backend.
        let consumed: Box<[_]> = read
            .into_iter()
            .filter(|name| !written.contains(name))
            .collect();

        let parameters =
            BTreeSet::from_iter(rules.iter().flat_map(|(_, usage)| usage.parameters.clone()));
        Self {
            reserved: [&*consumed, &written].concat().into(),
            consumed,
            parameters: parameters.into_iter().collect(),
            rules,
        }
    }

    /// Returns whether a field can carry a token, or is written by some rule.
    pub fn reads_or_writes(&self, name: &HeaderName) -> bool {
        let mut sources = self.rules.iter().flat_map(|(_, usage)| &usage.sources);
        self.reserved.contains(name)
            || sources.any(|source| source.field().map_or(name == COOKIE, |field| field == name))
    }
}

fn distinct<'a>(names: impl Iterator<Item = &'a HeaderName>) -> Vec<HeaderName> {
    let mut names: Vec<_> = names.cloned().collect();
    names.sort_unstable_by(|a, b| a.as_str().cmp(b.as_str()));
    names.dedup();
    names
}
