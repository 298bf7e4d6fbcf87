//! JSON Web Tokens.

use std::sync::Arc;

use http::HeaderName;
use portcullis_base::names::responder::ResponderUrl;
use portcullis_snapshot::providers::KeySource;
use portcullis_snapshot::tokens::TokenSource;
use portcullis_tokens::claims::ClaimName;
use portcullis_tokens::rules::ClaimRules;
use portcullis_tokens::token::Audiences;

use super::external_auth::identity_field;
use super::readers::{ROUTE_SECRET, entries, token};
use super::row::{Access::Guard, Annotation, Invalid, OnInvalid::Closes, Reader, annotations};

/// Entries in a list of audiences or headers.
const MAX_ENTRIES: usize = 32;

/// With the namespace of the object.
pub(super) const ISSUER: Reader<(Box<str>, Arc<str>)> = Reader {
    expects: "the value of the claim `iss`, usually an `https` URL",
    read: |value| {
        let is_valid =
            (1..=1024).contains(&value.text.len()) && value.text.bytes().all(|it| it.is_ascii_graphic());
        if is_valid { Ok((value.text.into(), value.owner.namespace.clone())) } else { Err(Invalid::Value) }
    },
};

const AUDIENCES: Reader<Audiences> = Reader {
    expects: "up to 32 audiences, separated by commas, or `*` alone",
    read: |value| match entries(value.text)?.collect::<Vec<_>>().as_slice() {
        ["*"] => Ok(Audiences::Any),
        listed if listed.contains(&"*") || listed.len() > MAX_ENTRIES => Err(Invalid::Value),
        listed => Ok(Audiences::OneOf(listed.iter().copied().map(Into::into).collect())),
    },
};

const KEYS_URL: Reader<KeySource> = Reader {
    expects: "an `https` or `http` URL",
    read: |value| {
        ResponderUrl::parse_trusted(value.text).map_err(|_| Invalid::Value)?;
        Ok(KeySource::Url(value.text.into()))
    },
};

pub(super) const CLAIM_RULES: Reader<ClaimRules> = Reader {
    expects: "rules such as `CLAIM`, `CLAIM = VALUE` or `CLAIM = VALUE or \"OTHER VALUE\"`, separated by commas, \
              with up to 512 names and values",
    read: |value| ClaimRules::parse(value.text).ok_or(Invalid::Value),
};

pub(super) const CLAIM_HEADERS: Reader<Box<[(HeaderName, ClaimName)]>> = Reader {
    expects: "up to 32 entries `HEADER: CLAIM`, separated by commas, with different headers other than `Host` and \
              those for framing and the connection",
    read: |value| {
        let mut fields: Vec<(HeaderName, _)> = Vec::new();
        for entry in value.text.split([',', '\n']).map(str::trim).filter(|entry| !entry.is_empty()) {
            let (name, claim) = entry.split_once(':').ok_or(Invalid::Value)?;
            let name = identity_field(name.trim_end())?;
            if fields.len() == MAX_ENTRIES || fields.iter().any(|(other, _)| *other == name) {
                return Err(Invalid::Value);
            }
            fields.push((name, ClaimName::parse(claim.trim_start()).ok_or(Invalid::Value)?));
        }
        if fields.is_empty() { Err(Invalid::Value) } else { Ok(fields.into()) }
    },
};

const SOURCE: Reader<TokenSource> = Reader {
    expects: "`bearer`, `header NAME` or `cookie NAME`",
    read: |value| match value.text.split_ascii_whitespace().collect::<Vec<_>>().as_slice() {
        ["bearer"] => Ok(TokenSource::Bearer),
        ["header", name] => Ok(TokenSource::Field(identity_field(name)?, "".into())),
        ["cookie", name] => Ok(TokenSource::Cookie(token(name)?.into())),
        _ => Err(Invalid::Value),
    },
};

pub const ROWS: &[Annotation] = annotations! {
    /// Requires a JSON Web Token of this issuer, whose keys are found by OpenID Connect discovery. Requests without a
    /// valid one get **401**. See [tokens](tokens.md).
    "jwt-issuer": ISSUER => |stated, issuer| {
            let provider = &mut stated.route.token().provider;
            (provider.issuer, provider.namespace) = issuer;
        },
        Closes, "no token is required", "https://login.example.com/realms/shop", Guard;
    /// The claim `aud` must contain one of these. `*` accepts every token of the issuer, also those for other
    /// applications.
    "jwt-audiences": AUDIENCES => |stated, audiences| stated.route.token().audiences = Some(audiences),
        Closes, "none; `jwt-issuer` requires it", "orders-api", Guard;
    /// Claims that a token must have; with other tokens, requests get **403** ([rules](tokens.md#required-claims)).
    "jwt-required-claims": CLAIM_RULES => |stated, rules| stated.route.token().required = rules,
        Closes, "none", "scope = orders:read, groups = sales or support", Guard;
    /// Request headers in which the backend gets claims. Those of the client are removed, also if the token lacks the
    /// claim.
    "jwt-claim-headers": CLAIM_HEADERS => |stated, fields| stated.route.token().fields = fields,
        Closes, "none", "X-User: sub, X-Roles: realm_access.roles";
    /// Where requests have the token: in `Authorization: Bearer`, as the whole value of a header, or in a cookie.
    "jwt-source": SOURCE => |stated, source| stated.route.token().source = source,
        Closes, "`bearer`", "header Cf-Access-Jwt-Assertion";
    /// URL of the issuer's key set, in place of discovery.
    "jwt-jwks-url": KEYS_URL => |stated, keys| stated.route.token().provider.keys = keys,
        Closes, "`jwks_uri` of the discovery document", "https://login.example.com/keys";
    /// Secret whose `ca.crt` verifies the servers of the issuer.
    "jwt-ca-secret": ROUTE_SECRET => |stated, secret| stated.route.token().provider.ca_secret = Some(secret),
        Closes, "the public root certificates", "login-ca";
};
