//! Compiles the converted objects in place of the Ingresses, as `portcullis check` would.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use portcullis_base::clock;
use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Reason, Severity};
use portcullis_compile::compile;
use portcullis_snapshot::Snapshot;
use portcullis_store::Event;
use portcullis_store::objects::Kind;
use serde_json::json;

use crate::examine::OfflineGateway;
use crate::migrate::input::decode;

/// Reasons that repeat for each object if the input has no Services or Secrets.
const MISSING_OBJECT_REASONS: [Reason; 3] = [
    Reason::BackendNotFound,
    Reason::InvalidCertificateRef,
    Reason::ListenersNotValid,
];
/// The number of problems that are printed for each of these reasons. The rest are only counted.
const MAX_REPEATED: usize = 10;

/// Replaces the Ingresses with the objects in `yaml`, whose Gateway has `class`. Returns the
/// snapshot, and the warnings and errors about those objects.
pub(super) fn compile_output(
    examined: OfflineGateway,
    yaml: &str,
    class: &str,
) -> (Snapshot, Vec<Diagnostic>) {
    let OfflineGateway {
        mut store,
        compiled,
        mut auditor,
        ingresses,
        ..
    } = examined;
    let settings = &compiled.snapshot.settings;

    // The input may lack the GatewayClass, and without it the Gateway would not be served.
    let class = json!({
        "apiVersion": Kind::GatewayClass.api_versions().first(), "kind": Kind::GatewayClass,
        "metadata": {"name": class}, "spec": {"controllerName": settings.gateway_controller},
    });
    let (objects, mut found) = decode(yaml);
    let converted: HashSet<_> = objects
        .iter()
        .map(|object| ObjectRef::new(object.kind(), &object.metadata().name))
        .collect();

    for ingress in ingresses {
        store.apply(Event::Delete(Kind::Ingress, ingress.metadata.name));
    }
    let (class, _) = decode(&class.to_string());
    for object in class.into_iter().chain(objects) {
        store.apply(Event::Apply(object));
    }
    let changes = store.take_changes();
    let after = compile(&store, &changes, settings, &compiled, clock::now());
    let after = auditor.judge(&store, &changes, after, clock::now());

    let is_converted = |diagnostic: &&Diagnostic| {
        diagnostic
            .object
            .as_ref()
            .is_some_and(|object| converted.contains(object))
    };
    found.extend(after.report.all().filter(is_converted).cloned());
    found.retain(|diagnostic| diagnostic.severity > Severity::Info);
    (after.snapshot, found)
}

/// Downgrades the output's errors to warnings if the input has them too, such as a missing Service.
/// `input_errors` has the reasons of the input's errors.
pub(super) fn downgrade_inherited_errors(
    problems: &mut [Diagnostic],
    input_errors: &BTreeSet<Reason>,
) {
    for problem in problems {
        let lacks_object =
            !input_errors.is_empty() && MISSING_OBJECT_REASONS.contains(&problem.reason);
        if lacks_object || input_errors.contains(&problem.reason) {
            problem.severity = Severity::Warning;
        }
    }
}

/// Prints the output's problems. There can be many about objects that the input lacks, so only the
/// first few of each such reason are printed.
pub(super) fn print(problems: &[Diagnostic]) {
    let mut counts = BTreeMap::<_, usize>::new();
    for problem in problems {
        let count = counts.entry(problem.reason).or_default();
        if MISSING_OBJECT_REASONS.contains(&problem.reason) {
            *count += 1;
        }
        if *count <= MAX_REPEATED {
            let severity = if problem.severity == Severity::Error {
                "error"
            } else {
                "warning"
            };
            errln!("{severity}: in the output: {problem}");
        }
    }

    for (reason, count) in counts
        .into_iter()
        .filter(|(_, count)| *count > MAX_REPEATED)
    {
        errln!(
            "warning: in the output: {} more with the reason {reason}",
            count - MAX_REPEATED
        );
    }
}
