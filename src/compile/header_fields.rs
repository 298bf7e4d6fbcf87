//! Header fields from a ConfigMap, with one key for each field.

use http::HeaderName;

use crate::diagnostics::{Diagnostic, Severity};
use crate::names::object::ObjectName;
use crate::settings::Settings;
use crate::snippets::header_rules::{HeaderRules, ResponseRule};
use crate::snippets::request_text::RequestText;
use crate::store::Store;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum FieldsError {
    #[error("ConfigMap {0} does not exist")]
    NotFound(ObjectName),
    #[error(
        "The key {1:?} of ConfigMap {0} is not a valid header field name, or its value has an unknown variable"
    )]
    Invalid(ObjectName, String),
}

impl FieldsError {
    pub fn reason(&self) -> &'static str {
        match self {
            Self::NotFound(_) => "ConfigMapNotFound",
            Self::Invalid(..) => "InvalidConfigMap",
        }
    }
}

/// The fields of `add-headers` and `proxy-set-headers`. `diagnose` reports a ConfigMap that cannot be used.
pub(super) fn defaults(store: &Store, settings: &Settings) -> HeaderRules {
    let response =
        settings.add_headers.as_ref().and_then(|name| resolve(name, store).ok()).unwrap_or_default();
    // A field whose value cannot be computed is removed, so that the backend does not get that of the client.
    let request = settings.proxy_set_headers.as_ref().and_then(|name| store.config_map(name));
    let request = request.into_iter().flat_map(|map| &map.data).filter_map(|(key, value)| {
        Some((
            key.parse().ok()?,
            RequestText::parse(value.trim()).unwrap_or_else(|_| RequestText::literal("")),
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
        let error = resolve(name.as_ref()?, store).err()?;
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

pub(super) fn resolve(
    name: &ObjectName,
    store: &Store,
) -> Result<Box<[(HeaderName, RequestText)]>, FieldsError> {
    let map = store.config_map(name).ok_or_else(|| FieldsError::NotFound(name.clone()))?;
    let field = |(key, value): (&String, &String)| {
        let field = key.parse().ok().zip(RequestText::parse(value.trim()).ok());
        field.ok_or_else(|| FieldsError::Invalid(name.clone(), key.chars().take(80).collect()))
    };
    map.data.iter().map(field).collect()
}
