//! Ownership of hosts (ADR 40). A host belongs to the namespace of the oldest object that serves
//! it. Objects of other namespaces are guests: they can add paths, but do not change what the paths
//! of the owner do.
//!
//! - [`super::host_ingresses`]: the owner and the guests of a host among Ingresses.
//! - [`super::host_wide`]: options for a whole host, which are limited to a guest's own paths.
//! - [`reservations`]: paths that the regular expressions of guests do not match.

pub(crate) mod reservations;

use portcullis_base::diagnostics::{
    Diagnostic, Effect, Finding, ObjectRef, Reason, Repair, Severity,
};
use portcullis_base::names::HostPattern;
use portcullis_store::routes::Owner;

/// Consequence of an annotation that cannot be limited to paths.
pub(crate) const CLOSES: &str = "does not apply to the host, and its own namespace's paths fail \
                                 closed. Move it to one of the owner's objects, or remove it";

/// What becomes of a guest's field, from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum GuestOutcome {
    /// It applies differently than it would for the owner.
    Limited,
    /// Like `Limited`, and some requests go wrong because of that.
    Impaired,
    NotServed,
    /// It restricts access and cannot be enforced.
    Closed,
}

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
        outcome: GuestOutcome,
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

        let (severity, effect) = match outcome {
            GuestOutcome::Limited => (Severity::Warning, Effect::Unstated),
            GuestOutcome::Impaired => (Severity::Error, Effect::Unstated),
            GuestOutcome::NotServed => (Severity::Error, Effect::Ignored),
            GuestOutcome::Closed => (Severity::Error, Effect::UNAVAILABLE),
        };

        let to_guest = Finding::new(severity, Reason::HostNotOwned, &message).with_effect(effect);
        let to_owner = Finding::warning(Reason::HostContested, message)
            .with_repair(Repair::CorrectOther(guest.clone(), field.as_str().into()));
        [to_guest.at(guest, field), to_owner.at(oldest, "spec")]
            .map(|found| found.with_hosts([self.host]))
    }

    /// Reports a guest that the setting `allow-shared-hosts` excludes. `field` has the host.
    pub fn report_excluded(self, guest: &Owner, field: &str) -> [Diagnostic; 2] {
        let consequence = "is not served for it: allow-shared-hosts is false. Use another host, \
                           or move the object to that namespace";
        self.report(guest.object(), field, GuestOutcome::NotServed, consequence)
    }
}

/// The name of an annotation without its prefix, or the path of another field.
fn short(field: &str) -> &str {
    field
        .strip_suffix("\"]")
        .and_then(|key| key.rsplit('/').next())
        .unwrap_or(field)
}
