//! Settings of OCSP stapling. All can change at runtime.

use std::collections::BTreeMap;
use std::time::Duration;

use ipnet::IpNet;
use portcullis_base::names::http_url::HttpUrl;
use portcullis_base::outgoing::AddressPolicy;

/// OCSP stapling settings. The names in parentheses are the keys in the settings file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StaplerSettings {
    /// Whether stapling is on (`enable-ocsp`).
    pub enabled: bool,
    /// The time limit for one attempt, from DNS resolution to the last byte (`ocsp-timeout`).
    pub timeout: Duration,
    /// The maximum number of concurrent requests (`ocsp-concurrency`).
    pub concurrency: usize,
    /// Internal networks that may contain responders (`ocsp-allowed-cidrs`).
    pub allowed_cidrs: Vec<IpNet>,
    /// The name of `allowed_cidrs` in error messages. Library users know it by another name.
    pub allowed_cidrs_name: &'static str,
    /// Replacements for URLs in certificates (`ocsp-responder-overrides`). Their addresses are not
    /// checked, because only the operator can change settings.
    pub overrides: BTreeMap<String, HttpUrl>,
    /// The URL of an HTTP proxy (`ocsp-proxy`). Only its host and port are used.
    pub proxy: Option<HttpUrl>,
}

impl StaplerSettings {
    /// The limit on concurrent requests to one responder, so that a slow one does not block others.
    pub const PER_RESPONDER: usize = 2;

    /// Returns the limit on concurrent requests for one namespace: half of the total, so that a
    /// tenant with many responders does not block others.
    pub fn per_namespace(&self) -> usize {
        self.concurrency.div_ceil(2)
    }

    /// Returns the addresses that a request may reach. A URL is `trusted` if it comes from the
    /// settings rather than from a certificate.
    pub fn reach(&self, trusted: bool) -> AddressPolicy<'_> {
        let proxy = self.proxy.as_ref();
        if trusted {
            AddressPolicy::Operator { proxy }
        } else {
            AddressPolicy::Tenant {
                allowed: &self.allowed_cidrs,
                proxy,
            }
        }
    }
}

impl Default for StaplerSettings {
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
