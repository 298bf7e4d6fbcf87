//! The annotations that a Gateway can have for its routes.

use std::collections::BTreeMap;

use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Reason, Severity, quoted};

use super::row::{Annotation, CLOSES, OnInvalid};
use super::{NGINX_PREFIX, OWN_PREFIX, TOPICS, field_of_key, readers, row_named, spelling};
use crate::near_misses::words::nearest;

/// Without it, the annotations of a Gateway have no effect.
pub const APPLY_TO_ROUTES: &str = "portcullis.dev/apply-to-routes";

const GUARDS: [&str; 6] = [
    "Access control",
    "Tokens",
    "Login",
    "API keys",
    "External authentication",
    "Rate limits",
];
const DEFAULTS: [&str; 2] = [
    "Cross-origin requests",
    "Load balancing and session affinity",
];
const FURTHER_DEFAULTS: [&str; 16] = [
    "custom-headers",
    "enable-access-log",
    "force-ssl-redirect",
    "limit-rate",
    "limit-rate-after",
    "proxy-body-size",
    "proxy-buffering",
    "proxy-connect-timeout",
    "proxy-max-temp-file-size",
    "proxy-next-upstream",
    "proxy-next-upstream-timeout",
    "proxy-next-upstream-tries",
    "proxy-read-timeout",
    "proxy-request-buffering",
    "proxy-send-timeout",
    "ssl-redirect",
];

#[derive(Clone, Copy, PartialEq)]
pub enum OnGateway {
    /// It is part of the guards that precede all routes.
    Guard,
    /// A route can override it.
    Default,
    Unsupported,
}

pub fn role(row: &Annotation) -> OnGateway {
    let is_in = |topics: &[&str]| {
        TOPICS.iter().any(|(topic, rows)| {
            topics.contains(topic) && rows.iter().any(|it| it.name == row.name)
        })
    };
    match row.name {
        "auth-snippet" | "enable-global-auth" | "guard-path-variants" => OnGateway::Unsupported,
        name if FURTHER_DEFAULTS.contains(&name) || is_in(&DEFAULTS) => OnGateway::Default,
        _ if is_in(&GUARDS) => OnGateway::Guard,
        _ => OnGateway::Unsupported,
    }
}

/// The annotations of a Gateway that apply to its routes.
#[derive(Default)]
pub struct Selected {
    pub annotations: BTreeMap<String, String>,
    /// Those that are defaults, with their values.
    pub defaults: Vec<(&'static str, Box<str>)>,
    /// An annotation that may restrict access and cannot be enforced.
    pub refusal: Option<&'static str>,
    pub diagnostics: Vec<Diagnostic>,
}

/// `None` unless [`APPLY_TO_ROUTES`] is set, or meant.
pub fn select(gateway: &ObjectRef, annotations: &BTreeMap<String, String>) -> Option<Selected> {
    let misspelled = || annotations.iter().find(|(key, _)| resembles_switch(key));
    let (switch, value) = annotations
        .get_key_value(APPLY_TO_ROUTES)
        .or_else(misspelled)?;
    let mut selected = Selected::default();
    let report = |severity, key: &str, reason, message: String| {
        Diagnostic::new(
            severity,
            gateway.clone(),
            field_of_key(key),
            reason,
            message,
        )
    };
    let mistake = match readers::boolean(value.trim()) {
        Ok(false) => return None,
        _ if switch != APPLY_TO_ROUTES => Some(format!(
            "Unknown annotation: rename it to {APPLY_TO_ROUTES}"
        )),
        Ok(true) => None,
        Err(_) => Some(format!(
            "apply-to-routes must be `true` or `false`; {} is invalid",
            quoted(value.trim())
        )),
    };
    if let Some(mistake) = mistake {
        let message = format!("{mistake}. {CLOSES}.");
        selected.diagnostics.push(report(
            Severity::Error,
            switch,
            Reason::InvalidAnnotation,
            message,
        ));
        selected.refusal = Some("apply-to-routes");
    }
    for (key, text) in annotations.iter().filter(|(key, _)| *key != switch) {
        let row = key
            .split_once('/')
            .filter(|(prefix, _)| *prefix == OWN_PREFIX)
            .and_then(|(_, it)| row_named(it));
        if let Some(meant) = mistaken_guard(key, text).filter(|_| row.is_none()) {
            let message =
                format!("Unknown annotation: rename it to {OWN_PREFIX}/{meant}. {CLOSES}.");
            selected.diagnostics.push(report(
                Severity::Error,
                key,
                Reason::InvalidAnnotation,
                message,
            ));
            selected.refusal = selected.refusal.or(Some(meant));
            continue;
        }
        match row
            .filter(|row| row.is_set_by(text))
            .map(|row| (row, role(row)))
        {
            Some((row, OnGateway::Unsupported)) => {
                let closes = row.is_guard() || !matches!(row.on_invalid, OnInvalid::Ignored);
                let (severity, consequence) = if closes {
                    (Severity::Error, CLOSES)
                } else {
                    (Severity::Warning, "It has no effect")
                };
                let message = format!(
                    "A Gateway cannot have {}: set it on the routes. {consequence}.",
                    row.name
                );
                selected.diagnostics.push(report(
                    severity,
                    key,
                    Reason::UnsupportedAnnotation,
                    message,
                ));
                selected.refusal = selected.refusal.or(closes.then_some(row.name));
                continue;
            }
            Some((row, OnGateway::Default)) => {
                selected.defaults.push((row.name, text.trim().into()))
            }
            Some((_, OnGateway::Guard)) | None => {}
        }
        selected.annotations.insert(key.clone(), text.clone());
    }
    Some(selected)
}

/// Unlike an Ingress, a Gateway with the switch was written for Portcullis, so every near miss is a mistake.
fn mistaken_guard(key: &str, text: &str) -> Option<&'static str> {
    let is_ours = spelling::is_meant_as_prefix(spelling::split(key, NGINX_PREFIX).0, NGINX_PREFIX);
    spelling::guard(key, NGINX_PREFIX)
        .filter(|row| is_ours && row.is_set_by(text))
        .map(|row| row.name)
}

fn resembles_switch(key: &str) -> bool {
    let (prefix, name) = spelling::split(key, NGINX_PREFIX);
    spelling::is_meant_as_prefix(prefix, NGINX_PREFIX)
        && nearest(name, ["apply-to-routes"]).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lists_name_existing_topics_and_rows() {
        assert!(
            GUARDS
                .iter()
                .chain(&DEFAULTS)
                .all(|name| TOPICS.iter().any(|(topic, _)| topic == name))
        );
        assert!(
            FURTHER_DEFAULTS
                .iter()
                .all(|name| row_named(name).is_some_and(|row| !row.is_guard()))
        );
    }
}
