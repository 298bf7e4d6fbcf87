//! Tracing options of Ingresses.

use portcullis_base::diagnostics::{Diagnostic, Reason};
use portcullis_base::names::object::ObjectName;
use portcullis_settings::Settings;
use portcullis_snapshot::routing::traces::TraceOptions;
use portcullis_store::Store;
use portcullis_store::annotations::field_in;
use portcullis_store::routes::RouteSet;

use crate::Compiled;

impl Compiled {
    pub(crate) fn compile_trace_options(&mut self, store: &Store, ingress: &ObjectName) {
        let stated = store.routes_of(ingress).map(|set| &set.effects.traces);
        let options = &mut self.snapshot.traces;
        match stated.filter(|stated| **stated != TraceOptions::default()) {
            Some(stated) => options.insert(ingress.clone(), stated.clone()),
            None => options.remove(ingress),
        };
    }
}

pub(crate) fn diagnose(set: &RouteSet, settings: &Settings) -> Option<Diagnostic> {
    (set.effects.traces.is_enabled == Some(true) && settings.otlp_collector_host.is_none()).then(
        || {
            let field = field_in(set, "enable-opentelemetry", settings);
            let message =
                "enable-opentelemetry has no effect without the setting otlp-collector-host.";
            set.warning(field, Reason::UnsupportedAnnotation, message)
        },
    )
}
