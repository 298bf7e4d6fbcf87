//! How requests are matched to routes, and what routes do to requests and responses.

pub mod canary;
pub mod compression;
pub mod configured_fields;
pub mod cors;
pub mod error_pages;
pub mod files;
pub mod fixed_responses;
pub mod forwarded;
pub mod gateway_api;
pub mod header_rules;
pub mod mirror;
pub mod rewrites;
pub mod route_kinds;
pub mod routing;
pub mod site_options;
pub mod snippets;
