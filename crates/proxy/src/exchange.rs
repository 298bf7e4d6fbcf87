//! Types that both the client side and the backend side of an exchange use. An exchange is a
//! request with its response.
//!
//! | subject | modules |
//! |---|---|
//! | logging and metrics | [`record`] (start here), [`journal`], [`log_fields`], [`trace`], [`debug_log`] |
//! | mesh policies and revocation | [`guards`] |
//! | limits | [`limiter`] for clients, [`budgets`] for the resources of a worker |
//! | header fields | [`headers`], [`own_cookies`], [`field_case`], [`tolerant_http`] |
//! | bodies | [`chunked`], [`buffered`], [`stored`], [`spool`] |
//! | state of one worker | [`worker_state`], [`handles`] |
//! | caches of all workers | [`providers`], [`renewals`], [`password_cache`], [`last_addresses`] |

pub mod attempts;
pub mod body_error;
pub mod budgets;
pub mod buffered;
pub mod chunked;
pub mod debug_log;
pub mod field_case;
pub mod field_line;
pub mod grpc_web;
pub mod guards;
pub mod handles;
pub mod headers;
pub mod in_place;
pub mod interim;
pub mod journal;
pub mod last_addresses;
pub mod limiter;
pub mod log_fields;
pub mod matcher;
mod nginx_record;
pub mod original_target;
pub mod own_cookies;
pub mod password_cache;
pub mod providers;
pub mod record;
pub mod renewals;
pub mod spool;
pub mod stored;
mod stream_tasks;
pub mod tolerant_http;
pub mod trace;
pub mod upload_body;
pub mod worker_state;
