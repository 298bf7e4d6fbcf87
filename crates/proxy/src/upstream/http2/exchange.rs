//! A request and its response on an HTTP/2 stream. Waiting for the response also sends the request
//! body. Dropping the exchange resets the stream (CANCEL).

use std::task::{Context, Poll, ready};

use http::StatusCode;

use super::upload::Http2Upload;
use crate::exchange::upload_body::UploadBody;
use crate::upstream::error::{FailureReason, RetrySafety, UpstreamError};
use crate::upstream::interim::PendingHead;
use crate::upstream::multiplexed::error::Http2Error;
use crate::upstream::multiplexed::lease::StreamLease;
use crate::upstream::multiplexed::response::Http2ResponseHead;
use crate::upstream::timer::{ExchangeTimer, ResponseWait, WaitingFor};

/// A stream while it carries one request and its response.
pub struct Http2Exchange<B> {
    pub upload: Http2Upload<B>,
    pub timer: ExchangeTimer,
    pub lease: StreamLease,
}

impl<B: UploadBody> Http2Exchange<B> {
    /// Waits for the head of the final response, and sends the request body meanwhile.
    pub fn poll_head(
        &mut self,
        pending: &mut PendingHead<'_>,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Http2ResponseHead, UpstreamError>> {
        // The response is polled first. If the backend has refused the stream, the upload could
        // otherwise read too much of the body for a retry.
        while let Poll::Ready(head) = self.lease.poll_head(cx) {
            self.progress();

            let head = head.map_err(|error| pending.limit_retry(to_upstream_error(error)))?;
            if !head.status.is_informational() {
                // The backend may have responded without `100 Continue`, so the status decides
                // whether the body is sent.
                if pending.expectation.is_some() {
                    self.end_expectation(&head, cx)?;
                }
                return Poll::Ready(Ok(head));
            }

            pending.add_interim(head.status, head.headers, &self.timer)?;
            if head.status == StatusCode::CONTINUE {
                self.upload.resume();
            }
        }

        // A backend need not send `100 Continue`, so the wait for it is limited (RFC 9110, section
        // 10.1.1).
        if self.upload.is_paused()
            && let Some(expectation) = &mut pending.expectation
            && expectation.poll_passed(cx).is_ready()
        {
            pending.response_wait.set_ignores_expect(true);
            self.upload.resume();
        }

        let wait = self.poll_upload(cx)?;
        self.poll_timeout(wait, Some(pending.response_wait), cx)
            .map(|error| Err(pending.limit_retry(error)))
    }

    /// Resumes or stops the upload when the final response arrives. A backend that starts a 2xx
    /// response without `100 Continue` still reads the body. Polling the body sends `100 Continue`
    /// to the client, which is possible only before the response head.
    fn end_expectation(
        &mut self,
        head: &Http2ResponseHead,
        cx: &mut Context<'_>,
    ) -> Result<(), UpstreamError> {
        if self.lease.is_read() || (self.upload.is_paused() && !head.status.is_success()) {
            self.upload.stop();
            self.lease.cancel_upload();
            return Ok(());
        }
        self.upload.resume();
        self.poll_upload(cx).map(drop)
    }

    /// Sends as much of the request body as possible, and returns what the exchange waits for.
    pub fn poll_upload(&mut self, cx: &mut Context<'_>) -> Result<WaitingFor, UpstreamError> {
        self.upload.poll(&mut self.timer, &self.lease, cx)
    }

    /// Returns an error after a timeout without progress in either direction.
    pub fn poll_timeout(
        &mut self,
        wait: WaitingFor,
        response_wait: Option<&ResponseWait<'_>>,
        cx: &mut Context<'_>,
    ) -> Poll<UpstreamError> {
        let late = ready!(self.timer.poll(wait, &self.lease, response_wait, cx));
        // A backend that only stops reading a request body can still serve other streams.
        if wait == WaitingFor::Read {
            self.lease.connection.set_unresponsive();
        }
        Poll::Ready(late)
    }

    /// Records that the backend sent data.
    pub fn progress(&mut self) {
        self.timer.moved = true;
        self.lease.connection.set_received();
    }
}

/// Converts a stream error, and decides whether the request can be sent again.
pub fn to_upstream_error(error: Http2Error) -> UpstreamError {
    let retry = match &error {
        error if error.is_unprocessed() => RetrySafety::Safe,
        error if error.is_connection_error() => RetrySafety::IfIdempotent,
        _ => RetrySafety::Never,
    };
    UpstreamError::new(FailureReason::Http2)
        .caused_by(error)
        .retry(retry)
}
