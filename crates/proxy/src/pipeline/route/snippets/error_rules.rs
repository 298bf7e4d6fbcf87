//! Prepares the responses of `error_page`. The request may be gone when the error occurs.

use std::sync::Arc;

use http::StatusCode;
use portcullis_settings::snippets::error_rules::PageStatus;
use portcullis_snapshot::hosts::Route;

use super::statements;
use crate::pipeline::receive::request::ClientRequest;
use crate::pipeline::refusal::Refusal;
use crate::pipeline::scripted::{ErrorReply, Scripted};

/// Those of the route, or else those of the host. Each sees the variables of its own namespace.
pub fn prepare(request: &ClientRequest<'_>, route: Option<&Route>, scripted: &Scripted) -> Vec<ErrorReply> {
    let route = route.filter(|_| !scripted.is_barred && !scripted.is_answered_by_host);
    let of_owner = scripted.of_owner.as_ref().map_or(&scripted.assigned, |(owner, _)| &owner.assigned);
    let snippets = [
        (route.and_then(|it| it.policy.snippet.as_ref()), &scripted.assigned),
        (scripted.host.as_ref(), of_owner),
    ];
    let mut replies = Vec::new();
    for (snippet, assigned) in snippets {
        if !replies.is_empty() {
            break;
        }
        for rule in snippet.into_iter().flat_map(|snippet| &snippet.error_rules) {
            let host = scripted.host.as_ref().map(Arc::clone);
            let mut own = Scripted { assigned: assigned.clone(), host, ..Scripted::default() };
            let reply = statements::run(request, route, &rule.page, &rule.page.statements, &mut own).err();
            replies.extend(reply.map(|reply| ErrorReply {
                rule: rule.clone(),
                reply,
                has_text: own.has_own_body,
            }));
        }
    }
    replies
}

/// The response in place of one with the status `error`, and its status if that differs from the one of `return`.
pub fn take(scripted: &mut Scripted, error: StatusCode) -> Option<(Box<Refusal>, Option<StatusCode>)> {
    let mut replies = std::mem::take(&mut scripted.error_replies).into_iter();
    let ErrorReply { rule, reply, has_text } = replies.find(|it| it.rule.statuses.contains(&error))?;
    let status = match rule.status {
        PageStatus::OfError => Some(error),
        PageStatus::OfPage => None,
        PageStatus::Fixed(status) => Some(status),
    };
    Some((reply, status.filter(|_| has_text)))
}
