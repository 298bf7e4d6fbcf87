//! Reports access annotations on Services, for each kind of user.

use portcullis_base::diagnostics::{Diagnostic, Reason};
use portcullis_settings::Settings;
use portcullis_store::objects::ObjectName;
use portcullis_store::{Store, annotations};

/// The warnings for a Service in use. They do not depend on its user, so that the report has them
/// once, however many there are.
pub(crate) fn misplaced(store: &Store, settings: &Settings, name: &ObjectName) -> Vec<Diagnostic> {
    let Some(service) = store.service(name) else {
        return Vec::new();
    };
    let metadata = &service.metadata;
    let mut found =
        annotations::misplaced::on_service(name, &metadata.annotations, &metadata.labels);
    add_advice_for_waypoints(&mut found, settings);
    found
}

/// If the gateway can be a waypoint, the advice to annotate a route is not enough.
pub(super) fn add_advice_for_waypoints(found: &mut [Diagnostic], settings: &Settings) {
    if settings.hbone_port.is_none() {
        return;
    }
    for diagnostic in found {
        if diagnostic.reason == Reason::MisplacedAnnotation {
            diagnostic.detail.add_sentence(
                "A waypoint applies neither routes nor their annotations: restrict access there \
                 with an AuthorizationPolicy.",
            );
        }
    }
}
