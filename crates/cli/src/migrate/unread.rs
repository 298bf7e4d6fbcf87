//! Parts of the input that are not in the report, because they cannot be read.

use std::fs;
use std::path::Path;

use portcullis_base::diagnostics::{Diagnostic, Reason, Severity};
use portcullis_store::objects::Kind;

use super::alike::is_alike;
use crate::examine::Examined;

/// The errors of files that cannot be parsed, and of objects that did not reach the store.
/// `values` is the file with the chart values, which may be among the manifests.
pub(super) fn unread(examined: &Examined, values: Option<&Path>) -> Vec<Diagnostic> {
    let store = &examined.store;
    let values = values.and_then(|file| fs::canonicalize(file).ok());
    let is_unread = |diagnostic: &&Diagnostic| {
        let Some(object) = &diagnostic.object else {
            return diagnostic
                .file
                .as_ref()
                .is_some_and(|file| values.is_none() || fs::canonicalize(&**file).ok() != values);
        };

        let name = &object.id;
        let is_stored = match object.kind {
            Kind::Ingress => store.routes_of(name).is_some(),
            Kind::IngressClass => store.ingress_class(&name.name).is_some(),
            Kind::ConfigMap => store.config_map(name).is_some(),
            Kind::Secret => store.secret(name).is_some(),
            Kind::Service => store.service(name).is_some(),
            _ => return false,
        };
        !is_stored && !is_alike(diagnostic, None) || diagnostic.reason == Reason::Duplicate
    };

    examined
        .diagnostics
        .iter()
        .filter(|diagnostic| diagnostic.severity == Severity::Error)
        .filter(is_unread)
        .cloned()
        .collect()
}
