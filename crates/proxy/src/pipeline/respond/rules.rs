//! Changes to responses that the host and the route configure.

use std::sync::Arc;
use std::time::Instant;

use http::header::LOCATION;
use http::{HeaderName, HeaderValue, StatusCode};
use portcullis_base::fields::Fields;
use portcullis_base::message::Response;
use portcullis_base::work;
use portcullis_snapshot::routing::hosts::Route;
use portcullis_snippets::cookie_flags::CookieFlags;
use portcullis_snippets::facts::{ResponseValues, UpstreamResponse, Upstreams};
use portcullis_snippets::header_rules::{HeaderRules, ResponseRule};
use portcullis_snippets::replacements::{ResponsePart, ResponseReplacement};
use portcullis_snippets::request_text::{RequestText, RequestValues};
use portcullis_snippets::variables::OwnerVariables;
use portcullis_snippets::{cookie_flags, replacements};
use portcullis_telemetry::access_log::RetriedAttempt;

use super::compression::Compression;
use super::expiry;
use super::substitutions::Substitutions;
use crate::client::body::RequestBody;
use crate::exchange::guards::ExchangeGuard;
use crate::exchange::record::RequestRecord;
use crate::pipeline::fields::{RULE_COST, charge_rules, field_value, filled, is_configurable};
use crate::pipeline::receive::request::ClientRequest;
use crate::pipeline::scripted::{self, SnippetState};
use crate::upstream::body::ResponseBody;
use crate::upstream::error::UpstreamError;

/// The number of response fields that the work estimate assumes.
const MAX_BACKEND_FIELDS: usize = 256;

/// The rules for the response to one request, with the variables of that request filled in.
pub struct ResponseRules {
    rules: Vec<(ResponseRule, RuleValue)>,
    /// The backend's fields to remove.
    hidden: Vec<HeaderName>,
    replacements: Vec<ResponseReplacement>,
    /// The origin to prepend to a path that a rule puts into `Location`.
    origin: Option<String>,
    has_new_location: bool,
    cookie_flags: Option<Arc<Vec<CookieFlags>>>,
    substitutions: Option<Substitutions>,
    /// The compression that replaces the one from the settings.
    pub compression: Option<Compression>,
    /// Whether a rule or the access log uses a response variable.
    reads_response: bool,
    /// Empty unless `reads_response`.
    pub upstreams: Upstreams,
}

enum RuleValue {
    Known(Option<HeaderValue>),
    /// The text has response variables, so it is filled in later.
    Late(RequestText),
}

impl RuleValue {
    #[inline]
    fn new(text: &RequestText, values: &RequestValues<'_>) -> Self {
        match text.until_response(values) {
            Some(late) => Self::Late(late),
            None => Self::Known(filled(text, values)),
        }
    }
}

impl ResponseRules {
    /// Collects the rules of all layers, and fills in the request's variables. `route_rules` belong
    /// to `route`, or else to the settings. Returns `None` if there are no rules.
    pub fn new(
        route_rules: Option<&HeaderRules>,
        scripted: Option<&SnippetState>,
        request: &ClientRequest<'_>,
        route: Option<&Route>,
    ) -> Option<Box<Self>> {
        // The request's CPU allowance is exhausted, so the request is refused, and its variables
        // may be wrong.
        if work::is_exhausted() {
            return None;
        }
        let layers = scripted::header_rules(scripted, route_rules);
        let values = scripted::values_for_response(scripted, request, route);
        let settings = request.visitor().settings;

        let rules = fill_rules(layers.clone(), scripted, &values);
        let replacements = fill_replacements(layers.clone(), scripted, &values);
        let hidden = hidden_fields(layers.clone());

        // nginx makes a relative `Location` absolute. The origin is saved only if a rule can write
        // that field, and the route is in nginx mode without `relative-redirects`.
        let completes_location = sets_location(&rules, &replacements)
            && route.is_some_and(|route| route.policy.completes_location);

        // For these directives, only the innermost layer that has any applies.
        let cookie_flags = layers
            .clone()
            .filter_map(|layer| layer.cookie_flags.as_ref())
            .last();
        let substituting = layers
            .clone()
            .filter(|layer| !layer.body.substitutions.is_empty())
            .last();
        let bodies = layers.map(|layer| &layer.body);

        let mut all = Self {
            rules,
            hidden,
            replacements,
            origin: completes_location.then(|| request.origin_url()),
            has_new_location: false,
            cookie_flags: cookie_flags.cloned(),
            substitutions: substituting.and_then(|layer| {
                let values = scripted::values_in(scripted, layer, values);
                Substitutions::new(bodies.clone(), &values)
            }),
            compression: Compression::from_snippets(&settings.settings, bodies),
            reads_response: false,
            upstreams: Upstreams::default(),
        };

        // The backend's response must be kept for variables if the access log or a rule reads them.
        all.reads_response = settings.logs_response || all.has_late_text();

        // After an `X-Accel-Redirect`, the `$upstream_*` variables include the earlier backends.
        if all.reads_response
            && let Some(inherited) = values.inherited
        {
            all.upstreams = inherited.upstreams.clone();
        }

        // Even without a rule to apply, the access log can need the backend's response.
        (all.changes_response() || all.reads_response).then(|| Box::new(all))
    }

    /// Whether a rule uses a response variable.
    #[inline]
    fn has_late_text(&self) -> bool {
        let mut values = self.rules.iter().map(|(_, value)| value);
        values.any(|value| matches!(value, RuleValue::Late(_)))
            || self
                .replacements
                .iter()
                .any(ResponseReplacement::reads_response)
            || self
                .substitutions
                .as_ref()
                .is_some_and(Substitutions::reads_response)
    }

    #[inline]
    fn changes_response(&self) -> bool {
        let changes_head = !self.rules.is_empty()
            || !self.hidden.is_empty()
            || !self.replacements.is_empty()
            || self.cookie_flags.is_some();
        changes_head || self.substitutions.is_some() || self.compression.is_some()
    }

    /// Saves the backend's response head before any of its fields is removed. `sent` is when the
    /// request was sent.
    #[inline(never)]
    pub fn keep_upstream(
        &mut self,
        head: Result<(StatusCode, &Fields), &UpstreamError>,
        retried: &[RetriedAttempt],
        guard: &ExchangeGuard,
        sent: Instant,
    ) {
        if !self.reads_response {
            return;
        }
        for attempt in retried {
            self.upstreams.push(attempt.into(), Fields::new());
        }

        let (status, fields) = match head {
            Ok((status, fields)) => (status, fields.clone()),
            Err(error) if error.is_backend_fault() => (error.status(), Fields::new()),
            Err(_) => return,
        };

        let address = guard.authorization().endpoint;
        let upstream = RetriedAttempt::followed_by(retried, status, address, Some(sent.elapsed()));
        self.upstreams.push(upstream, fields);
    }

    /// Works like [`Self::keep_upstream`], for an error page.
    pub fn keep_page(&mut self, upstream: UpstreamResponse, fields: &Fields) {
        if self.reads_response {
            self.upstreams.push(upstream, fields.clone());
        }
    }

    /// Hides and rewrites a backend's fields, before the gateway adds its own.
    pub fn apply_to_backend_response(&mut self, headers: &mut Fields, record: &RequestRecord) {
        if self.reads_response {
            let response = response_values(&self.upstreams, None, record);
            for replacement in &mut self.replacements {
                replacement.set_response(&response);
            }
        }

        for name in &self.hidden {
            headers.remove(name);
        }
        self.has_new_location =
            !self.replacements.is_empty() && replacements::apply(&self.replacements, headers);
        if let Some(flags) = &self.cookie_flags {
            cookie_flags::apply(flags, headers);
        }
    }

    /// Applies the header rules and the substitutions, which every response gets.
    #[inline(never)]
    pub fn apply(
        &mut self,
        response: &mut Response<ResponseBody<RequestBody>>,
        record: &RequestRecord,
    ) {
        let status = response.status();
        let headers = response.headers_mut();

        for (rule, value) in &self.rules {
            // `Only` wraps a rule that is limited to some statuses or media types. `change` unwraps
            // it below.
            if let ResponseRule::Only(filter, _) = rule
                && !filter.matches(status, headers)
            {
                continue;
            }

            let value = match value {
                RuleValue::Known(value) => value.clone(),
                RuleValue::Late(text) => {
                    let response =
                        response_values(&self.upstreams, Some((status, headers)), record);
                    let value = field_value(&text.fill_response(&response));

                    // Once the request's CPU allowance is exhausted, the value may be truncated.
                    if work::is_exhausted() { None } else { value }
                }
            };

            match (rule.change(), value) {
                (ResponseRule::Set(name, _), Some(value)) => {
                    self.has_new_location |= name == LOCATION;
                    headers.insert(name, value);
                }

                // As in nginx, `add_header` without `always` and `expires` apply only to some
                // statuses.
                (ResponseRule::Add { name, always, .. }, Some(value))
                    if *always || gets_added_headers(status) =>
                {
                    headers.append(name, value);
                }
                (ResponseRule::Append(name, _), Some(value)) => headers.append(name, value),
                (ResponseRule::Expires(time), _) if gets_added_headers(status) => {
                    expiry::apply(*time, headers)
                }

                // These rules have no value to add, or do not apply to this status.
                (
                    ResponseRule::Add { .. }
                    | ResponseRule::Append(..)
                    | ResponseRule::Expires(_)
                    | ResponseRule::Only(..),
                    _,
                ) => {}
                // Setting a field to an empty value removes it.
                (ResponseRule::Set(name, _) | ResponseRule::Remove(name), _) => {
                    headers.remove(name)
                }
                (ResponseRule::RemovePrefix(start), _) => {
                    headers.remove_if(|name| name.as_str().starts_with(&**start))
                }
            }
        }

        // As in nginx, a path that a rule has put into `Location` becomes an absolute URL. The
        // backend's own value stays, and there is no `origin` if the route keeps redirects
        // relative.
        if self.has_new_location
            && let Some(origin) = &self.origin
        {
            replacements::edit(headers, LOCATION, |url| {
                url.starts_with('/').then(|| format!("{origin}{url}"))
            });
        }
        if let Some(substitutions) = self.substitutions.take() {
            substitutions.apply(response, response_values(&self.upstreams, None, record));
        }
    }
}

/// Returns the header rules with their values, in the order in which they apply.
#[inline]
fn fill_rules<'a>(
    layers: impl Iterator<Item = &'a HeaderRules> + Clone,
    scripted: Option<&'a SnippetState>,
    values: &RequestValues<'a>,
) -> Vec<(ResponseRule, RuleValue)> {
    let mut rules: Vec<_> = active_rules(layers, scripted)
        .take_while(|_| work::spend(RULE_COST))
        .filter_map(|(rule, owner_variables)| fill_rule(rule, owner_variables, values))
        .collect();

    // A removal by prefix searches all fields. That is charged now, before the request is sent.
    let searches = rules
        .iter()
        .filter(|(rule, _)| matches!(rule.change(), ResponseRule::RemovePrefix(_)))
        .count();
    charge_rules(searches, MAX_BACKEND_FIELDS + rules.len());

    // `add_header` comes last, and `expires` before it. Of several `expires`, the innermost stays.
    let is_expires = |rule: &ResponseRule| matches!(rule, ResponseRule::Expires(_));
    rules.sort_by_key(|(rule, _)| (rule.is_added(), is_expires(rule)));
    rules.dedup_by(|later, earlier| {
        let is_duplicate = is_expires(&later.0) && is_expires(&earlier.0);
        if is_duplicate {
            std::mem::swap(later, earlier);
        }
        is_duplicate
    });
    rules
}

/// Fills in a rule's value. Returns `None` for a field that the configuration may not set.
#[inline]
fn fill_rule<'a>(
    rule: &ResponseRule,
    owner_variables: Option<&'a OwnerVariables>,
    values: &RequestValues<'a>,
) -> Option<(ResponseRule, RuleValue)> {
    let value = match rule {
        ResponseRule::Only(_, change) => fill_rule(change, owner_variables, values)?.1,
        ResponseRule::Set(name, value)
        | ResponseRule::Append(name, value)
        | ResponseRule::Add { name, value, .. } => {
            if !is_configurable(name) {
                return None;
            }
            RuleValue::new(value, &values.for_host(owner_variables))
        }
        ResponseRule::Remove(_) | ResponseRule::RemovePrefix(_) | ResponseRule::Expires(_) => {
            RuleValue::Known(None)
        }
    };
    Some((rule.clone(), value))
}

/// Fills in the replacement rules. As in nginx, a block's replacements override the enclosing
/// blocks' replacements of the same kind.
#[inline]
fn fill_replacements<'a>(
    layers: impl Iterator<Item = &'a HeaderRules> + Clone,
    scripted: Option<&'a SnippetState>,
    values: &RequestValues<'a>,
) -> Vec<ResponseReplacement> {
    let mut filled = Vec::new();

    for part in ResponsePart::ALL {
        let has_part =
            |layer: &&HeaderRules| layer.replacements.iter().any(|rule| rule.part == part);
        let Some(layer) = layers.clone().filter(has_part).last() else {
            continue;
        };

        let values = scripted::values_in(scripted, layer, *values);
        for rule in layer.replacements.iter().filter(|rule| rule.part == part) {
            if !work::spend(RULE_COST) {
                break;
            }
            filled.push(rule.for_request(&values));
        }
    }
    filled
}

/// Returns the backend's fields that some layer hides and none passes on.
#[inline]
fn hidden_fields<'a>(layers: impl Iterator<Item = &'a HeaderRules> + Clone) -> Vec<HeaderName> {
    let is_passed = |name| {
        layers
            .clone()
            .any(|layer| layer.passed_accel.contains(name))
    };
    layers
        .clone()
        .flat_map(|layer| &layer.hidden)
        .take_while(|_| work::spend(RULE_COST))
        .filter(|name| !is_passed(name))
        .cloned()
        .collect()
}

#[inline]
fn sets_location(
    rules: &[(ResponseRule, RuleValue)],
    replacements: &[ResponseReplacement],
) -> bool {
    let mut parts = replacements.iter().map(|replacement| replacement.part);
    parts.any(|part| part == ResponsePart::Redirect)
        || rules.iter().any(
            |(rule, _)| matches!(rule.change(), ResponseRule::Set(name, _) if name == LOCATION),
        )
}

/// Returns the values for response variables. `sent` is the head for the client, as far as the
/// rules have changed it.
fn response_values<'a>(
    upstreams: &'a Upstreams,
    sent: Option<(StatusCode, &'a Fields)>,
    record: &RequestRecord,
) -> ResponseValues<'a> {
    let (status, sent) = sent.unzip();
    ResponseValues {
        status,
        sent,
        duration: record.started().elapsed(),
        ..upstreams.values()
    }
}

/// Returns the rules of all layers, then the rules of the `if` blocks that the owner and the route
/// entered.
///
/// As in nginx, an `add_header` in a `location` or `if` replaces the ones in the enclosing blocks.
/// On the route of a guest, which is outside the namespace that owns the host, the host's rules
/// come with the owner's variables.
fn active_rules<'a>(
    layers: impl Iterator<Item = &'a HeaderRules> + Clone,
    scripted: Option<&'a SnippetState>,
) -> impl Iterator<Item = (&'a ResponseRule, Option<&'a OwnerVariables>)> {
    let (locations, entered) = match scripted {
        Some(scripted) => (&scripted.locations[..], &scripted.fields[..]),
        None => (&[][..], &[][..]),
    };
    let (owner_variables, entered_by_owner) =
        match scripted.and_then(|scripted| scripted.owner_results.as_ref()) {
            Some((variables, fields)) => (Some(variables), &fields[..]),
            None => (None, &[][..]),
        };

    // The `add_header` rules of the layers before `first_adding` are replaced. The locations are
    // the last layers.
    let adds = |rules: &[ResponseRule]| rules.iter().any(ResponseRule::is_added);
    let is_replaced = adds(entered);
    let innermost_adding = locations
        .iter()
        .rposition(|block| adds(&block.headers.response));
    let first_adding = match innermost_adding {
        // An `add_header` in an `if` block replaces the ones in all layers.
        _ if is_replaced || adds(entered_by_owner) => usize::MAX,
        Some(at) => layers.clone().count() - locations.len() + at,
        None => 0,
    };

    let layer_rules = move |(at, layer): (usize, &'a HeaderRules)| {
        let of_owner = scripted.and_then(|scripted| scripted.owner_variables_for(layer));
        let rules = layer
            .response
            .iter()
            .filter(move |rule| at >= first_adding || !rule.is_added());
        rules.map(move |rule| (rule, of_owner))
    };

    // The route's `if` blocks are further in than the owner's, so their `add_header` rules replace
    // the owner's too.
    let entered_by_owner = entered_by_owner
        .iter()
        .filter(move |rule| !is_replaced || !rule.is_added());
    layers
        .enumerate()
        .flat_map(layer_rules)
        .chain(entered_by_owner.map(move |rule| (rule, owner_variables)))
        .chain(entered.iter().map(|rule| (rule, None)))
}

/// Whether nginx adds headers without `always` for this status.
pub fn gets_added_headers(status: StatusCode) -> bool {
    matches!(
        status.as_u16(),
        200 | 201 | 204 | 206 | 301..=304 | 307 | 308
    )
}
