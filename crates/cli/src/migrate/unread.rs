//! Parts of the input that are not in the report, because they cannot be read.

use std::fs;
use std::path::Path;

use portcullis_base::diagnostics::{Diagnostic, Reason, Severity};
use portcullis_store::objects::Kind;

use super::alike::is_alike;
use crate::examine::Examined;

/// `values` is the file with the chart values, which may be among the manifests.
pub(super) fn unread(examined: &Examined, values: Option<&Path>) -> Vec<Diagnostic> {
    let store = &examined.store;
    let values = values.and_then(|file| fs::canonicalize(file).ok());
    let is_unread = |it: &&Diagnostic| {
        let Some(object) = &it.object else {
            return it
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
        !is_stored && !is_alike(it, None) || it.reason == Reason::Duplicate
    };
    examined
        .diagnostics
        .iter()
        .filter(|it| it.severity == Severity::Error)
        .filter(is_unread)
        .cloned()
        .collect()
}
