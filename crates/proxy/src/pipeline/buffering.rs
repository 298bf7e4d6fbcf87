//! Reads a request body of unknown length before a backend is selected (`proxy-request-buffering`), for backends that
//! need a `Content-Length`. Only admitted requests get here, so a stranger cannot fill the buffers of a protected route.

use std::mem::take;
use std::sync::Arc;

use http::StatusCode;
use http::header::{EXPECT, UPGRADE};
use http_body::Body;
use http_body_util::BodyExt;
use portcullis_base::message::Request;
use portcullis_base::names::object::ServicePortRef;
use portcullis_settings::Settings;
use portcullis_snapshot::clusters::ClusterKey;
use portcullis_snapshot::hosts::{BackendProtocol, Route, RoutePolicy};
use portcullis_telemetry::overload::Shedding;
use portcullis_telemetry::reasons::Reason;

use super::receive::request::ClientRequest;
use super::refusal::Refusal;
use super::responses::grpc_type;
use super::shared::Pipeline;
use crate::client::body::RequestBody;
use crate::client::body::buffered::BufferedBody;
use crate::exchange::body_error::RequestBodyError;
use crate::exchange::budgets::InFlight;
use crate::exchange::record::Record;
use crate::exchange::spool::{SpoolError, SpoolFile};

/// Bytes of one body. More go to a file.
const MAX_IN_MEMORY: usize = 64 << 10;

/// gRPC calls and upgrades can wait for the response before they continue.
#[inline]
pub fn applies(request: &ClientRequest<'_>, policy: &RoutePolicy) -> bool {
    policy.buffers_body
        && request.head().body().size_hint().exact().is_none()
        && !matches!(policy.protocol, BackendProtocol::H2c | BackendProtocol::Grpcs)
        && grpc_type(request.headers()).is_none()
        && !request.headers().contains(UPGRADE)
}

/// Trailers are dropped, because a message with a length cannot have any.
pub async fn buffer(
    request: &mut ClientRequest<'_>,
    route: &Route,
    record: &mut Record,
) -> Result<(), Box<Refusal>> {
    Refusal::check_work()?;
    let (pipeline, settings) = (&*request.visitor().connection.pipeline, request.visitor().settings);
    let mut overflow = Overflow { pipeline, settings: &settings.settings, route, file: None };
    let mut memory = pipeline.worker.budgets.take_buffer(&route.ingress.namespace);
    let (mut body, counted) = request.take_body().limited(route.policy.max_body);
    record.counted = Some(counted);
    let mut kept = Vec::new();
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame.map_err(|error| broken(&error))?.into_data() else { continue };
        kept.extend_from_slice(&data);
        if !data.is_empty() && (kept.len() > MAX_IN_MEMORY || !memory.grow(data.len())) {
            drop(data);
            overflow.write(take(&mut kept)).await?;
            memory.shrink(usize::MAX);
        }
    }
    let body = BufferedBody::new(overflow.file, kept.into(), memory);
    request.set_complete_body(RequestBody::Buffered(Box::new(body)));
    Ok(())
}

/// Reads and drops a body that is on its way. A client that gets a 2xx status earlier must still finish its upload, and
/// some then hang. A known length was checked against `proxy-body-size`; other bodies may never end.
pub async fn discard(request: &mut Request<RequestBody>) {
    if request.body().size_hint().exact().is_some() && !request.headers().contains(EXPECT) {
        while let Some(Ok(_)) = request.body_mut().frame().await {}
    }
}

/// The part of a body that is not in memory.
struct Overflow<'a> {
    pipeline: &'a Pipeline,
    settings: &'a Settings,
    route: &'a Route,
    file: Option<(SpoolFile, InFlight)>,
}

impl Overflow<'_> {
    async fn write(&mut self, data: Vec<u8>) -> Result<(), Box<Refusal>> {
        let (mut file, open) = match self.file.take() {
            Some(file) => file,
            None => self.create().await?,
        };
        let capacity = usize::try_from(self.settings.request_buffer_limit).unwrap_or(usize::MAX);
        file.append(data, capacity).await.map_err(|error| self.refusal(error))?;
        self.file = Some((file, open));
        Ok(())
    }

    /// The file counts like a request to a backend with the name of the Ingress.
    async fn create(&self) -> Result<(SpoolFile, InFlight), Box<Refusal>> {
        let owner = &self.route.ingress;
        let key =
            Arc::new(ClusterKey { service: owner.clone(), port: ServicePortRef::First, by_service: false });
        let open = self.pipeline.worker.budgets.admit(&key, self.settings.max_connections);
        let open =
            open.map_err(|exhausted| Refusal::new(exhausted.reason(), "too many uploads are in flight"))?;
        let folder = self.settings.request_buffer_dir.clone().unwrap_or_else(std::env::temp_dir);
        let file = self.pipeline.spool.create(folder, &owner.namespace).await;
        Ok((file.map_err(|error| self.refusal(error.into()))?, open))
    }

    fn refusal(&self, error: SpoolError) -> Box<Refusal> {
        let status = match error {
            SpoolError::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            SpoolError::Full => StatusCode::SERVICE_UNAVAILABLE,
            SpoolError::Io(error) => {
                tracing::warn!(
                    %error,
                    "cannot write a request body to a temporary file: set request-buffer-dir to a writable folder \
                     with free space, or proxy-request-buffering to off"
                );
                return Refusal::new(Reason::RequestBufferUnusable, "the request body cannot be buffered");
            }
        };
        self.pipeline.worker.budgets.count(Shedding::RequestBuffer);
        Refusal::with_status(status, Reason::RequestBufferFull, error.to_string())
    }
}

pub fn broken(error: &RequestBodyError) -> Box<Refusal> {
    let (status, reason) = match error {
        RequestBodyError::TooLarge => (StatusCode::PAYLOAD_TOO_LARGE, Reason::BodyTooLarge),
        RequestBodyError::TimedOut => (StatusCode::REQUEST_TIMEOUT, Reason::ClientBody),
        _ => (StatusCode::BAD_REQUEST, Reason::ClientBody),
    };
    Refusal::with_status(status, reason, error.to_string())
}
