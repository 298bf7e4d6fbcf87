//! A request and its response on an HTTP/1 connection. It runs in the task of the caller. After the
//! response, the connection returns to the pool if it can be reused.

use std::io;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use http::{Method, StatusCode};

use super::connection::UpstreamConnection;
use super::response::{HeadReader, Http1ResponseHead, ResponseFraming};
use super::upload::{Http1Upload, UploadState};
use crate::exchange::upload_body::UploadBody;
use crate::upstream::error::{FailureReason, RetrySafety, UpstreamError};
use crate::upstream::interim::PendingHead;
use crate::upstream::pool::Stack;
use crate::upstream::timer::{ExchangeTimer, ResponseWait, WaitingFor};

/// A connection while it carries one request and its response.
pub struct Http1Exchange<B> {
    pub connection: Box<UpstreamConnection>,
    pub upload: Http1Upload<B>,
    pub timer: ExchangeTimer,
    pub stack: Rc<Stack>,
    /// Why the request could not be sent completely. The response is still read, because a backend
    /// can reject a request body before it closes the connection.
    pub send_error: Option<UpstreamError>,
}

impl<B: UploadBody> Http1Exchange<B> {
    /// Waits for the head of the final response, or of a 101.
    pub fn poll_head(
        &mut self,
        pending: &mut PendingHead<'_>,
        reader: &mut HeadReader,
        method: &Method,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Http1ResponseHead, UpstreamError>> {
        self.drive_upload(cx)?;

        loop {
            while !self.connection.input.is_empty() {
                let Some(head) = reader.read(&mut self.connection.input, method)? else {
                    break;
                };

                // A 101 is informational by number, but no other response follows it.
                if !head.status.is_informational() || head.status == StatusCode::SWITCHING_PROTOCOLS
                {
                    // The backend has responded while the body still waits for `100 Continue`, so
                    // the status decides whether it is sent.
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

            match self.connection.poll_read(cx) {
                Poll::Ready(Ok(0)) => {
                    return Poll::Ready(Err(self.closed_error(pending.has_started, None)));
                }
                Poll::Ready(Err(error)) => {
                    return Poll::Ready(Err(self.closed_error(pending.has_started, Some(error))));
                }
                Poll::Ready(Ok(_)) => self.timer.moved = true,
                Poll::Pending => break,
            }
        }

        // The wait for `100 Continue` ends with that response, which has resumed the upload above,
        // or with a timeout (RFC 9110, section 10.1.1). After a timeout, the upload is still
        // paused, and later requests to this endpoint do not wait.
        if let Some(expectation) = &mut pending.expectation
            && (!self.upload.is_paused() || expectation.poll_passed(cx).is_ready())
        {
            pending.expectation = None;
            pending
                .response_wait
                .set_ignores_expect(self.upload.is_paused());
            self.upload.resume();
            self.drive_upload(cx)?;
        }
        self.poll_timeout(Some(pending.response_wait), cx)
            .map(|error| Err(pending.limit_retry(error)))
    }

    /// Resumes or stops the upload when the final response arrives. A backend that starts a 2xx
    /// response without `100 Continue` still reads the body. Polling the body sends `100 Continue`
    /// to the client, which is possible only before the response head.
    #[cold]
    fn end_expectation(
        &mut self,
        head: &Http1ResponseHead,
        cx: &mut Context<'_>,
    ) -> Result<(), UpstreamError> {
        let is_complete = match head.framing {
            ResponseFraming::Empty => true,
            ResponseFraming::Length(length) => length <= self.connection.input.len() as u64,
            ResponseFraming::Chunked(_) | ResponseFraming::Close => false,
        };
        if is_complete || (self.upload.is_paused() && !head.status.is_success()) {
            self.upload.stop();
            return Ok(());
        }
        self.upload.resume();
        self.drive_upload(cx)
    }

    /// Returns an error after a timeout without progress in either direction.
    pub fn poll_timeout(
        &mut self,
        response_wait: Option<&ResponseWait<'_>>,
        cx: &mut Context<'_>,
    ) -> Poll<UpstreamError> {
        let wait = match self.upload.state() {
            // Without `100 Continue` the body is sent after a short time.
            UploadState::Client | UploadState::Continue => WaitingFor::Client,
            UploadState::Backend => WaitingFor::Send,
            UploadState::Done | UploadState::Failed => WaitingFor::Read,
        };
        self.timer
            .poll(wait, &self.connection.stream, response_wait, cx)
    }

    /// Sends the rest of the request. After a connection error the exchange continues if anything
    /// was sent, because a response may have arrived.
    pub fn drive_upload(&mut self, cx: &mut Context<'_>) -> Result<(), UpstreamError> {
        let before = self.connection.output.sent;
        let UpstreamConnection { output, stream, .. } = &mut *self.connection;
        if let Poll::Ready(Err(error)) = self.upload.poll(output, stream, cx) {
            if matches!(
                error.reason,
                FailureReason::ClientBody | FailureReason::Closed
            ) {
                return Err(error);
            }
            self.send_error = Some(error);
        }
        self.timer.moved |= self.connection.output.sent != before;
        Ok(())
    }

    /// Builds the error for a connection that closed before the response head. A retry is possible
    /// only if no part of a response has arrived.
    fn closed_error(&mut self, has_started: bool, cause: Option<io::Error>) -> UpstreamError {
        let nothing_came = !has_started && self.connection.input.is_empty();
        if let Some(error) = self.send_error.take() {
            return if nothing_came {
                error
            } else {
                error.retry(RetrySafety::Never)
            };
        }

        let retry = if nothing_came {
            RetrySafety::IfIdempotent
        } else {
            RetrySafety::Never
        };
        let error = UpstreamError::new(FailureReason::Closed).retry(retry);
        match cause {
            Some(cause) => error.caused_by(cause),
            None => error,
        }
    }

    /// Ends the exchange after the response. The connection is reused only if the request was sent
    /// completely and no data follows the response, since that would be mistaken for the next
    /// response.
    pub fn finish(self, keep_alive: Option<Duration>) {
        let at_rest = self.upload.state() == UploadState::Done && self.connection.input.is_empty();
        if at_rest && let Some(keep_alive) = keep_alive {
            let mut connection = self.connection;
            connection.prepare_for_reuse();
            self.stack.put(connection, keep_alive);
        }
    }
}
