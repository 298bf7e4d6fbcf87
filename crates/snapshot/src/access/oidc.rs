//! Login by OpenID Connect: the gateway as the client of a provider
//! (`docs/adr/0057-login-without-a-store.md`).

pub mod seal;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::digest::{Context, SHA256};
use http::HeaderName;
use portcullis_base::names::object::ObjectName;
use portcullis_tokens::claims::ClaimName;
use portcullis_tokens::rules::{ClaimRule, ClaimRules};
use zeroize::Zeroizing;

use self::seal::Seal;
use super::providers::IdentityProvider;

/// The path of the redirect URI, on every host with a login.
pub const CALLBACK_PATH: &str = "/.portcullis/callback";
pub const LOGOUT_PATH: &str = "/.portcullis/logout";
/// How many bytes of a client's digest form its ID.
const ID_BYTES: usize = 8;

/// In rules, this claim and `EMAIL_DOMAIN` refer to a verified address, and are compared
/// case-insensitively.
pub const EMAIL: &str = "email";
pub const EMAIL_DOMAIN: &str = "email_domain";

/// The header fields in which oauth2-proxy describes a user. The gateway sets the first four, and
/// no client may send any of them.
pub static USER_FIELDS: [HeaderName; 8] = [
    HeaderName::from_static("x-auth-request-user"),
    HeaderName::from_static("x-auth-request-email"),
    HeaderName::from_static("x-auth-request-preferred-username"),
    HeaderName::from_static("x-auth-request-groups"),
    HeaderName::from_static("x-forwarded-user"),
    HeaderName::from_static("x-forwarded-email"),
    HeaderName::from_static("x-forwarded-preferred-username"),
    HeaderName::from_static("x-forwarded-groups"),
];

/// The login that a route requires.
#[derive(Debug, PartialEq)]
pub struct OidcLogin {
    pub client: OidcClient,
    /// The conditions that a user must all meet.
    pub conditions: Box<[LoginCondition]>,
    /// How long a session lasts after the login or its last renewal.
    pub lifetime: Duration,
    /// The URL to redirect to after a logout.
    pub after_logout: Option<Box<str>>,
}

/// The gateway as a provider's client. Routes on one host share a session if their clients have the
/// same `id`.
#[derive(Debug, PartialEq)]
pub struct OidcClient {
    /// The client's identifier, which appears in the cookie name and in `state`.
    pub id: Box<str>,
    pub provider: Arc<IdentityProvider>,
    pub credentials: Arc<OidcCredentials>,
    pub options: ClientOptions,
    pub sessions: Seal,
    pub flows: Seal,
    /// Seals the ID token, which a logout sends back to the provider.
    pub hints: Seal,
}

/// The options that determine the content of a session.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClientOptions {
    /// The scopes, sorted and separated by spaces, including `openid`.
    pub scopes: Option<Box<str>>,
    /// The claim whose values the backend gets as groups.
    pub passed_groups: Option<ClaimName>,
    /// The field in which the backend gets the access token.
    pub token_field: Option<HeaderName>,
    /// The longest time for which a session allows requests without a renewal at the provider.
    pub renewal: Option<Duration>,
    /// Additional query parameters for the authorization endpoint.
    pub parameters: Option<Box<str>>,
}

impl ClientOptions {
    pub fn scopes(&self) -> &str {
        self.scopes.as_deref().unwrap_or("email openid profile")
    }
}

/// The content of `oidc-secret`.
#[derive(PartialEq, Eq)]
pub struct OidcCredentials {
    pub client_id: Box<str>,
    pub client_secret: Zeroizing<String>,
    /// The current cookie secret, followed by the previous one.
    pub cookie_secrets: Vec<Zeroizing<Vec<u8>>>,
}

/// One rule of `oidc-allow`.
#[derive(Debug, PartialEq)]
pub struct LoginCondition {
    /// The rule, with its values sorted.
    pub rule: ClaimRule,
    /// The claim as text.
    pub name: Box<str>,
}

impl OidcClient {
    /// Derives the ID and the cookie keys from everything that determines the content of a session.
    /// `secret` is the name of the Secret with `credentials`.
    pub fn new(
        secret: &ObjectName,
        credentials: Arc<OidcCredentials>,
        provider: Arc<IdentityProvider>,
        options: ClientOptions,
    ) -> Self {
        let groups = options.passed_groups.as_ref().map_or("", ClaimName::as_str);
        let parts: [&str; 6] = [
            &secret.namespace,
            &secret.name,
            &provider.issuer,
            &credentials.client_id,
            options.scopes(),
            groups,
        ];

        // Existing sessions are tied to the ID, so an option that is not set must not change it.
        let further = [
            options.token_field.as_ref().map(|_| "token"),
            options.renewal.map(|_| "renewal"),
            options.parameters.as_deref(),
        ];

        // Prefixing each part with its length keeps different lists from having the same digest.
        let mut digest = Context::new(&SHA256);
        for part in parts.into_iter().chain(further.into_iter().flatten()) {
            digest.update(&(part.len() as u64).to_be_bytes());
            digest.update(part.as_bytes());
        }
        let digest = digest.finish();

        let id: String = digest
            .as_ref()
            .iter()
            .take(ID_BYTES)
            .map(|byte| format!("{byte:02x}"))
            .collect();

        // Each kind of cookie has its own keys, so that none can be presented as another.
        let [sessions, flows, hints] = [&b"session"[..], b"flow", b"hint"].map(|purpose| {
            let context = [digest.as_ref(), purpose].concat();
            Seal::new(&credentials.cookie_secrets, &context)
        });

        Self {
            id: id.into(),
            provider,
            credentials,
            options,
            sessions,
            flows,
            hints,
        }
    }
}

impl LoginCondition {
    pub fn all(rules: &ClaimRules) -> Box<[Self]> {
        rules.0.iter().map(Self::new).collect()
    }

    fn new(rule: &ClaimRule) -> Self {
        let name = rule.name.to_string();
        let mut any_of = rule.any_of.clone();
        if name == EMAIL || name == EMAIL_DOMAIN {
            for value in &mut any_of {
                value.make_ascii_lowercase();
            }
        }
        any_of.sort_unstable();

        Self {
            rule: ClaimRule {
                name: rule.name.clone(),
                any_of,
            },
            name: name.into(),
        }
    }

    pub fn claim(&self) -> &ClaimName {
        &self.rule.name
    }

    pub fn accepts_any(&self) -> bool {
        self.rule.any_of.is_empty()
    }

    pub fn names(&self, value: &str) -> bool {
        self.rule
            .any_of
            .binary_search_by(|named| (**named).cmp(value))
            .is_ok()
    }
}

impl fmt::Display for LoginCondition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.rule.fmt(f)
    }
}

/// Omits the secrets.
impl fmt::Debug for OidcCredentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials")
            .field("client_id", &self.client_id)
            .finish_non_exhaustive()
    }
}
