//! The authentication methods of a route.

use std::sync::Arc;

use portcullis_snippets::access_rules::Satisfy;

use super::api_keys::ApiKeyAuth;
use super::external_auth::ExternalAuth;
use super::oidc::OidcLogin;
use super::passwords::PasswordAuth;
use super::providers::IdentityProvider;
use super::tokens::{MeshTokens, TokenAuth};

/// One method by which a client authenticates.
#[derive(Clone, Debug, PartialEq)]
pub enum AuthRule {
    /// The tokens that requests at a waypoint may carry.
    MeshToken(Arc<MeshTokens>),
    ApiKey(Arc<ApiKeyAuth>),
    /// A JSON Web Token.
    Token(Arc<TokenAuth>),
    /// Basic or digest authentication.
    Password(Arc<PasswordAuth>),
    /// `auth-url`.
    Service(Arc<ExternalAuth>),
    /// Login by OpenID Connect.
    Oidc(Arc<OidcLogin>),
}

impl AuthRule {
    /// Returns the annotation that enables the rule.
    pub fn annotation(&self) -> &'static str {
        match self {
            Self::ApiKey(_) => "api-key-secret",
            Self::MeshToken(_) | Self::Token(_) => "jwt-issuer",
            Self::Password(_) => "auth-secret",
            Self::Service(_) => "auth-url",
            Self::Oidc(_) => "oidc-issuer",
        }
    }

    /// Returns the rule's place in the evaluation order. Passwords precede the external service, as
    /// in nginx. The OIDC login is last, so that it starts only if no other rule decides.
    fn position(&self) -> u8 {
        match self {
            Self::MeshToken(_) => 0,
            Self::ApiKey(_) => 1,
            Self::Token(_) => 2,
            Self::Password(_) => 3,
            Self::Service(_) => 4,
            Self::Oidc(_) => 5,
        }
    }
}

/// The authentication rules of a route: at most one of each kind, in a fixed order.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Authentication(Vec<AuthRule>);

macro_rules! accessors {
    ($($name:ident: $variant:ident($type:ty),)+) => {
        $(pub fn $name(&self) -> Option<&Arc<$type>> {
            self.0.iter().find_map(|rule| if let AuthRule::$variant(value) = rule { Some(value) } else { None })
        })+
    };
}

impl Authentication {
    #[inline]
    pub fn rules(&self) -> &[AuthRule] {
        &self.0
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the rules in evaluation order. If a client must pass both, the OIDC login precedes
    /// the external service, which then learns who the user is.
    #[inline]
    pub fn in_order(&self, satisfy: Satisfy) -> impl Iterator<Item = &AuthRule> {
        let is_swapped = matches!(*self.0, [.., AuthRule::Service(_), AuthRule::Oidc(_)])
            && satisfy == Satisfy::All;
        let (first, last) = self.0.split_at(self.0.len() - 2 * usize::from(is_swapped));
        first.iter().chain(last.iter().rev())
    }

    /// Returns the identity providers, each with the prefix of its annotations.
    pub fn providers(&self) -> impl Iterator<Item = (&Arc<IdentityProvider>, &'static str)> {
        let token_providers = self
            .token()
            .into_iter()
            .flat_map(|auth| &auth.issuers)
            .map(|issuer| (&issuer.provider, "jwt"));
        token_providers.chain(self.oidc().map(|login| (&login.client.provider, "oidc")))
    }

    /// Adds a rule, replacing any rule of the same kind.
    pub fn set(&mut self, rule: AuthRule) {
        self.0.retain(|other| other.position() != rule.position());
        let at = self
            .0
            .partition_point(|other| other.position() < rule.position());
        self.0.insert(at, rule);
    }

    pub fn retain(&mut self, keep: impl Fn(&AuthRule) -> bool) {
        self.0.retain(keep);
    }

    pub fn remove_password(&mut self) {
        self.0.retain(|rule| !matches!(rule, AuthRule::Password(_)));
    }

    pub fn remove_service(&mut self) {
        self.0.retain(|rule| !matches!(rule, AuthRule::Service(_)));
    }

    accessors! {
        mesh_tokens: MeshToken(MeshTokens),
        api_key: ApiKey(ApiKeyAuth),
        token: Token(TokenAuth),
        password: Password(PasswordAuth),
        service: Service(ExternalAuth),
        oidc: Oidc(OidcLogin),
    }
}
