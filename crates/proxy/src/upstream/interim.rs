//! Interim responses from a backend, for HTTP/1 and HTTP/2.

use http::StatusCode;
use portcullis_base::fields::Fields;
use portcullis_net::deadlines::Deadline;

use super::error::{RetrySafety, UpstreamError};
use super::timer::{ExchangeTimer, ResponseWait};
use crate::exchange::interim::Interim;

/// State while waiting for a response head.
pub struct PendingHead<'a> {
    /// Number of interim responses so far.
    interim: u32,
    /// An interim response other than `100 Continue` has arrived. Unlike a 100, it shows that the
    /// request is being processed.
    pub has_started: bool,
    /// Receives interim responses, if the client supports them.
    sink: Option<&'a Interim>,
    /// The deadline at which the body is sent even without `100 Continue`.
    pub expectation: Option<Deadline>,
    pub response_wait: &'a ResponseWait<'a>,
}

impl<'a> PendingHead<'a> {
    #[inline]
    pub fn new(
        sink: Option<&'a Interim>,
        expectation: Option<Deadline>,
        response_wait: &'a ResponseWait<'a>,
    ) -> Self {
        Self {
            interim: 0,
            has_started: false,
            sink,
            expectation,
            response_wait,
        }
    }

    /// Counts an interim response, and passes it to the client unless it is `100 Continue`.
    pub fn add_interim(
        &mut self,
        status: StatusCode,
        headers: Fields,
        timer: &ExchangeTimer,
    ) -> Result<(), UpstreamError> {
        self.interim += 1;
        timer.check_interim(self.interim)?;
        if status == StatusCode::CONTINUE {
            self.response_wait.set_ignores_expect(false);
        } else {
            self.has_started = true;
            if let Some(sink) = self.sink {
                sink.add(status, headers);
            }
        }
        Ok(())
    }

    /// Forbids a retry after an interim response other than 100, which shows that the backend has
    /// started to process the request.
    #[cold]
    pub fn limit_retry(&self, error: UpstreamError) -> UpstreamError {
        if self.has_started {
            error.retry(RetrySafety::Never)
        } else {
            error
        }
    }
}
