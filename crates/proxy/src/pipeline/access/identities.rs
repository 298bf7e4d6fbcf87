//! Who the rules of a route or a Gateway have found a client to be.

use std::borrow::Cow;
use std::rc::Rc;

use portcullis_snapshot::access::api_keys::KeyId;
use portcullis_snapshot::access::limits::Credential;
use portcullis_snapshot::routing::hosts::RoutePolicy;
use portcullis_tokens::claims::Claims;

use super::oidc::cache::OpenSession;
use crate::exchange::guards::Credentials;
use crate::pipeline::receive::request::ClientRequest;

/// The credentials that rules have accepted. With `satisfy: any`, a request can have others that none has checked.
#[derive(Default)]
pub struct Accepted {
    pub api_key: Option<KeyId>,
    pub user: Option<Credentials>,
    /// Only if a limit can read them.
    pub claims: Option<Rc<Claims>>,
}

/// What limits can count by.
#[derive(Default)]
pub struct Identities {
    claims: Option<Rc<Claims>>,
    session: Option<Rc<OpenSession>>,
    key_name: Option<Vec<u8>>,
    user: Option<Vec<u8>>,
}

impl Identities {
    pub fn new(
        request: &ClientRequest<'_>,
        policy: &RoutePolicy,
        accepted: &Accepted,
        session: Option<Rc<OpenSession>>,
    ) -> Self {
        let auth = policy
            .authentication
            .api_key()
            .filter(|_| accepted.api_key.is_some());
        let key_name =
            auth.and_then(|auth| Some(request.headers().get(&auth.name_field)?.as_bytes().into()));
        let user = accepted.user.as_ref().map(|user| user.name.clone());
        Self {
            claims: accepted.claims.clone(),
            session,
            key_name,
            user,
        }
    }

    /// Empty if no rule has verified it.
    pub fn value(&self, credential: &Credential) -> Cow<'_, [u8]> {
        let value = match credential {
            Credential::Claim(name) => self
                .claims
                .as_ref()
                .map(|it| it.values(name).join(",").into_bytes().into()),
            Credential::Login => self
                .session
                .as_ref()
                .map(|it| Vec::from(it.subject()).into()),
            Credential::ApiKey => self.key_name.as_deref().map(Cow::from),
            Credential::User => self.user.as_deref().map(Cow::from),
        };
        value.unwrap_or_default()
    }
}
