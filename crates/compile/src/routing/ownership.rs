//! Ownership of hosts (ADR 40). A host belongs to the namespace of the oldest object that serves
//! it. Objects of other namespaces are guests: they can add paths, but do not change what the paths
//! of the owner do.
//!
//! - [`super::host_ingresses`]: the owner and the guests of a host among Ingresses.
//! - [`super::host_wide`]: options for a whole host, which are limited to a guest's own paths.
//! - [`reservations`]: paths that the regular expressions of guests do not match.

pub(crate) mod reservations;

use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Reason, Severity};
use portcullis_base::names::HostPattern;
use portcullis_store::routes::Owner;

use crate::report::Finding;

/// Consequence of an annotation that cannot be limited to paths.
pub(crate) const CLOSES: &str = "does not apply to the host, and the paths of its own namespace \
                                 get 503. Move it to an object of the owner, or remove it";

/// A host, with the object whose namespace owns it.
#[derive(Clone, Copy)]
pub(crate) struct Ownership<'a> {
    pub host: &'a HostPattern,
    pub oldest: &'a Owner,
}

impl Ownership<'_> {
    pub fn is_guest(self, object: &Owner) -> bool {
        !self.oldest.shares_namespace_with(object)
    }

    /// Reports a conflict to both sides. `consequence` continues "`field` of the guest". The owner
    /// gets a warning in any case, because it cannot repair the guest.
    pub fn report(
        self,
        guest: ObjectRef,
        field: impl Into<String>,
        severity: Severity,
        consequence: &str,
    ) -> [Diagnostic; 2] {
        let field = field.into();
        let oldest = self.oldest.object();
        let host = match self.host {
            HostPattern::Any => "The rules without a host belong".to_owned(),
            host => format!("Host {host} belongs"),
        };
        let message = format!(
            "{host} to namespace {} because of {oldest}, so {} of {guest} {consequence}.",
            oldest.namespace,
            short(&field)
        );

        [
            Finding::new(severity, Reason::HostNotOwned, &message).at(guest, field),
            Finding::warning(Reason::HostContested, message).at(oldest, "spec"),
        ]
    }

    /// Reports a guest that the setting `allow-shared-hosts` excludes. `field` has the host.
    pub fn report_excluded(self, guest: &Owner, field: &str) -> [Diagnostic; 2] {
        let consequence = "is not served for it: allow-shared-hosts is false. Use another host, \
                           or move the object to that namespace";
        self.report(guest.object(), field, Severity::Error, consequence)
    }
}

/// The name of an annotation without its prefix, or the path of another field.
fn short(field: &str) -> &str {
    field
        .strip_suffix("\"]")
        .and_then(|key| key.rsplit('/').next())
        .unwrap_or(field)
}
