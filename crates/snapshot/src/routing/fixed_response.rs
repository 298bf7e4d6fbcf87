//! The response of a route that needs no backend (`fixed-response-*`).

use bytes::Bytes;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::{HeaderValue, StatusCode};
use portcullis_base::message::Response;

#[derive(Debug, PartialEq, Eq)]
pub struct FixedResponse {
    pub status: StatusCode,
    body: Bytes,
    content_type: Option<HeaderValue>,
}

impl FixedResponse {
    /// Without `content_type`, a body that starts with a tag is HTML, and any other plain text.
    pub fn new(status: StatusCode, mut body: String, content_type: Option<HeaderValue>) -> Self {
        // RFC 9110, sections 15.3.5 and 15.3.6.
        if matches!(status, StatusCode::NO_CONTENT | StatusCode::RESET_CONTENT) {
            body.clear();
        }
        let usual = if body.starts_with('<') {
            "text/html; charset=utf-8"
        } else {
            "text/plain; charset=utf-8"
        };
        let content_type =
            content_type.or((!body.is_empty()).then(|| HeaderValue::from_static(usual)));
        Self {
            status,
            body: body.into(),
            content_type,
        }
    }

    pub fn response(&self) -> Response<Bytes> {
        let mut response = Response::new(self.body.clone());
        *response.status_mut() = self.status;
        response
            .headers_mut()
            .extend(self.content_type.clone().map(|value| (CONTENT_TYPE, value)));
        // For HEAD.
        let length = (!self.body.is_empty()).then(|| HeaderValue::from(self.body.len()));
        response
            .headers_mut()
            .extend(length.map(|length| (CONTENT_LENGTH, length)));
        response
    }
}
