//! Answers preflight requests and sets the `Access-Control-*` headers.

use std::sync::Arc;

use bytes::Bytes;
use http::header::{ACCESS_CONTROL_REQUEST_METHOD, ORIGIN};
use http::{HeaderValue, Method, StatusCode};
use portcullis_base::fields::{AsValue, FieldValue, Fields};
use portcullis_base::grpc::GrpcDialect;
use portcullis_base::message::Response;
use portcullis_snapshot::routing::cors::Cors;
use portcullis_snapshot::routing::hosts::{Route, RouteAction};
use portcullis_telemetry::reasons::Reason;

use crate::pipeline::receive::request::ClientRequest;
use crate::pipeline::refusal::Refusal;

/// A route's CORS rules, for a single request.
pub struct CrossOrigin {
    cors: Arc<Cors>,
    origin: Option<HeaderValue>,
    is_nginx: bool,
    is_grpc: bool,
}

impl CrossOrigin {
    /// Answers preflight requests (Fetch standard, section 3.2.2). Other `OPTIONS` requests go to
    /// the backend.
    #[inline]
    pub fn check(request: &ClientRequest<'_>, route: &Route) -> Result<Option<Self>, Box<Refusal>> {
        let Some(cors) = &route.policy.cors else {
            return Ok(None);
        };

        // A fail-closed route answers nothing, not even a preflight request.
        if matches!(route.action, RouteAction::Refuse(_)) {
            return Ok(None);
        }

        let headers = request.headers();
        let origin = headers.get(ORIGIN).map(FieldValue::owned);
        let is_preflight = *request.method() == Method::OPTIONS
            && origin.is_some()
            && headers.contains(ACCESS_CONTROL_REQUEST_METHOD);
        if is_preflight {
            let mut response = Response::new(Bytes::new());
            *response.status_mut() = StatusCode::NO_CONTENT;
            *response.headers_mut() = cors.preflight(headers);
            return Err(Refusal::ready(response, Reason::Preflight));
        }

        Ok(Some(Self {
            cors: cors.clone(),
            origin,
            is_nginx: route.policy.is_nginx,
            is_grpc: GrpcDialect::of(headers).is_some(),
        }))
    }

    /// Sets the `Access-Control-*` fields of a response.
    pub fn replace_response_fields(&self, headers: &mut Fields) {
        self.cors
            .replace_response_fields(headers, self.origin.as_ref().map(AsValue::as_value));
        if self.is_grpc {
            Cors::expose_grpc_status(headers);
        }
        if self.is_nginx {
            self.cors.add_preflight_fields(headers);
        }
    }
}
