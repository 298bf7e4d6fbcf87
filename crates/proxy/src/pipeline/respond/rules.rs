//! Changes to responses that the host and the route configure.

use std::sync::Arc;
use std::time::Instant;

use http::{HeaderMap, HeaderValue, Response, StatusCode};
use portcullis_base::work;
use portcullis_settings::snippets::cookie_flags::{self, CookieFlags};
use portcullis_settings::snippets::facts::{ResponseValues, Upstream, Upstreams};
use portcullis_settings::snippets::header_rules::{HeaderRules, ResponseRule};
use portcullis_settings::snippets::replacements::{self, Replacement};
use portcullis_settings::snippets::request_text::RequestText;
use portcullis_snapshot::hosts::Route;

use super::compression::Compression;
use super::expiry;
use super::substitutions::Substitutions;
use crate::client::body::RequestBody;
use crate::exchange::guards::ExchangeGuard;
use crate::exchange::record::Record;
use crate::pipeline::fields::{RULE_COST, afford, field_value, filled, is_configurable, remove_all};
use crate::pipeline::receive::request::ClientRequest;
use crate::pipeline::scripted::{self, Scripted};
use crate::upstream::body::ResponseBody;
use crate::upstream::error::UpstreamError;

/// What a response can bring, for the estimate of the work.
const MAX_BACKEND_FIELDS: usize = 256;

/// With the variables replaced for one request.
pub struct ResponseRules {
    rules: Vec<(ResponseRule, Value)>,
    replacements: Vec<Replacement>,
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
        let fill = |rule: &ResponseRule| match rule {
            ResponseRule::Set(name, text)
            | ResponseRule::Append(name, text)
            | ResponseRule::Add { name, value: text, .. } => {
                let value = || {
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
        let searches = rules.iter().filter(|(rule, _)| matches!(rule, ResponseRule::RemovePrefix(_))).count();
        afford(searches, MAX_BACKEND_FIELDS + rules.len());
        rules.sort_by_key(|(rule, _)| (rule.is_added(), matches!(rule, ResponseRule::Expires(_))));
        rules.dedup_by(|later, earlier| {
            let both = matches!((&later.0, &earlier.0), (ResponseRule::Expires(_), ResponseRule::Expires(_)));
            both.then(|| std::mem::swap(later, earlier)).is_some()
        });
        let mut replacements: Vec<&Replacement> = Vec::new();
        for inner in layers.clone() {
            replacements::nest(&mut replacements, inner.replacements.iter());
        }
        let replacements = replacements.iter().take_while(|_| work::spend(RULE_COST));
        let bodies = layers.clone().map(|layer| &layer.body);
        let mut all = Self {
            rules,
            replacements: replacements.map(|it| it.for_request(&values)).collect(),
            cookie_flags: layers.filter_map(|layer| layer.cookie_flags.as_ref()).last().cloned(),
            substitutions: Substitutions::new(bodies.clone(), &values),
            compression: Compression::of_snippets(&request.visitor().settings.settings, bodies),
            reads_response: false,
            upstreams: Upstreams::default(),
        };
        all.reads_response = request.visitor().settings.logs_response
            || all.rules.iter().any(|(_, value)| matches!(value, Value::Late(_)))
            || all.replacements.iter().any(Replacement::is_late)
            || all.substitutions.as_ref().is_some_and(Substitutions::is_late);
        if let Some(inherited) = values.inherited.filter(|_| all.reads_response) {
            all.upstreams = inherited.upstreams.clone();
        }
        let changes_head =
            !all.rules.is_empty() || !all.replacements.is_empty() || all.cookie_flags.is_some();
        let changes_body = all.substitutions.is_some() || all.compression.is_some();
        (changes_head || changes_body || all.reads_response).then(|| Box::new(all))
    }

    /// Keeps the head of the backend before any of its fields is removed. The request was `sent` at that time.
    #[inline(never)]
    pub fn keep_upstream(
        &mut self,
        head: Result<(StatusCode, &HeaderMap), &UpstreamError>,
        guard: &ExchangeGuard,
        sent: Instant,
    ) {
        if self.reads_response {
            let (status, fields) = head
                .map_or_else(|error| (error.status(), HeaderMap::new()), |(status, it)| (status, it.clone()));
            let (address, duration) = (guard.authorization().endpoint, Some(sent.elapsed()));
            self.upstreams.push(Upstream { status, address, duration }, fields);
        }
    }

    /// The same for an error page.
    pub fn keep_page(&mut self, upstream: Upstream, fields: &HeaderMap) {
        if self.reads_response {
            self.upstreams.push(Upstream { duration: None, ..upstream }, fields.clone());
        }
    }

    pub fn apply_to_backend_response(&mut self, headers: &mut HeaderMap, record: &Record) {
        if self.reads_response {
            let response = response_values(&self.upstreams, None, record);
            self.replacements.iter_mut().for_each(|it| it.set_response(&response));
        }
        if !self.replacements.is_empty() {
            replacements::apply(&self.replacements, headers);
        }
        if let Some(flags) = &self.cookie_flags {
            cookie_flags::apply(flags, headers);
        }
    }

    #[inline(never)]
    pub fn apply(&mut self, response: &mut Response<ResponseBody<RequestBody>>, record: &Record) {
        let (status, headers) = (response.status(), response.headers_mut());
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
                (ResponseRule::Set(name, _), Some(value)) => _ = headers.insert(name, value),
                (ResponseRule::Add { name, always, .. }, Some(value)) if *always || is_usual(status) => {
                    headers.append(name, value);
                }
                (ResponseRule::Append(name, _), Some(value)) => _ = headers.append(name, value),
                (ResponseRule::Expires(time), _) if is_usual(status) => expiry::apply(*time, headers),
                (ResponseRule::Add { .. } | ResponseRule::Append(..) | ResponseRule::Expires(_), _) => {}
                (ResponseRule::Set(name, _) | ResponseRule::Remove(name), _) => _ = headers.remove(name),
                (ResponseRule::RemovePrefix(start), _) => {
                    remove_all(headers, |name| name.as_str().starts_with(&**start))
                }
            }
        }
        if let Some(substitutions) = self.substitutions.take() {
            substitutions.apply(response, response_values(&self.upstreams, None, record));
        }
    }
}

/// `sent` is the head for the client, as far as the rules have changed it.
fn response_values<'a>(
    upstreams: &'a Upstreams,
    sent: Option<(StatusCode, &'a HeaderMap)>,
    record: &Record,
) -> ResponseValues<'a> {
    let (status, sent) = sent.unzip();
    ResponseValues { status, sent, duration: record.started().elapsed(), ..upstreams.values() }
}

/// As in nginx, `add_header` in a `location` or `if` replaces those around it.
fn in_force<'a>(
    layers: impl Iterator<Item = &'a HeaderRules> + Clone,
    scripted: Option<&'a Scripted>,
) -> impl Iterator<Item = &'a ResponseRule> {
    let (locations, entered) = scripted.map_or((&[][..], &[][..]), |it| (&it.locations, &it.fields));
    let adds = |rules: &[ResponseRule]| rules.iter().any(ResponseRule::is_added);
    let first_adding = match locations.iter().rposition(|block| adds(&block.headers.response)) {
        _ if adds(entered) => usize::MAX,
        Some(at) => layers.clone().count() - locations.len() + at,
        None => 0,
    };
    let of_layer = move |(at, layer): (usize, &'a HeaderRules)| {
        layer.response.iter().filter(move |rule| at >= first_adding || !rule.is_added())
    };
    layers.enumerate().flat_map(of_layer).chain(entered)
}

/// Statuses for which nginx adds headers without `always`.
pub fn is_usual(status: StatusCode) -> bool {
    matches!(status.as_u16(), 200 | 201 | 204 | 206 | 301..=304 | 307 | 308)
}
