//! Response fields that the host and the route set or remove.

use http::{HeaderMap, HeaderValue, StatusCode};

use crate::proxy::pipeline::fields::{filled, is_configurable, remove_all};
use crate::proxy::pipeline::receive::request::ClientRequest;
use crate::proxy::pipeline::scripted::{self, Scripted};
use crate::snippets::header_rules::{HeaderRules, ResponseRule};
use crate::snippets::replacements::{self, Replacement};

/// With the variables replaced for one request.
pub struct ResponseRules {
    rules: Vec<(ResponseRule, Option<HeaderValue>)>,
    replacements: Vec<Replacement>,
}

impl ResponseRules {
    /// `None` if there are no rules.
    pub fn new(
        route: Option<&HeaderRules>,
        scripted: Option<&Scripted>,
        request: &ClientRequest<'_>,
    ) -> Option<Box<Self>> {
        let layers = scripted::header_rules(scripted, route);
        let entered = scripted.map_or(&[][..], |scripted| &scripted.fields);
        // As in nginx, `add_header` in a block replaces those around it, and so does each kind of replacement.
        let inherits_added = !entered.iter().any(ResponseRule::is_added);
        let rules =
            layers.clone().flat_map(|it| &it.response).filter(|rule| inherits_added || !rule.is_added());
        let mut replacements: Vec<&Replacement> = Vec::new();
        for inner in layers {
            replacements.retain(|outer| inner.replacements.iter().all(|inner| inner.part != outer.part));
            replacements.extend(&inner.replacements);
        }
        let values = scripted::values(scripted, request);
        let fill = |rule: &ResponseRule| match rule {
            ResponseRule::Set(name, value)
            | ResponseRule::Append(name, value)
            | ResponseRule::Add { name, value, .. } => {
                is_configurable(name).then(|| (rule.clone(), filled(value, &values)))
            }
            ResponseRule::Remove(_) | ResponseRule::RemovePrefix(_) => Some((rule.clone(), None)),
        };
        let mut rules: Vec<_> = rules.chain(entered).filter_map(fill).collect();
        rules.sort_by_key(|(rule, _)| rule.is_added());
        let replacements: Vec<_> = replacements.iter().map(|it| it.for_request(&values)).collect();
        (!rules.is_empty() || !replacements.is_empty()).then(|| Box::new(Self { rules, replacements }))
    }

    pub fn apply_to_backend_response(&self, headers: &mut HeaderMap) {
        if !self.replacements.is_empty() {
            replacements::apply(&self.replacements, headers);
        }
    }

    pub fn apply(&self, status: StatusCode, headers: &mut HeaderMap) {
        for (rule, value) in &self.rules {
            match (rule, value) {
                (ResponseRule::Set(name, _), Some(value)) => _ = headers.insert(name, value.clone()),
                (ResponseRule::Add { name, always, .. }, Some(value)) if *always || is_usual(status) => {
                    headers.append(name, value.clone());
                }
                (ResponseRule::Append(name, _), Some(value)) => _ = headers.append(name, value.clone()),
                (ResponseRule::Add { .. } | ResponseRule::Append(..), _) => {}
                (ResponseRule::Set(name, _) | ResponseRule::Remove(name), _) => _ = headers.remove(name),
                (ResponseRule::RemovePrefix(start), _) => {
                    remove_all(headers, |name| name.as_str().starts_with(&**start))
                }
            }
        }
    }
}

/// Statuses for which nginx adds headers without `always`.
pub fn is_usual(status: StatusCode) -> bool {
    matches!(status.as_u16(), 200 | 201 | 204 | 206 | 301..=304 | 307 | 308)
}
