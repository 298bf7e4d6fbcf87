//! Prepares the responses of `error_page`. The request may be gone when the error occurs.

use http::StatusCode;
use portcullis_snapshot::routing::hosts::Route;
use portcullis_snippets::error_rules::{ErrorRule, Page, PageStatus};

use super::statements;
use crate::pipeline::receive::request::ClientRequest;
use crate::pipeline::refusal::Refusal;
use crate::pipeline::respond::rules::ResponseRules;
use crate::pipeline::scripted::Scripted;

/// The response of an `error_page`, for the case that one of its errors occurs.
pub struct ErrorReply {
    rule: ErrorRule,
    pub reply: Box<Refusal>,
    has_text: bool,
    /// Set for a named location, whose header rules replace those of the route.
    pub rules: Option<Option<Box<ResponseRules>>>,
}

/// Those of the route, or else those of the host. Each sees the variables of its own namespace.
pub fn prepare(
    request: &ClientRequest<'_>,
    route: Option<&Route>,
    scripted: &Scripted,
) -> Vec<ErrorReply> {
    let route = route.filter(|_| !scripted.is_barred && !scripted.is_answered_by_host);
    let of_route = route
        .and_then(|it| it.policy.snippet.clone())
        .filter(|it| !it.error_rules.is_empty());
    let Some(snippet) = of_route.clone().or_else(|| scripted.host.clone()) else {
        return Vec::new();
    };
    let reply = |rule: &ErrorRule| {
        let page = match &rule.page {
            Page::Redirect(page) => page,
            Page::Named(name) => snippet
                .page(name)
                .or_else(|| scripted.host.as_ref()?.page(name))?,
        };
        let of_owner = scripted.of_owner.as_ref().filter(|_| of_route.is_none());
        let assigned = of_owner
            .map_or(&scripted.assigned, |(owner, _)| &owner.assigned)
            .clone();
        let mut own = Scripted {
            assigned,
            host: scripted.host.clone(),
            ..Scripted::default()
        };
        let page = page.clone();
        let is_for_owner = of_owner.is_some();
        let reply = statements::run(request, route, &page, page.script(false), &mut own).err();
        let reply = reply.unwrap_or_else(Refusal::no_route);
        let rules = matches!(rule.page, Page::Named(_)).then(|| {
            // The request has left its route for that location.
            (own.locations, own.of_owner) = (
                vec![page],
                scripted.of_owner.clone().filter(|_| !is_for_owner),
            );
            let worker = &request.visitor().connection.pipeline.worker;
            let of_settings = worker.with_snapshot(|it| it.hosts.default_headers.clone());
            ResponseRules::new(of_settings.as_deref(), Some(&own), request, route)
        });
        Some(ErrorReply {
            rule: rule.clone(),
            reply,
            has_text: own.has_own_body,
            rules,
        })
    };
    snippet.error_rules.iter().filter_map(reply).collect()
}

/// The response in place of one with the status `error`, and its status if that differs from the one of `return`.
pub fn take(
    replies: Vec<ErrorReply>,
    error: StatusCode,
) -> Option<(ErrorReply, Option<StatusCode>)> {
    let reply = replies
        .into_iter()
        .find(|it| it.rule.statuses.contains(&error))?;
    let status = match reply.rule.status {
        PageStatus::OfError => Some(error),
        PageStatus::OfPage => None,
        PageStatus::Fixed(status) => Some(status),
    };
    let status = status.filter(|_| reply.has_text || reply.reply.status().is_success());
    Some((reply, status))
}
