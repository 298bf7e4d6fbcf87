//! A host's TLS versions and cipher suites: those that all of its owner's objects allow.

use std::sync::Arc;

use portcullis_base::cipher_suites::{SuiteSet, VERSIONS};
use portcullis_base::diagnostics::{Diagnostic, Effect, Finding, Reason};
use portcullis_base::names::HostPattern;
use portcullis_settings::Settings;
use portcullis_snapshot::routing::fail_closed::{FailClosed, FailClosedCause};
use portcullis_store::annotations;
use portcullis_store::routes::RouteSet;
use portcullis_tls::policy::{TlsOptions, TlsPolicy};

const OTHER_LIMITS: &str = "the settings, the listener and the other objects of the host";

/// The inputs for the policy of one host, besides its route sets.
#[derive(Clone, Copy)]
pub(crate) struct HostPolicy<'a> {
    pub settings: &'a Settings,
    /// The policy of the listener or the settings, without client certificates.
    pub inherited: &'a TlsPolicy,
    pub host: &'a HostPattern,
}

impl HostPolicy<'_> {
    /// Combines the options of `sets`, which are sorted oldest first. Returns `None` if no set has
    /// TLS options.
    ///
    /// # Errors
    /// No cipher suite is left, so the host must fail closed.
    pub fn compile(
        self,
        sets: &[&Arc<RouteSet>],
        found: &mut Vec<Diagnostic>,
    ) -> Result<Option<Arc<TlsPolicy>>, FailClosed> {
        let mut combined = TlsOptions::default();
        let mut policy = None;
        for (set, options) in with_options(sets) {
            combined.add(options);
            match self.inherited.with_options(&combined) {
                Ok(narrowed) => policy = Some(narrowed),
                Err(_) => return Err(self.close(set, options, found)),
            }
        }

        if let Some(policy) = &policy {
            for (set, options) in with_options(sets) {
                self.report_lost_versions(set, options, policy.suites(), found);
            }
        }
        Ok(policy)
    }

    fn close(
        self,
        set: &RouteSet,
        options: &TlsOptions,
        found: &mut Vec<Diagnostic>,
    ) -> FailClosed {
        let annotation = options_annotation(options);
        let message = format!(
            "No TLS version and cipher suite is left for host {}: {OTHER_LIMITS} exclude all that \
             {annotation} allows. Change one of them.",
            self.host
        );
        let finding =
            Finding::error(Reason::InvalidAnnotation, message).with_effect(Effect::UNAVAILABLE);
        found.push(self.at(finding, set, annotation));
        FailClosedCause::Annotation(annotation).of(set.object())
    }

    /// Warns about each TLS version that `options` name but the host does not offer.
    fn report_lost_versions(
        self,
        set: &RouteSet,
        options: &TlsOptions,
        offered: SuiteSet,
        found: &mut Vec<Diagnostic>,
    ) {
        // Most cipher lists include TLS 1.2 suites whether or not that version is wanted, so only
        // TLS 1.3 suites count as naming a version.
        let listed = SuiteSet::of_names(&options.suites).and(SuiteSet::TLS13);
        let named = options.versions.unwrap_or(listed).and(options.allowed());

        for (version, suites) in VERSIONS {
            if named.overlaps(suites) && !offered.overlaps(suites) {
                let message = format!(
                    "Host {} does not offer {version}: {OTHER_LIMITS} must allow it too, with a \
                     common cipher suite.",
                    self.host
                );
                let finding = Finding::warning(Reason::UnsupportedAnnotation, message);
                found.push(self.at(finding, set, options_annotation(options)));
            }
        }
    }

    fn at(self, finding: Finding, set: &RouteSet, annotation: &str) -> Diagnostic {
        let field = annotations::field_in(set, annotation, self.settings);
        finding.at(set.object(), field).with_hosts([self.host])
    }
}

fn with_options<'a>(
    sets: &[&'a Arc<RouteSet>],
) -> impl Iterator<Item = (&'a RouteSet, &'a TlsOptions)> {
    sets.iter()
        .filter_map(|&set| Some((&**set, set.host_effects.tls_options.as_ref()?)))
}

/// Returns the annotation to name in diagnostics about `options`.
pub(crate) fn options_annotation(options: &TlsOptions) -> &'static str {
    if options.versions.is_some() {
        "ssl-protocols"
    } else if !options.suites.is_empty() {
        "ssl-ciphers"
    } else if options.limit.is_some() {
        "server-snippet"
    } else {
        "ssl-prefer-server-ciphers"
    }
}

/// Warns if `set` has `ssl-protocols` although the gateway does not terminate TLS for it.
pub(crate) fn report_relayed(set: &RouteSet, settings: &Settings) -> Option<Diagnostic> {
    set.host_effects.tls_options.as_ref()?.versions?;
    let message = "It has no effect, because the gateway does not terminate TLS for \
                   these connections: set the versions in the backend.";
    let finding =
        Finding::warning(Reason::UnsupportedAnnotation, message).with_effect(Effect::Ignored);
    let field = annotations::field_in(set, "ssl-protocols", settings);
    Some(finding.at(set.object(), field))
}
