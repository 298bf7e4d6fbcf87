//! The credentials that admitted the open exchanges.

use std::rc::Rc;
use std::sync::Arc;

use portcullis_snapshot::access::api_keys::ApiKeyId;
use portcullis_snapshot::routing::gateways::SiteKey;
use portcullis_snapshot::routing::hosts::Route;
use portcullis_tls::client_auth::PresentedCertificate;
use zeroize::Zeroizing;

use super::{ExchangeGuard, ExchangeRegistry};

/// The user name and password of a request.
pub struct UserCredentials {
    pub name: Vec<u8>,
    /// Empty for digest authentication.
    pub password: Zeroizing<Vec<u8>>,
}

/// The credentials that admitted a request, and what is needed to find its route again later.
pub struct CredentialGrant {
    pub site: SiteKey,
    pub host: Option<Box<str>>,
    /// The canonical path that selected the route.
    pub path: String,
    pub route: Arc<Route>,
    pub api_key: Option<ApiKeyId>,
    pub user: Option<UserCredentials>,
    pub certificate: Option<Rc<PresentedCertificate>>,
    /// The Gateway's grant, if the route issued another one.
    pub outer: Option<Rc<Self>>,
}

/// The grant of one exchange.
pub struct OpenGrant {
    key: usize,
    pub grant: Rc<CredentialGrant>,
}

/// How far the grants have been checked against snapshots.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum GrantCheckState {
    #[default]
    NoGrants,
    /// A new grant may come from a snapshot that was replaced while its request waited.
    NotAll,
    AllAt(u64),
}

impl ExchangeRegistry {
    pub fn has_unchecked_grants(&self, revision: u64) -> bool {
        ![GrantCheckState::NoGrants, GrantCheckState::AllAt(revision)]
            .contains(&self.0.checked.get())
    }

    /// Returns the grants that have not yet been checked at this snapshot revision, and marks them
    /// as checked.
    pub fn take_unchecked_grants(&self, revision: u64) -> Vec<OpenGrant> {
        let mut unchecked = Vec::new();
        let mut checked = GrantCheckState::NoGrants;

        for (key, exchange) in self.0.exchanges.borrow_mut().iter_mut() {
            let Some((grant, last)) = &mut exchange.grant else {
                continue;
            };
            checked = GrantCheckState::AllAt(revision);
            if last.replace(revision) != Some(revision) {
                unchecked.push(OpenGrant {
                    key,
                    grant: grant.clone(),
                });
            }
        }

        self.0.checked.set(checked);
        unchecked
    }

    /// Closes the exchange, if it is still open.
    pub fn revoke(&self, OpenGrant { key, grant }: &OpenGrant) {
        let mut exchanges = self.0.exchanges.borrow_mut();
        let Some(exchange) = exchanges.get_mut(*key) else {
            return;
        };
        // The key may belong to another exchange by now.
        let revoked = exchange.grant.take_if(|(own, _)| Rc::ptr_eq(own, grant));
        if revoked.is_none() {
            return;
        }

        let source = exchange.peer.source;
        let object = &grant.route.owner;
        tracing::info!(%source, %object, "request closed: its API key or password was removed, or its certificate was revoked");
        exchange.denied = true;
        if let Some(waker) = exchange.waker.take() {
            waker.wake();
        }
    }
}

impl ExchangeGuard {
    #[inline(never)]
    pub fn set_grant(&self, grant: Rc<CredentialGrant>) {
        if let Some(exchange) = self.registry.0.exchanges.borrow_mut().get_mut(self.key) {
            exchange.grant = Some((grant, None));
            self.registry.0.checked.set(GrantCheckState::NotAll);
        }
    }
}
