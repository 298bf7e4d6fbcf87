//! Decoding of Istio's RequestAuthentication: the tokens that a waypoint verifies.

use std::collections::BTreeMap;

use http::HeaderName;
use portcullis_base::diagnostics::Reason;
use portcullis_snapshot::access::providers::JwksSource;
use portcullis_snapshot::access::tokens::{ACCESS_TOKEN, TokenSource, TokenUsage};
use portcullis_tokens::claims::ClaimName;
use portcullis_tokens::keys::KeySet;
use portcullis_tokens::token::Audiences;

use super::authorization_policy::decode_targets;
use super::reference_grant::Referent;
use super::{DecodeObject, Diagnostics, Field, Metadata, ObjectName, quoted, selector};
use crate::annotations::identity_field;
use crate::near_misses::words::nearest;
use crate::routes::effects::StatedProvider;
use crate::routes::references::{Namespaces, SecretNameError, named_ca};

/// Names a Secret whose `ca.crt` verifies the JWKS servers, as on routes.
const CA_SECRET: &str = "portcullis.dev/jwt-ca-secret";

/// The maximum number of entries in each of a rule's lists.
const MAX_ENTRIES: usize = 32;

/// `security.istio.io RequestAuthentication` (v1, v1beta1).
#[derive(Clone, Debug, PartialEq)]
pub struct RequestAuthentication {
    pub metadata: Metadata,
    /// The targets. The list is empty if the object is for workloads, or if no target is readable.
    pub targets: Vec<Referent>,
    /// The labels of the workloads, if the object has no targets.
    pub selector: Option<BTreeMap<String, String>>,
    pub rules: Vec<(StatedProvider, TokenUsage)>,
    /// The object is invalid. It has no rules, and its targets fail closed.
    pub refused: bool,
}

impl RequestAuthentication {
    /// Returns the stand-in for an invalid object, which makes its targets fail closed.
    pub(super) fn denying(metadata: Metadata, object: &Field<'_>) -> Self {
        let spec = object.member("spec");
        let namespace = &metadata.name.namespace;
        let targets = decode_targets(&spec, namespace, false, &mut Diagnostics::new());
        Self {
            metadata,
            targets: targets.unwrap_or_default(),
            selector: None,
            rules: Vec::new(),
            refused: true,
        }
    }

    pub fn ca_secret(&self) -> Option<ObjectName> {
        ca_secret(&self.metadata)?.ok()
    }
}

impl DecodeObject for RequestAuthentication {
    fn decode(
        metadata: Metadata,
        object: &Field<'_>,
        diagnostics: &mut Diagnostics,
    ) -> Option<Self> {
        let start = diagnostics.mark();
        let spec = object.member("spec");
        let targets = decode_targets(
            &spec,
            &metadata.name.namespace,
            spec.get("selector").is_some(),
            diagnostics,
        );

        let rules = list(
            &spec.member("jwtRules"),
            usize::MAX,
            diagnostics,
            |rule, diagnostics| {
                // Without targets, the rules may be meant for a sidecar, which reads more forms. One
                // that is unusable here verifies no token, and is not reported.
                let unreported = &mut Diagnostics::new();
                let diagnostics = if targets.is_some() {
                    diagnostics
                } else {
                    unreported
                };
                let provider = provider(rule, &metadata, diagnostics);
                let usage = usage(rule, diagnostics);
                // A rule without a provider has reported an error. That refuses the whole object
                // and its targets fail closed, so the remaining rules are not used either.
                Some((provider?, usage))
            },
        );

        // If a misspelled annotation were ignored, the JWKS servers would be verified against the
        // public roots.
        for key in metadata
            .annotations
            .keys()
            // `nearest` also matches the correct key, which is not a mistake.
            .filter(|key| *key != CA_SECRET && nearest(key, [CA_SECRET]).is_some())
        {
            let message = format!(
                "unknown annotation {}: did you mean {CA_SECRET}?",
                quoted(key)
            );
            diagnostics.error(
                &object.member("metadata").member("annotations"),
                Reason::UnknownAnnotation,
                message,
            );
        }

        let selector = targets.is_none().then(|| selector::recover_labels(&spec));
        (!diagnostics.has_errors_since(start)).then_some(Self {
            metadata,
            selector: selector.flatten(),
            targets: targets.unwrap_or_default(),
            rules,
            refused: false,
        })
    }
}

/// Decodes a rule's issuer and the source of its keys. Returns `None` after reporting an error.
fn provider(
    rule: &Field<'_>,
    metadata: &Metadata,
    diagnostics: &mut Diagnostics,
) -> Option<StatedProvider> {
    let field = rule.member("issuer");
    let issuer = optional_text(&field, diagnostics).unwrap_or_default();
    let inline = rule.member("jwks");

    // Istio accepts both spellings of this field.
    let url = rule
        .get("jwksUri")
        .unwrap_or_else(|| rule.member("jwks_uri"));

    let keys = match (
        optional_text(&inline, diagnostics),
        optional_text(&url, diagnostics),
    ) {
        // Discovery needs an issuer. As in Istio, a rule with its own keys does not, and then
        // accepts any issuer.
        (None, None) if issuer.is_empty() => {
            diagnostics.error(
                &field,
                Reason::InvalidValue,
                "issuer is required without jwksUri and jwks",
            );
            return None;
        }
        (None, None) => Ok(JwksSource::Discovery),
        (None, Some(url)) => Ok(JwksSource::Url(url.into())),
        (Some(keys), None) => KeySet::from_json(keys.as_bytes())
            .map(|set| JwksSource::Inline(set.into()))
            .map_err(|error| error.to_string()),
        (Some(_), Some(_)) => Err("only one of jwks and jwksUri is allowed".into()),
    };
    let keys = match keys {
        Ok(keys) => keys,
        Err(message) => {
            diagnostics.error(&inline, Reason::InvalidValue, message);
            return None;
        }
    };

    Some(StatedProvider {
        issuer: issuer.into(),
        keys,
        ca_secret: ca_secret(metadata),
        namespace: metadata.name.namespace.clone(),
    })
}

fn ca_secret(metadata: &Metadata) -> Option<Result<ObjectName, SecretNameError>> {
    metadata
        .annotations
        .get(CA_SECRET)
        .map(|name| named_ca(&metadata.name.namespace, name, Namespaces::Own))
}

/// Returns all equivalent spellings of an audience. Istio ignores `http://`, `https://` and a
/// trailing slash when it compares audiences.
fn spellings(audience: &str) -> impl Iterator<Item = Box<str>> {
    let bare = audience
        .strip_prefix("https://")
        .or(audience.strip_prefix("http://"))
        .unwrap_or(audience);
    let bare = bare.strip_suffix('/').unwrap_or(bare);
    ["", "http://", "https://"]
        .into_iter()
        .flat_map(move |scheme| ["", "/"].map(|end| [scheme, bare, end].concat().into()))
}

/// Decodes an entry of `fromHeaders`.
fn header_source(entry: &Field<'_>, diagnostics: &mut Diagnostics) -> Option<TokenSource> {
    let prefix = optional_text(&entry.member("prefix"), diagnostics).unwrap_or_default();
    let name = header(&entry.member("name"), diagnostics)?;
    Some(TokenSource::Field(name, prefix.into()))
}

/// Decodes an entry of `outputClaimToHeaders`. Errors in both of its fields are reported.
fn claim_output(
    entry: &Field<'_>,
    diagnostics: &mut Diagnostics,
) -> Option<(HeaderName, ClaimName)> {
    let field = entry.member("claim");
    let claim = parsed(&field, "the name of a claim", diagnostics, ClaimName::parse);
    let name = header(&entry.member("header"), diagnostics);
    Some((name?, claim?))
}

/// Decodes where a rule finds its token, and which parts of the token are passed to the backend.
fn usage(rule: &Field<'_>, diagnostics: &mut Diagnostics) -> TokenUsage {
    let texts = |name, diagnostics: &mut Diagnostics| {
        list(
            &rule.member(name),
            MAX_ENTRIES,
            diagnostics,
            |item, found| item.some_text(found).map(Box::<str>::from),
        )
    };

    let headers = rule.member("fromHeaders");
    let mut sources = list(&headers, MAX_ENTRIES, diagnostics, header_source);
    let cookies = texts("fromCookies", diagnostics);
    sources.extend(cookies.into_iter().map(TokenSource::Cookie));
    let mut parameters = texts("fromParams", diagnostics);
    if sources.is_empty() && parameters.is_empty() {
        // The defaults are the header and the query parameter of RFC 6750.
        sources = vec![TokenSource::Bearer];
        parameters = vec![ACCESS_TOKEN.into()];
    }

    let outputs = rule.member("outputClaimToHeaders");
    let fields = list(&outputs, MAX_ENTRIES, diagnostics, claim_output);

    let audiences = texts("audiences", diagnostics);
    let word_lists = texts("spaceDelimitedClaims", diagnostics);
    TokenUsage {
        // As in Istio, a rule without audiences accepts any. Istio also ignores the scheme and a
        // trailing slash when it compares them, so each is listed in all these spellings.
        audiences: if audiences.is_empty() {
            Audiences::Any
        } else {
            Audiences::OneOf(
                audiences
                    .iter()
                    .flat_map(|audience| spellings(audience))
                    .collect(),
            )
        },
        sources: sources.into(),
        parameters: parameters.into(),
        is_forwarded: rule
            .get("forwardOriginalToken")
            .and_then(|field| field.bool(diagnostics))
            == Some(true),
        is_required: is_required(rule, diagnostics),
        payload_field: rule
            .get("outputPayloadToHeader")
            .and_then(|field| header(&field, diagnostics)),
        fields: fields.into(),
        // As in Istio, these two claims are always split at spaces.
        word_lists: word_lists
            .into_iter()
            .chain(["scope".into(), "permission".into()])
            .collect(),
    }
}

fn is_required(rule: &Field<'_>, diagnostics: &mut Diagnostics) -> bool {
    let presence = rule.text_of("presence", diagnostics).unwrap_or("OPTIONAL");
    if !matches!(presence, "OPTIONAL" | "REQUIRED") {
        let message = format!(
            "{} is unknown: write OPTIONAL or REQUIRED",
            quoted(presence)
        );
        diagnostics.error(&rule.member("presence"), Reason::InvalidValue, message);
    }
    presence != "OPTIONAL"
}

fn list<T>(
    field: &Field<'_>,
    limit: usize,
    diagnostics: &mut Diagnostics,
    decode: impl Fn(&Field<'_>, &mut Diagnostics) -> Option<T>,
) -> Vec<T> {
    let entries = if field.is_null() {
        Vec::new()
    } else {
        field.list(diagnostics, decode)
    };
    if entries.len() > limit {
        diagnostics.error(
            field,
            Reason::InvalidValue,
            format!("the list can have at most {limit} entries"),
        );
    }
    entries
}

fn optional_text(field: &Field<'_>, diagnostics: &mut Diagnostics) -> Option<String> {
    if field.is_null() {
        None
    } else {
        field
            .text(diagnostics)
            .filter(|text| !text.is_empty())
            .map(Into::into)
    }
}

fn header(field: &Field<'_>, diagnostics: &mut Diagnostics) -> Option<HeaderName> {
    let expected = "the name of a header other than Host and those for framing and the connection";
    parsed(field, expected, diagnostics, |name| {
        identity_field(name).ok()
    })
}

fn parsed<T>(
    field: &Field<'_>,
    expected: &str,
    diagnostics: &mut Diagnostics,
    parse: impl Fn(&str) -> Option<T>,
) -> Option<T> {
    let text = optional_text(field, diagnostics).unwrap_or_default();
    let value = parse(&text);
    if value.is_none() {
        diagnostics.error(
            field,
            Reason::InvalidValue,
            format!("{} is not {expected}", quoted(&text)),
        );
    }
    value
}
