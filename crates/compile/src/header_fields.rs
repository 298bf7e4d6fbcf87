//! Header fields from a ConfigMap, with one key for each field.

use std::collections::BTreeMap;

use http::HeaderName;
use portcullis_base::diagnostics::{Diagnostic, Severity};
use portcullis_base::names::object::ObjectName;
use portcullis_settings::Settings;
use portcullis_settings::snippets::header_rules::{HeaderRules, ResponseRule};
use portcullis_settings::snippets::request_text::RequestText;
use portcullis_store::Store;

/// Limits for a ConfigMap in an annotation: each object that refers to it has a copy.
const MAX_FIELDS: usize = 100;
const MAX_BYTES: usize = 32 << 10;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum FieldsError {
    #[error("ConfigMap {0} does not exist")]
    NotFound(ObjectName),
    #[error(
        "The key {1:?} of ConfigMap {0} is not a valid header field name, or its value has an unknown variable"
    )]
    Invalid(ObjectName, String),
    #[error("ConfigMap {0} has more than {MAX_FIELDS} fields or {MAX_BYTES} bytes")]
    TooLarge(ObjectName),
}

impl FieldsError {
    pub fn reason(&self) -> &'static str {
        match self {
            Self::NotFound(_) => "ConfigMapNotFound",
            Self::Invalid(..) | Self::TooLarge(_) => "InvalidConfigMap",
        }
    }
}

/// The fields of `add-headers` and `proxy-set-headers`. `diagnose` reports a ConfigMap that cannot be used.
pub(super) fn defaults(store: &Store, settings: &Settings) -> HeaderRules {
    let own = &variables_of(settings);
    let response =
        settings.add_headers.as_ref().and_then(|name| read(name, own, store).ok()).unwrap_or_default();
    // A field whose value cannot be computed is removed, so that the backend does not get that of the client.
    let request = settings.proxy_set_headers.as_ref().and_then(|name| store.config_map(name));
    let request = request.into_iter().flat_map(|map| &map.data).filter_map(|(key, value)| {
        Some((
            key.parse().ok()?,
            RequestText::parse_with_own(value.trim(), own).unwrap_or_else(|_| RequestText::literal("")),
        ))
    });
    let original_uri =
        RequestText::parse("$request_uri").ok().filter(|_| settings.proxy_add_original_uri_header);
    let original_uri = original_uri.map(|uri| (HeaderName::from_static("x-original-uri"), uri));
    HeaderRules {
        request: original_uri.into_iter().chain(request).collect(),
        replacements: settings.replacements().flatten().collect(),
        response: response.into_iter().map(|(name, value)| ResponseRule::Set(name, value)).collect(),
        ..HeaderRules::default()
    }
}

/// Reports problems with the ConfigMaps that settings refer to.
pub(super) fn diagnose(store: &Store, settings: &Settings) -> Vec<Diagnostic> {
    let named = [("add-headers", &settings.add_headers), ("proxy-set-headers", &settings.proxy_set_headers)];
    let error = |(key, name): (&str, &Option<ObjectName>)| {
        let error = read(name.as_ref()?, &variables_of(settings), store).err()?;
        let consequence = match (key, &error) {
            ("proxy-set-headers", FieldsError::Invalid(..)) => "That field is removed from requests.",
            _ => "Its fields are not set.",
        };
        Some(Diagnostic {
            severity: Severity::Error,
            file: None,
            object: None,
            field: key.to_owned(),
            reason: error.reason(),
            message: format!("{error}. {consequence}"),
        })
    };
    named.into_iter().filter_map(error).collect()
}

type Fields = Box<[(HeaderName, RequestText)]>;

/// The variables that the snippets of the settings assign.
fn variables_of(settings: &Settings) -> Vec<Box<str>> {
    let snippets = [settings.server_snippet.snippet(), settings.location_snippet.snippet()];
    snippets.iter().flatten().flat_map(|snippet| snippet.variables.iter().cloned()).collect()
}

/// For annotations. `own` are the variables that snippets assign.
pub(super) fn resolve(name: &ObjectName, own: &[Box<str>], store: &Store) -> Result<Fields, FieldsError> {
    let is_large = |data: &BTreeMap<String, String>| {
        data.len() > MAX_FIELDS
            || data.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>() > MAX_BYTES
    };
    if store.config_map(name).is_some_and(|map| is_large(&map.data)) {
        return Err(FieldsError::TooLarge(name.clone()));
    }
    read(name, own, store)
}

fn read(name: &ObjectName, own: &[Box<str>], store: &Store) -> Result<Fields, FieldsError> {
    let map = store.config_map(name).ok_or_else(|| FieldsError::NotFound(name.clone()))?;
    let field = |(key, value): (&String, &String)| {
        let field = key.parse().ok().zip(RequestText::parse_with_own(value.trim(), own).ok());
        field.ok_or_else(|| FieldsError::Invalid(name.clone(), key.chars().take(80).collect()))
    };
    map.data.iter().map(field).collect()
}
