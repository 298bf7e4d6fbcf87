//! Phases of a request.
//!
//! [`ClientConnection::route`] runs the phases that select the backend; [`ClientConnection::admit`] and
//! [`ClientConnection::answer`] run the others. Each phase is a function in its own file, which continues or returns
//! a [`Refusal`]. To add one, write such a function and call it in the list.

mod access;
pub mod affinity;
mod alt_svc;
mod attempts;
mod auth_responses;
mod backend;
mod balancing;
mod blocked;
mod body;
mod body_limit;
mod canary;
mod client_address;
mod client_auth;
mod client_cert_header;
mod compression;
pub mod connection;
mod context;
mod cookies;
mod cors;
pub mod digest;
pub mod dry_run;
mod error_pages;
mod errors;
mod external_auth;
mod forward;
mod head;
mod header_rules;
mod limits;
mod local;
mod login;
mod matching;
mod mirror;
mod misdirected;
mod passwords;
mod redirects;
mod refusal;
mod request_headers;
mod response;
mod responses;
mod rewrite;
mod settings;
pub mod shared;
mod side_request;
mod snippets;
mod target;
mod trace;
mod view;
mod waypoint;

use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Instant;

use bytes::BytesMut;
use http::{Request, Response, Version};
use http_body::Body;

use self::backend::Destination;
use self::body::{RecordedBody, UpgradeTunnel};
use self::connection::ClientConnection;
use self::context::RequestContext;
use self::error_pages::prepared::ErrorPage;
use self::external_auth::AuthRequest;
use self::header_rules::FilledRules;
use self::mirror::MirrorRequests;
use self::refusal::Refusal;
use self::snippets::ForResponse;
use self::target::CanonicalPath;
use self::view::RequestView;
use super::client::body::RequestBody;
use super::client::http1::head::HeadError;
use super::client::service::{ClientLimits, Service};
use super::client::stream::ClientStream;
use super::exchange::headers::client_fields::ClientFields;
use super::exchange::interim::Interim;
use super::exchange::record::Record;
use super::upstream::body::ResponseBody;
use crate::net::relay::relay;

/// Result of the routing phases.
struct Routed {
    destination: Destination,
    /// The route requires basic authentication.
    authenticates: bool,
    /// Request to the external authentication service.
    external_auth: Option<Box<AuthRequest>>,
    mirror: Option<Box<MirrorRequests>>,
    /// Header fields about the client.
    client_fields: Rc<ClientFields>,
}

impl ClientConnection {
    /// Selects the route and the backend, and prepares the request. Never waits, and keeps only the route and its
    /// cluster from the snapshot.
    fn route(
        &self,
        request: &mut Request<RequestBody>,
        context: &mut RequestContext,
    ) -> Result<Routed, Box<Refusal>> {
        let (settings, record) = (&*context.settings, &mut context.record);
        head::check(request, &settings.settings)?;
        let forwarded = client_address::forwarded(self, request.headers(), settings);
        let client = client_address::identify(self, forwarded.as_ref(), settings, record)?;
        let authority = target::authority(request)?;
        let host = target::host(authority.as_ref(), self.sni())?;
        record.set_host(host.as_deref().unwrap_or_default());
        context.allows_hsts = host.as_deref().map(redirects::allows_hsts);
        blocked::check(request.headers(), settings.blocked_fields.as_ref())?;
        let mut path = CanonicalPath::normalize(request)?;
        local::limit_forwards(request)?;

        let (destination, authenticates, external_auth, mirror, certificate, scripted) =
            self.pipeline.worker.with_snapshot(|snapshot| {
                if let Some(tunnel) = &self.tunnel {
                    return Ok((
                        waypoint::destination(snapshot, tunnel, request)?,
                        false,
                        None,
                        None,
                        None,
                        None,
                    ));
                }
                let host = host.as_deref();
                let matched = matching::find(snapshot, self.site, host, path.of(request.uri()), request);
                let view = &RequestView {
                    request,
                    connection: self,
                    settings,
                    snapshot,
                    client,
                    forwarded: forwarded.as_ref(),
                    authority: authority.as_ref(),
                    host,
                    path: path.of(request.uri()),
                    rules: matched.rules,
                    listener: matched.listener,
                };
                local::answer_health_check(view)?;
                local::answer_acme_challenge(view)?;
                misdirected::check(view)?;
                let route = matched.route;
                let mut scripted = snippets::at_host(view, route);
                let route = scripted.as_ref().map_or(route, |scripted| scripted.route(view, route));
                record.route = route.cloned();
                if settings.settings.otlp_collector_host.is_some() {
                    record.trace = trace::start(view, route.map(|route| &**route));
                }
                let certificate = client_auth::check(view)?;
                let matched = view.rules.zip(route).or_else(|| matching::unmatched(view));
                if let Some((_, route)) = matched {
                    context.error_page = ErrorPage::prepare(view, route, context.grpc.as_ref());
                    context.cors = cors::check(view, route)?;
                }
                let (error_page, header_rules) = (&mut context.error_page, &mut context.header_rules);
                let mut response = ForResponse { error_page, header_rules };
                if let Some(scripted) = &mut scripted {
                    scripted.answer(view, &mut response)?;
                }
                let Some((host, route)) = matched else { return Err(Refusal::no_route()) };
                let route = snippets::at_route(view, host, route, &mut scripted, &mut response)?;
                redirects::to_https(view, host, route)?;
                let certificate = certificate.or(client_auth::check_unencrypted(view, host, route)?);
                access::check_enforced(view, route)?;
                redirects::follow(view, route)?;
                rewrite::redirect(view, route)?;
                let authenticates = access::check(view, route)?;
                let external_auth = if authenticates { external_auth::prepare(view, route)? } else { None };
                record.slot = limits::admit(view, route, record.started())?;
                let authenticates = authenticates && login::start(view, route, context.grpc.as_ref())?;
                let destination = backend::choose(view, route, record)?;
                let rules = destination.route.policy.headers.as_deref();
                context.header_rules = match &scripted {
                    Some(scripted) => scripted.header_rules(view, rules),
                    None => rules.map(|rules| FilledRules::new(rules, &view.request_values()).into()),
                };
                let mirror = mirror::prepare(view, &destination.route);
                Ok((destination, authenticates, external_auth, mirror, certificate, scripted))
            })?;

        let full = settings.settings.compute_full_forwarded_for;
        let client_fields = self.client_fields(authority.as_ref(), forwarded.as_ref(), full);
        body_limit::apply(request, &destination.route.policy, record)?;
        let forwarded_host = forwarded.and_then(|forwarded| forwarded.host);
        request_headers::apply(self, request, authority, forwarded_host, settings, record);
        if let Some(trace) = &record.trace {
            trace.propagate(request.headers_mut());
        }
        if let Some(certificate) = certificate {
            certificate.insert_into(request.headers_mut());
        }
        let mut client_fields = client_fields;
        if let Some(rules) = &context.header_rules {
            rules.apply_to_request(request.headers_mut(), &mut client_fields);
        }
        let is_final = scripted.map_or(Ok(false), |scripted| scripted.rewrite(request, &mut path))?;
        if let Some(rewrite) = &destination.route.rewrite {
            rewrite::rewrite(request, &path, rewrite, is_final)?;
        }
        Ok(Routed { destination, authenticates, external_auth, mirror, client_fields })
    }

    /// Runs the phases before the request is forwarded.
    async fn admit(
        &self,
        request: &mut Request<RequestBody>,
        context: &mut RequestContext,
    ) -> Result<Routed, Box<Refusal>> {
        let mut routed = self.route(request, context)?;
        if let Some(auth) = routed.destination.route.policy.auth.as_ref().filter(|_| routed.authenticates) {
            let grpc = context.grpc.as_ref();
            login::check(auth, &self.pipeline.passwords, request.headers(), grpc).await?;
        }
        if let Some(external) = routed.external_auth.take() {
            Box::pin(external.check(self, request, &routed.client_fields, context)).await?;
        }
        if let Some(mirror) = routed.mirror.take() {
            mirror.send(self, request, &routed.client_fields);
        }
        Ok(routed)
    }

    /// Runs all phases except those for responses.
    async fn answer(
        &self,
        request: &mut Request<RequestBody>,
        context: &mut RequestContext,
        interim: Option<&Interim>,
    ) -> Response<ResponseBody<RequestBody>> {
        let admitted = self.admit(request, context).await;
        if let Some(page) = &mut context.error_page {
            page.keep_header(request.headers());
        }
        let routed = match admitted {
            Ok(routed) => routed,
            Err(refusal) => {
                errors::count_refusal(self, context, request.headers(), &refusal);
                return context.refuse(*refusal, request.headers()).map(ResponseBody::from);
            }
        };
        let Routed { destination, client_fields, .. } = &routed;
        let (sent, retries) = (Instant::now(), context.settings.retries);
        let rules = destination.route.policy.retries.as_ref();
        let retries = rules.map_or(retries, |rules| retries.with(rules));
        let (guard, forwarded) = match rules.and_then(|rules| rules.attempts.as_deref()) {
            None => {
                forward::forward(self, destination.backend(), client_fields, request, retries, interim).await
            }
            Some(rules) => {
                let backend = destination.backend();
                Box::pin(attempts::forward_by(rules, self, backend, client_fields, request, retries, interim))
                    .await
            }
        };
        if forwarded.as_ref().map_or(true, |response| response.status().is_server_error()) {
            errors::count_failure(self, &context.record, &guard, &forwarded);
        }
        context.record.set_forwarded(sent.elapsed(), guard, forwarded.is_ok());
        if let Some(by_load) = &destination.by_load {
            context.record.open = by_load.answered(sent.elapsed());
        }
        match forwarded {
            Ok(mut response) => {
                response::from_backend(&mut response, destination.cookie(), context);
                match destination.route.policy.download_rate {
                    Some(rate) => response.map(|body| body.throttled(rate, &self.pipeline.worker.deadlines)),
                    None => response,
                }
            }
            Err(error) => {
                tracing::debug!(client = %self.peer, %error, "request failed");
                context.fail(&error).map(ResponseBody::from)
            }
        }
    }

    /// Returns the record of a request with an invalid head.
    fn refused(&self, error: HeadError, version: Version) -> Record {
        let journal = &self.pipeline.worker.journal;
        let mut record = Record::unread(journal, version, self.peer.ip(), self.tls.is_some());
        record.set_reason(error.name());
        record.status = error.status();
        record
    }
}

impl Service for ClientConnection {
    type Body = RecordedBody;

    async fn call(
        &self,
        mut request: Request<RequestBody>,
        interim: Option<&Interim>,
    ) -> Response<RecordedBody> {
        let mut context = RequestContext::new(self, &request);
        let mut response = self.answer(&mut request, &mut context, interim).await;
        if let Some(page) = context.error_page.take()
            && page.replaces(response.status(), context.is_from_backend)
        {
            // Boxed, to keep the future of the common case small.
            response = Box::pin(page.replace(response, self, &mut context)).await;
        }
        response::finish(&mut response, &context, self);
        context.record.status = response.status();
        let encoder = match &context.settings.compression {
            Some(compression) if !context.record.is_without_body() => {
                let length = response.body().size_hint().exact();
                compression.apply(&mut response, context.coding, length)
            }
            _ => None,
        };
        response.map(|body| RecordedBody::new(body, encoder, context.record))
    }

    fn refuse(&self, error: HeadError, version: Version) -> Response<RecordedBody> {
        let response = responses::plain(error.status(), &error.to_string());
        response.map(|body| RecordedBody::new(body.into(), None, self.refused(error, version)))
    }

    fn log_refused(&self, error: HeadError, version: Version) {
        drop(self.refused(error, version));
    }

    fn limits(&self) -> ClientLimits {
        self.pipeline.settings().limits
    }

    fn panicked(&self) {
        self.pipeline.worker.journal.stats.panics.add_one();
    }

    async fn upgraded(&self, client: ClientStream, read_ahead: BytesMut, tunnel: Box<UpgradeTunnel>) {
        let UpgradeTunnel { backend, guard, slot: _slot, open: _open } = *tunnel;
        let (client, backend_side) =
            ((client, read_ahead.into()), (backend.stream, backend.read_ahead.into()));
        let deadlines = &self.pipeline.worker.deadlines;
        let mut tunnel = pin!(relay(client, backend_side, deadlines, backend.idle_timeout));
        poll_fn(|cx| match &guard {
            Some(guard) if guard.poll_denied(cx).is_ready() => Poll::Ready(()),
            _ => tunnel.as_mut().poll(cx).map(drop),
        })
        .await;
    }
}
