//! The settings of the checks. All can change at runtime.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use portcullis_base::names::responder::ResponderUrl;
use portcullis_certs::stapler::OcspSettings;
use portcullis_settings::Settings;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    pub(super) crl: bool,
    pub(super) ari: bool,
    /// By a part of the issuer's name.
    pub(super) directories: BTreeMap<String, ResponderUrl>,
    /// Further roots for the connections to `directories`.
    pub(super) roots: Option<PathBuf>,
    /// Address rules, overrides, proxy and timeout.
    pub(super) ocsp: Arc<OcspSettings>,
}

impl Options {
    pub fn new(settings: &Settings, ocsp: OcspSettings) -> Self {
        Self {
            crl: ocsp.enabled && settings.enable_crl_checks,
            ari: ocsp.enabled && settings.enable_ari_checks,
            directories: settings.ari_directories.clone(),
            roots: settings.acme_roots.clone(),
            ocsp: Arc::new(ocsp),
        }
    }
}
