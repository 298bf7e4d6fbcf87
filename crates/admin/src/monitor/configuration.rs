//! The monitor's input. Its parts are immutable and shared with the control loop, so publishing it
//! copies nothing.

use std::collections::BTreeMap;
use std::sync::Arc;

use portcullis_base::diagnostics::{
    Diagnostic, DiagnosticSet, Effect, ObjectRef, Reason, Severity,
};
use portcullis_base::names::HostPattern;
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::gate::Flaw;
use portcullis_certs::map::ServedCertificate;
use portcullis_compile::report::{CompileReport, ReportSubject};
use portcullis_compile::tls::certificates::predecessors::Predecessors;
use portcullis_proxy::exchange::last_addresses::LastAddresses;
use portcullis_proxy::exchange::providers::IdentityProviders;
use portcullis_proxy::limit_sharing::SharingStatus;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::routing::hosts::HostConfig;
use portcullis_store::batch::SitePlaces;

use super::inventory::Inventory;
use crate::issuance::IssuanceView;
use crate::view::SourceStatus;

const MAX_SEARCHED: usize = 200;

/// A snapshot, together with the diagnostics and facts that explain its problems.
pub struct Configuration {
    pub snapshot: Arc<Snapshot>,
    pub report: CompileReport,
    pub inventory: Inventory,
    /// Diagnostics from the report and all other sources.
    pub diagnostics: DiagnosticSet,
    /// `false` until the generation serves traffic.
    pub is_served: bool,
    /// The message of the `ClockWrong` diagnostic, if there is one.
    pub wrong_clock: Option<String>,
    /// The watches and folders that the objects come from.
    pub sources: Vec<SourceStatus>,
    pub sites: SitePlaces,
    /// The certificates with which a renewal can be undone.
    pub predecessors: Predecessors,
    /// This field and the next three are live state: unlike the rest, their content changes.
    pub last_addresses: Option<Arc<LastAddresses>>,
    pub issuance: Option<Arc<dyn IssuanceView>>,
    pub providers: Option<Arc<IdentityProviders>>,
    pub limit_sharing: Option<Arc<SharingStatus>>,
}

impl Configuration {
    pub fn new(
        snapshot: Arc<Snapshot>,
        report: CompileReport,
        inventory: Inventory,
        diagnostics: DiagnosticSet,
    ) -> Self {
        Self {
            snapshot,
            report,
            inventory,
            diagnostics,
            is_served: true,
            wrong_clock: None,
            sources: Vec::new(),
            sites: SitePlaces::default(),
            predecessors: Predecessors::default(),
            last_addresses: None,
            issuance: None,
            providers: None,
            limit_sharing: None,
        }
    }

    pub fn at_startup(snapshot: Arc<Snapshot>) -> Self {
        Self {
            is_served: false,
            ..Self::new(
                snapshot,
                CompileReport::default(),
                Inventory::default(),
                DiagnosticSet::default(),
            )
        }
    }

    /// Whether all routes are sites, so that advice about Ingresses and Gateways would be useless.
    pub fn has_only_sites(&self) -> bool {
        let mut hosts = self.snapshot.ingresses.hosts.values().peekable();
        let is_site = |host: &Arc<HostConfig>| {
            let mut routes = host.routes.entries();
            routes.all(|(.., route)| route.owner.site().is_some())
        };
        self.snapshot.gateways.0.is_empty() && hosts.peek().is_some() && hosts.all(is_site)
    }

    /// Returns the diagnostics for `object`, most severe first. Checks search them for each route,
    /// so their number is limited.
    pub fn about<'a>(
        &'a self,
        object: &ObjectRef,
    ) -> impl Iterator<Item = &'a Diagnostic> + use<'a> {
        self.diagnostics.about(object).take(MAX_SEARCHED)
    }

    /// Returns the mistakes that leave an object without a class or parent that serves it. An object
    /// of another controller gets neither a warning nor an error.
    pub fn detachments(&self) -> impl Iterator<Item = &Diagnostic> {
        let all = self.diagnostics.iter();
        all.take_while(|found| found.severity > Severity::Info)
            .filter(|found| found.effect == Effect::Ignored)
            .filter(|found| {
                found.reason == Reason::IngressClassNotFound
                    || found.field.starts_with("spec.parentRefs")
                    || (found.reason, found.field.as_str()) == (Reason::MissingField, "spec")
            })
    }

    /// Returns the hosts of detached and of refused objects, each with its worst diagnostic. Another
    /// object may still serve such a host.
    pub fn hosts_of_unserved_objects(&self) -> BTreeMap<&HostPattern, &Diagnostic> {
        let all = self.diagnostics.iter();
        let errors = all.take_while(|found| found.severity == Severity::Error);
        let refusals = errors.filter(|found| self.refuses_hosts(found));

        let mut hosts = BTreeMap::new();
        for found in refusals.chain(self.detachments()) {
            for host in found.hosts.iter() {
                hosts.entry(host).or_insert(found);
            }
        }
        hosts
    }

    /// Whether `error` refuses a whole Ingress, whose hosts then have no routes of their own.
    fn refuses_hosts(&self, error: &Diagnostic) -> bool {
        let ingresses = &self.snapshot.ingresses.hosts;
        let mut hosts = error.hosts.iter().filter_map(|host| ingresses.get(host));
        error.effect.closes() && hosts.any(|host| host.is_refused())
    }

    /// Returns the gate's diagnostic that clients reject a served certificate, or may do so.
    pub fn flaw_of(&self, certificate: &ServedCertificate) -> Option<&Diagnostic> {
        let object = Some(ObjectRef::new(Kind::Secret, certificate.secret.as_ref()?));
        let about_leaf = self
            .report
            .about(&ReportSubject::Staple(certificate.pair.fingerprint));
        // `Flaw::Outdated` shares its reason with the ordinary expiry warning, and clients accept
        // both certificates.
        about_leaf.iter().find(|diagnostic| {
            diagnostic.object == object
                && diagnostic.reason != Reason::CertificateExpiring
                && Flaw::ALL
                    .iter()
                    .any(|flaw| flaw.reason() == diagnostic.reason)
        })
    }

    /// Returns the error for a file or folder that cannot be read.
    pub fn unreadable(&self) -> Option<&Diagnostic> {
        self.diagnostics
            .iter()
            .take(MAX_SEARCHED)
            .find(|diagnostic| diagnostic.reason == Reason::Unreadable)
    }

    /// Returns the error of a BackendTLSPolicy that targets one of `services`.
    pub fn tls_policy_error(&self, services: &[ObjectName]) -> Option<&Diagnostic> {
        let is_policy = |object| self.inventory.is_tls_policy_of(object, services);
        self.diagnostics
            .iter()
            .take(MAX_SEARCHED)
            .filter(|diagnostic| diagnostic.severity == Severity::Error)
            .find(|diagnostic| diagnostic.object.as_ref().is_some_and(is_policy))
    }

    pub fn listener_error(&self, id: &str) -> Option<&Diagnostic> {
        let source = self.inventory.listener(id)?;
        let field = source.field();
        self.about(&source.owner).find(|diagnostic| {
            matches!(
                diagnostic.field.strip_prefix(&field),
                Some("" | ".tls.certificateRefs")
            ) && diagnostic.severity == Severity::Error
        })
    }
}
