//! Sends a response body on an HTTP/2 or HTTP/3 stream, and keeps its log record until it is
//! delivered.

use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body::Frame;
use portcullis_http::response_stream::{Reset, ResponseStream, StreamEnd};
use portcullis_net::deadlines::Deadlines;
use portcullis_net::stall::Stall;

use super::request::StreamProgress;
use crate::client::service::DownloadBody;

/// Why a response body was not sent completely.
pub enum SendError<E> {
    /// The client reset the stream or closed the connection.
    ByClient,
    /// The client did not read for too long.
    Stalled,
    /// The backend did not send the whole response.
    Broken(E),
}

impl<E> From<Reset> for SendError<E> {
    fn from(_: Reset) -> Self {
        Self::ByClient
    }
}

type SendResult<T, B> = Result<T, SendError<<B as http_body::Body>::Error>>;

/// Sends one response body. Dropping it records the bytes that were not delivered.
pub struct ResponseSender<'a, B: DownloadBody, R: ResponseStream> {
    response: &'a mut R,
    body: B,
    /// The rest of the current frame of `body`.
    data: Bytes,
    stall: Stall,
    deadlines: &'a Deadlines,
    /// `None` if the request has no body.
    progress: Option<Rc<StreamProgress>>,
}

impl<'a, B: DownloadBody, R: ResponseStream> ResponseSender<'a, B, R> {
    /// Creates a sender. `pause_limit` is how long the client may go without reading.
    pub fn new(
        response: &'a mut R,
        body: B,
        progress: Option<Rc<StreamProgress>>,
        deadlines: &'a Deadlines,
        pause_limit: Duration,
    ) -> Self {
        Self {
            response,
            body,
            data: Bytes::new(),
            stall: Stall::new(pause_limit),
            deadlines,
            progress,
        }
    }

    /// Sends the body and its trailers, and waits until they have left the gateway.
    pub async fn send(&mut self) -> SendResult<(), B> {
        self.note_progress();
        loop {
            match poll_fn(|cx| self.poll_frame(cx))
                .await?
                .map(Frame::into_data)
            {
                // An empty frame is skipped. If it was the last, the next poll ends the stream.
                Some(Ok(data)) if data.is_empty() => {}
                Some(Ok(data)) => {
                    let end = StreamEnd::last_if(self.body.is_end_stream());
                    self.data = data;
                    self.stall.reset();
                    poll_fn(|cx| self.poll_send(cx, end)).await?;
                    if end.is_last() {
                        break;
                    }
                }
                Some(Err(frame))
                    if frame
                        .trailers_ref()
                        .is_some_and(|fields| !fields.is_empty()) =>
                {
                    self.response
                        .send_trailers(&frame.into_trailers().unwrap_or_default())?;
                    break;
                }
                // Empty trailers are omitted, because aioquic closes its connection when it gets
                // them.
                Some(Err(_)) | None => {
                    poll_fn(|cx| self.poll_send(cx, StreamEnd::Last)).await?;
                    break;
                }
            }
        }

        self.stall.reset();
        poll_fn(|cx| self.poll_delivered(cx)).await
    }

    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<SendResult<Option<Frame<Bytes>>, B>> {
        match Pin::new(&mut self.body).poll_frame(cx) {
            Poll::Ready(frame) => Poll::Ready(frame.transpose().map_err(SendError::Broken)),
            Poll::Pending => self
                .response
                .poll_reset(cx)
                .map(|_| Err(SendError::ByClient)),
        }
    }

    /// Sends all of `data`.
    fn poll_send(&mut self, cx: &mut Context<'_>, end: StreamEnd) -> Poll<SendResult<(), B>> {
        while let Poll::Ready(sent) = self.response.poll_send(cx, &mut self.data, end) {
            sent?;
            self.note_progress();
            if self.data.is_empty() {
                return Poll::Ready(Ok(()));
            }
        }

        // The client may wait for this data before it continues its request.
        self.note_progress();
        self.body.drive_upload(cx);
        self.poll_stalled(cx)
    }

    fn poll_delivered(&mut self, cx: &mut Context<'_>) -> Poll<SendResult<(), B>> {
        if self.response.poll_delivered(cx).is_ready() {
            return Poll::Ready(Ok(()));
        }
        self.body.set_queued();
        self.poll_stalled(cx)
    }

    fn poll_stalled(&mut self, cx: &mut Context<'_>) -> Poll<SendResult<(), B>> {
        self.stall.allow(self.body.pause_limit());
        ready!(
            self.stall
                .poll(cx, self.deadlines, || self.response.progress())
        );
        Poll::Ready(Err(SendError::Stalled))
    }

    fn note_progress(&self) {
        if let Some(progress) = &self.progress {
            progress.response_progress.set(true);
        }
    }
}

impl<B: DownloadBody, R: ResponseStream> Drop for ResponseSender<'_, B, R> {
    fn drop(&mut self) {
        let missing = self.data.len() as u64 + self.response.undelivered();
        if missing > 0 {
            self.body.set_undelivered(missing);
        }
    }
}
