//! `limit_req` and its zones.

use http::StatusCode;

use super::request_text::RequestText;

/// A `limit_req_zone`. All routes that use it share its counters.
#[derive(Debug)]
pub struct RateLimitZone {
    pub name: Box<str>,
    /// A request with an empty key is not limited.
    pub key: RequestText,
    /// Nanoseconds between two requests at the allowed rate.
    pub interval: u64,
}

/// The `limit_req*` directives of a block.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RateRules {
    pub rules: Vec<RateRule>,
    /// `limit_req_status`.
    pub status: Option<StatusCode>,
    /// `limit_req_dry_run`.
    pub is_dry_run: Option<bool>,
}

/// One `limit_req` directive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RateRule {
    pub zone: Box<str>,
    /// The number of requests above the rate that are still served.
    pub burst: u32,
    /// The number of requests in a burst that are served without a delay.
    pub undelayed: u32,
    /// The `limit_req_dry_run` value in its block, or in an enclosing block of the same snippet.
    pub is_dry_run: Option<bool>,
    /// Whether the rule comes from the settings. If so, no annotation can replace it or make it a
    /// dry run.
    pub is_of_settings: bool,
}

impl RateRule {
    pub(super) fn parse(arguments: &[&str]) -> Option<Self> {
        let mut rule = Self {
            zone: "".into(),
            burst: 0,
            undelayed: 0,
            is_dry_run: None,
            is_of_settings: false,
        };
        for argument in arguments {
            match argument.split_once('=') {
                Some(("zone", name)) => rule.zone = name.into(),
                Some(("burst", number)) => rule.burst = number.parse().ok()?,
                Some(("delay", number)) => rule.undelayed = number.parse().ok()?,
                None if *argument == "nodelay" => rule.undelayed = u32::MAX,
                _ => return None,
            }
        }
        (!rule.zone.is_empty()).then_some(rule)
    }
}

impl RateRules {
    /// Adds the directives of an inner block.
    pub fn extend(&mut self, other: &Self) {
        self.rules.extend_from_slice(&other.rules);
        self.status = other.status.or(self.status);
        self.is_dry_run = other.is_dry_run.or(self.is_dry_run);
    }
}

pub(super) fn status(text: &str) -> Option<StatusCode> {
    text.parse()
        .ok()
        .filter(|status: &StatusCode| status.is_client_error() || status.is_server_error())
}

/// Returns the nanoseconds between two requests at a rate such as `10r/s` or `30r/m`.
pub(super) fn interval(rate: &str) -> Option<u64> {
    let (number, seconds) = match rate.strip_suffix("r/m") {
        Some(number) => (number, 60_u64),
        None => (rate.trim_end_matches("r/s"), 1),
    };
    (seconds * 1_000_000_000).checked_div(number.parse().ok()?)
}
