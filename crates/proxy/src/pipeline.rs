//! The stages of a request.
//!
//! ```text
//! receive ─► route ─► access ────────► prepare ─► forward ─► respond
//! └───── ClientRequest, read-only ───┘ └ BackendRequest ─┘   every response, also refusals
//! ```
//!
//! Each stage continues or returns a [`Refusal`]. Access rules and variables read the [`ClientRequest`], so nothing that
//! is meant for the backend reaches a decision, and [`prepare`] requires the proof that the rules allowed the request.
//! A [`subrequest`] to a route of the gateway passes the same stages, and so does the target of an [`accel`] redirect.
//!
//! Matching, snippets and variables are charged to one [`work`] allowance. A request that exhausts it is refused.

mod accel;
pub mod access;
mod buffering;
pub mod connection;
mod context;
mod cookies;
pub mod dry_run;
mod fields;
mod forward;
mod last_reservations;
pub mod prepare;
mod providers;
mod receive;
mod refusal;
mod respond;
mod responses;
mod route;
mod scripted;
mod settings;
pub mod shared;
mod subrequest;
mod weighted;

use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::task::Poll;

use bytes::BytesMut;
use http::{HeaderValue, Version};
use portcullis_base::message::{Request, Response};
use portcullis_base::work::{self, Allowance};
use portcullis_net::relay::Relay;
use portcullis_snapshot::hosts::RouteAction;

use self::accel::Accel;
use self::access::{Admitted, gateway, listener};
use self::connection::ClientConnection;
use self::context::RequestContext;
use self::prepare::BackendRequest;
use self::receive::request::ClientRequest;
use self::refusal::Refusal;
use self::respond::body::{RecordedBody, UpgradeTunnel};
use self::route::{Matched, Selection};
use super::client::body::RequestBody;
use super::client::http1::head::HeadError;
use super::client::service::{ClientLimits, ClientReset, Service, UpgradedClient};
use super::exchange::interim::Interim;
use super::exchange::record::Record;

impl ClientConnection {
    /// `accel` is set for the target of an `X-Accel-Redirect`.
    async fn serve(
        &self,
        mut head: Request<RequestBody>,
        interim: Option<&Interim>,
        accel: Option<Box<Accel>>,
    ) -> Response<RecordedBody> {
        let settings = self.settings();
        let (authority, invalid) = match receive::authority(self, &head, &settings) {
            Ok(authority) => (authority, None),
            Err(refusal) => (None, Some(refusal)),
        };
        let mut context = RequestContext::new(self, &settings, &head);
        context.accel = accel;
        let mut response = 'response: {
            let refusal = match invalid {
                None => {
                    let mut allowance = Allowance::default();
                    let admitted = {
                        let mut admitting = pin!(self.admit(&mut head, authority.as_ref(), &mut context));
                        // A subrequest that its visitor waits for shares the allowance.
                        poll_fn(|cx| match self.subrequest {
                            Some(_) if work::is_metered() => admitting.as_mut().poll(cx),
                            _ => allowance.meter(|| admitting.as_mut().poll(cx)),
                        })
                        .await
                    };
                    context.allowance = allowance;
                    match admitted {
                        Ok(mut request) => {
                            break 'response forward::forward(&mut request, &mut context, interim).await;
                        }
                        Err(refusal) => refusal,
                    }
                }
                Some(refusal) => {
                    route::withhold_unrouted(&mut context);
                    refusal
                }
            };
            if refusal.accepts_upload() {
                // Boxed, to keep the future of the common case small.
                Box::pin(buffering::discard(&mut head)).await;
            }
            respond::refuse(*refusal, head.headers(), &mut context)
        };
        if !context.is_from_backend {
            respond::apply_error_rule(&mut response, &mut context);
        }
        if let Some(page) = context.error_page.take()
            && page.replaces(response.status(), context.is_from_backend)
        {
            // Boxed, to keep the future of the common case small.
            response = Box::pin(respond::replace(page, response, &mut context)).await;
        }
        if context.accel.is_some() {
            // Boxed, because the stages run again.
            let next = respond::redirect(&mut response, &mut head, authority.as_ref(), &mut context)
                .map(|(head, accel)| Box::pin(self.serve(head, interim, Some(accel))));
            if let Some(next) = next {
                drop(context);
                return next.await;
            }
        }
        if context.is_extended_connect {
            respond::to_extended_connect(&mut response, &mut context);
        }
        respond::finish(response, context)
    }

    /// Runs the stages up to `prepare`.
    async fn admit<'a, 'c: 'a>(
        &'a self,
        head: &'a mut Request<RequestBody>,
        authority: Option<&'a HeaderValue>,
        context: &mut RequestContext<'c>,
    ) -> Result<BackendRequest<'a>, Box<Refusal>> {
        let mut request = receive::receive(self, head, authority, context)
            .inspect_err(|_| route::withhold_unrouted(context))?;
        let outcome = match decide(&mut request, context).await {
            Ok((matched, admitted)) => prepare::prepare(request, matched, admitted, context),
            Err(refusal) => {
                context.plan_response(&request, None);
                Err(refusal)
            }
        };
        if work::is_exhausted() {
            (context.rules, context.error_page) = (None, None);
            return Err(Refusal::matching_limit());
        }
        outcome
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

async fn decide(
    request: &mut ClientRequest<'_>,
    context: &mut RequestContext<'_>,
) -> Result<(Matched, Admitted), Box<Refusal>> {
    let selected = match route::select(request, context) {
        Ok(Selection::Matched(matched)) => Ok(matched),
        // Boxed, to keep the future of the common case small.
        Ok(due) => Box::pin(select_after_guards(due, request, context)).await,
        Err(refusal) => Err(refusal),
    };
    let is_refused = |it: &Matched| matches!(it.route.action, RouteAction::Refuse(_));
    // Only the rules of a served route say where a token can be.
    if context.connection.tunnel.is_some() && selected.as_ref().ok().is_none_or(is_refused) {
        route::withhold_unrouted(context);
    }
    let matched = match selected {
        Ok(matched) => matched,
        Err(refusal) => {
            access::api_key::conceal(request, context);
            return Err(refusal.settled().await);
        }
    };
    if access::zones::apply_to(request, &matched.route, context.scripted.as_deref()) {
        // Boxed, to keep the future of the common case small.
        Box::pin(access::zones::admit(request, &matched.route, context)).await?;
    }
    let admitted = access::decide(request, &matched, context).await?;
    request.check_data()?;
    if buffering::applies(request, &matched.route.policy) {
        // Boxed, to keep the future of the common case small.
        Box::pin(buffering::buffer(request, &matched.route, &mut context.record)).await?;
    }
    Ok((matched, admitted))
}

/// Runs the guards of the Gateway and the filters of the listener. The filters run again if they were replaced in the
/// meantime, or if a rewrite has selected the route.
async fn select_after_guards(
    mut selection: Selection,
    request: &mut ClientRequest<'_>,
    context: &mut RequestContext<'_>,
) -> Result<Matched, Box<Refusal>> {
    const MAX_ROUNDS: usize = 4;
    let (of_client, mut rounds, mut filters) = (request.headers().clone(), 0.., None);
    let matched = loop {
        match selection {
            Selection::Matched(matched) => break matched,
            _ if rounds.next() == Some(MAX_ROUNDS) => return Err(listener::keep_changing()),
            Selection::NeedsGateway(guards) => gateway::admit(&guards, request, context).await?,
            Selection::NeedsFilters(due) => filters.insert(due).run(request, context).await?,
        }
        selection = route::select(request, context)?;
    };
    if let Some(due) =
        filters.filter(|_| context.scripted.as_ref().is_some_and(|it| it.selected_by.is_some()))
    {
        due.run(request, context).await?;
    }
    if matched.route.policy.follows_accel {
        context.accel.get_or_insert_default().client_fields = Some(of_client);
    }
    Ok(matched)
}

impl Service for ClientConnection {
    type Body = RecordedBody;

    fn call(
        &self,
        head: Request<RequestBody>,
        interim: Option<&Interim>,
    ) -> impl Future<Output = Response<RecordedBody>> {
        self.serve(head, interim, None)
    }

    fn refuse(&self, error: HeadError, version: Version) -> Response<RecordedBody> {
        let response = responses::plain(error.status(), &error.to_string());
        response.map(|body| RecordedBody::new(body.into(), None, self.refused(error, version)))
    }

    fn log_refused(&self, error: HeadError, version: Version) {
        drop(self.refused(error, version));
    }

    fn limits(&self) -> ClientLimits {
        self.settings().limits
    }

    fn panicked(&self) {
        self.pipeline.worker.journal.stats.panics.add_one();
    }

    async fn upgraded(
        &self,
        client: impl UpgradedClient,
        read_ahead: BytesMut,
        tunnel: Box<UpgradeTunnel>,
    ) -> io::Result<()> {
        let UpgradeTunnel { backend, guard, slot: _slot, open: _open } = *tunnel;
        let (client, backend_side) =
            ((client, read_ahead.into()), (backend.stream, backend.read_ahead.into()));
        let mut relay =
            Relay::new(client, backend_side, &self.pipeline.worker.deadlines, backend.idle_timeout);
        poll_fn(|cx| {
            if guard.as_ref().is_some_and(|guard| guard.poll_denied(cx).is_ready()) {
                return Poll::Ready(Err(io::ErrorKind::PermissionDenied.into()));
            }
            let relayed = relay.poll(cx);
            if !matches!(relayed, Poll::Ready(Ok(())))
                && let Poll::Ready(reset) = relay.a.poll_reset(cx)
            {
                if reset == ClientReset::WhileSending {
                    relay.b.abort();
                }
                return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
            }
            relayed
        })
        .await
    }
}
