//! Tracing options of Ingresses.

use portcullis_base::diagnostics::{Diagnostic, Effect, Reason};
use portcullis_base::names::object::ObjectName;
use portcullis_settings::Settings;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::routing::traces::TraceOptions;
use portcullis_store::Store;
use portcullis_store::annotations::field_in;
use portcullis_store::routes::RouteSet;

pub(crate) fn compile_options(store: &Store, ingress: &ObjectName, snapshot: &mut Snapshot) {
    let stated = store.routes_of(ingress).map(|set| &set.effects.traces);
    let options = &mut snapshot.traces;
    match stated.filter(|stated| **stated != TraceOptions::default()) {
        Some(stated) => options.insert(ingress.clone(), stated.clone()),
        None => options.remove(ingress),
    };
}

pub(crate) fn diagnose(set: &RouteSet, settings: &Settings) -> Option<Diagnostic> {
    if set.effects.traces.is_enabled != Some(true) || settings.otlp_collector_host.is_some() {
        return None;
    }

    let field = field_in(set, "enable-opentelemetry", settings);
    let message = "enable-opentelemetry has no effect without the otlp-collector-host setting.";
    Some(
        set.warning(field, Reason::UnsupportedAnnotation, message)
            .with_effect(Effect::Ignored),
    )
}
