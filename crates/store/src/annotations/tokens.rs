//! JSON Web Tokens.

use std::collections::BTreeMap;
use std::sync::Arc;

use http::HeaderName;
use portcullis_base::names::http_url::HttpUrl;
use portcullis_base::names::object::ObjectName;
use portcullis_snapshot::access::providers::JwksSource;
use portcullis_snapshot::access::tokens::TokenSource;
use portcullis_tokens::claims::ClaimName;
use portcullis_tokens::rules::ClaimRules;
use portcullis_tokens::token::Audiences;
use serde::Deserialize;

use super::external_auth::identity_field;
use super::readers::{CA_SECRET, CONFIG_MAP, ROUTE_SECRET, SEPARATORS, entries, token};
use super::row::AccessRole::Guard;
use super::row::OnInvalid::Closes;
use super::row::{Annotation, AnnotationValue, InvalidValue, ValueReader, annotations};
use super::stated::Stated;
use crate::routes::guards::GuardClass::ChecksRequest;
use crate::routes::tokens::{StatedIssuer, StoredKeys};

/// The maximum number of entries in a list of audiences or headers.
const MAX_ENTRIES: usize = 32;
const MAX_ISSUERS: usize = 8;

/// Reads an issuer, and pairs it with the object's namespace.
pub(super) const ISSUER: ValueReader<(Box<str>, Arc<str>)> = ValueReader {
    expects: "the value of the `iss` claim, usually an `https` URL",
    read: |value| {
        let is_valid = (1..=1024).contains(&value.text.len())
            && value.text.bytes().all(|byte| byte.is_ascii_graphic());
        if is_valid {
            Ok((value.text.into(), value.owner.namespace.clone()))
        } else {
            Err(InvalidValue::Value)
        }
    },
};

const AUDIENCES: ValueReader<Audiences> = ValueReader {
    expects: "up to 32 audiences, separated by commas, or `*` alone",
    read: |value| match entries(value.text)?.collect::<Vec<_>>().as_slice() {
        ["*"] => Ok(Audiences::Any),
        listed if listed.contains(&"*") || listed.len() > MAX_ENTRIES => Err(InvalidValue::Value),
        listed => Ok(Audiences::OneOf(
            listed.iter().copied().map(Into::into).collect(),
        )),
    },
};

const KEYS_URL: ValueReader<JwksSource> = ValueReader {
    expects: "an `https` or `http` URL",
    read: |value| {
        HttpUrl::parse_trusted(value.text).map_err(|_| InvalidValue::Value)?;
        Ok(JwksSource::Url(value.text.into()))
    },
};

pub(super) const CLAIM_RULES: ValueReader<ClaimRules> = ValueReader {
    expects: "rules such as `CLAIM`, `CLAIM = VALUE` or `CLAIM = VALUE or \"OTHER VALUE\"`, \
              separated by commas, with up to 512 names and values",
    read: |value| ClaimRules::parse(value.text).ok_or(InvalidValue::Value),
};

pub(super) const CLAIM_HEADERS: ValueReader<Box<[(HeaderName, ClaimName)]>> = ValueReader {
    expects: "up to 32 entries `HEADER: CLAIM`, separated by commas, each with a different header \
              other than `Host` or a framing or connection header",
    read: |value| {
        let mut fields: Vec<(HeaderName, _)> = Vec::new();
        for entry in value
            .text
            .split([',', '\n'])
            .map(str::trim)
            .filter(|entry| !entry.is_empty())
        {
            let (name, claim) = entry.split_once(':').ok_or(InvalidValue::Value)?;
            let name = identity_field(name.trim_end())?;
            if fields.len() == MAX_ENTRIES || fields.iter().any(|(other, _)| *other == name) {
                return Err(InvalidValue::Value);
            }
            fields.push((
                name,
                ClaimName::parse(claim.trim_start()).ok_or(InvalidValue::Value)?,
            ));
        }
        if fields.is_empty() {
            Err(InvalidValue::Value)
        } else {
            Ok(fields.into())
        }
    },
};

const SOURCE: ValueReader<TokenSource> = ValueReader {
    expects: "`bearer`, `header NAME` or `cookie NAME`",
    read: |value| match value
        .text
        .split_ascii_whitespace()
        .collect::<Vec<_>>()
        .as_slice()
    {
        ["bearer"] => Ok(TokenSource::Bearer),
        ["header", name] => Ok(TokenSource::Field(identity_field(name)?, "".into())),
        ["cookie", name] => Ok(TokenSource::Cookie(token(name)?.into())),
        _ => Err(InvalidValue::Value),
    },
};

const KEYS_SECRET: ValueReader<ObjectName> = ValueReader {
    expects: ROUTE_SECRET.expects,
    read: |value| (ROUTE_SECRET.read)(value)?.or(Err(InvalidValue::Value)),
};

const ISSUERS: ValueReader<Vec<StatedIssuer>> = ValueReader {
    expects: "a YAML list of up to 8 entries, each with `issuer` and `audiences`, and optionally \
              `required-claims`, `jwks-url`, `jwks-secret`, `jwks-config-map` and `ca-secret`, \
              which take the same values as the `jwt-*` options",
    read: |value| {
        let entries: Vec<BTreeMap<String, IssuerValue>> =
            serde_saphyr::from_str_with_options(value.text, portcullis_settings::yaml::options())
                .or(Err(InvalidValue::Value))?;
        if !(1..=MAX_ISSUERS).contains(&entries.len()) {
            return Err(InvalidValue::Value);
        }
        entries
            .iter()
            .map(|entry| listed_issuer(entry, value))
            .collect()
    },
};

/// A value in an entry of `jwt-issuers`.
#[derive(Deserialize)]
#[serde(untagged)]
enum IssuerValue {
    Text(String),
    Number(u64),
    Items(Vec<String>),
}

/// Reads one entry of `jwt-issuers`. Each key is parsed like the `jwt-KEY` annotation, and the
/// objects that it refers to are added to `list`.
fn listed_issuer(
    entry: &BTreeMap<String, IssuerValue>,
    list: &mut AnnotationValue<'_>,
) -> Result<StatedIssuer, InvalidValue> {
    let mut stated = Stated::default();
    for (key, listed) in entry {
        let text = match listed {
            IssuerValue::Text(text) => text.clone(),
            IssuerValue::Number(number) => number.to_string(),
            // The items are joined and split again, so a separator would turn one audience into
            // several.
            IssuerValue::Items(items)
                if key == "audiences" && items.iter().any(|item| item.contains(SEPARATORS)) =>
            {
                return Err(InvalidValue::Value);
            }

            // Only these two annotations take a comma-separated list, so a list is invalid for any
            // other key.
            IssuerValue::Items(items)
                if matches!(key.as_str(), "audiences" | "required-claims") =>
            {
                items.join(", ")
            }
            IssuerValue::Items(_) => return Err(InvalidValue::Value),
        };

        // These annotations apply to the route, not to one issuer.
        if matches!(key.as_str(), "issuers" | "source" | "claim-headers") {
            return Err(InvalidValue::Value);
        }
        let row = ROWS
            .iter()
            .find(|row| row.name.strip_prefix("jwt-") == Some(key))
            .ok_or(InvalidValue::Value)?;

        let mut value = AnnotationValue::new(text.trim(), list.owner);
        value.allows_other_namespaces = list.allows_other_namespaces;
        (row.apply)(&mut value, &mut stated)?;
        list.references.append(&mut value.references);
    }

    // `issuer` and `audiences` are required. The issuer is empty if the entry does not set it.
    let issuer = stated.route.token.map(|token| token.single);
    issuer
        .filter(|issuer| !issuer.provider.issuer.is_empty() && issuer.audiences.is_some())
        .ok_or(InvalidValue::Value)
}

pub const ROWS: &[Annotation] = annotations! {
    /// Requires a JSON Web Token from this issuer. The gateway finds the issuer's keys through
    /// OpenID Connect discovery. Requests without a valid token get **401**. Use `cluster` for
    /// [ServiceAccount tokens](tokens.md#serviceaccount-tokens). See [tokens](tokens.md).
    "jwt-issuer": ISSUER => |stated, issuer| {
            let provider = &mut stated.route.token().single.provider;
            (provider.issuer, provider.namespace) = issuer;
        },
        Closes, "no token is required", "https://login.example.com/realms/shop", Guard(ChecksRequest);
    /// Accepts tokens from [several issuers](tokens.md#several-issuers), each with its own keys and
    /// rules.
    "jwt-issuers": ISSUERS => |stated, issuers| stated.route.token().listed = issuers,
        Closes, "only `jwt-issuer`", "[{issuer: \"https://ci.example.com\", audiences: orders-api}]", Guard(ChecksRequest);
    /// The `aud` claim must contain one of these values. `*` accepts every token from the issuer,
    /// even tokens meant for other applications.
    "jwt-audiences": AUDIENCES => |stated, audiences| stated.route.token().single.audiences = Some(audiences),
        Closes, "none; `jwt-issuer` requires it", "orders-api", Guard(ChecksRequest);
    /// [Claims that a token must have](tokens.md#required-claims). If it doesn't, the request
    /// gets **403**.
    "jwt-required-claims": CLAIM_RULES => |stated, rules| stated.route.token().single.required = rules,
        Closes, "none", "scope = orders:read, groups = sales or support", Guard(ChecksRequest);
    /// Request headers that pass claims to the backend. If the client sends these headers, they are
    /// removed, even if the token lacks the claim.
    "jwt-claim-headers": CLAIM_HEADERS => |stated, fields| stated.route.token().fields = fields,
        Closes, "none", "X-User: sub, X-Roles: realm_access.roles";
    /// Where to find the token: in `Authorization: Bearer`, as the whole value of a header, or in a
    /// cookie.
    "jwt-source": SOURCE => |stated, source| stated.route.token().source = source,
        Closes, "`bearer`", "header Cf-Access-Jwt-Assertion";
    /// URL of the issuer's key set, used instead of discovery.
    "jwt-jwks-url": KEYS_URL => |stated, keys| stated.route.token().single.provider.keys = keys,
        Closes, "`jwks_uri` of the discovery document", "https://login.example.com/keys";
    /// Secret with the issuer's key set in `jwks.json` or `jwks`. If you set this, the gateway
    /// doesn't fetch anything.
    "jwt-jwks-secret": KEYS_SECRET => |stated, name| stated.route.token().single.stored_keys.push(StoredKeys::Secret(name)),
        Closes, "none", "issuer-keys";
    /// Like `jwt-jwks-secret`, but reads the key set from a ConfigMap.
    "jwt-jwks-config-map": CONFIG_MAP => |stated, name| stated.route.token().single.stored_keys.push(StoredKeys::ConfigMap(name)),
        Closes, "none", "issuer-keys";
    /// Secret whose `ca.crt` is used to verify the issuer's servers.
    "jwt-ca-secret": CA_SECRET => |stated, secret| stated.route.token().single.provider.ca_secret = Some(secret),
        Closes, "the public root certificates", "login-ca";
};
