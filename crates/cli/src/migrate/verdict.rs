//! The result for one Ingress.

use std::path::PathBuf;
use std::sync::Arc;

use serde::Serialize;

/// Limit for the requests of a difference that is no diagnostic.
pub(super) const MAX_EXAMPLES: usize = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Compatibility {
    /// The gateway would not serve some of its requests.
    Refused,
    /// Served with differences that affect clients or backends.
    Differs,
    Unchanged,
}

#[derive(Debug, Serialize)]
pub(super) struct IngressReport {
    #[serde(rename = "verdict")]
    pub compatibility: Compatibility,
    pub namespace: Arc<str>,
    pub name: Arc<str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file: Option<Arc<PathBuf>>,
    pub differences: Vec<ReportedDifference>,
}

/// A difference and the affected requests.
#[derive(Debug, Serialize)]
pub(super) struct ReportedDifference {
    pub verdict: Compatibility,
    /// An annotation without its prefix, a setting, or a path such as `spec.rules[0].host`. Empty
    /// if the cause is not a single field.
    pub field: String,
    pub reason: &'static str,
    pub message: String,
    pub requests: Vec<String>,
    /// The number of affected requests that `requests` leaves out.
    #[serde(skip_serializing_if = "is_zero")]
    pub more_requests: usize,
    #[serde(skip)]
    pub causes: Vec<Cause>,
}

fn is_zero(number: &usize) -> bool {
    *number == 0
}

/// What Ingresses with the same repair have in common.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) struct Cause {
    pub reason: &'static str,
    /// Such as a directive, an annotation or a setting.
    pub subject: String,
}

impl ReportedDifference {
    /// Without requests. The field is the cause.
    pub fn new(verdict: Compatibility, reason: &'static str, field: &str, message: String) -> Self {
        let causes = vec![Cause {
            reason,
            subject: field.into(),
        }];
        Self {
            verdict,
            field: field.into(),
            reason,
            message,
            requests: Vec::new(),
            more_requests: 0,
            causes,
        }
    }

    /// The message, with the annotation if it does not name it.
    pub fn text(&self) -> String {
        let is_clear = self.requests.is_empty()
            || self.field.starts_with("spec")
            || self.message.contains(&self.field);
        if is_clear {
            self.message.clone()
        } else {
            format!("{}: {}", self.field, self.message)
        }
    }

    /// The first request and the number of others. The field if there is no request.
    pub fn request(&self) -> String {
        let count = self.requests.len() + self.more_requests;
        match (self.requests.first(), count) {
            (None, _) => self.field.clone(),
            (Some(one), 1) => one.clone(),
            (Some(first), all) => format!("{first} and {} more", all - 1),
        }
    }
}

impl IngressReport {
    pub fn name(&self) -> String {
        format!("{}/{}", self.namespace, self.name)
    }
}
