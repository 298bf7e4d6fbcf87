//! TLS configuration of the mesh ports: root certificates, revocation lists and the certificate of the gateway.
//! Invalid or missing data keeps the last good one in use.

use std::sync::Arc;

use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Reason, Severity};
use portcullis_certs::keys::KeyPair;
use portcullis_settings::Settings;
use portcullis_settings::places::TrustLocation;
use portcullis_store::list_downloads::ANNOTATION;
use portcullis_store::objects::{Kind, ObjectName};
use portcullis_store::{REVOCATION_LISTS, ROOT_CERTIFICATES, Store};
use portcullis_tls::hbone::identity_of;
use portcullis_tls::hbone_client::HboneClient;
use portcullis_tls::mesh::{MeshTrust, MeshTrustError, TrustBundle};

use crate::tls::certificates::validity_at;

/// Whether the settings refer to this Secret for the mesh.
pub(crate) fn is_about(settings: &Settings, secret: &ObjectName) -> bool {
    let own = settings
        .hbone_certificate
        .as_ref()
        .map(|place| place.object());
    own.as_ref() == Some(secret) || settings.mesh_trust_bundle.object() == *secret
}

/// `now` is in seconds since the Unix epoch.
pub(crate) fn compile_trust(
    store: &Store,
    settings: &Settings,
    previous: Option<Arc<MeshTrust>>,
    now: i64,
) -> (Option<Arc<MeshTrust>>, Vec<Diagnostic>) {
    let (kind, name) = location(settings);
    let about_roots = |severity, reason, message: String| {
        let field = format!("data.{ROOT_CERTIFICATES}");
        vec![Diagnostic::new(
            severity,
            ObjectRef::new(kind, &name),
            field,
            reason,
            message,
        )]
    };
    let stays = if previous.is_some() {
        "; the last valid ones stay in use"
    } else {
        ""
    };
    let diagnostic =
        |reason, message: String| about_roots(Severity::Error, reason, format!("{message}{stays}"));
    let Some(bundle) = find_bundle(store, settings, kind, &name) else {
        // Without a mesh, no root certificates are needed.
        let found = match settings.mesh_port.or(settings.hbone_port) {
            Some(_) => diagnostic(
                Reason::TrustBundleNotFound,
                "there are no root certificates, so clients of the mesh ports cannot be verified"
                    .into(),
            ),
            None => Vec::new(),
        };
        return (previous, found);
    };
    if store
        .list_urls(&(kind, name.clone()))
        .map_or(true, |urls| !urls.is_empty())
    {
        let message = format!(
            "the mesh downloads no revocation lists, so these roots are not used: remove {ANNOTATION}, and store the \
             lists in {REVOCATION_LISTS}"
        );
        let found = diagnostic(Reason::InvalidTrustBundle, message);
        return (previous, found);
    }
    let same = previous
        .as_ref()
        .filter(|previous| previous.is_made_of(&bundle, now))
        .cloned();
    match same.map_or_else(|| MeshTrust::new(bundle, now).map(Arc::new), Ok) {
        Ok(trust) => {
            let found = match trust.expired() {
                0 => Vec::new(),
                ended => {
                    let message =
                        format!("{ended} of the root certificates are expired and ignored");
                    about_roots(Severity::Warning, Reason::RootExpired, message)
                }
            };
            (Some(trust), found)
        }
        // Expired roots are no fallback for later.
        Err(error @ MeshTrustError::Expired) => {
            let message = format!(
                "the root certificates are invalid: {error}; clients of the mesh ports cannot be verified"
            );
            (
                None,
                about_roots(Severity::Error, Reason::InvalidTrustBundle, message),
            )
        }
        Err(error) => {
            let found = diagnostic(
                Reason::InvalidTrustBundle,
                format!("the root certificates are invalid: {error}"),
            );
            (previous, found)
        }
    }
}

/// The object with the root certificates.
pub(crate) fn location(settings: &Settings) -> (Kind, ObjectName) {
    match &settings.mesh_trust_bundle {
        TrustLocation::ConfigMap(name) => (Kind::ConfigMap, name.clone()),
        place => (Kind::Secret, place.object()),
    }
}

pub(crate) fn find_bundle(
    store: &Store,
    settings: &Settings,
    kind: Kind,
    name: &ObjectName,
) -> Option<TrustBundle> {
    let (roots, revocations) = match kind {
        Kind::ConfigMap => {
            let data = &store.config_map(name)?.data;
            let others = settings
                .mesh_trust_bundle
                .lists()
                .and_then(|name| store.config_map(&name));
            let others = others.and_then(|map| map.data.get(REVOCATION_LISTS));
            let lists: Vec<&str> = data
                .get(REVOCATION_LISTS)
                .into_iter()
                .chain(others)
                .map(String::as_str)
                .collect();
            (
                data.get(ROOT_CERTIFICATES)?.as_str().into(),
                lists.join("\n").into(),
            )
        }
        _ => {
            let authorities = store.secret(name)?.authorities.as_ref()?;
            (authorities.roots.clone(), authorities.revocations.clone())
        }
    };
    let own = std::iter::once(&settings.mesh_trust_domain);
    let trust_domains = own
        .chain(&settings.mesh_trust_domain_aliases)
        .cloned()
        .collect();
    Some(TrustBundle {
        roots,
        revocations,
        trust_domains,
    })
}

/// The mesh certificate of the gateway.
pub(crate) fn compile_own_certificate(
    store: &Store,
    settings: &Settings,
    previous: Option<Arc<KeyPair>>,
) -> (Option<Arc<KeyPair>>, Vec<Diagnostic>) {
    let Some(place) = &settings.hbone_certificate else {
        let found = settings.hbone_port.map(|_| {
            Diagnostic::general(
                Severity::Error,
                "",
                Reason::HboneCertificateMissing,
                "hbone-port requires the setting hbone-certificate: without it, no tunnel can be opened",
            )
        });
        return (None, found.into_iter().collect());
    };
    let name = place.object();
    let source = if place.path().is_some() {
        "file or folder"
    } else {
        "Secret"
    };
    let diagnostic = |severity, reason, message: String| {
        vec![Diagnostic::new(
            severity,
            ObjectRef::new(Kind::Secret, &name),
            "",
            reason,
            message,
        )]
    };
    let stays = if previous.is_some() {
        "; the last valid one stays in use"
    } else {
        ""
    };
    let lost = |reason, why: &str| {
        diagnostic(
            Severity::Error,
            reason,
            format!("the mesh certificate of the gateway {why}{stays}"),
        )
    };
    match store.secret(&name).map(|secret| &secret.pair) {
        Some(Some(Ok(pair))) => {
            let found = match identity_of(pair) {
                Some(_) => Vec::new(),
                None => {
                    let message = "the certificate has no SPIFFE ID, so node proxies do not open tunnels to the gateway";
                    diagnostic(Severity::Warning, Reason::NoIdentity, message.into())
                }
            };
            (Some(pair.clone()), found)
        }
        Some(Some(Err(error))) => {
            let found = lost(error.reason(), &format!("is invalid: {error}"));
            (previous, found)
        }
        Some(None) => (
            previous.clone(),
            lost(
                Reason::NoCertificate,
                &format!("is missing: the {source} has no certificate and key"),
            ),
        ),
        None => (
            previous.clone(),
            lost(
                Reason::SecretNotFound,
                &format!("is missing: the {source} does not exist"),
            ),
        ),
    }
}

/// What to report about the validity period of the mesh certificate, and when that changes.
pub(crate) fn validity_of_own(
    settings: &Settings,
    own: Option<&KeyPair>,
    now: i64,
) -> (Option<Diagnostic>, Option<i64>) {
    let Some((place, pair)) = settings.hbone_certificate.as_ref().zip(own) else {
        return (None, None);
    };
    let validity = validity_at(pair, now);
    let found = validity.diagnostic.map(|(severity, reason, what)| {
        let message =
            format!("{what}; it is the identity of the gateway in the mesh, so check its issuer");
        Diagnostic::new(
            severity,
            ObjectRef::new(Kind::Secret, &place.object()),
            "",
            reason,
            message,
        )
    });
    (found, validity.next_change)
}

/// TLS configuration for HBONE tunnels to workloads. Returns the previous one if its certificates did not change.
pub(crate) fn compile_client(
    trust: &Option<Arc<MeshTrust>>,
    own: &Option<Arc<KeyPair>>,
    previous: Option<Arc<HboneClient>>,
) -> Option<Arc<HboneClient>> {
    let (trust, own) = trust.as_ref().zip(own.as_ref())?;
    identity_of(own)?;
    let same = previous.filter(|previous| previous.is_made_of(trust, own));
    Some(same.unwrap_or_else(|| Arc::new(HboneClient::new(trust.clone(), own.clone()))))
}
