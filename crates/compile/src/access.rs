//! Route guards: resolves their Secrets and servers, and reports guards that have no effect.

pub(crate) mod api_keys;
pub(crate) mod auth;
pub(crate) mod claim_rules;
pub(crate) mod enforcement;
pub(crate) mod external_auth;
pub(crate) mod fail_closed;
pub mod guarded;
pub(crate) mod limit_server;
pub(crate) mod misplaced;
pub(crate) mod oidc;
pub(crate) mod providers;
pub(crate) mod reserved_fields;
pub(crate) mod service_annotations;
pub(crate) mod tokens;
