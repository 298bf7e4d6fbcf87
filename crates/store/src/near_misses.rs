//! Warnings about documents that are probably not what their author meant. They never change what is served.

mod kinds;
mod objects;
pub mod words;

use portcullis_base::diagnostics::Diagnostic;

pub use self::kinds::{intended_kind, untyped};
use crate::objects::{Diagnostics, Element, Field, Kind, Object};

/// `object` was decoded from `document`.
pub(crate) fn of_object(object: &Object, document: &Element<'_>) -> Vec<Diagnostic> {
    let (root, mut found) = (Field::root(document), Diagnostics::new());
    found.enter(object.kind(), &object.metadata().name);
    match object.kind() {
        Kind::ConfigMap => objects::outline(&root, &["data", "binaryData", "immutable"], &mut found),
        Kind::EndpointSlice => objects::outline(&root, &["addressType", "endpoints", "ports"], &mut found),
        Kind::Ingress => objects::outline(&root, &["spec", "status"], &mut found),
        Kind::Secret => objects::secret(&root, &mut found),
        Kind::Service => objects::service(&root, &mut found),
        kind if kind.is_route() => objects::route(&root, &mut found),
        _ => {}
    }
    found.into_list()
}
