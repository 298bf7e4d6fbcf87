//! The state that the earlier stages leave for the response.

use std::net::IpAddr;
use std::num::NonZeroU16;

use http::{HeaderValue, Version};
use portcullis_base::grpc::GrpcDialect;
use portcullis_base::work::Allowance;

use super::compression::CodingChoice;
use super::cors::CrossOrigin;
use super::error_page::ErrorPage;
use super::rules::ResponseRules;
use crate::pipeline::receive::sender::Sender;
use crate::pipeline::route::snippets::error_rules::ErrorReply;

/// The properties of a request that determine the form of its response.
pub struct Recipient {
    pub sender: Sender,
    /// The client address, from the connection or a trusted proxy.
    pub address: IpAddr,
    pub version: Version,
    pub is_extended_connect: bool,
    /// Content type of gRPC responses, for gRPC clients.
    pub grpc: Option<HeaderValue>,
    /// Content coding for compression.
    pub coding: Option<CodingChoice>,
    /// Port for `Alt-Svc`.
    pub http3_port: Option<NonZeroU16>,
    /// Whether the host may get HSTS; `None` if the request has no valid host.
    pub allows_hsts: Option<bool>,
}

impl Recipient {
    /// Whether the response may be buffered or replaced by a page. gRPC clients need each message
    /// at once and cannot read a page, and a subrequest's body is discarded.
    pub fn reads_pages(&self) -> bool {
        self.grpc.is_none() && self.sender.accepts_local_response()
    }
}

/// The changes that the response will get, computed while the request was still readable.
#[derive(Default)]
pub struct ResponsePlan {
    /// The part of the work allowance that the stages up to `prepare` have not used.
    pub allowance: Allowance,
    pub cors: Option<CrossOrigin>,
    pub rules: Option<Box<ResponseRules>>,
    pub auth_service_cookies: Option<Box<AuthServiceCookies>>,
    pub login_role: LoginRole,
    /// Whether the request goes to an ACME solver. It skips all guards, so only a key authorization
    /// may be returned.
    pub is_for_solver: bool,
    /// Whether the route sends the RFC 9440 fields.
    pub may_vary_by_certificate: bool,
    /// Set if a gRPC-Web call was translated for its backend: the dialect that the client expects.
    pub grpc_web: Option<GrpcDialect>,
    /// Set if the default backend can replace error responses.
    pub(super) error_page: Option<Box<ErrorPage>>,
    #[expect(clippy::box_collection, reason = "every request moves this field")]
    pub(super) error_replies: Option<Box<Vec<ErrorReply>>>,
    pub(super) is_from_backend: bool,
}

impl ResponsePlan {
    pub fn may_replace_errors(&self) -> bool {
        self.error_page.is_some() || self.error_replies.is_some()
    }

    /// Drops the rules and the error page, whose variables may be wrong because the request has
    /// exhausted its allowance.
    pub fn drop_rules(&mut self) {
        self.rules = None;
        self.error_page = None;
    }
}

/// How the gateway's own login affects a response.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum LoginRole {
    /// No object has a login, or the request is at a waypoint.
    #[default]
    None,
    /// The response must not set login cookies.
    Guards,
    /// In addition, the response is for one browser only, and must not be cached.
    Responds,
}

/// The authentication service's `Set-Cookie` lines.
pub struct AuthServiceCookies {
    pub lines: Vec<HeaderValue>,
    pub for_all_statuses: bool,
}
