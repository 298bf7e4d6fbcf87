//! Extracts the current status of the objects whose status the gateway writes.

use portcullis_base::document::Element;
use portcullis_kube::{ApiObject, ObjectStatus};
use portcullis_store::objects::{Kind, ObjectName};

pub(super) fn object_status(
    object: &ApiObject<'_>,
    kind: Kind,
    name: ObjectName,
    api_version: &'static str,
) -> ObjectStatus {
    let document = &object.document;
    let generation = match document.at(["metadata", "generation"]) {
        Some(Element::Integer(generation)) => *generation,
        _ => 0,
    };
    let status = document.get("status").unwrap_or(&Element::Null);

    ObjectStatus {
        kind,
        name,
        uid: document
            .text_at(["metadata", "uid"])
            .unwrap_or_default()
            .into(),
        api_version,
        version: object.version().into(),
        generation,
        // Serializing plain values cannot fail.
        status: serde_json::to_string(status).unwrap_or_default().into(),
    }
}
