//! JSON Web Tokens (`jwt-issuer`), with the responses of RFC 6750.

use std::rc::Rc;
use std::sync::Arc;

use http::HeaderValue;
use http::header::WWW_AUTHENTICATE;
use percent_encoding::percent_decode_str;
use portcullis_base::clock;
use portcullis_base::fields::{FieldValue, Fields, Known};
use portcullis_snapshot::access::tokens::{ACCESS_TOKEN, TokenAuth, TokenIssuer, TokenSource};
use portcullis_telemetry::reasons::Reason;
use portcullis_tokens::claims::JwtClaims;
use portcullis_tokens::token::JwtRejection;
use portcullis_tokens::vendors;

use super::outcome::{AuthChallenge, IdentityFields, RuleOutcome};
use super::token_cache::RouteToken;
use crate::exchange::headers::is_spelling_of;
use crate::pipeline::cookies;
use crate::pipeline::providers::{self, VerifiedJwt, VerifyError};
use crate::pipeline::receive::request::ClientRequest;
use crate::pipeline::refusal::Refusal;
use crate::pipeline::shared::Pipeline;

/// Checks the request's token, and sets `claims` if it is allowed and `auth` keeps claims.
pub async fn check(
    request: &ClientRequest<'_>,
    auth: &Arc<TokenAuth>,
    claims: &mut Option<Rc<JwtClaims>>,
) -> RuleOutcome {
    let token = match presented(request, auth) {
        Ok(token) => token,
        Err(challenge) => return RuleOutcome::Challenge(challenge),
    };

    let pipeline = &request.visitor().connection.pipeline;
    match pipeline
        .tokens
        .routes
        .get(auth, token, clock::for_credentials())
    {
        Some(known) => allow(known, claims),
        // Boxed, to keep the future of the common case small.
        None => Box::pin(verify(pipeline, auth, token, claims)).await,
    }
}

/// Returns the request's token, which is not verified yet.
#[inline]
pub fn presented<'a>(
    request: &'a ClientRequest<'_>,
    auth: &'a TokenAuth,
) -> Result<&'a [u8], AuthChallenge> {
    find(request.headers(), &auth.source)
        .map_err(|error| invalid(&error))?
        .ok_or_else(missing)
}

fn allow(token: RouteToken, claims: &mut Option<Rc<JwtClaims>>) -> RuleOutcome {
    *claims = token.claims;
    RuleOutcome::Allow(IdentityFields(token.fields))
}

/// Checks the signature and the required claims of a token that is not cached, and caches it.
async fn verify(
    pipeline: &Rc<Pipeline>,
    auth: &Arc<TokenAuth>,
    token: &[u8],
    claims: &mut Option<Rc<JwtClaims>>,
) -> RuleOutcome {
    let Ok(text) = str::from_utf8(token) else {
        return failure(JwtRejection::Malformed.into());
    };
    let (issuer, verified) = match verify_with_issuer(pipeline, auth, text).await {
        Ok(verified) => verified,
        Err(error) => return failure(error),
    };

    if let Some(rule) = issuer.required.first_unmet(&verified.claims) {
        // Providers omit a claim with too many values, such as groups, which needs a different fix.
        let message = if verified.claims.is_left_out(rule.name.as_str()) {
            format!(
                "the account has so many {} that the provider left out this claim",
                rule.name
            )
        } else {
            format!("the claim {} of the token does not give access", rule.name)
        };
        return RuleOutcome::Deny(insufficient_scope(message));
    }

    // A claim that is missing or cannot be a header value gets no field.
    let fields = auth
        .fields
        .iter()
        .filter_map(|(name, claim)| Some((name.clone(), verified.claims.field_value(claim)?)));
    let fields: Vec<_> = fields.collect();

    // The claims are needed later only if one of the route's rate limits is keyed by a claim.
    let kept = auth.keeps_claims.then(|| Rc::new(verified.claims.clone()));
    let size = fields
        .iter()
        .map(|field| size_of_val(field) + field.1.len())
        .chain(kept.iter().map(|claims| claims.size()))
        .sum();

    let result = RouteToken {
        fields,
        claims: kept,
    };
    pipeline.tokens.routes.put(
        auth,
        token,
        &verified,
        (result.clone(), size),
        clock::for_credentials(),
    );
    allow(result, claims)
}

/// Returns the response for a valid token that does not give access (RFC 6750, section 3.1).
fn insufficient_scope(message: String) -> Box<Refusal> {
    let challenge = HeaderValue::from_static("Bearer error=\"insufficient_scope\"");
    Refusal::new(Reason::ClaimMissing, message).with_field(WWW_AUTHENTICATE, challenge)
}

/// Verifies the token with the first issuer that its `iss` names.
///
/// A tenant's user flows share one `iss`, so only their required claims tell them apart. They are
/// all tried, and if none accepts the token, the first one's result is returned.
async fn verify_with_issuer<'a>(
    pipeline: &Rc<Pipeline>,
    auth: &'a TokenAuth,
    token: &str,
) -> Result<(&'a TokenIssuer, VerifiedJwt), VerifyError> {
    let mut first = None;
    for issuer in &auth.issuers {
        let is_flow = vendors::is_user_flow(&issuer.provider.issuer);
        if first.is_some() && !is_flow {
            continue;
        }

        match providers::verify_for(pipeline, &issuer.provider, token, &issuer.audiences).await {
            Err(VerifyError::Invalid(JwtRejection::Issuer)) => {}
            Ok(verified) if is_flow && issuer.required.first_unmet(&verified.claims).is_none() => {
                return Ok((issuer, verified));
            }
            outcome if is_flow => {
                _ = first.get_or_insert(outcome.map(|verified| (issuer, verified)))
            }
            outcome => return outcome.map(|verified| (issuer, verified)),
        }
    }
    first.unwrap_or(Err(JwtRejection::Issuer.into()))
}

pub(super) fn failure(error: VerifyError) -> RuleOutcome {
    match error {
        VerifyError::Invalid(_) => RuleOutcome::Challenge(invalid(&error)),
        VerifyError::Unavailable => {
            RuleOutcome::Unavailable(Refusal::new(Reason::ProviderUnavailable, error.to_string()))
        }
    }
}

fn missing() -> AuthChallenge {
    AuthChallenge {
        lines: vec![HeaderValue::from_static("Bearer")],
        reason: Some(Reason::TokenMissing),
        ..AuthChallenge::default()
    }
}

pub(super) fn invalid(fault: &impl ToString) -> AuthChallenge {
    AuthChallenge {
        lines: vec![HeaderValue::from_static("Bearer error=\"invalid_token\"")],
        reason: Some(Reason::TokenInvalid),
        error_message: Some(fault.to_string()),
        ..AuthChallenge::default()
    }
}

/// Whether the query may contain a token, in the standard parameter or in one of `others`.
pub(super) fn is_in_query(request: &ClientRequest<'_>, others: &[Box<str>]) -> bool {
    let Some(query) = request.uri().query() else {
        return false;
    };
    others
        .iter()
        .map(|name| &**name)
        .chain([ACCESS_TOKEN])
        .any(|name| parameters(query, name).next().is_some())
}

pub(super) fn find_in_query<'a>(query: &'a str, name: &str) -> Result<Option<&'a [u8]>, Repeated> {
    Ok(only(parameters(query, name))?
        .filter(|token| !token.is_empty())
        .map(str::as_bytes))
}

/// Returns the values of a query parameter. Semicolons separate parameters too, because some
/// backends split there.
fn parameters<'a>(query: &'a str, name: &str) -> impl Iterator<Item = &'a str> {
    let pairs = query
        .split(['&', ';'])
        .filter_map(|pair| pair.split_once('='));
    pairs
        .filter(move |(key, _)| percent_decode_str(key).eq(name.bytes()))
        .map(|(_, value)| value)
}

/// The field, cookie or parameter for the token occurs twice, so a backend could read a different
/// value than the verified one.
#[derive(Debug, PartialEq, thiserror::Error)]
#[error("the header, cookie or parameter with the token is repeated")]
pub(super) struct Repeated;

/// Extracts the token from `source`. Other spellings of the field or cookie count as repetitions,
/// because a backend could read them instead of the verified one.
#[inline]
pub(super) fn find<'a>(
    headers: &'a Fields,
    source: &'a TokenSource,
) -> Result<Option<&'a [u8]>, Repeated> {
    let token = match source {
        TokenSource::Bearer => {
            let line = only(headers.get_all(Known::Authorization))?;
            line.and_then(|line| {
                strip_scheme(b"bearer ", line).or_else(|| strip_scheme(b"bearer\t", line))
            })
        }
        TokenSource::Field(name, prefix) => {
            let lines = headers
                .iter()
                .filter(|(other, _)| is_spelling_of(other.as_str(), name.as_str()));
            only(lines)?.and_then(|(_, line)| strip_scheme(prefix.as_bytes(), line))
        }
        TokenSource::Cookie(name) => {
            only(cookies::lookalikes(headers, name))?;
            // The value of a cookie may be in quotes (RFC 6265, section 4.1.1).
            let unquoted = |value: &'a [u8]| value.strip_prefix(b"\"")?.strip_suffix(b"\"");
            cookies::all(headers, name)
                .next()
                .map(|value| unquoted(value).unwrap_or(value))
        }
    };

    Ok(token.filter(|token| !token.is_empty()))
}

fn only<T>(mut values: impl Iterator<Item = T>) -> Result<Option<T>, Repeated> {
    let first = values.next();
    if first.is_some() && values.next().is_some() {
        Err(Repeated)
    } else {
        Ok(first)
    }
}

fn strip_scheme<'a>(prefix: &[u8], line: FieldValue<'a>) -> Option<&'a [u8]> {
    let (start, rest) = line.as_bytes().split_at_checked(prefix.len())?;
    start
        .eq_ignore_ascii_case(prefix)
        .then(|| rest.trim_ascii())
}

#[cfg(test)]
mod tests {
    use http::HeaderName;

    use super::*;

    #[test]
    fn a_request_has_at_most_one_token_in_its_source() {
        let (bearer, cookie) = (TokenSource::Bearer, TokenSource::Cookie("t".into()));
        let field = TokenSource::Field(HeaderName::from_static("x-token"), "".into());
        for (source, lines, expected) in [
            (&bearer, "authorization: bEARER  a", Ok(Some("a"))),
            (&bearer, "authorization: Basic a", Ok(None)),
            (&bearer, "authorization: Bearera", Ok(None)),
            (
                &bearer,
                "authorization: Bearer a\nauthorization: Basic b",
                Err(Repeated),
            ),
            (&field, "x-token: a\nauthorization: Bearer b", Ok(Some("a"))),
            (&field, "x-token: a\nx_token: b", Err(Repeated)),
            (&cookie, "cookie: s=b; t=a", Ok(Some("a"))),
            (&cookie, "cookie: t=", Ok(None)),
            (&cookie, "cookie: t=\"a\"", Ok(Some("a"))),
            (&cookie, "cookie: t=a; t=b", Err(Repeated)),
            (&cookie, "cookie: t=a; t =b", Err(Repeated)),
            (&cookie, "cookie: t=a; s=1 t=b", Err(Repeated)),
            (&cookie, "cookie: s=1,t=b; t=a", Err(Repeated)),
            (&cookie, "cookie: st=b; s=t=c; t=a; u=t", Ok(Some("a"))),
            (&bearer, "authorization: Bearer\ta", Ok(Some("a"))),
        ] {
            let fields = lines.lines().map(|line| line.split_once(": ").unwrap());
            let headers = portcullis_http::testing::fields::fields(fields);
            assert_eq!(
                find(&headers, source),
                expected.map(|it| it.map(str::as_bytes)),
                "{lines}"
            );
        }
    }
}
