//! The body that the client gets: it is compressed, counted for the log, and ended by policy
//! changes.

use std::mem;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use portcullis_base::grpc::GrpcDialect;
use portcullis_snapshot::backends::endpoint_load::OpenRequest;
use portcullis_telemetry::host_events::HostErrorEvent;
use portcullis_telemetry::reasons::HostErrorCause;

use super::compression::encoder::BodyEncoder;
use super::grpc_web::{self, Translated};
use crate::client::body::RequestBody;
use crate::client::service::DownloadBody;
use crate::exchange::grpc_web::ResponseEncoder;
use crate::exchange::guards::ExchangeGuard;
use crate::exchange::journal::CLIENT_CLOSED;
use crate::exchange::limiter::InFlightSlot;
use crate::exchange::record::RequestRecord;
use crate::upstream::body::ResponseBody;
use crate::upstream::error::{FailureReason, UpstreamError};
use crate::upstream::upgraded::Upgraded;

/// Response body that updates the access log record.
pub enum RecordedBody {
    Response(Box<LoggedBody>),
    /// A gRPC response that the client gets as gRPC-Web.
    GrpcWeb(Box<LoggedBody>, Box<ResponseEncoder>),
    /// Replaces the body of a 101 response. `None` after the server has taken it.
    Tunnel(Option<Box<UpgradeTunnel>>),
}

/// An ordinary response body, with the record that is logged when it is dropped.
pub struct LoggedBody {
    body: ResponseBody<RequestBody>,
    /// Set if the response is compressed.
    encoder: Option<Box<BodyEncoder>>,
    record: RequestRecord,
    /// Whether the body is complete, or the reason for the abort has been recorded.
    ended: bool,
}

/// Connection to a backend after a protocol upgrade, with the resources that the request holds.
pub struct UpgradeTunnel {
    pub backend: Upgraded,
    /// Closes the tunnel if a policy change denies it.
    pub guard: Option<ExchangeGuard>,
    pub slot: Option<InFlightSlot>,
    pub open: Option<OpenRequest>,
}

impl RecordedBody {
    /// Ties `record` to `body`. After an upgrade, the record ends with the response head, and the
    /// tunnel takes over the resources that must last while it is open.
    pub fn new(
        body: ResponseBody<RequestBody>,
        encoder: Option<Box<BodyEncoder>>,
        mut record: RequestRecord,
    ) -> Self {
        match body {
            ResponseBody::Upgraded(backend) => {
                let guard = record.guard.take();
                let slot = record.slot.take();
                let open = record.open.take();
                Self::Tunnel(Some(Box::new(UpgradeTunnel {
                    backend: *backend,
                    guard,
                    slot,
                    open,
                })))
            }
            body => {
                let ended = record.is_without_body();
                Self::Response(Box::new(LoggedBody {
                    body,
                    encoder,
                    record,
                    ended,
                }))
            }
        }
    }

    /// Translates the body of a gRPC response into `dialect`.
    pub fn translate_to(&mut self, dialect: GrpcDialect) {
        *self = match mem::replace(self, Self::Tunnel(None)) {
            Self::Response(body) if !body.is_end_stream() => {
                Self::GrpcWeb(body, Box::new(ResponseEncoder::new(dialect)))
            }
            other => other,
        };
    }

    fn logged(&mut self) -> Option<&mut LoggedBody> {
        match self {
            Self::Response(body) | Self::GrpcWeb(body, _) => Some(body),
            Self::Tunnel(_) => None,
        }
    }
}

impl LoggedBody {
    /// Returns the next frame for the client and counts it, unless a new policy denies the
    /// exchange.
    fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, UpstreamError>>> {
        if let Some(guard) = &self.record.guard
            && guard.poll_denied(cx).is_ready()
        {
            self.body = ResponseBody::Empty;
            return Poll::Ready(Some(Err(self.broken(FailureReason::PolicyChanged.into()))));
        }

        let frame = match &mut self.encoder {
            None => Pin::new(&mut self.body).poll_frame(cx),
            Some(encoder) => encoder.poll_in_turns(cx, &mut self.body),
        };

        // If substitution or compression changes the body, the log also gets the original length.
        let substituted = self.body.substituted_bytes();
        if let Some(length) = substituted.or_else(|| Some(self.encoder.as_ref()?.consumed())) {
            self.record.set_original_length(length);
        }

        match ready!(frame) {
            Some(Ok(frame)) => {
                self.record.sent += frame.data_ref().map_or(0, Bytes::len) as u64;

                // Trailers are the last frame, and the server need not poll again after them.
                if let Some(trailers) = frame.trailers_ref() {
                    self.ended = true;
                    self.record.set_call_trailers(trailers);
                }
                Poll::Ready(Some(Ok(frame)))
            }
            Some(Err(error)) => Poll::Ready(Some(Err(self.broken(error)))),
            None => {
                self.ended = true;
                Poll::Ready(None)
            }
        }
    }

    /// Like [`Self::poll_frame`], for a gRPC-Web client.
    #[inline(never)]
    fn poll_grpc_web(
        &mut self,
        cx: &mut Context<'_>,
        encoder: &mut ResponseEncoder,
    ) -> Poll<Option<Result<Frame<Bytes>, UpstreamError>>> {
        // The log has the bytes that the client gets.
        let sent = self.record.sent;
        let Some(frame) = ready!(self.poll_frame(cx)) else {
            return Poll::Ready(None);
        };

        let data = match grpc_web::translate(encoder, frame) {
            Ok(Translated::Messages(data)) => data,
            Ok(Translated::Last(data)) => {
                self.body = ResponseBody::Empty;
                self.record.guard = None;
                data
            }
            Err(error) if self.record.is_broken() => return Poll::Ready(Some(Err(error))),
            Err(error) => return Poll::Ready(Some(Err(self.broken(error)))),
        };
        self.record.sent = sent + data.len() as u64;
        Poll::Ready(Some(Ok(Frame::data(data))))
    }

    fn is_end_stream(&self) -> bool {
        match &self.encoder {
            Some(encoder) => encoder.is_end_stream(),
            None => self.body.is_end_stream(),
        }
    }

    /// Records that the response ends with `error`, and returns the error.
    fn broken(&mut self, error: UpstreamError) -> UpstreamError {
        self.ended = true;
        self.record.set_broken(error.reason.name());
        self.record.fail_call(error.status());

        if error.reason == FailureReason::UncertainEnd {
            // The client only sees its connection break, so the log must explain it.
            let route = self
                .record
                .route
                .as_ref()
                .map(|route| route.owner.to_string());
            tracing::warn!(route, %error, "response aborted");
        }

        let cause = HostErrorCause::Exchange(error.reason.name());
        self.record
            .count_error(HostErrorEvent::new(cause, Some(self.record.status)));
        error
    }
}

impl Drop for LoggedBody {
    fn drop(&mut self) {
        if !self.ended && !self.is_end_stream() {
            self.record.set_broken(CLIENT_CLOSED);
        }
    }
}

impl DownloadBody for RecordedBody {
    type Tunnel = Box<UpgradeTunnel>;

    fn take_tunnel(&mut self) -> Option<Box<UpgradeTunnel>> {
        match self {
            Self::Response(_) | Self::GrpcWeb(..) => None,
            Self::Tunnel(tunnel) => tunnel.take(),
        }
    }

    fn drive_upload(&mut self, cx: &mut Context<'_>) {
        if let Some(recorded) = self.logged() {
            recorded.body.drive_upload(cx);
        }
    }

    fn pause_limit(&mut self) -> Duration {
        let route = self.logged().and_then(|it| it.record.route.as_ref());
        route.map_or(Duration::ZERO, |route| route.policy.download_pause)
    }

    fn set_queued(&mut self) {
        if let Some(recorded) = self.logged() {
            recorded.body = ResponseBody::Empty;
            recorded.encoder = None;
            recorded.ended = true;
            recorded.record.finish();
        }
    }

    fn set_undelivered(&mut self, bytes: u64) {
        // If the backend has failed, the client still gets what is queued.
        if let Some(recorded) = self.logged()
            && !recorded.record.is_broken()
        {
            recorded.record.sent = recorded.record.sent.saturating_sub(bytes);
            recorded.record.set_broken(CLIENT_CLOSED);
        }
    }
}

impl Body for RecordedBody {
    type Data = Bytes;
    type Error = UpstreamError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, UpstreamError>>> {
        match self.get_mut() {
            Self::Response(recorded) => recorded.poll_frame(cx),
            Self::GrpcWeb(recorded, encoder) => recorded.poll_grpc_web(cx, encoder),
            Self::Tunnel(_) => Poll::Ready(None),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Response(recorded) | Self::GrpcWeb(recorded, _) => recorded.is_end_stream(),
            Self::Tunnel(_) => true,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Response(recorded) if recorded.encoder.is_some() => SizeHint::default(),
            Self::Response(recorded) => recorded.body.size_hint(),
            Self::GrpcWeb(..) => SizeHint::default(),
            Self::Tunnel(_) => SizeHint::with_exact(0),
        }
    }
}
