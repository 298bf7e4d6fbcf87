//! Responses that the gateway sends without forwarding the request.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use http::{HeaderName, HeaderValue, StatusCode};
use portcullis_base::message::Response;
use portcullis_base::work;
use portcullis_snapshot::routing::hosts::Route;
use portcullis_telemetry::reasons::Reason;

use super::responses;

/// Ends a request before it is forwarded. Besides errors, this covers redirects and fixed
/// responses, so that every stage can respond with `?`.
pub struct Refusal {
    answer: RefusalResponse,
    pub reason: Reason,
    pub refused_by: RefusedBy,
}

/// Where the debug log and `explain` find the guard behind a refusal.
#[derive(Clone)]
pub enum RefusedBy {
    MatchedRoute,
    /// A Gateway's guards, or the route for another reading of the path.
    OtherRoute(Arc<Route>),
    /// The name of a guard that shares its reason with an annotation.
    Guard(&'static str),
}

enum RefusalResponse {
    /// A status, an error message, and further fields such as `Retry-After`.
    Error(
        StatusCode,
        Cow<'static, str>,
        Vec<(HeaderName, HeaderValue)>,
    ),
    /// A complete response, such as a redirect.
    Ready(Response<Bytes>),
    /// The response depends on another server, for which the `route` stage cannot wait.
    Deferred(LocalBoxFuture<'static, Box<Refusal>>),
}

impl Refusal {
    pub fn new(reason: Reason, message: impl Into<Cow<'static, str>>) -> Box<Self> {
        Self::with_status(reason.status(), reason, message)
    }

    pub fn with_status(
        status: StatusCode,
        reason: Reason,
        message: impl Into<Cow<'static, str>>,
    ) -> Box<Self> {
        Box::new(Self {
            answer: RefusalResponse::Error(status, message.into(), Vec::new()),
            reason,
            refused_by: RefusedBy::MatchedRoute,
        })
    }

    pub fn bad_request(message: impl Into<Cow<'static, str>>) -> Box<Self> {
        Self::new(Reason::BadRequest, message)
    }

    pub fn no_route() -> Box<Self> {
        Self::new(Reason::NoRoute, "no route for this host and path")
    }

    pub fn address_denied() -> Box<Self> {
        Self::new(Reason::SourceDenied, "access denied for your address")
    }

    pub fn misdirected() -> Box<Self> {
        Self::new(
            Reason::Misdirected,
            "this connection was opened for a different host",
        )
    }

    pub fn matching_limit() -> Box<Self> {
        Self::new(
            Reason::MatchingLimit,
            "matching this request exceeds the work limit of the gateway",
        )
    }

    /// Fails once the [`work`] allowance is exhausted: any match or variable since then may be
    /// wrong. Must precede each step that sends or stores such a result.
    #[inline]
    pub fn check_work() -> Result<(), Box<Self>> {
        if work::is_exhausted() {
            Err(Self::matching_limit())
        } else {
            Ok(())
        }
    }

    pub fn ready(response: Response<Bytes>, reason: Reason) -> Box<Self> {
        Box::new(Self {
            answer: RefusalResponse::Ready(response),
            reason,
            refused_by: RefusedBy::MatchedRoute,
        })
    }

    /// Creates a refusal whose response is computed later. `reason` stands for the outcome in a dry
    /// run.
    pub fn deferred(
        reason: Reason,
        outcome: impl Future<Output = Box<Self>> + 'static,
    ) -> Box<Self> {
        Box::new(Self {
            answer: RefusalResponse::Deferred(Box::pin(outcome)),
            reason,
            refused_by: RefusedBy::MatchedRoute,
        })
    }

    /// Adds a header field to an error.
    pub fn with_field(mut self: Box<Self>, name: HeaderName, value: HeaderValue) -> Box<Self> {
        if let RefusalResponse::Error(_, _, fields) = &mut self.answer {
            fields.push((name, value));
        }
        self
    }

    pub fn by_guard(mut self: Box<Self>, name: &'static str) -> Box<Self> {
        self.refused_by = RefusedBy::Guard(name);
        self
    }

    #[cold]
    pub fn by_route(mut self: Box<Self>, route: &Arc<Route>) -> Box<Self> {
        self.refused_by = RefusedBy::OtherRoute(route.clone());
        self
    }

    /// Waits for the outcome if it is deferred.
    pub async fn resolve(mut self: Box<Self>) -> Box<Self> {
        if let RefusalResponse::Deferred(outcome) = &mut self.answer {
            outcome.await
        } else {
            self
        }
    }

    pub fn status(&self) -> StatusCode {
        match &self.answer {
            RefusalResponse::Error(status, ..) => *status,
            RefusalResponse::Ready(response) => response.status(),
            RefusalResponse::Deferred(_) => self.reason.status(),
        }
    }

    /// Whether the client treats this response as the success of its request.
    pub fn accepts_upload(&self) -> bool {
        self.reason == Reason::FixedResponse && self.status().is_success()
    }

    /// Builds the response for a client that does not use gRPC.
    pub fn into_response(self) -> Response<Bytes> {
        match self.answer {
            RefusalResponse::Error(status, message, fields) => {
                let mut response = responses::plain(status, &message);
                response.headers_mut().extend(fields);
                response
            }
            RefusalResponse::Ready(response) => response,
            RefusalResponse::Deferred(_) => {
                responses::plain(self.reason.status(), self.reason.description())
            }
        }
    }

    /// Builds the response for a gRPC client, which gets errors as a `grpc-status`.
    pub fn into_grpc_response(self, content_type: &HeaderValue) -> Response<Bytes> {
        // A 421 stays, because it makes the client open a new connection (RFC 9110, section
        // 15.5.20).
        let status = self.status();
        if status.as_u16() < 400 || status == StatusCode::MISDIRECTED_REQUEST {
            return self.into_response();
        }

        // The client cannot read a page, such as that of a fixed response or a snippet.
        let (message, fields) = match self.answer {
            RefusalResponse::Error(_, message, fields) => (message, fields),
            _ => (self.reason.name().into(), Vec::new()),
        };
        let mut response = responses::grpc_error(status, &message, content_type);
        response.headers_mut().extend(fields);
        response
    }
}
