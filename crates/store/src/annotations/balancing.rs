//! Ejection and slow start. These annotations belong to Services, because several routes can use
//! the same endpoints.

use std::collections::BTreeMap;

use portcullis_base::diagnostics::{Diagnostic, Effect, Reason, Severity};
use portcullis_base::names::object::ObjectName;
use portcullis_settings::Settings;
use portcullis_snapshot::backends::clusters::balancing::Balancing;

use super::readers;
use super::row::InvalidValue;
use super::service_row::{ServiceAnnotation, problem};

pub(super) const ROWS: [ServiceAnnotation; 2] = [
    ServiceAnnotation {
        name: "eject-endpoints",
        doc: "[Ejects](rules/backends.md#ejection) the Service's endpoints if they time out or \
              respond with 502 to 504 while their peers succeed.",
        expects: "`true` or `false`",
        default: "the `eject-endpoints` setting",
        example: "false",
    },
    ServiceAnnotation {
        name: "slow-start",
        doc: "How long a new or recovered endpoint takes to [ramp up to its full \
              share](rules/backends.md#slow-start) of requests, in seconds.",
        expects: "a whole number of seconds, at least 1",
        default: "new endpoints get their full share immediately",
        example: "60",
    },
];

/// Returns a Service's load balancing options, except zone hints, and diagnostics for invalid
/// values.
pub fn balancing(
    service: &ObjectName,
    annotations: &BTreeMap<String, String>,
    settings: &Settings,
) -> (Balancing, Vec<Diagnostic>) {
    let [eject_row, start_row] = &ROWS;
    let mut problems = Vec::new();
    let ejects = read(
        eject_row,
        readers::boolean,
        service,
        annotations,
        &mut problems,
    );
    let slow_start = read(
        start_row,
        readers::seconds,
        service,
        annotations,
        &mut problems,
    );

    // `compile` fills in the options that come from Ingresses, EndpointSlices and the Service's spec.
    let balancing = Balancing {
        by_client_address: false,
        shared: None,
        ejects: ejects.unwrap_or(settings.eject_endpoints),
        slow_start,
        hints: None,
        dual_stack: None,
    };
    (balancing, problems)
}

/// Parses one Service annotation. Returns `None` if it is unset or invalid, and adds an invalid
/// value to `problems`.
fn read<T>(
    row: &ServiceAnnotation,
    reader: fn(&str) -> Result<T, InvalidValue>,
    service: &ObjectName,
    annotations: &BTreeMap<String, String>,
    problems: &mut Vec<Diagnostic>,
) -> Option<T> {
    let value = row.find(annotations).filter(|value| !value.is_empty())?;
    let parsed = reader(value).ok();
    if parsed.is_none() {
        let message = row.invalid(value, "It is ignored");
        problems.push(
            problem(
                service,
                Severity::Error,
                row.name,
                Reason::InvalidAnnotation,
                message,
            )
            .with_effect(Effect::Ignored),
        );
    }
    parsed
}
