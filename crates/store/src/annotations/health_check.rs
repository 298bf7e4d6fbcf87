//! Active health checks. These annotations belong to Services, because several Ingresses can use
//! the same endpoints.

use std::collections::BTreeMap;
use std::time::Duration;

use http::uri::PathAndQuery;
use portcullis_base::diagnostics::{Diagnostic, Effect, Reason, Severity};
use portcullis_base::names::object::ObjectName;

use super::readers;
use super::service_row::{ServiceAnnotation, problem};

const PATH: &str = "health-check-path";
const INTERVAL: &str = "health-check-interval";
const DEFAULT_INTERVAL: Duration = Duration::from_secs(10);
const MAX_PATH_LENGTH: usize = 1024;

pub(super) const ROWS: [ServiceAnnotation; 2] = [
    ServiceAnnotation {
        name: PATH,
        doc: "Enables active health checks: the gateway sends `GET` requests for this path to each \
              of the Service's endpoints. A check succeeds with a 2xx or 3xx response within 5 \
              seconds. After three consecutive failures, the endpoint gets no requests until a \
              check succeeds. If all endpoints fail, `default-backend` takes over, or else all \
              are used. Checks have the route's `Host` header, protocol and TLS options. gRPC \
              backends aren't checked. In a cluster, this is for ExternalName Services and \
              Services without a selector. For a Service with a selector, pod readiness applies \
              instead, and the annotation is reported as `UnsupportedAnnotation`. See [the \
              rules](rules/backends.md#health-checks).",
        expects: "a path that starts with `/`, optionally with a query",
        default: "no health checks",
        example: "/healthz",
    },
    ServiceAnnotation {
        name: INTERVAL,
        doc: "Interval between health checks, in seconds.",
        expects: "a whole number of seconds, at least 1",
        default: "`10`",
        example: "5",
    },
];

/// Whether the source reports which endpoints of a Service are ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readiness {
    OfPods,
    Unknown,
}

/// Reads the path and the interval of a Service's health check, and reports annotations that are
/// invalid or have no effect.
pub fn health_check(
    service: &ObjectName,
    annotations: &BTreeMap<String, String>,
    readiness: Readiness,
) -> (Option<(PathAndQuery, Duration)>, Vec<Diagnostic>) {
    let [path_row, interval_row] = &ROWS;
    let mut problems = Vec::new();
    let path = path_row.find(annotations);
    let interval = interval_row.find(annotations);

    // The kubelet already probes pods, and each replica would repeat its work.
    if readiness == Readiness::OfPods {
        for (name, _) in [(PATH, path), (INTERVAL, interval)]
            .iter()
            .filter(|(_, value)| value.is_some())
        {
            let message = format!(
                "{name} has no effect on a Service with a selector: the readiness of the pods \
                 applies. Define a readinessProbe instead."
            );
            problems.push(without_effect(service, name, message));
        }
        return (None, problems);
    }

    // Health checks do not restrict access, so an invalid path only turns them off. All endpoints
    // then get requests, even if they would fail a check.
    let checked = path.and_then(parse_path);
    if let Some(value) = path
        && checked.is_none()
    {
        let message = path_row.invalid(value, "Health checks are off");
        problems.push(invalid(service, PATH, message));
    }

    let mut every = DEFAULT_INTERVAL;
    if let Some(value) = interval {
        match readers::seconds(value) {
            Ok(seconds) => every = seconds,
            Err(_) => {
                let message = interval_row.invalid(value, "Endpoints are checked every 10 seconds");
                problems.push(invalid(service, INTERVAL, message));
            }
        }
        if path.is_none() {
            let message = format!("{INTERVAL} has no effect without {PATH}.");
            problems.push(without_effect(service, INTERVAL, message));
        }
    }

    (checked.map(|path| (path, every)), problems)
}

fn parse_path(value: &str) -> Option<PathAndQuery> {
    if !value.starts_with('/') || value.len() > MAX_PATH_LENGTH {
        return None;
    }
    PathAndQuery::try_from(value).ok()
}

fn invalid(service: &ObjectName, name: &str, message: String) -> Diagnostic {
    problem(
        service,
        Severity::Error,
        name,
        Reason::InvalidAnnotation,
        message,
    )
}

fn without_effect(service: &ObjectName, name: &str, message: String) -> Diagnostic {
    problem(
        service,
        Severity::Warning,
        name,
        Reason::UnsupportedAnnotation,
        message,
    )
    .with_effect(Effect::Ignored)
}

pub fn health_check_of_grpc(service: &ObjectName) -> Diagnostic {
    let message = format!("{PATH} has no effect: health checks do not support gRPC backends.");
    without_effect(service, PATH, message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::annotations::OWN_PREFIX;

    fn read(
        annotations: &[(&str, &str)],
        readiness: Readiness,
    ) -> (Option<(String, u64)>, Vec<&'static str>) {
        let with_prefix =
            |(name, value): &(&str, &str)| (format!("{OWN_PREFIX}/{name}"), value.to_string());
        let service = ObjectName::new("shop", "web");
        let annotations = annotations.iter().map(with_prefix).collect();
        let (check, problems) = health_check(&service, &annotations, readiness);
        let check = check.map(|(path, interval)| (path.to_string(), interval.as_secs()));
        (
            check,
            problems
                .iter()
                .map(|problem| problem.reason.as_str())
                .collect(),
        )
    }

    #[test]
    fn reads_health_checks_of_services() {
        let (path, interval) = ((PATH, " /healthz?full=1 "), (INTERVAL, "3"));
        let checked = |seconds| Some(("/healthz?full=1".to_owned(), seconds));
        for (annotations, check, problems) in [
            (&[][..], None, &[][..]),
            (&[path], checked(10), &[]),
            (&[path, interval], checked(3), &[]),
            (
                &[path, (INTERVAL, "0")],
                checked(10),
                &["InvalidAnnotation"],
            ),
            (&[interval], None, &["UnsupportedAnnotation"]),
            (&[(PATH, "healthz")], None, &["InvalidAnnotation"]),
            (&[(PATH, "/a b")], None, &["InvalidAnnotation"]),
            (&[(PATH, "")], None, &["InvalidAnnotation"]),
        ] {
            assert_eq!(
                read(annotations, Readiness::Unknown),
                (check, problems.to_vec()),
                "{annotations:?}"
            );
        }
        assert_eq!(
            read(&[path, interval], Readiness::OfPods),
            (None, vec!["UnsupportedAnnotation"; 2])
        );
        assert_eq!(read(&[], Readiness::OfPods), (None, vec![]));
    }
}
