//! Fills the plan of a response while its request is still there.

use std::sync::Arc;

use portcullis_snapshot::routing::hosts::Route;
use portcullis_snippets::request_text::RequestText;

use super::error_page::ErrorPage;
use super::rules::ResponseRules;
use crate::pipeline::context::RequestContext;
use crate::pipeline::receive::request::ClientRequest;
use crate::pipeline::route::snippets::error_rules;
use crate::pipeline::scripted;

impl RequestContext<'_> {
    /// Keeps what the response needs of `request`: its header rules with their variables, and the request for an error
    /// page. `forwarding` is the route of the selected backend; without one, the route that matched applies.
    #[inline]
    pub fn plan_response(&mut self, request: &ClientRequest<'_>, forwarding: Option<&Arc<Route>>) {
        let is_plain = |route: &Arc<Route>| {
            route.policy.headers.is_none() && route.policy.error_pages.is_none()
        };
        if self.scripted.is_some()
            || !self.settings.logged.is_empty()
            || !forwarding.is_some_and(is_plain)
        {
            self.plan_configured_response(request, forwarding);
        }
    }

    #[inline(never)]
    fn plan_configured_response(
        &mut self,
        request: &ClientRequest<'_>,
        forwarding: Option<&Arc<Route>>,
    ) {
        let scripted = self.scripted.as_deref();
        let matched = self.record.route.as_ref();
        let is_answered_by_host = scripted.is_some_and(|it| it.is_answered_by_host || it.is_barred);
        let rules = match forwarding.or(matched).filter(|_| !is_answered_by_host) {
            Some(route) => route.policy.headers.clone(),
            None if self.connection.tunnel.is_some() => None,
            None => self
                .connection
                .pipeline
                .worker
                .with_snapshot(|it| it.hosts.default_headers.clone()),
        };
        let route = forwarding.or(matched).map(|route| &**route);
        self.plan.rules = ResponseRules::new(rules.as_deref(), scripted, request, route);
        let values = scripted::values_for_response(scripted, request, route);
        let logged = self
            .settings
            .logged
            .iter()
            .filter(|(_, text)| !text.is_late());
        let of_owner = scripted
            .and_then(|it| it.of_owner.as_ref())
            .map(|(variables, _)| variables);
        let value = |text: &RequestText| match text.fill_bytes(&values) {
            own if own.is_empty() && of_owner.is_some() => {
                text.fill_bytes(&values.for_host(of_owner))
            }
            own => own,
        };
        let logged: Vec<_> = logged
            .map(|(name, text)| (name.clone(), value(text)))
            .collect();
        if let Some(compression) = self
            .plan
            .rules
            .as_ref()
            .and_then(|rules| rules.compression.as_ref())
        {
            self.recipient.coding = compression
                .choose(request.head())
                .filter(|_| self.recipient.sender.takes_substitutes());
        }
        let gets_page =
            self.recipient.reads_pages() && scripted.is_none_or(|scripted| !scripted.has_own_body);
        let page_for = |route| ErrorPage::new(request, route, scripted, forwarding.is_some());
        self.plan.error_page = matched.filter(|_| gets_page).and_then(page_for);
        let replies = scripted
            .filter(|_| gets_page)
            .map(|it| error_rules::prepare(request, route, it));
        self.plan.error_replies = replies.filter(|it| !it.is_empty()).map(Box::new);
        self.record.add_variables(logged);
        if let Some(id) = request.subrequest_id() {
            self.record.set_request_id(id);
        }
    }
}
