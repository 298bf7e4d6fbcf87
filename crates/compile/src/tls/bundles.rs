//! Checks the CA bundles in use, and lists the CRLs to download for them.

use std::sync::Arc;

use imbl::OrdMap;
use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::{Diagnostic, Reason, Severity, quoted};
use portcullis_base::names::object::ObjectName;
use portcullis_base::pem;
use portcullis_certs::lifetime::ValiditySummary;
use portcullis_certs::revocation::crl_values::is_meant_as_crl;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::tls::expiries::{ExpiryRole, ExpirySource};
use portcullis_store::Store;
use portcullis_store::list_downloads::{ANNOTATION, ListKey};
use portcullis_store::objects::Kind;
use portcullis_store::routes::gateway::ObjectKey;
use portcullis_tls::client_auth::{ClientAuthorities, ClientCa};
use portcullis_tls::path::{BundleWarning, ChainError, PeerRole};

/// The revocation lists to download, by the CA bundle that names them.
pub type CrlDownloadsByBundle = OrdMap<ExpirySource, Arc<CrlDownloads>>;

/// Explains why the certificate file `name`, which has a private key, cannot be used as a CA.
pub(crate) fn why_key_pair_is_no_ca(store: &Store, name: &ObjectName) -> String {
    format!(
        "The {} has a private key: to trust it as a CA, keep its key outside the folder, and write \
         its name with the extension",
        store.source_of(name)
    )
}

/// The revocation lists to download for one CA bundle.
pub struct CrlDownloads {
    pub keys: Vec<ListKey>,
    /// The CAs, one of which must have signed each list.
    pub authorities: Arc<ClientAuthorities>,
}

/// The problems of a bundle, other than its expiry.
#[derive(Default)]
pub(crate) struct BundleReport {
    pub diagnostics: Vec<Diagnostic>,
    /// The validity periods of the downloaded lists.
    pub dates: Vec<ValiditySummary>,
}

/// Reads `ca.crt` from a Secret or ConfigMap, or the certificates from a ClusterTrustBundle.
pub(crate) fn read(store: &Store, (kind, name): &ObjectKey) -> Option<Arc<ClientCa>> {
    Some(match kind {
        Kind::Secret => store.ca_secret(name)?.client_ca.clone()?,
        Kind::ConfigMap => {
            let data = &store.config_map(name)?.data;
            let others = data.iter().filter(|(key, _)| *key != "ca.crt");
            let lists = others.filter(|(key, text)| is_meant_as_crl(key, text.as_bytes()));
            let lists = pem::join_revocation_lists(lists.map(|(_, text)| text.as_bytes()));
            ClientCa::with_lists(
                data.get("ca.crt")?.as_bytes(),
                lists.as_deref(),
                lists.is_some() && data.contains_key("ca.crl"),
            )
        }
        _ => ClientCa::new(
            store.cluster_trust_bundle(name)?.certificates.as_bytes(),
            None,
        ),
    })
}

/// Examines a bundle that is in use, and updates its entry in `wanted`. An invalid bundle is
/// reported by the objects that use it.
pub(crate) fn examine(
    store: &Store,
    snapshot: &Snapshot,
    source: &ExpirySource,
    wanted: &mut CrlDownloadsByBundle,
    now: Timestamp,
) -> BundleReport {
    match (source.role, &snapshot.trust) {
        (ExpiryRole::ClientCa, _) => {
            examine_with_downloads(store, source, PeerRole::Client, wanted, now)
        }
        (ExpiryRole::BackendCa, _) => {
            examine_with_downloads(store, source, PeerRole::Server, wanted, now)
        }
        // The mesh downloads no revocation lists.
        (ExpiryRole::MeshRoot, Some(roots)) => BundleReport {
            diagnostics: diagnose_all(source, roots.trust().findings(PeerRole::Client, now)),
            dates: Vec::new(),
        },
        (ExpiryRole::MeshRoot | ExpiryRole::MeshIdentity | ExpiryRole::BackendCredential, _) => {
            BundleReport::default()
        }
    }
}

/// Requests the revocation lists that a bundle names, and examines it together with those that are
/// already downloaded.
fn examine_with_downloads(
    store: &Store,
    source: &ExpirySource,
    purpose: PeerRole,
    wanted: &mut CrlDownloadsByBundle,
    now: Timestamp,
) -> BundleReport {
    let mut examined = BundleReport::default();
    let object = (source.object.kind, source.object.id.clone());
    let bundle = read(store, &object);
    let authorities = bundle
        .as_ref()
        .and_then(|ca| ca.authorities().ok().cloned());
    // A missing or invalid bundle is reported by the objects that use it.
    let Some(authorities) = authorities else {
        stop_downloads(wanted, source);
        return examined;
    };

    // An invalid URL annotation names nothing to download. It also makes `with_downloads` fail, so
    // the objects that use the bundle report it.
    let urls = store.list_urls(&object).unwrap_or_default();
    let keys: Vec<ListKey> = urls.into_iter().map(|url| (object.clone(), url)).collect();
    request_downloads(wanted, source, &authorities, &keys);

    if let Ok(complete) = store.with_downloads(&authorities, [object]) {
        examined.diagnostics = diagnose_all(source, complete.trust().findings(purpose, now));
    }

    for key in &keys {
        examined
            .diagnostics
            .extend(diagnose_download(store, source, key));
        // A delta CRL lists only changes and covers no certificate, so its expiry is not tracked.
        if let Some(download) = store.download(key)
            && let Some(list) = &download.list
            && !list.is_delta
        {
            examined.dates.extend(list.dated());
        }
    }
    examined
}

/// Records the CRLs to download for a bundle. An unchanged entry keeps its `Arc`.
fn request_downloads(
    wanted: &mut CrlDownloadsByBundle,
    source: &ExpirySource,
    authorities: &Arc<ClientAuthorities>,
    keys: &[ListKey],
) {
    if keys.is_empty() {
        stop_downloads(wanted, source);
        return;
    }

    let is_known = wanted
        .get(source)
        .is_some_and(|known| known.keys == keys && known.authorities.is_same(authorities));
    if !is_known {
        let lists = CrlDownloads {
            keys: keys.to_vec(),
            authorities: authorities.clone(),
        };
        wanted.insert(source.clone(), lists.into());
    }
}

pub(crate) fn stop_downloads(wanted: &mut CrlDownloadsByBundle, source: &ExpirySource) {
    // Removing a missing key would still copy a part of the map.
    if wanted.contains_key(source) {
        wanted.remove(source);
    }
}

/// Reports that the last download of a list has failed.
fn diagnose_download(store: &Store, source: &ExpirySource, key: &ListKey) -> Option<Diagnostic> {
    let download = store.download(key)?;
    let error = download.error.as_ref()?;
    let (severity, consequence) = match download.list {
        Some(_) => (Severity::Warning, "The previous list stays in use"),
        None => (
            Severity::Error,
            "Certificates are rejected unless other lists cover their whole chain",
        ),
    };

    let (_, url) = key;
    let without_query = quoted(url.split('?').next().unwrap_or_default());
    let message = format!("The download of {without_query} failed: {error}. {consequence}.");
    let field = format!("metadata.annotations[{}]", quoted(ANNOTATION));
    Some(Diagnostic::new(
        severity,
        source.object.clone(),
        field,
        Reason::CrlDownloadFailed,
        message,
    ))
}

fn diagnose_all(
    source: &ExpirySource,
    findings: impl IntoIterator<Item = BundleWarning>,
) -> Vec<Diagnostic> {
    findings
        .into_iter()
        .filter_map(|finding| diagnose(source, finding))
        .collect()
}

/// Turns a warning about a bundle's contents into a diagnostic on its object.
fn diagnose(source: &ExpirySource, warning: BundleWarning) -> Option<Diagnostic> {
    let (severity, reason, message) = match warning {
        BundleWarning::Pinned(name) => (
            Severity::Info,
            Reason::PinnedCertificate,
            format!(
                "The certificate {name} is not a CA, so it vouches only for itself, not for \
                 certificates that it has signed."
            ),
        ),
        // The expiry of the list has its own diagnostic.
        BundleWarning::Unusable(_, refusal) if refusal.error == ChainError::ListExpired => {
            return None;
        }
        BundleWarning::Unusable(name, refusal) => (
            Severity::Warning,
            Reason::CaUnusable,
            format!(
                "All certificates of the CA {name} are rejected, because {refusal}: replace or \
                 remove it."
            ),
        ),
        BundleWarning::Constrained(name) => (
            Severity::Info,
            Reason::CaConstrained,
            format!(
                "The CA {name} is an intermediate here, so the constraints in its chain apply to \
                 its certificates."
            ),
        ),
        BundleWarning::Unlisted(name) => (
            Severity::Warning,
            Reason::IssuerCrlMissing,
            format!(
                "No revocation list covers the intermediate CA {name}: add the list of its issuer."
            ),
        ),
        BundleWarning::ScopedLists(issuer) => (
            Severity::Info,
            Reason::CrlScoped,
            format!(
                "The revocation lists of {} name a distribution point, so its certificates are \
                 rejected unless they name it too.",
                quoted(&issuer)
            ),
        ),
        BundleWarning::UnusedList(issuer, why) => (
            Severity::Warning,
            Reason::CrlUnused,
            format!(
                "A revocation list of {} is not used, because {why}: replace or remove it.",
                quoted(&issuer)
            ),
        ),
    };

    Some(Diagnostic {
        file: source.file.clone(),
        ..Diagnostic::new(severity, source.object.clone(), "", reason, message)
    })
}
