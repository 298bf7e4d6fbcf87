//! Phase `response`: replaces errors with responses of the default backend (`custom-http-errors`).

pub mod prepared;

use std::time::Duration;

use http::header::{
    ACCEPT, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, EXPECT, HOST, IF_MATCH, IF_MODIFIED_SINCE,
    IF_NONE_MATCH, IF_RANGE, IF_UNMODIFIED_SINCE, RANGE, UPGRADE, WWW_AUTHENTICATE,
};
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode, Uri};

use super::connection::ClientConnection;
use super::context::RequestContext;
use super::{forward, response, responses};
use crate::proxy::client::body::RequestBody;
use crate::proxy::exchange::headers::{X_FORWARDED_CLIENT_CERT, X_FORWARDED_HOST, request_id, strip_request};
use crate::proxy::upstream::SelectedBackend;
use crate::proxy::upstream::body::ResponseBody;
use crate::snapshot::hosts::{BackendProtocol, RoutePolicy};
use prepared::{ErrorPage, backend_of};

const X_CODE: HeaderName = HeaderName::from_static("x-code");
const X_FORMAT: HeaderName = HeaderName::from_static("x-format");
const X_ORIGINAL_URI: HeaderName = HeaderName::from_static("x-original-uri");
const X_NAMESPACE: HeaderName = HeaderName::from_static("x-namespace");
const X_INGRESS_NAME: HeaderName = HeaderName::from_static("x-ingress-name");
const X_SERVICE_NAME: HeaderName = HeaderName::from_static("x-service-name");
const X_SERVICE_PORT: HeaderName = HeaderName::from_static("x-service-port");

/// Request headers that do not apply to the error page.
const OF_ORIGINAL: [HeaderName; 11] = [
    CONTENT_ENCODING,
    CONTENT_LENGTH,
    CONTENT_TYPE,
    EXPECT,
    IF_MATCH,
    IF_MODIFIED_SINCE,
    IF_NONE_MATCH,
    IF_RANGE,
    IF_UNMODIFIED_SINCE,
    RANGE,
    UPGRADE,
];

/// Time to read the rest of a replaced response, so that its connection can be reused.
const DRAIN_TIME: Duration = Duration::from_secs(1);

impl ErrorPage {
    /// Replaces `response` with that of the default backend. Only `WWW-Authenticate` is kept.
    pub async fn replace(
        mut self: Box<Self>,
        mut response: Response<ResponseBody<RequestBody>>,
        connection: &ClientConnection,
        context: &mut RequestContext,
    ) -> Response<ResponseBody<RequestBody>> {
        let status = response.status();
        if context.is_from_backend {
            let drained = response.body_mut().drain();
            let _ = connection.pipeline.worker.deadlines.timeout(DRAIN_TIME, drained).await;
        }
        let mut page = match self.request(status, connection, context).await {
            Some(page) => page,
            // Keep the error text of the gateway.
            None if !context.is_from_backend => return response,
            None => responses::plain(status, "the backend responded with an error").map(ResponseBody::from),
        };
        if let (StatusCode::UNAUTHORIZED, Some(challenge)) =
            (page.status(), response.headers_mut().remove(WWW_AUTHENTICATE))
        {
            page.headers_mut().insert(WWW_AUTHENTICATE, challenge);
        }
        page
    }

    /// Requests the error page. Returns `None` if there is no default backend or it does not respond.
    async fn request(
        &mut self,
        status: StatusCode,
        connection: &ClientConnection,
        context: &mut RequestContext,
    ) -> Option<Response<ResponseBody<RequestBody>>> {
        // The gateway rejected the request, so this backend must not get it as an error page request either.
        if self.is_own_backend && !context.is_from_backend {
            return None;
        }
        let key = self.pages.default_backend.clone()?;
        let worker = &connection.pipeline.worker;
        let cluster = worker.with_snapshot(|snapshot| snapshot.clusters.get(&key).cloned())?;
        let mut request = Request::new(RequestBody::Empty);
        *request.method_mut() = self.method.clone();
        *request.uri_mut() = Uri::from_static("/");
        *request.headers_mut() = self.header(status, context);
        let policy =
            RoutePolicy { protocol: BackendProtocol::Http1, backend_mtls: false, ..(*self.policy).clone() };
        let backend = SelectedBackend { cluster: &cluster, policy: &policy, preference: None, stats: None };
        let retries = context.settings.retries;
        let (guard, page) =
            forward::forward(connection, backend, &self.client_fields, &mut request, retries, None).await;
        match page {
            Ok(mut page) => {
                context.record.guard = Some(guard);
                response::from_backend(&mut page, None, context);
                Some(page)
            }
            Err(error) => {
                tracing::debug!(client = %connection.peer, backend = %key, %error, "no error page");
                None
            }
        }
    }

    fn header(&mut self, status: StatusCode, context: &mut RequestContext) -> HeaderMap {
        let settings = &context.settings.settings;
        let mut headers = std::mem::take(&mut self.headers);
        strip_request(&mut headers, settings.enable_underscores_in_headers);
        headers.remove(X_FORWARDED_CLIENT_CERT);
        for name in OF_ORIGINAL {
            headers.remove(name);
        }
        if let Some(id) = request_id::ensure(&mut headers, settings.generate_request_id) {
            context.record.set_request_id(id);
        }
        let route = context.record.route.as_ref();
        let backend = route.and_then(|route| backend_of(route));
        let text = |text: &str| HeaderValue::from_str(text).ok();
        for (name, value) in [
            (X_CODE, text(status.as_str())),
            (X_FORMAT, headers.get(ACCEPT).cloned()),
            (X_ORIGINAL_URI, Some(self.target.clone())),
            (X_NAMESPACE, route.and_then(|route| text(&route.ingress.namespace))),
            (X_INGRESS_NAME, route.and_then(|route| text(&route.ingress.name))),
            (X_SERVICE_NAME, backend.and_then(|backend| text(&backend.service.name))),
            (X_SERVICE_PORT, backend.and_then(|backend| text(&backend.port.to_string()))),
            (X_FORWARDED_HOST, self.host.clone()),
            (HOST, self.host.clone()),
        ] {
            // Removes fields with these names that the client sent.
            match value {
                Some(value) => _ = headers.insert(name, value),
                None => _ = headers.remove(name),
            }
        }
        headers
    }
}
