//! Lists the CA certificates, revocation lists and client certificates in use, and reports them before they expire.
//!
//! A change of such an object also changes the objects that refer to it, so only the sources of those are read again.

use std::collections::BTreeSet;

use imbl::OrdMap;
use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Reason, Severity, quoted};
use portcullis_certs::keys::KeyPair;
use portcullis_certs::lifetime::Dated;
use portcullis_snapshot::tls::expiries::{Role, Source};
use portcullis_store::objects::Kind;
use portcullis_store::objects::reference_grant::Referent;
use portcullis_store::routes::RouteSet;
use portcullis_store::routes::gateway::ObjectKey;
use portcullis_store::{Changes, Store};

use super::bundles::{self, Examined};
use super::certificates::date;
use crate::Compiled;
use crate::backends::backend_tls;
use crate::mesh::trust;
use crate::report::Subject;
use crate::routing::classes::Classes;
use crate::scope::Scope;

/// Certificates or lists of one object. A longer bundle is a public one, which always has some that end soon: only its
/// last one counts.
const MAX_LISTED: usize = 16;

#[derive(Clone, Default)]
pub(crate) struct Users {
    /// `None` stands for the settings.
    sources: OrdMap<Option<ObjectKey>, BTreeSet<Source>>,
    counts: OrdMap<Source, usize>,
}

impl Users {
    /// Adds the old and the new sources to `touched`.
    fn set(
        &mut self,
        user: Option<ObjectKey>,
        new: BTreeSet<Source>,
        touched: &mut BTreeSet<Source>,
    ) {
        if new.is_empty() && !self.sources.contains_key(&user) {
            return;
        }
        new.iter()
            .for_each(|source| *self.counts.entry(source.clone()).or_default() += 1);
        touched.extend(new.iter().cloned());
        let old = if new.is_empty() {
            self.sources.remove(&user)
        } else {
            self.sources.insert(user, new)
        };
        for source in old.into_iter().flatten() {
            let left = self.counts.remove(&source).filter(|count| *count > 1);
            self.counts
                .extend(left.map(|count| (source.clone(), count - 1)));
            touched.insert(source);
        }
    }
}

impl Compiled {
    /// Must follow the Gateways and the trust of the mesh.
    pub(crate) fn compile_expiries(
        &mut self,
        store: &Store,
        classes: &Classes,
        changes: &Changes,
        scope: &Scope,
        now: i64,
    ) {
        let due = self.rechecks.due(now).filter_map(|it| {
            if let Subject::Expiry(it) = it {
                Some(it.clone())
            } else {
                None
            }
        });
        let mut touched: BTreeSet<_> = due.collect();
        let mut users: Vec<_> = scope
            .ingresses
            .iter()
            .map(|name| (Kind::Ingress, name.clone()))
            .collect();
        users.extend(changes.gateway_objects.iter().cloned());
        if scope.gateways || changes.gateways {
            users.extend(
                store
                    .gateways()
                    .gateways()
                    .into_iter()
                    .map(|it| (Kind::Gateway, it.metadata.name.clone())),
            );
            users.extend(
                self.expiry_users
                    .sources
                    .keys()
                    .flatten()
                    .filter(|key| key.0 != Kind::Ingress)
                    .cloned(),
            );
        }
        for user in users {
            let sources = self.sources_of(store, classes, &user).unwrap_or_default();
            self.expiry_users.set(Some(user), sources, &mut touched);
        }
        if scope.trust {
            let settings = &self.snapshot.settings;
            let roots = self
                .snapshot
                .trust
                .as_ref()
                .map(|_| source(Role::MeshRoot, trust::location(settings)));
            let own = settings
                .hbone_certificate
                .as_ref()
                .map(|it| source(Role::MeshIdentity, (Kind::Secret, it.object())));
            self.expiry_users
                .set(None, roots.into_iter().chain(own).collect(), &mut touched);
        }
        for source in touched {
            let is_used = self.expiry_users.counts.contains_key(&source);
            let Examined {
                mut diagnostics,
                mut dates,
            } = self.examine_bundle(store, &source, is_used, now);
            dates.extend(
                is_used
                    .then(|| self.read(store, &source))
                    .flatten()
                    .into_iter()
                    .flatten(),
            );
            let items = relevant(dates);
            let changes = items
                .iter()
                .flat_map(|it| [it.warning_time(), it.expiry_time()]);
            let subject = Subject::Expiry(source.clone());
            self.rechecks
                .set(subject.clone(), changes.filter(|at| *at > now).min());
            diagnostics.extend(
                items
                    .iter()
                    .filter_map(|it| diagnose(&source, it, &items, now)),
            );
            self.report.set(subject, diagnostics);
            if items.is_empty() {
                self.snapshot.expiries.remove(&source);
            } else {
                self.snapshot.expiries.insert(source, items.into());
            }
        }
    }

    fn sources_of(
        &self,
        store: &Store,
        classes: &Classes,
        user: &ObjectKey,
    ) -> Option<BTreeSet<Source>> {
        let objects = store.gateways();
        let bundle = |role, it: &Referent| {
            let is_permitted = it.name.namespace.is_empty() || objects.permits(user, it);
            is_permitted.then(|| source(role, (it.authority_kind(), it.name.clone())))
        };
        Some(match user.0 {
            Kind::Ingress => {
                of_annotations(store.routes_of(&user.1).filter(|set| classes.serves(set))?)
            }
            Kind::Gateway => {
                let gateway = objects
                    .gateway(&user.1)
                    .filter(|_| self.gateways.has_parent(user))?;
                let clients = gateway.frontend.all().flat_map(|it| &it.authorities);
                let own = gateway
                    .client_certificate
                    .iter()
                    .filter(|it| objects.permits(user, it));
                let own =
                    own.map(|it| source(Role::BackendCredential, (Kind::Secret, it.name.clone())));
                clients
                    .filter_map(|it| bundle(Role::ClientCa, it))
                    .chain(own)
                    .collect()
            }
            Kind::BackendTlsPolicy => objects
                .tls_policy(&user.1)?
                .authorities
                .iter()
                .filter_map(|it| bundle(Role::BackendCa, it))
                .collect(),
            _ => of_annotations(
                objects
                    .route(user)
                    .filter(|_| self.gateways.is_attached(user))?
                    .annotated
                    .as_ref()?,
            ),
        })
    }

    fn read(&self, store: &Store, Source { role, object }: &Source) -> Option<Vec<Dated>> {
        let name = &object.id;
        Some(match (role, object.kind) {
            (Role::MeshIdentity, _) => vec![of_chain(self.own.as_ref()?)?],
            (Role::BackendCredential, _) => vec![of_chain(store.secret(name)?.key_pair()?)?],
            (Role::MeshRoot, _) => {
                let bundle = trust::find_bundle(store, &self.snapshot.settings, object.kind, name)?;
                Dated::all_of(bundle.roots.as_bytes(), bundle.revocations.as_bytes())
            }
            (_, kind) => bundles::read(store, &(kind, name.clone()))?.dates(),
        })
    }
}

fn source(role: Role, (kind, name): ObjectKey) -> Source {
    Source {
        role,
        object: ObjectRef::new(kind, &name),
    }
}

fn of_annotations(set: &RouteSet) -> BTreeSet<Source> {
    let backend = &set.effects.backend;
    let tls = backend
        .tls
        .as_ref()
        .filter(|_| backend_tls::applies(backend));
    let named = [
        (
            Role::ClientCa,
            set.host_effects.client_certificates.secret.as_ref(),
        ),
        (
            Role::BackendCa,
            tls.filter(|tls| tls.verify)
                .and_then(|tls| tls.secret.as_ref()),
        ),
        (
            Role::BackendCredential,
            tls.and_then(|tls| tls.secret.as_ref()),
        ),
    ];
    named
        .into_iter()
        .filter_map(|(role, name)| Some(source(role, (Kind::Secret, name?.clone().ok()?))))
        .collect()
}

/// The leaf, with the earliest end in its chain.
fn of_chain(pair: &KeyPair) -> Option<Dated> {
    Some(Dated {
        not_after: pair.accepted_until,
        ..Dated::of_certificate(pair.leaf())?
    })
}

/// Leaves out what has a successor with the same name.
fn relevant(mut all: Vec<Dated>) -> Vec<Dated> {
    all.sort_by_key(|it| std::cmp::Reverse(it.not_after));
    let mut seen = BTreeSet::new();
    all.retain(|it| {
        seen.insert((
            it.subject.is_some(),
            it.subject.clone().unwrap_or_else(|| it.issuer.clone()),
        ))
    });
    let (mut certificates, mut lists): (Vec<_>, Vec<_>) =
        all.into_iter().partition(|it| it.subject.is_some());
    if certificates.len() > MAX_LISTED {
        certificates.truncate(1);
    }
    certificates.extend(lists.split_off(lists.len().saturating_sub(MAX_LISTED)));
    certificates
}

fn diagnose(
    Source { role, object }: &Source,
    item: &Dated,
    all: &[Dated],
    now: i64,
) -> Option<Diagnostic> {
    let is_expired = now >= item.expiry_time();
    // The trust of the mesh and the hosts with `auth-tls-secret` report these, with their consequences.
    let is_reported = match role {
        Role::MeshIdentity => true,
        Role::MeshRoot => is_expired && item.subject.is_some(),
        Role::ClientCa => is_expired && object.kind == Kind::Secret,
        Role::BackendCa | Role::BackendCredential => false,
    };
    if is_reported || now < item.warning_time() {
        return None;
    }
    let peers = match role {
        Role::ClientCa => "clients",
        Role::BackendCa | Role::BackendCredential => "backends",
        Role::MeshRoot | Role::MeshIdentity => "the mesh",
    };
    let (what, reasons, advice) = match (&item.subject, role) {
        (Some(_), Role::BackendCredential) => (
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
    let has_other = item.subject.is_some()
        && all
            .iter()
            .any(|it| it.subject.is_some() && now <= it.not_after);
    let severity = if is_expired && !has_other {
        Severity::Error
    } else {
        Severity::Warning
    };
    let (verb, reason) = if is_expired {
        ("expired", reasons[1])
    } else {
        ("expires", reasons[0])
    };
    let message = format!(
        "{what} for {peers} {verb} on {}: {advice}",
        date(item.not_after)
    );
    Some(Diagnostic::new(
        severity,
        object.clone(),
        "",
        reason,
        message,
    ))
}
