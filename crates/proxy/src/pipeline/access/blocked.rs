//! Blocklists for header fields: `block-user-agents` and `block-referers`.

use http::header::{REFERER, USER_AGENT};
use portcullis_base::fields::{FieldValue, Fields};
use portcullis_settings::Settings;

use crate::exchange::matcher::Matcher;

/// The compiled patterns of both blocklists.
pub struct BlockedFields {
    user_agents: Option<Matcher>,
    referers: Option<Matcher>,
}

impl BlockedFields {
    /// Returns `None` if no requests are blocked.
    pub fn new(settings: &Settings) -> Option<Self> {
        let user_agents = Matcher::new(&settings.block_user_agents);
        let referers = Matcher::new(&settings.block_referers);
        (user_agents.is_some() || referers.is_some()).then_some(Self {
            user_agents,
            referers,
        })
    }

    /// Whether either blocklist matches, or cannot be checked. As in nginx, a missing field counts
    /// as empty.
    pub fn matches(&self, fields: &Fields) -> bool {
        let lists = [(USER_AGENT, &self.user_agents), (REFERER, &self.referers)];
        lists.iter().any(|(name, list)| {
            let value = fields.get(name).map_or(&b""[..], FieldValue::as_bytes);
            list.as_ref().is_some_and(|list| list.may_match(value))
        })
    }
}
