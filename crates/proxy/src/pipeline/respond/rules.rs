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
use portcullis_snippets::facts::{ResponseValues, Upstream, Upstreams};
use portcullis_snippets::header_rules::{HeaderRules, ResponseRule};
use portcullis_snippets::replacements::{Replacement, ResponsePart};
use portcullis_snippets::request_text::RequestText;
use portcullis_snippets::variables::OwnerVariables;
use portcullis_snippets::{cookie_flags, replacements};

use super::compression::Compression;
use super::expiry;
use super::substitutions::Substitutions;
use crate::client::body::RequestBody;
use crate::exchange::guards::ExchangeGuard;
use crate::exchange::record::Record;
use crate::pipeline::fields::{RULE_COST, afford, field_value, filled, is_configurable};
use crate::pipeline::receive::request::ClientRequest;
use crate::pipeline::scripted::{self, Scripted};
use crate::upstream::body::ResponseBody;
use crate::upstream::error::UpstreamError;

/// What a response can bring, for the estimate of the work.
const MAX_BACKEND_FIELDS: usize = 256;

/// With the variables replaced for one request.
pub struct ResponseRules {
    rules: Vec<(ResponseRule, Value)>,
    /// Fields of the backend that are removed.
    hidden: Vec<HeaderName>,
    replacements: Vec<Replacement>,
    /// Precedes a path that a rule puts into `Location`.
    origin: Option<String>,
    has_new_location: bool,
    cookie_flags: Option<Arc<Vec<CookieFlags>>>,
    substitutions: Option<Substitutions>,
    /// Replaces that of the settings.
    pub compression: Option<Compression>,
    /// A rule or the access log has a variable of the response.
    reads_response: bool,
    /// Empty unless `reads_response`.
    pub upstreams: Upstreams,
}

enum Value {
    Known(Option<HeaderValue>),
    /// It has variables of the response.
    Late(RequestText),
}

impl ResponseRules {
    /// `of_route` are the rules of `route`, or else those of the settings. `None` if there are no rules.
    pub fn new(
        of_route: Option<&HeaderRules>,
        scripted: Option<&Scripted>,
        request: &ClientRequest<'_>,
        route: Option<&Route>,
    ) -> Option<Box<Self>> {
        if work::is_exhausted() {
            return None;
        }
        let layers = scripted::header_rules(scripted, of_route);
        let values = scripted::values_for_response(scripted, request, route);
        let fill = |(rule, of_owner): (&ResponseRule, _)| match rule {
            ResponseRule::Set(name, text)
            | ResponseRule::Append(name, text)
            | ResponseRule::Add {
                name, value: text, ..
            } => {
                let value = || {
                    let values = values.for_host(of_owner);
                    text.until_response(&values)
                        .map_or_else(|| Value::Known(filled(text, &values)), Value::Late)
                };
                is_configurable(name).then(|| (rule.clone(), value()))
            }
            ResponseRule::Remove(_) | ResponseRule::RemovePrefix(_) | ResponseRule::Expires(_) => {
                Some((rule.clone(), Value::Known(None)))
            }
        };
        let rules = in_force(layers.clone(), scripted).take_while(|_| work::spend(RULE_COST));
        let mut rules: Vec<_> = rules.filter_map(fill).collect();
        let searches = rules
            .iter()
            .filter(|(rule, _)| matches!(rule, ResponseRule::RemovePrefix(_)))
            .count();
        afford(searches, MAX_BACKEND_FIELDS + rules.len());
        rules.sort_by_key(|(rule, _)| (rule.is_added(), matches!(rule, ResponseRule::Expires(_))));
        rules.dedup_by(|later, earlier| {
            let both = matches!(
                (&later.0, &earlier.0),
                (ResponseRule::Expires(_), ResponseRule::Expires(_))
            );
            both.then(|| std::mem::swap(later, earlier)).is_some()
        });
        let values_in = |layer| scripted::values_in(scripted, layer, values);
        // As in nginx, the replacements of a block override those of their kind around it.
        let mut replacements = Vec::new();
        for part in ResponsePart::ALL {
            let has_part =
                |layer: &&HeaderRules| layer.replacements.iter().any(|it| it.part == part);
            let Some(layer) = layers.clone().filter(has_part).last() else {
                continue;
            };
            let own = layer
                .replacements
                .iter()
                .filter(|it| it.part == part)
                .take_while(|_| work::spend(RULE_COST));
            replacements.extend(own.map(|it| it.for_request(&values_in(layer))));
        }
        let sets_location = replacements
            .iter()
            .any(|it| it.part == ResponsePart::Redirect)
            || rules
                .iter()
                .any(|(rule, _)| matches!(rule, ResponseRule::Set(name, _) if name == LOCATION));
        let completes_location =
            sets_location && route.is_some_and(|route| route.policy.completes_location);
        let hidden = layers
            .clone()
            .flat_map(|layer| &layer.hidden)
            .take_while(|_| work::spend(RULE_COST));
        let is_passed = |name| {
            layers
                .clone()
                .any(|layer| layer.passed_accel.contains(name))
        };
        let bodies = layers.clone().map(|layer| &layer.body);
        let substituting = layers
            .clone()
            .filter(|layer| !layer.body.substitutions.is_empty())
            .last();
        let mut all = Self {
            rules,
            hidden: hidden.filter(|name| !is_passed(name)).cloned().collect(),
            replacements,
            origin: completes_location.then(|| request.origin_url()),
            has_new_location: false,
            cookie_flags: layers
                .clone()
                .filter_map(|layer| layer.cookie_flags.as_ref())
                .last()
                .cloned(),
            substitutions: substituting
                .and_then(|layer| Substitutions::new(bodies.clone(), &values_in(layer))),
            compression: Compression::of_snippets(&request.visitor().settings.settings, bodies),
            reads_response: false,
            upstreams: Upstreams::default(),
        };
        all.reads_response = request.visitor().settings.logs_response
            || all
                .rules
                .iter()
                .any(|(_, value)| matches!(value, Value::Late(_)))
            || all.replacements.iter().any(Replacement::is_late)
            || all
                .substitutions
                .as_ref()
                .is_some_and(Substitutions::is_late);
        if let Some(inherited) = values.inherited.filter(|_| all.reads_response) {
            all.upstreams = inherited.upstreams.clone();
        }
        let changes_head = !all.rules.is_empty()
            || !all.hidden.is_empty()
            || !all.replacements.is_empty()
            || all.cookie_flags.is_some();
        let changes_body = all.substitutions.is_some() || all.compression.is_some();
        (changes_head || changes_body || all.reads_response).then(|| Box::new(all))
    }

    /// Keeps the head of the backend before any of its fields is removed. The request was `sent` at that time.
    #[inline(never)]
    pub fn keep_upstream(
        &mut self,
        head: Result<(StatusCode, &Fields), &UpstreamError>,
        guard: &ExchangeGuard,
        sent: Instant,
    ) {
        if self.reads_response && head.map_or_else(UpstreamError::is_of_backend, |_| true) {
            let (status, fields) = head.map_or_else(
                |error| (error.status(), Fields::new()),
                |(status, it)| (status, it.clone()),
            );
            let address = guard.authorization().endpoint;
            let duration = Some(sent.elapsed());
            self.upstreams.push(
                Upstream {
                    status,
                    address,
                    duration,
                },
                fields,
            );
        }
    }

    /// The same for an error page.
    pub fn keep_page(&mut self, upstream: Upstream, fields: &Fields) {
        if self.reads_response {
            self.upstreams.push(upstream, fields.clone());
        }
    }

    pub fn apply_to_backend_response(&mut self, headers: &mut Fields, record: &Record) {
        if self.reads_response {
            let response = response_values(&self.upstreams, None, record);
            self.replacements
                .iter_mut()
                .for_each(|it| it.set_response(&response));
        }
        self.hidden.iter().for_each(|name| headers.remove(name));
        self.has_new_location =
            !self.replacements.is_empty() && replacements::apply(&self.replacements, headers);
        if let Some(flags) = &self.cookie_flags {
            cookie_flags::apply(flags, headers);
        }
    }

    #[inline(never)]
    pub fn apply(&mut self, response: &mut Response<ResponseBody<RequestBody>>, record: &Record) {
        let status = response.status();
        let headers = response.headers_mut();
        for (rule, value) in &self.rules {
            let value = match value {
                Value::Known(value) => value.clone(),
                Value::Late(text) => {
                    let value = text.fill_response(&response_values(
                        &self.upstreams,
                        Some((status, headers)),
                        record,
                    ));
                    field_value(&value).filter(|_| !work::is_exhausted())
                }
            };
            match (rule, value) {
                (ResponseRule::Set(name, _), Some(value)) => {
                    self.has_new_location |= name == LOCATION;
                    headers.insert(name, value);
                }
                (ResponseRule::Add { name, always, .. }, Some(value))
                    if *always || is_usual(status) =>
                {
                    headers.append(name, value);
                }
                (ResponseRule::Append(name, _), Some(value)) => headers.append(name, value),
                (ResponseRule::Expires(time), _) if is_usual(status) => {
                    expiry::apply(*time, headers)
                }
                (
                    ResponseRule::Add { .. } | ResponseRule::Append(..) | ResponseRule::Expires(_),
                    _,
                ) => {}
                (ResponseRule::Set(name, _) | ResponseRule::Remove(name), _) => {
                    headers.remove(name)
                }
                (ResponseRule::RemovePrefix(start), _) => {
                    headers.remove_if(|name| name.as_str().starts_with(&**start))
                }
            }
        }
        if let Some(origin) = self.origin.as_ref().filter(|_| self.has_new_location) {
            replacements::edit(headers, LOCATION, |url| {
                url.starts_with('/').then(|| format!("{origin}{url}"))
            });
        }
        if let Some(substitutions) = self.substitutions.take() {
            substitutions.apply(response, response_values(&self.upstreams, None, record));
        }
    }
}

/// `sent` is the head for the client, as far as the rules have changed it.
fn response_values<'a>(
    upstreams: &'a Upstreams,
    sent: Option<(StatusCode, &'a Fields)>,
    record: &Record,
) -> ResponseValues<'a> {
    let (status, sent) = sent.unzip();
    ResponseValues {
        status,
        sent,
        duration: record.started().elapsed(),
        ..upstreams.values()
    }
}

/// As in nginx, `add_header` in a `location` or `if` replaces those around it. On the route of a guest, the rules of the
/// host come with the variables of the owner.
fn in_force<'a>(
    layers: impl Iterator<Item = &'a HeaderRules> + Clone,
    scripted: Option<&'a Scripted>,
) -> impl Iterator<Item = (&'a ResponseRule, Option<&'a OwnerVariables>)> {
    let (locations, entered) =
        scripted.map_or((&[][..], &[][..]), |it| (&it.locations, &it.fields));
    let adds = |rules: &[ResponseRule]| rules.iter().any(ResponseRule::is_added);
    let (of_owner, entered_by_owner) = match scripted.and_then(|it| it.of_owner.as_ref()) {
        Some((variables, fields)) => (Some(variables), &fields[..]),
        None => (None, &[][..]),
    };
    let is_replaced = adds(entered);
    let first_adding = match locations
        .iter()
        .rposition(|block| adds(&block.headers.response))
    {
        _ if is_replaced || adds(entered_by_owner) => usize::MAX,
        Some(at) => layers.clone().count() - locations.len() + at,
        None => 0,
    };
    let of_layer = move |(at, layer): (usize, &'a HeaderRules)| {
        let of_owner = scripted.and_then(|it| it.owner_of(layer));
        let rules = layer
            .response
            .iter()
            .filter(move |rule| at >= first_adding || !rule.is_added());
        rules.map(move |rule| (rule, of_owner))
    };
    let entered_by_owner = entered_by_owner
        .iter()
        .filter(move |rule| !is_replaced || !rule.is_added());
    (layers.enumerate().flat_map(of_layer))
        .chain(entered_by_owner.map(move |rule| (rule, of_owner)))
        .chain(entered.iter().map(|rule| (rule, None)))
}

/// Statuses for which nginx adds headers without `always`.
pub fn is_usual(status: StatusCode) -> bool {
    matches!(
        status.as_u16(),
        200 | 201 | 204 | 206 | 301..=304 | 307 | 308
    )
}
