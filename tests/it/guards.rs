//! Rules that deny requests, and the isolation of namespaces.

pub mod access;
pub mod admin_routes;
pub mod api_keys;
mod covering;
pub mod cross_namespace;
mod defaults;
pub mod external_auth;
mod identity_headers;
pub mod limits;
pub mod matching_limit;
pub mod oauth2_proxy;
pub mod oidc;
pub mod passwords;
pub mod readings;
pub mod revoked_credentials;
mod sites;
pub mod subrequests;
pub mod tenants;
pub mod tokens;
pub mod unenforced;
