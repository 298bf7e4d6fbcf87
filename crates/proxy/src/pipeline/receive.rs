//! Stage `receive`: checks the head of a request and determines its client, host and path.

pub mod client_address;
mod client_cert_header;
pub mod head;
pub mod request;
pub mod target;
pub mod visitor;

use http::{HeaderValue, Version};
use portcullis_base::message::Request;
use portcullis_snapshot::Snapshot;

use self::request::ClientRequest;
use self::target::CanonicalPath;
use self::visitor::Visitor;
use super::connection::ClientConnection;
use super::context::RequestContext;
use super::refusal::Refusal;
use super::settings::RequestSettings;
use crate::client::body::RequestBody;
use crate::exchange::headers::{join_cookies, strip_named_by_connection};

/// Checks the head and returns its authority. The caller keeps that, so that the host can be a part of it.
#[inline]
pub fn authority(
    connection: &ClientConnection,
    head: &Request<RequestBody>,
    settings: &RequestSettings,
) -> Result<Option<HeaderValue>, Box<Refusal>> {
    // The fields that the gateway adds to a subrequest do not count against the limit of the client.
    if connection.subrequest.is_none() {
        head::check(head, &settings.settings)?;
    }
    Ok(target::authority(head)?.map(|authority| connection.keep_authority(authority)))
}

#[inline]
pub fn receive<'a, 'c: 'a>(
    connection: &'a ClientConnection,
    head: &'a mut Request<RequestBody>,
    authority: Option<&'a HeaderValue>,
    context: &mut RequestContext<'c>,
) -> Result<ClientRequest<'a>, Box<Refusal>> {
    let mut visitor = Visitor::new(connection, context.settings, authority, head.headers());
    context.client = visitor.address.client;
    context.record.set_client(context.client);
    let host = match &connection.subrequest {
        // `mirror-host` and `auth-snippet` can change the field, but not where the request goes.
        Some(subrequest) => Some(subrequest.host.as_str().into()),
        None => target::host(authority, connection.sni())?,
    };
    if visitor.forwarded.is_some() {
        visitor.check_forwarded_host(host.as_deref());
    }
    context.record.set_host(host.as_deref().unwrap_or_default());
    context.allows_hsts = host.as_deref().map(target::allows_hsts);
    let path = CanonicalPath::normalize(head, || {
        let takes_any_path = |snapshot: &Snapshot| snapshot.takes_any_path(connection.site, host.as_deref());
        let is_visitor =
            connection.subrequest.is_none() && connection.tunnel.is_none() && context.accel.is_none();
        is_visitor && connection.pipeline.worker.with_snapshot(takes_any_path)
    })?;
    // Rules, the key of a cache and the backend must all read the same fields.
    if head.version() < Version::HTTP_2 {
        strip_named_by_connection(head.headers_mut());
    }
    join_cookies(head.headers_mut());
    Ok(ClientRequest::new(head, visitor, host, path))
}
