//! Lists the CA certificates, CRLs and client certificates in use, and reports them before they
//! expire.
//!
//! When such an object changes, the objects that refer to it count as changed too, so only their
//! sources are read again.

use std::collections::BTreeSet;

use imbl::OrdMap;
use portcullis_base::clock::{Timestamp, date};
use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Reason, Severity, quoted};
use portcullis_base::names::object::ObjectName;
use portcullis_certs::keys::KeyPair;
use portcullis_certs::lifetime::ValiditySummary;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::tls::expiries::{ExpiryRole, ExpirySource};
use portcullis_store::Store;
use portcullis_store::objects::Kind;
use portcullis_store::objects::reference_grant::Referent;
use portcullis_store::routes::RouteSet;
use portcullis_store::routes::gateway::ObjectKey;

use super::bundles::{self, BundleReport, CrlDownloadsByBundle};
use crate::backends::backend_tls;
use crate::mesh::state::MeshState;
use crate::mesh::trust;
use crate::phase::{PhaseInput, PhaseOutput};
use crate::report::ReportSubject;
use crate::routing::gateways::GatewayState;

/// How many certificates or CRLs are listed for one object. A longer bundle is a public one, in
/// which some CA always expires soon, so only the last one to expire counts.
const MAX_LISTED: usize = 16;

/// The sources that are in use, and the objects that use them.
#[derive(Clone, Default)]
pub(crate) struct ExpiryIndex {
    /// The sources of each user. `None` stands for the settings.
    sources: OrdMap<Option<ObjectKey>, BTreeSet<ExpirySource>>,
    /// The number of users of each source.
    counts: OrdMap<ExpirySource, usize>,
}

impl ExpiryIndex {
    /// Examines the sources (objects with certificates or CRLs) whose recheck is due or whose
    /// users, the objects that refer to them, have changed. Returns whether a client certificate
    /// for backends is among them.
    pub fn compile(
        &mut self,
        input: PhaseInput<'_>,
        gateways: &GatewayState,
        mesh: &MeshState,
        wanted: &mut CrlDownloadsByBundle,
        out: &mut PhaseOutput<'_>,
    ) -> bool {
        let PhaseInput { store, now, .. } = input;
        let mut touched = BTreeSet::new();
        for subject in out.rechecks.due(now) {
            if let ReportSubject::Expiry(source) = subject {
                touched.insert(source.clone());
            }
        }

        for user in self.changed_users(input) {
            let sources = referenced_sources(input, gateways, &user).unwrap_or_default();
            let located = sources.into_iter().map(|source| with_file(store, source));
            self.set(Some(user), located.collect(), &mut touched);
        }

        // The mesh's roots and certificates are named by settings rather than by an object.
        if input.scope.trust {
            self.set(None, settings_sources(out.snapshot), &mut touched);
        }

        // The caller needs this to update which client certificates for backends are in use.
        let has_credential = touched
            .iter()
            .any(|it| it.role == ExpiryRole::BackendCredential);
        for source in touched {
            // `counts` has the number of users of each source, and only while there are any.
            if self.counts.contains_key(&source) {
                let mut examined = bundles::examine(store, out.snapshot, &source, wanted, now);
                let own_dates = read_dates(input, mesh, &source).unwrap_or_default();
                examined.dates.extend(own_dates);
                publish(source, examined, now, out);
            } else {
                // The source has lost its last user, so its downloads and diagnostics are removed.
                bundles::stop_downloads(wanted, &source);
                publish(source, BundleReport::default(), now, out);
            }
        }
        has_credential
    }

    /// Returns the Secrets whose certificates are presented to backends.
    pub fn backend_credentials(&self) -> impl Iterator<Item = &ObjectName> {
        let credentials = self
            .counts
            .keys()
            .filter(|it| it.role == ExpiryRole::BackendCredential);
        credentials.map(|source| &source.object.id)
    }

    /// Returns the objects whose references to sources may have changed.
    fn changed_users(&self, input: PhaseInput<'_>) -> Vec<ObjectKey> {
        let PhaseInput { scope, changes, .. } = input;
        let ingresses = scope.ingresses.iter();
        let mut users: Vec<_> = ingresses
            .map(|name| (Kind::Ingress, name.clone()))
            .collect();
        users.extend(changes.gateway_objects.iter().cloned());

        // Any Gateway may have started or stopped being served, together with its routes.
        if scope.gateways || changes.gateways {
            for gateway in input.store.gateways().gateways() {
                users.push((Kind::Gateway, gateway.metadata.name.clone()));
            }
            let known = self.sources.keys().flatten();
            users.extend(known.filter(|(kind, _)| *kind != Kind::Ingress).cloned());
        }
        users
    }

    /// Replaces the sources of `user`, and adds the old and the new ones to `touched`.
    fn set(
        &mut self,
        user: Option<ObjectKey>,
        new: BTreeSet<ExpirySource>,
        touched: &mut BTreeSet<ExpirySource>,
    ) {
        // Most objects refer to no source, before or after, and need no entry.
        if new.is_empty() && !self.sources.contains_key(&user) {
            return;
        }

        // The new sources are counted first, so that one in both sets keeps its entry.
        for source in &new {
            *self.counts.entry(source.clone()).or_default() += 1;
            touched.insert(source.clone());
        }

        let old = if new.is_empty() {
            self.sources.remove(&user)
        } else {
            self.sources.insert(user, new)
        };
        for source in old.into_iter().flatten() {
            if let Some(count) = self.counts.remove(&source)
                && count > 1
            {
                self.counts.insert(source.clone(), count - 1);
            }
            touched.insert(source);
        }
    }
}

/// Replaces the recheck, the diagnostics and the listed dates of `source`.
fn publish(
    source: ExpirySource,
    examined: BundleReport,
    now: Timestamp,
    out: &mut PhaseOutput<'_>,
) {
    let subject = ReportSubject::Expiry(source.clone());
    let items = relevant(examined.dates);
    let next_change = items
        .iter()
        .flat_map(|item| [item.warning_time(), item.expiry_time()])
        .filter(|at| *at > now)
        .min();
    out.rechecks.set(subject.clone(), next_change);

    let mut found = examined.diagnostics;
    for item in &items {
        found.extend(diagnose(&source, item, &items, now));
    }
    out.report.set(subject, found);

    if items.is_empty() {
        out.snapshot.expiries.remove(&source);
    } else {
        out.snapshot.expiries.insert(source, items.into());
    }
}

/// Returns the sources that `user` refers to, or `None` if it is deleted or not served.
fn referenced_sources(
    input: PhaseInput<'_>,
    gateways: &GatewayState,
    user: &ObjectKey,
) -> Option<BTreeSet<ExpirySource>> {
    let (kind, name) = user;
    let store = input.store;

    match kind {
        Kind::Ingress => {
            let set = store.routes_of(name)?;
            input
                .classes
                .serves(set)
                .then(|| annotation_sources(set, store))
        }
        Kind::Gateway if gateways.has_parent(user) => gateway_sources(store, user),
        Kind::Gateway => None,
        Kind::BackendTlsPolicy => {
            let bundles = store.gateways().tls_policy(name)?.authorities.iter();
            let sources = bundles
                .filter_map(|bundle| permitted_bundle(store, user, ExpiryRole::BackendCa, bundle));
            Some(sources.collect())
        }
        _ => {
            let set = store.gateways().route(user)?.annotated.as_ref()?;
            gateways
                .is_attached(user)
                .then(|| annotation_sources(set, store))
        }
    }
}

fn gateway_sources(store: &Store, key: &ObjectKey) -> Option<BTreeSet<ExpirySource>> {
    let gateway = store.gateways().gateway(&key.1)?;
    let mut sources: BTreeSet<_> = gateway
        .frontend
        .all()
        .flat_map(|validation| &validation.authorities)
        .filter_map(|bundle| permitted_bundle(store, key, ExpiryRole::ClientCa, bundle))
        .collect();

    if let Some(own) = &gateway.client_certificate
        && store.gateways().permits(key, own)
    {
        sources.insert(source(
            ExpiryRole::BackendCredential,
            (Kind::Secret, own.name.clone()),
        ));
    }
    Some(sources)
}

fn permitted_bundle(
    store: &Store,
    user: &ObjectKey,
    role: ExpiryRole,
    bundle: &Referent,
) -> Option<ExpirySource> {
    // A ClusterTrustBundle has no namespace, and needs no ReferenceGrant.
    let is_permitted = bundle.name.namespace.is_empty() || store.gateways().permits(user, bundle);
    is_permitted.then(|| source(role, (bundle.authority_kind(), bundle.name.clone())))
}

fn settings_sources(snapshot: &Snapshot) -> BTreeSet<ExpirySource> {
    let mut sources = BTreeSet::new();
    if snapshot.trust.is_some() {
        sources.insert(source(
            ExpiryRole::MeshRoot,
            trust::location(&snapshot.settings),
        ));
    }
    let settings = &snapshot.settings;
    let own = [&settings.hbone_certificate, &settings.mesh_edge_certificate];
    for place in own.into_iter().flatten() {
        sources.insert(source(
            ExpiryRole::MeshIdentity,
            (Kind::Secret, place.object()),
        ));
    }
    sources
}

/// Returns the validity periods of the certificates and CRLs that are stored in the source's
/// object.
fn read_dates(
    input: PhaseInput<'_>,
    mesh: &MeshState,
    source: &ExpirySource,
) -> Option<Vec<ValiditySummary>> {
    let store = input.store;
    let kind = source.object.kind;
    let name = &source.object.id;
    Some(match source.role {
        ExpiryRole::MeshIdentity => {
            // The gateway can have two mesh identities: the one from `mesh-edge-certificate`, and
            // its own.
            let edge = input.settings.mesh_edge_certificate.as_ref();
            let pair = if edge.is_some_and(|place| place.object() == *name) {
                &mesh.edge_certificate
            } else {
                &mesh.own_certificate
            };
            vec![chain_validity(pair.as_ref()?)?]
        }
        ExpiryRole::BackendCredential => {
            vec![chain_validity(input.for_backends.pair(store, name)?)?]
        }
        ExpiryRole::MeshRoot => {
            let bundle = trust::find_bundle(store, input.settings, kind, name)?;
            ValiditySummary::all_of(bundle.roots.as_bytes(), bundle.revocations.as_bytes())
        }
        ExpiryRole::ClientCa | ExpiryRole::BackendCa => {
            bundles::read(store, &(kind, name.clone()))?.dates()
        }
    })
}

fn with_file(store: &Store, mut source: ExpirySource) -> ExpirySource {
    if source.object.kind == Kind::Secret && source.role != ExpiryRole::BackendCredential {
        let file = store.file_of_ca(&source.object.id);
        source.file = file.map(|file| file.to_owned().into());
    }
    source
}

fn source(role: ExpiryRole, (kind, name): ObjectKey) -> ExpirySource {
    ExpirySource {
        file: None,
        role,
        object: ObjectRef::new(kind, &name),
    }
}

fn annotation_sources(set: &RouteSet, store: &Store) -> BTreeSet<ExpirySource> {
    let mut sources = BTreeSet::new();
    if let Some(Ok(name)) = &set.host_effects.client_certificates.secret {
        sources.insert(source(ExpiryRole::ClientCa, (Kind::Secret, name.clone())));
    }

    let backend = &set.effects.backend;
    if (backend_tls::applies(backend) || !set.effects.passed.is_empty())
        && let Some(tls) = &backend.tls
        && let Some(Ok(name)) = &tls.secret
    {
        let secret = (Kind::Secret, name.clone());
        if backend_tls::verifies(tls, store) {
            sources.insert(source(ExpiryRole::BackendCa, secret.clone()));
        }
        sources.insert(source(ExpiryRole::BackendCredential, secret));
    }
    sources
}

/// Returns the leaf's validity, shortened to the earliest expiry in its chain.
fn chain_validity(pair: &KeyPair) -> Option<ValiditySummary> {
    Some(ValiditySummary {
        not_after: pair.accepted_until,
        ..ValiditySummary::of_certificate(pair.leaf())?
    })
}

/// Drops the certificates and CRLs that have a successor with the same name, and limits the rest to
/// `MAX_LISTED`.
fn relevant(mut all: Vec<ValiditySummary>) -> Vec<ValiditySummary> {
    all.sort_by_key(|item| std::cmp::Reverse(item.not_after));
    let mut seen = BTreeSet::new();
    all.retain(|item| {
        let is_certificate = item.subject.is_some();
        let name = item.subject.as_ref().unwrap_or(&item.issuer);
        seen.insert((is_certificate, name.clone()))
    });

    let (mut certificates, mut lists): (Vec<_>, Vec<_>) =
        all.into_iter().partition(|item| item.subject.is_some());
    if certificates.len() > MAX_LISTED {
        certificates.truncate(1);
    }
    // If there are too many CRLs, those that expire first are kept.
    certificates.extend(lists.split_off(lists.len().saturating_sub(MAX_LISTED)));
    certificates
}

/// Reports a certificate or CRL that has expired or soon will. `all` are the items from the same
/// source.
fn diagnose(
    ExpirySource { role, object, file }: &ExpirySource,
    item: &ValiditySummary,
    all: &[ValiditySummary],
    now: Timestamp,
) -> Option<Diagnostic> {
    let is_expired = now >= item.expiry_time();
    // These cases are reported elsewhere, with their consequences: the mesh reports its identity
    // and its expired roots, and the hosts report an expired `auth-tls-secret`, which is always a
    // Secret. An item without a `subject` is a CRL.
    let is_reported = match role {
        ExpiryRole::MeshIdentity => true,
        ExpiryRole::MeshRoot => is_expired && item.subject.is_some(),
        ExpiryRole::ClientCa => is_expired && object.kind == Kind::Secret,
        ExpiryRole::BackendCa | ExpiryRole::BackendCredential => false,
    };
    if is_reported || now < item.warning_time() {
        return None;
    }

    let peers = match role {
        ExpiryRole::ClientCa => "clients",
        ExpiryRole::BackendCa | ExpiryRole::BackendCredential => "backends",
        ExpiryRole::MeshRoot | ExpiryRole::MeshIdentity => "the mesh",
    };
    let (what, [expiring, expired], advice) = match (&item.subject, role) {
        (Some(_), ExpiryRole::BackendCredential) => (
            "the client certificate".to_owned(),
            [Reason::CertificateExpiring, Reason::CertificateExpired],
            "renew it",
        ),
        (Some(name), _) => (
            format!("the CA {}", quoted(name)),
            [Reason::CaExpiring, Reason::CaExpired],
            "replace it with its successor",
        ),
        (None, _) => (
            format!("the CRL of {}", quoted(&item.issuer)),
            [Reason::CrlExpiring, Reason::CrlExpired],
            "store a newer one",
        ),
    };

    // An expired CA is only a warning while the bundle has one that has not expired. CRLs, which
    // have no `subject`, neither get nor give that relief.
    let has_other = item.subject.is_some()
        && all
            .iter()
            .any(|other| other.subject.is_some() && now <= other.not_after);
    let severity = if is_expired && !has_other {
        Severity::Error
    } else {
        Severity::Warning
    };

    let (verb, reason) = if is_expired {
        ("expired", expired)
    } else {
        ("expires", expiring)
    };
    let message = format!(
        "{what} for {peers} {verb} on {}: {advice}",
        date(item.not_after)
    );
    Some(Diagnostic {
        file: file.clone(),
        ..Diagnostic::new(severity, object.clone(), "", reason, message)
    })
}
