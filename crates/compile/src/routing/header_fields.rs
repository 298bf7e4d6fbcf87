//! Header fields from a ConfigMap, with one key for each field.

use std::collections::BTreeMap;

use http::HeaderName;
use portcullis_base::diagnostics::{Diagnostic, Reason, Severity};
use portcullis_base::names::object::ObjectName;
use portcullis_settings::Settings;
use portcullis_snippets::error::Causes;
use portcullis_snippets::header_rules::{HeaderRules, ResponseRule};
use portcullis_snippets::places;
use portcullis_snippets::places::Place;
use portcullis_snippets::request_text::RequestText;
use portcullis_store::Store;

/// Limits for a ConfigMap in an annotation: each object that refers to it has a copy.
pub const MAX_FIELDS: usize = 100;
const MAX_BYTES: usize = 32 << 10;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum FieldsError {
    #[error("ConfigMap {0} does not exist")]
    NotFound(ObjectName),
    #[error(
        "The key {1:?} of ConfigMap {0} is not a valid header field name, or its value has an unknown variable{2}"
    )]
    Invalid(ObjectName, String, String),
    #[error("ConfigMap {0} has more than {MAX_FIELDS} fields or {MAX_BYTES} bytes")]
    TooLarge(ObjectName),
}

impl FieldsError {
    pub fn reason(&self) -> Reason {
        match self {
            Self::NotFound(_) => Reason::ConfigMapNotFound,
            Self::Invalid(..) | Self::TooLarge(_) => Reason::InvalidConfigMap,
        }
    }
}

/// The fields of `add-headers` and `proxy-set-headers`. `diagnose` reports a ConfigMap that cannot be used.
pub(crate) fn defaults(store: &Store, settings: &Settings) -> HeaderRules {
    let own = &settings.snippet_variables();
    let response = settings
        .add_headers
        .as_ref()
        .and_then(|name| read(name, own, store).ok())
        .unwrap_or_default();
    // A field whose value cannot be computed is removed, so that the backend does not get that of the client.
    let request = settings
        .proxy_set_headers
        .as_ref()
        .and_then(|name| store.config_map(name));
    let request = request
        .into_iter()
        .flat_map(|map| &map.data)
        .filter_map(|(key, value)| {
            Some((
                key.parse().ok()?,
                RequestText::parse_with_own(value.trim(), own)
                    .unwrap_or_else(|_| RequestText::literal("")),
            ))
        });
    let original_uri = RequestText::parse("$request_uri")
        .ok()
        .filter(|_| settings.proxy_add_original_uri_header);
    let original_uri = original_uri.map(|uri| (HeaderName::from_static("x-original-uri"), uri));
    HeaderRules {
        request: original_uri.into_iter().chain(request).collect(),
        replacements: settings.replacements().flatten().collect(),
        response: response
            .into_iter()
            .map(|(name, value)| ResponseRule::Set(name, value))
            .collect(),
        ..HeaderRules::default()
    }
}

/// Reports problems with the ConfigMaps that settings refer to.
pub(crate) fn diagnose(store: &Store, settings: &Settings) -> Vec<Diagnostic> {
    let own = &settings.snippet_variables();
    let named = [
        ("add-headers", &settings.add_headers, Place::ResponseField),
        (
            "proxy-set-headers",
            &settings.proxy_set_headers,
            Place::Request,
        ),
    ];
    let problem = |(key, name, place): (&str, &Option<ObjectName>, Place)| {
        let name = name.as_ref()?;
        let (severity, reason, message) = match read(name, own, store) {
            Ok(_) => (
                Severity::Warning,
                Reason::UnsupportedSetting,
                gaps(name, place, own, store)?,
            ),
            Err(error) => {
                let consequence = match (key, &error) {
                    ("proxy-set-headers", FieldsError::Invalid(..)) => {
                        "That field is removed from requests."
                    }
                    _ => "Its fields are not set.",
                };
                (
                    Severity::Error,
                    error.reason(),
                    format!("{error}. {consequence}"),
                )
            }
        };
        Some(Diagnostic::general(severity, key, reason, message))
    };
    named.into_iter().filter_map(problem).collect()
}

type Fields = Box<[(HeaderName, RequestText)]>;

/// The variables in the values of a ConfigMap that lack their value in `place`.
pub(crate) fn gaps(
    name: &ObjectName,
    place: Place,
    own: &[Box<str>],
    store: &Store,
) -> Option<String> {
    let mut causes = Causes::default();
    store
        .config_map(name)?
        .data
        .values()
        .for_each(|value| place.add_gaps(value, own, &mut causes));
    Some(format!("In ConfigMap {name}: {}", causes.sentences()?))
}

/// For annotations. `own` are the variables that snippets assign.
pub(crate) fn resolve(
    name: &ObjectName,
    own: &[Box<str>],
    store: &Store,
) -> Result<Fields, FieldsError> {
    let is_large = |data: &BTreeMap<String, String>| {
        data.len() > MAX_FIELDS
            || data
                .iter()
                .map(|(key, value)| key.len() + value.len())
                .sum::<usize>()
                > MAX_BYTES
    };
    if store
        .config_map(name)
        .is_some_and(|map| is_large(&map.data))
    {
        return Err(FieldsError::TooLarge(name.clone()));
    }
    read(name, own, store)
}

fn read(name: &ObjectName, own: &[Box<str>], store: &Store) -> Result<Fields, FieldsError> {
    let map = store
        .config_map(name)
        .ok_or_else(|| FieldsError::NotFound(name.clone()))?;
    let field = |(key, value): (&String, &String)| {
        let field = key
            .parse()
            .ok()
            .zip(RequestText::parse_with_own(value.trim(), own).ok());
        field.ok_or_else(|| {
            let values: Vec<_> = map.data.values().map(String::as_str).collect();
            let unknown = places::unknown(&values.join(" "), own);
            let unknown = if unknown.listed.is_empty() {
                String::new()
            } else {
                format!("; {unknown}")
            };
            FieldsError::Invalid(name.clone(), key.chars().take(80).collect(), unknown)
        })
    };
    map.data.iter().map(field).collect()
}
