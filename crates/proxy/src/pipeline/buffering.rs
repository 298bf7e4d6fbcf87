//! Shields backends from slow clients (`proxy-request-buffering`, `proxy-buffering`). Only admitted
//! requests get here, so an unauthenticated client cannot fill a protected route's buffers.
//!
//! gRPC calls, upgrades and event streams are never buffered, because each side may wait for the
//! other.

use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;

use http::header::{CONTENT_TYPE, EXPECT, UPGRADE};
use http::{HeaderName, StatusCode};
use http_body::Body;
use http_body_util::BodyExt;
use portcullis_base::message::{Request, Response};
use portcullis_base::names::object::{ObjectName, ServicePortRef};
use portcullis_settings::Settings;
use portcullis_snapshot::backends::clusters::ClusterKey;
use portcullis_snapshot::routing::hosts::{Route, RoutePolicy};
use portcullis_telemetry::overload::Shedding;
use portcullis_telemetry::reasons::Reason;

use super::context::RequestContext;
use super::receive::request::ClientRequest;
use super::refusal::Refusal;
use super::responses::grpc_type;
use super::scripted;
use super::shared::Pipeline;
use crate::client::body::RequestBody;
use crate::exchange::body_error::RequestBodyError;
use crate::exchange::buffered::{BufferOverflow, Buffered, OpenFile};
use crate::exchange::record::RequestRecord;
use crate::exchange::spool::{SpoolError, SpoolQuota};
use crate::upstream::body::ResponseBody;

const X_ACCEL_BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");
const EVENT_STREAM: &[u8] = b"text/event-stream";
/// A body that reaches this fraction of `request-buffer-limit` counts as too large for the buffer,
/// even if other bodies have filled the rest.
const LARGE: usize = 16;

/// Whether the body of the request is read before it is forwarded.
#[inline]
pub fn applies(request: &ClientRequest<'_>, policy: &RoutePolicy) -> bool {
    policy.buffers_body
        && !request.head().body().is_end_stream()
        && !policy.protocol.is_http2()
        && grpc_type(request.headers()).is_none()
        && !request.headers().contains(UPGRADE)
}

/// Reads the body before a backend is selected. A body that does not fit continues as a stream.
/// Only a small body of unknown length is refused instead, because its backend may need a
/// `Content-Length`.
pub async fn buffer(
    request: &mut ClientRequest<'_>,
    route: &Route,
    max_body: Option<u64>,
    record: &mut RequestRecord,
) -> Result<(), Box<Refusal>> {
    // A request that has exhausted its CPU allowance will be refused, so its body is not read.
    Refusal::check_work()?;
    let pipeline = &request.visitor().connection.pipeline;
    let settings = &request.visitor().settings.settings;
    let length = request.head().body().size_hint().exact();

    // A request body may use all of `request-buffer-limit`, and has no further limit per file.
    let files = BodyFiles {
        pipeline: pipeline.clone(),
        owner: route.owner.clone(),
        divisor: 1,
        limit: u64::MAX,
    };
    let room = files.quota(settings);

    let (source, memory) = match length {
        // A body that is known not to fit stays a stream.
        Some(length) if length > room.most() as u64 => return Ok(()),
        // A known length has already been checked against `max_body`.
        Some(_) => (request.take_body(), None),
        // The size limit could not be checked in advance, so it is enforced while reading.
        None => {
            let (source, counted) = request.take_body().limited(max_body);
            record.counted = Some(counted);
            let memory = pipeline.worker.budgets.take_buffer(&route.owner.namespace);
            (source, Some(memory))
        }
    };

    let mut body = Box::new(Buffered::new(source, memory, files.into_opener()));
    let filled = poll_fn(|cx| body.poll_fill(cx)).await;
    if let Some(Err(error)) = &body.end {
        return Err(broken(error));
    }

    match filled {
        // The buffer is full, and more of the body is to come. A body that has reached `1 / LARGE`
        // of the capacity counts as too large, even if other bodies have filled the rest. A large
        // body streams, and so does one of known length, whose backend still gets a
        // `Content-Length`.
        Err(overflow) if body.source.is_some() => {
            let is_large = matches!(overflow, BufferOverflow::NoRoom(SpoolError::TooLarge))
                || body.waiting() >= room.capacity / LARGE;
            if length.is_none() && !is_large {
                return Err(refusal(overflow, pipeline));
            }
            request.set_started_body(RequestBody::Buffered(body));
        }
        // The source has ended, so the whole body is here, even if its last piece filled the
        // buffer.
        _ => request.set_complete_body(RequestBody::Stored(Box::new(body.into_stored()))),
    }
    Ok(())
}

/// Buffers the response body, so that the backend need not wait for a slow client. Must run before
/// `X-Accel-Buffering` is removed.
#[inline]
pub fn buffer_response(
    response: &mut Response<ResponseBody<RequestBody>>,
    route: &Route,
    context: &RequestContext<'_>,
) {
    let is_streamed = matches!(
        response.body(),
        ResponseBody::Http1(_) | ResponseBody::Http2(_) | ResponseBody::Timed(_)
    );
    if is_streamed
        && (route.policy.buffers_response || route.policy.follows_accel)
        && is_buffered(response, &route.policy, context)
    {
        let pipeline = context.connection.pipeline.clone();
        let owner = route.owner.clone();
        // Responses leave room for the uploads that need it.
        let files = BodyFiles {
            pipeline,
            owner,
            divisor: 2,
            limit: route.policy.max_response_file,
        };
        response.body_mut().buffer(files.into_opener());
    }
}

/// Whether the route or the backend's `X-Accel-Buffering` asks for buffering, and the response can
/// be buffered.
#[inline(never)]
fn is_buffered<B>(
    response: &Response<B>,
    policy: &RoutePolicy,
    context: &RequestContext<'_>,
) -> bool {
    let mut rules = scripted::header_rules(context.scripted.as_deref(), policy.headers.as_deref());
    let stated = response.headers().get(X_ACCEL_BUFFERING);
    let is_wanted = match stated.map(|stated| stated.as_bytes()) {
        Some(_) if rules.any(|rules| rules.ignores_accel_buffering) => policy.buffers_response,
        Some(stated) if stated.eq_ignore_ascii_case(b"no") => false,
        Some(stated) if stated.eq_ignore_ascii_case(b"yes") => true,
        _ => policy.buffers_response,
    };

    let kind = response
        .headers()
        .get(CONTENT_TYPE)
        .and_then(|kind| kind.as_bytes().get(..EVENT_STREAM.len()));
    is_wanted
        && context.recipient.reads_pages()
        && !kind.is_some_and(|kind| kind.eq_ignore_ascii_case(EVENT_STREAM))
}

/// Reads and drops a body that is still arriving. A client that gets a 2xx status early must still
/// finish its upload, and some then hang. Only a body of known length is read: it was checked
/// against `proxy-body-size`, while other bodies may never end.
pub async fn discard(request: &mut Request<RequestBody>) {
    if request.body().size_hint().exact().is_some() && !request.headers().contains(EXPECT) {
        while let Some(Ok(_)) = request.body_mut().frame().await {}
    }
}

/// The settings for a body's temporary files.
struct BodyFiles {
    pipeline: Rc<Pipeline>,
    owner: ObjectName,
    /// The files get at most this fraction of `request-buffer-limit`.
    divisor: u64,
    /// The limit for one file, in bytes.
    limit: u64,
}

impl BodyFiles {
    fn quota(&self, settings: &Settings) -> SpoolQuota {
        let size = |bytes| usize::try_from(bytes).unwrap_or(usize::MAX);
        SpoolQuota {
            folder: settings.request_buffer_dir.clone(),
            namespace: self.owner.namespace.clone(),
            capacity: size(settings.request_buffer_limit / self.divisor),
            limit: size(self.limit),
        }
    }

    /// Returns the function that opens a file. Each file counts like a request to a backend that is
    /// named after the Ingress.
    fn into_opener(self) -> Box<OpenFile> {
        Box::new(move || {
            let key = ClusterKey {
                service: self.owner.clone(),
                port: ServicePortRef::First,
                by_service: false,
            };

            let worker = &self.pipeline.worker;
            let settings = self.pipeline.worker.settings();
            let open = worker
                .budgets
                .admit(&Arc::new(key), settings.max_connections)?;
            Ok((self.pipeline.spool.file(self.quota(&settings)), open))
        })
    }
}

fn refusal(overflow: BufferOverflow, pipeline: &Pipeline) -> Box<Refusal> {
    match overflow {
        BufferOverflow::NoDescriptor(exhausted) => {
            Refusal::new(exhausted.reason(), "too many uploads are in flight")
        }
        BufferOverflow::NoRoom(SpoolError::Io(_)) | BufferOverflow::NoFile => {
            pipeline.worker.budgets.count(Shedding::RequestBuffer);
            Refusal::new(
                Reason::RequestBufferUnusable,
                "the request body cannot be buffered",
            )
        }
        BufferOverflow::NoRoom(_) => {
            pipeline.worker.budgets.count(Shedding::RequestBuffer);
            Refusal::new(
                Reason::RequestBufferFull,
                "there is no room to buffer the request body",
            )
        }
    }
}

/// Returns the response to a request whose body could not be read.
pub fn broken(error: &RequestBodyError) -> Box<Refusal> {
    let (status, reason) = match error {
        RequestBodyError::TooLarge => (StatusCode::PAYLOAD_TOO_LARGE, Reason::BodyTooLarge),
        RequestBodyError::TimedOut => (StatusCode::REQUEST_TIMEOUT, Reason::ClientBody),
        _ => (StatusCode::BAD_REQUEST, Reason::ClientBody),
    };
    Refusal::with_status(status, reason, error.to_string())
}
