//! Tokens at a waypoint (`RequestAuthentication`). An invalid token is rejected. A request without
//! a token passes unless a rule requires one, and the policies decide.

use std::rc::Rc;
use std::sync::Arc;

use http::header::{ACCESS_CONTROL_REQUEST_METHOD, ORIGIN};
use http::{HeaderName, HeaderValue, Method};
use portcullis_base::clock;
use portcullis_base::message::Request;
use portcullis_snapshot::access::tokens::{MeshTokens, TokenUsage};
use portcullis_tokens::claims::JwtClaims;
use portcullis_tokens::token::{Jwt, JwtRejection};

use super::outcome::{IdentityFields, RuleOutcome};
use super::token::{failure, find, find_in_query, invalid};
use super::token_cache::MeshToken;
use crate::client::body::RequestBody;
use crate::pipeline::providers::{self, VerifiedJwt, VerifyError};
use crate::pipeline::receive::request::ClientRequest;
use crate::pipeline::shared::Pipeline;

/// How many of the rules that match a token's issuer and audience have their keys tried.
const MAX_ATTEMPTS: usize = 4;

/// Verifies the request's token, if it has one, and sets `claims` for the policies.
pub async fn check(
    request: &ClientRequest<'_>,
    tokens: &Arc<MeshTokens>,
    claims: &mut Option<Arc<JwtClaims>>,
) -> RuleOutcome {
    let pipeline = &request.visitor().connection.pipeline;
    match verify_request(pipeline, request.head(), tokens, claims).await {
        Ok(fields) => RuleOutcome::Allow(IdentityFields(fields)),
        Err(refusal) => refusal,
    }
}

/// Like [`check`]. Returns the fields that the backend gets in place of `tokens.reserved`.
pub async fn verify_request(
    pipeline: &Rc<Pipeline>,
    request: &Request<RequestBody>,
    tokens: &Arc<MeshTokens>,
    claims: &mut Option<Arc<JwtClaims>>,
) -> Result<Vec<(HeaderName, HeaderValue)>, RuleOutcome> {
    let found = LocatedToken::in_request(request, tokens)
        .map_err(|fault| RuleOutcome::Challenge(invalid(&fault)))?;

    let mut fields = Vec::new();
    let mut removed = Vec::new();
    let mut accepted_by = None;
    if let Some(token) = found.token {
        // A cached result only counts if its rule reads the token from where this request has it.
        let cached = pipeline
            .tokens
            .waypoints
            .get(tokens, token, clock::for_credentials());
        let valid = match cached.filter(|cached| found.is_read_by(cached.rule)) {
            Some(valid) => valid,
            None => Box::pin(verify(pipeline, tokens, token, &found))
                .await
                .map_err(failure)?,
        };

        // Unless the rule has `forwardOriginalToken`, the backend does not get the token. A source
        // in the query has no field to remove.
        if let Some((_, usage)) = tokens.rules.get(valid.rule)
            && !usage.is_forwarded
        {
            removed.extend(found.sources.iter().filter_map(|(_, field)| *field));
        }
        fields = valid.fields.clone();
        *claims = Some(valid.claims.clone());
        accepted_by = Some(valid.rule);
    }

    // A browser sends no credentials with a CORS preflight.
    let mut rules = tokens.rules.iter().enumerate();
    if rules.any(|(rule, (_, usage))| usage.is_required && accepted_by != Some(rule))
        && !is_preflight(request)
    {
        return Err(RuleOutcome::Challenge(invalid(
            &"a required token is missing",
        )));
    }

    // `prepare` removes all fields that can carry a token. Any that the backend should still get,
    // with a forwarded token or other credentials, are passed on as part of the identity.
    let kept = tokens
        .consumed
        .iter()
        .filter(|name| !removed.contains(name));
    fields
        .extend(kept.filter_map(|name| Some((name.clone(), request.headers().get(name)?.owned()))));
    Ok(fields)
}

fn is_preflight(request: &Request<RequestBody>) -> bool {
    let headers = request.headers();
    request.method() == Method::OPTIONS
        && headers.contains(ORIGIN)
        && headers.contains(ACCESS_CONTROL_REQUEST_METHOD)
}

/// A request's single token, and where it was found.
struct LocatedToken<'a> {
    token: Option<&'a [u8]>,
    /// The indexes of the rules that found the token, each with the header field if that holds
    /// nothing else.
    sources: Vec<(usize, Option<&'a HeaderName>)>,
}

impl<'a> LocatedToken<'a> {
    /// Searches all locations that the rules name. Fails if there are different tokens, because the
    /// backend would get an unverified one.
    fn in_request(
        request: &'a Request<RequestBody>,
        tokens: &'a MeshTokens,
    ) -> Result<Self, &'static str> {
        const SEVERAL: &str = "the request has more than one token";
        let mut found = Self {
            token: None,
            sources: Vec::new(),
        };
        let query = request.uri().query().unwrap_or_default();

        for (rule, (_, usage)) in tokens.rules.iter().enumerate() {
            let in_fields = usage
                .sources
                .iter()
                .map(|source| (find(request.headers(), source), source.field()));
            let in_query = usage
                .parameters
                .iter()
                .map(|name| (find_in_query(query, name), None));

            for (token, field) in in_fields.chain(in_query) {
                let Some(token) = token.map_err(|_| SEVERAL)? else {
                    continue;
                };
                if *found.token.get_or_insert(token) != token {
                    return Err(SEVERAL);
                }
                found.sources.push((rule, field));
            }
        }
        Ok(found)
    }

    #[inline]
    fn is_read_by(&self, rule: usize) -> bool {
        self.sources.iter().any(|(source, _)| *source == rule)
    }
}

/// Verifies the token with the first rule that accepts it, and caches the result.
async fn verify(
    pipeline: &Rc<Pipeline>,
    tokens: &Arc<MeshTokens>,
    token: &[u8],
    found: &LocatedToken<'_>,
) -> Result<Rc<MeshToken>, VerifyError> {
    let text = str::from_utf8(token).map_err(|_| JwtRejection::Malformed)?;

    // Issuer and audience need no keys, so they select the rules whose keys are worth fetching.
    let mut candidates = Vec::new();
    let mut error = VerifyError::Invalid(JwtRejection::Issuer);
    {
        let parsed = Jwt::parse(text)?;
        let rules = tokens
            .rules
            .iter()
            .enumerate()
            .filter(|(at, _)| found.is_read_by(*at));
        for (at, (provider, usage)) in rules {
            match parsed.check_purpose(usage.expected(provider)) {
                Ok(()) => candidates.push((at, provider, usage)),
                // A rule for another issuer says nothing about this token, so it must not hide a
                // more specific error.
                Err(JwtRejection::Issuer) => {}
                Err(other) => error = other.into(),
            }
        }
    }

    // Each attempt can cost a key fetch and a signature check, so their number is limited.
    for (rule, provider, usage) in candidates.into_iter().take(MAX_ATTEMPTS) {
        match providers::verify(pipeline, provider, text, usage.expected(provider)).await {
            Ok(verified) => {
                let valid = Rc::new(accept(rule, usage, text, &verified));
                let fields = valid
                    .fields
                    .iter()
                    .map(|field| size_of_val(field) + field.1.len());
                let size = valid.claims.size() + fields.sum::<usize>();
                pipeline.tokens.waypoints.put(
                    tokens,
                    token,
                    &verified,
                    (valid.clone(), size),
                    clock::for_credentials(),
                );
                return Ok(valid);
            }
            Err(failed) => error = failed,
        }
    }
    Err(error)
}

/// Derives the fields for the backend, and the claims for the policies.
fn accept(
    rule: usize,
    usage: &TokenUsage,
    token: &str,
    VerifiedJwt { claims, .. }: &VerifiedJwt,
) -> MeshToken {
    let payload = usage.payload_field.clone().and_then(|name| {
        let encoded = token.split('.').nth(1)?;
        Some((name, HeaderValue::from_str(encoded).ok()?))
    });
    let fields = usage
        .fields
        .iter()
        .filter_map(|(name, claim)| Some((name.clone(), claims.field_value(claim)?)));
    let fields = fields.chain(payload).collect();

    let mut claims = claims.clone();
    for name in &usage.word_lists {
        claims.split_into_words(name);
    }
    MeshToken {
        rule,
        fields,
        claims: claims.into(),
    }
}
