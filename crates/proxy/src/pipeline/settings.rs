//! Settings in the form that requests need, for example as header values. A worker updates them
//! when the settings change.

use std::net::IpAddr;
use std::sync::Arc;

use http::{HeaderName, HeaderValue};
use portcullis_settings::Settings;
use portcullis_snapshot::access::client_addresses::{Networks, SourceRanges};
use portcullis_snippets::request_text::RequestText;

use super::access::blocked::BlockedFields;
use super::respond::alt_svc::AltSvc;
use super::respond::compression::Compression;
use crate::client::service::ClientLimits;
use crate::exchange::headers::{ViaEntry, X_FORWARDED_FOR};
use crate::upstream::retries::RetryLimits;

/// The settings, and the values that a worker derives from them once for all requests.
pub struct RequestSettings {
    pub settings: Arc<Settings>,
    pub hsts: Option<HeaderValue>,
    pub alt_svc: Option<AltSvc>,
    pub via: Option<ViaEntry>,
    /// Client addresses that are denied.
    pub blocked: Networks,
    /// The allowed and denied clients of TCP and UDP services.
    service_sources: Option<Arc<SourceRanges>>,
    /// Header values that are denied.
    pub blocked_fields: Option<BlockedFields>,
    /// The header in which trusted proxies send the client address.
    pub forwarded_for: HeaderName,
    /// `None` if compression is off.
    pub compression: Option<Compression>,
    /// Response headers that are removed.
    pub hidden: Vec<HeaderName>,
    /// The snippet variables that the access log format uses, by name.
    pub logged: Vec<(Box<str>, RequestText)>,
    /// The access log is on, and one of the `logged` variables reads the response.
    pub logs_response: bool,
    pub limits: ClientLimits,
    pub retries: RetryLimits<'static>,
}

impl RequestSettings {
    /// Parses the settings once, so that requests need not.
    pub fn new(settings: &Arc<Settings>) -> Self {
        let format = settings.log_line();
        let logged = format.iter().flat_map(|format| format.others());
        let logged: Vec<_> = logged.map(|(name, text)| (name.into(), text)).collect();

        Self {
            hsts: hsts(settings),
            alt_svc: AltSvc::new(settings),
            via: settings.via.as_deref().and_then(ViaEntry::new),
            blocked: Networks::new(&settings.block_cidrs),
            service_sources: SourceRanges::new(
                &settings.whitelist_source_range,
                &settings.denylist_source_range,
            ),
            blocked_fields: BlockedFields::new(settings),
            forwarded_for: settings
                .forwarded_for_header
                .parse()
                .unwrap_or(X_FORWARDED_FOR),
            compression: Compression::new(settings),
            hidden: settings
                .hide_headers
                .iter()
                .filter_map(|name| name.parse().ok())
                .collect(),
            logs_response: settings.access_log
                && logged.iter().any(|(_, text)| text.reads_response()),
            logged,
            limits: ClientLimits::new(settings),
            retries: RetryLimits::new(settings),
            settings: settings.clone(),
        }
    }

    /// Whether `client` may use the ports of `tcp-services-configmap` and `udp-services-configmap`.
    pub fn admits_to_services(&self, client: IpAddr) -> bool {
        let is_allowed = self.settings.unenforced_restrictions.is_empty()
            && self.service_sources.iter().all(|it| it.admit(client));

        // ingress-nginx applies its source ranges only to HTTP.
        !self.blocked.contains(client) && (is_allowed || self.settings.is_nginx())
    }
}

/// Returns the value of `Strict-Transport-Security` (RFC 6797, section 6.1).
fn hsts(settings: &Settings) -> Option<HeaderValue> {
    if !settings.hsts {
        return None;
    }

    let mut value = format!("max-age={}", settings.hsts_max_age);
    if settings.hsts_covers_subdomains() {
        value.push_str("; includeSubDomains");
    }
    if settings.hsts_preload {
        value.push_str("; preload");
    }
    HeaderValue::from_bytes(value.as_bytes()).ok()
}
