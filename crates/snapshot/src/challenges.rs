//! Pending ACME challenges, and hosts whose certificate is ordered at their first handshake.
//!
//! Like the health of endpoints, they change without a new snapshot. Workers read them without a lock.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ahash::AHashMap;
use arc_swap::ArcSwap;
use bytes::Bytes;
use portcullis_base::names::HostName;
use portcullis_tls::accept::Hello;
use portcullis_tls::acme::ChallengeTls;

#[derive(Default)]
pub struct Challenges(ArcSwap<Tables>);

#[derive(Default)]
struct Tables {
    pending: AHashMap<HostName, Challenge>,
    /// Whether a client has connected.
    on_demand: AHashMap<HostName, Arc<AtomicBool>>,
}

#[derive(Clone)]
struct Challenge {
    /// `TOKEN.THUMBPRINT` (RFC 8555, section 8.1).
    key_authorization: Bytes,
    tls: Option<ChallengeTls>,
}

impl Challenges {
    /// `pending` has key authorizations by host.
    pub fn set<'a>(
        &self,
        pending: impl Iterator<Item = (HostName, &'a str)>,
        on_demand: impl Iterator<Item = &'a HostName>,
    ) {
        let old = self.0.load();
        let pending = pending.map(|(host, text)| {
            let known = old.pending.get(&host).filter(|known| known.key_authorization == text).cloned();
            let challenge = known.unwrap_or_else(|| Challenge {
                key_authorization: text.to_owned().into(),
                tls: ChallengeTls::new(&host, text).ok(),
            });
            (host, challenge)
        });
        let on_demand =
            on_demand.map(|host| (host.clone(), old.on_demand.get(host).cloned().unwrap_or_default()));
        self.0.store(Arc::new(Tables { pending: pending.collect(), on_demand: on_demand.collect() }));
    }

    pub fn is_demanded(&self, host: &HostName) -> bool {
        self.0.load().on_demand.get(host).is_some_and(|demanded| demanded.load(Ordering::Relaxed))
    }

    /// The response body for HTTP-01. Other tokens are routed as usual, so backends can run their own ACME clients.
    pub fn http_response(&self, host: &str, path: &str) -> Option<Bytes> {
        let token = path.strip_prefix("/.well-known/acme-challenge/")?;
        let body = self.0.load().pending.get(host)?.key_authorization.clone();
        body.strip_prefix(token.as_bytes())?.starts_with(b".").then_some(body)
    }

    /// Records the demand for the server name, and returns the answer if the client validates TLS-ALPN-01.
    pub fn on_hello(&self, hello: &Hello<'_>) -> Option<ChallengeTls> {
        let (tables, name) = (self.0.load(), hello.server_name()?);
        if let Some(demanded) = tables.on_demand.get(&*name) {
            demanded.store(true, Ordering::Relaxed);
        }
        tables.pending.get(&*name).filter(|_| hello.is_acme_validation())?.tls.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_pending_token_of_the_host_is_answered() {
        let challenges = Challenges::default();
        challenges.set([(HostName::new("a.example").unwrap(), "token.key")].into_iter(), [].into_iter());
        let response =
            |host, token| challenges.http_response(host, &format!("/.well-known/acme-challenge/{token}"));
        assert_eq!(response("a.example", "token").unwrap(), "token.key");
        assert_eq!(response("b.example", "token"), None);
        for other in ["", "tok", "token2", "token.key"] {
            assert_eq!(response("a.example", other), None, "{other}");
        }
    }
}
