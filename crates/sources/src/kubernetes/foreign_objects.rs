//! The objects of a watch of another implementation's policies. The store has one kind for all of
//! them, so they get names that include their own kind.

use portcullis_base::document::Element;
use portcullis_kube::{ApiObject, WatchEvent};
use portcullis_store::objects::Object;
use portcullis_store::objects::foreign_policy::{ForeignPolicy, qualified_name};

/// Gives the objects of an event the names under which the store has policies.
pub(super) fn qualify_names(event: &mut WatchEvent<'_>) {
    let objects = match event {
        WatchEvent::Page(page) => &mut page.objects[..],
        WatchEvent::Applied(object) | WatchEvent::Deleted(object) => std::slice::from_mut(object),
        _ => return,
    };
    for object in objects {
        let (api_version, kind) = type_of(&object.document);
        object.name = qualified_name(api_version, kind, &object.name);
    }
}

pub(super) fn decode(object: &ApiObject<'_>) -> Object {
    let (api_version, kind) = type_of(&object.document);
    Object::ForeignPolicy(ForeignPolicy::read(api_version, kind, &object.document).into())
}

/// Unlike objects of built-in kinds, custom resources have these fields even in a list.
fn type_of<'a>(document: &'a Element<'_>) -> (&'a str, &'a str) {
    let text = |key| document.get_str(key).unwrap_or_default();
    (text("apiVersion"), text("kind"))
}
