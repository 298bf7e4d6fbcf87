//! The hosts that may serve a spare certificate, and the names that are ordered for them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use portcullis_base::clock::now;
use portcullis_base::names::HostPattern;
use portcullis_certs::keys::KeyPair;
use portcullis_compile::tls::spare_requests::{SpareRequest, SpareState};
use portcullis_issuers::acme::AcmeSubject;

use super::Acme;

/// The requests for spares. Many hosts share one order if their wildcard can be ordered.
#[derive(Default)]
pub(super) struct Spares {
    requests: BTreeMap<HostPattern, SpareRequest>,
    /// The hosts for which each name is ordered.
    by_order: BTreeMap<HostPattern, BTreeSet<HostPattern>>,
    /// Hosts whose spare in the store may be outdated.
    pub dirty: BTreeSet<HostPattern>,
}

impl Spares {
    pub fn hosts(&self) -> impl Iterator<Item = HostPattern> {
        self.requests.keys().cloned()
    }

    pub fn get(&self, host: &HostPattern) -> Option<&SpareRequest> {
        self.requests.get(host)
    }

    /// Replaces the request for `host`. Returns the names whose orders are affected.
    pub fn set(
        &mut self,
        host: &HostPattern,
        request: Option<SpareRequest>,
        acme: &Acme,
    ) -> Vec<HostPattern> {
        if self.requests.get(host) == request.as_ref() {
            return Vec::new();
        }
        self.dirty.insert(host.clone());

        let mut affected = Vec::new();

        // Several hosts can share one order under their wildcard. A host without any certificate
        // has no order, because nothing shows whether it is public.
        if let Some(name) = self
            .requests
            .remove(host)
            .and_then(|old| acme.order_for(host, &old))
        {
            if let Some(hosts) = self.by_order.get_mut(&name) {
                hosts.remove(host);
                if hosts.is_empty() {
                    self.by_order.remove(&name);
                }
            }
            affected.push(name);
        }

        if let Some(request) = request {
            if let Some(name) = acme.order_for(host, &request) {
                let hosts = self.by_order.entry(name.clone()).or_default();
                hosts.insert(host.clone());
                affected.push(name);
            }
            self.requests.insert(host.clone(), request);
        }
        affected
    }

    /// Returns the request that needs a certificate for `name` soonest.
    pub fn first_request_for(&self, name: &HostPattern) -> Option<&SpareRequest> {
        let hosts = self.by_order.get(name)?.iter();
        let requests = hosts.filter_map(|host| self.requests.get(host));
        let now = now();
        requests.min_by_key(|request| request.urgency(now))
    }

    /// Returns the stored certificate for `host` or its wildcard that expires last. The gate
    /// decides whether it is served.
    pub fn best_pair(&self, host: &HostPattern, acme: &Acme) -> Option<Arc<KeyPair>> {
        let wildcard = acme.permitted_wildcard(host, self.requests.get(host)?);
        let issued = acme.issued.borrow();
        let names = wildcard.iter().chain([host]);
        let pairs = names.filter_map(|name| issued.pairs.get(&AcmeSubject::of(name)?));
        pairs.max_by_key(|pair| pair.not_after).cloned()
    }
}

impl Acme {
    /// Returns the name to order for the spare of `host`.
    fn order_for(&self, host: &HostPattern, request: &SpareRequest) -> Option<HostPattern> {
        if request.state == SpareState::NoCertificate {
            return None;
        }
        match self.permitted_wildcard(host, request) {
            Some(wildcard) if request.is_under_wildcard => Some(wildcard),
            _ => Some(host.clone()),
        }
    }

    fn permitted_wildcard(
        &self,
        host: &HostPattern,
        request: &SpareRequest,
    ) -> Option<HostPattern> {
        let wildcard = host.wildcard()?;
        self.permits_dns(&wildcard, &request.requester)
            .then_some(wildcard)
    }
}
