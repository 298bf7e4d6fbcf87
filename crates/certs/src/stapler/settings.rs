//! Settings of OCSP stapling. All can change at runtime.

use std::collections::BTreeMap;
use std::time::Duration;

use ipnet::IpNet;
use portcullis_base::names::http_url::HttpUrl;
use portcullis_base::outgoing::Reach;

/// The names in parentheses are keys of the settings file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OcspSettings {
    /// `enable-ocsp`.
    pub enabled: bool,
    /// For one attempt, from DNS resolution to the last byte (`ocsp-timeout`).
    pub timeout: Duration,
    /// Concurrent requests (`ocsp-concurrency`).
    pub concurrency: usize,
    /// Networks with internal addresses that are allowed (`ocsp-allowed-cidrs`).
    pub allowed_cidrs: Vec<IpNet>,
    /// What errors call `allowed_cidrs`. Users of the library know it by another name.
    pub allowed_cidrs_name: &'static str,
    /// Replacements for URLs in certificates (`ocsp-responder-overrides`). Their addresses are not
    /// checked, because only the operator can change settings.
    pub overrides: BTreeMap<String, HttpUrl>,
    /// URL of an HTTP proxy, of which host and port are used (`ocsp-proxy`).
    pub proxy: Option<HttpUrl>,
}

impl OcspSettings {
    /// Concurrent requests to one responder, so that a slow one does not block others.
    pub const PER_RESPONDER: usize = 2;

    /// Concurrent requests for one namespace: half of the total, so that a tenant with many
    /// responders does not block others.
    pub fn per_namespace(&self) -> usize {
        self.concurrency.div_ceil(2)
    }

    /// A URL is `trusted` if it comes from the settings, not from a certificate.
    pub fn reach(&self, trusted: bool) -> Reach<'_> {
        let proxy = self.proxy.as_ref();
        if trusted {
            Reach::Operator { proxy }
        } else {
            Reach::Tenant {
                allowed: &self.allowed_cidrs,
                proxy,
            }
        }
    }
}

impl Default for OcspSettings {
    fn default() -> Self {
        Self {
            enabled: true,
            timeout: Duration::from_secs(5),
            concurrency: 8,
            allowed_cidrs: Vec::new(),
            allowed_cidrs_name: "ocsp-allowed-cidrs",
            overrides: BTreeMap::new(),
            proxy: None,
        }
    }
}
