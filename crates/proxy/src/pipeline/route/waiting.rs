//! The part of the stage that waits: for the guards of a Gateway, the filters of a listener, or a login.

use super::{Matched, Selection, select, withhold_unrouted};
use crate::pipeline::access::{api_key, gateway, listener};
use crate::pipeline::context::RequestContext;
use crate::pipeline::receive::request::ClientRequest;
use crate::pipeline::refusal::Refusal;

/// Continues after the `first` result of [`select`].
pub async fn settle(
    first: Result<Selection, Box<Refusal>>,
    request: &mut ClientRequest<'_>,
    context: &mut RequestContext<'_>,
) -> Result<Matched, Box<Refusal>> {
    let selected = match first {
        Ok(Selection::Matched(matched)) => Ok(matched),
        // Boxed, because most requests here are refused.
        Ok(due) => Box::pin(select_after_guards(due, request, context)).await,
        Err(refusal) => Err(refusal),
    };
    // Only the rules of a served route say where a token can be.
    let is_served = selected
        .as_ref()
        .is_ok_and(|it| it.route.action.closure().is_none());
    if context.connection.tunnel.is_some() && !is_served {
        withhold_unrouted(context);
    }
    let Err(refusal) = selected else {
        return selected;
    };
    api_key::conceal(request, context);
    Err(refusal.settled().await)
}

/// Runs the guards of the Gateway and the filters of the listener. The filters run again if they were replaced in the
/// meantime, or if a rewrite has selected the route.
async fn select_after_guards(
    mut selection: Selection,
    request: &mut ClientRequest<'_>,
    context: &mut RequestContext<'_>,
) -> Result<Matched, Box<Refusal>> {
    const MAX_ROUNDS: usize = 4;
    let of_client = request.headers().clone();
    let mut rounds = 0..;
    let mut filters = None;
    let matched = loop {
        match selection {
            Selection::Matched(matched) => break matched,
            _ if rounds.next() == Some(MAX_ROUNDS) => return Err(listener::keep_changing()),
            Selection::NeedsGateway(guards) => gateway::admit(&guards, request, context).await?,
            Selection::NeedsFilters(due) => filters.insert(due).run(request, context).await?,
        }
        selection = select(request, context)?;
    };
    if let Some(due) = filters.filter(|_| {
        context
            .scripted
            .as_ref()
            .is_some_and(|it| it.selected_by.is_some())
    }) {
        due.run(request, context).await?;
    }
    if matched.route.policy.follows_accel {
        context.accel.get_or_insert_default().client_fields = Some(of_client);
    }
    Ok(matched)
}
