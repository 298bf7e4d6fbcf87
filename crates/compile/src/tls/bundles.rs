//! The CA bundles in use: what their certificates mean for peers, and the revocation lists to download for them.

use std::sync::Arc;

use imbl::OrdMap;
use portcullis_base::diagnostics::{Diagnostic, Reason, Severity, quoted};
use portcullis_certs::lifetime::Dated;
use portcullis_snapshot::tls::expiries::{Role, Source};
use portcullis_store::Store;
use portcullis_store::list_downloads::{ANNOTATION, ListKey};
use portcullis_store::objects::Kind;
use portcullis_store::routes::gateway::ObjectKey;
use portcullis_tls::client_auth::{ClientAuthorities, ClientCa};
use portcullis_tls::path::{ChainError, Finding, Purpose};

use crate::Compiled;

pub type WantedLists = OrdMap<Source, Arc<Wanted>>;

pub struct Wanted {
    pub keys: Vec<ListKey>,
    /// One of them must have signed each list.
    pub authorities: Arc<ClientAuthorities>,
}

#[derive(Default)]
pub(crate) struct Examined {
    pub diagnostics: Vec<Diagnostic>,
    /// Of the downloaded lists.
    pub dates: Vec<Dated>,
}

/// `ca.crt` of a Secret or ConfigMap, or the certificates of a ClusterTrustBundle.
pub(crate) fn read(store: &Store, (kind, name): &ObjectKey) -> Option<Arc<ClientCa>> {
    Some(match kind {
        Kind::Secret => store.secret(name)?.client_ca.clone()?,
        Kind::ConfigMap => {
            ClientCa::new(store.config_map(name)?.data.get("ca.crt")?.as_bytes(), None)
        }
        _ => ClientCa::new(
            store.cluster_trust_bundle(name)?.certificates.as_bytes(),
            None,
        ),
    })
}

impl Compiled {
    /// The users of a bundle report if it is invalid. `now` is in Unix seconds.
    pub(crate) fn examine_bundle(
        &mut self,
        store: &Store,
        source: &Source,
        is_used: bool,
        now: i64,
    ) -> Examined {
        let object = (source.object.kind, source.object.id.clone());
        let is_of_edge = is_used && matches!(source.role, Role::ClientCa | Role::BackendCa);
        let own = is_of_edge
            .then(|| read(store, &object)?.authorities().ok().cloned())
            .flatten();
        let urls = own
            .as_ref()
            .and_then(|_| store.list_urls(&object).ok())
            .unwrap_or_default();
        let keys: Vec<ListKey> = urls.into_iter().map(|url| (object.clone(), url)).collect();
        self.want_lists(source, own.clone().filter(|_| !keys.is_empty()), &keys);

        let of_edge = own.and_then(|own| store.with_downloads(&own, [object]).ok());
        let of_mesh = self
            .snapshot
            .trust
            .as_ref()
            .filter(|_| is_used && source.role == Role::MeshRoot);
        let trust = of_edge
            .as_ref()
            .map(|it| it.trust())
            .or(of_mesh.map(|it| it.trust()));
        let purpose = if source.role == Role::BackendCa {
            Purpose::Server
        } else {
            Purpose::Client
        };
        let findings = trust
            .into_iter()
            .flat_map(|it| it.findings(purpose, now.max(0).cast_unsigned()));
        let downloads = keys
            .iter()
            .filter_map(|key| Some((&key.1, store.download(key)?)));
        let failures = downloads.clone().filter_map(|(url, download)| {
            let (severity, consequence) = match download.list {
                Some(_) => (Severity::Warning, "The previous list stays in use"),
                None => (
                    Severity::Error,
                    "Certificates are rejected unless other lists cover their whole chain",
                ),
            };
            let url = quoted(url.split('?').next().unwrap_or_default());
            let message = format!(
                "The download of {url} failed: {}. {consequence}.",
                download.error.as_ref()?
            );
            let field = format!("metadata.annotations[{}]", quoted(ANNOTATION));
            Some(Diagnostic::new(
                severity,
                source.object.clone(),
                field,
                Reason::CrlDownloadFailed,
                message,
            ))
        });
        Examined {
            diagnostics: findings
                .filter_map(|it| diagnose(source, it))
                .chain(failures)
                .collect(),
            dates: downloads
                .filter_map(|(_, it)| it.list.as_ref().filter(|it| !it.is_delta)?.dated())
                .collect(),
        }
    }

    fn want_lists(
        &mut self,
        source: &Source,
        authorities: Option<Arc<ClientAuthorities>>,
        keys: &[ListKey],
    ) {
        match (self.wanted_lists.get(source), authorities) {
            (Some(known), Some(new)) if known.keys == keys && known.authorities.is_same(&new) => {}
            (_, Some(authorities)) => {
                self.wanted_lists.insert(
                    source.clone(),
                    Wanted {
                        keys: keys.to_vec(),
                        authorities,
                    }
                    .into(),
                );
            }
            (Some(_), None) => _ = self.wanted_lists.remove(source),
            (None, None) => {}
        }
    }
}

fn diagnose(source: &Source, finding: Finding) -> Option<Diagnostic> {
    let (severity, reason, message) = match finding {
        Finding::Pinned(name) => (
            Severity::Info,
            Reason::PinnedCertificate,
            format!(
                "The certificate {name} is no CA, so it vouches only for itself, not for any that it has signed."
            ),
        ),
        // The expiry of the list has its own diagnostic.
        Finding::Unusable(_, refusal) if refusal.error == ChainError::ListExpired => return None,
        Finding::Unusable(name, refusal) => (
            Severity::Warning,
            Reason::CaUnusable,
            format!(
                "All certificates of the CA {name} are rejected, because {refusal}: replace or remove it."
            ),
        ),
        Finding::Constrained(name) => (
            Severity::Info,
            Reason::CaConstrained,
            format!(
                "The CA {name} is an intermediate here, so the constraints in its chain apply to its certificates."
            ),
        ),
        Finding::Unlisted(name) => (
            Severity::Warning,
            Reason::IssuerCrlMissing,
            format!(
                "No revocation list covers the intermediate CA {name}: add the list of its issuer."
            ),
        ),
        Finding::ScopedLists(issuer) => (
            Severity::Info,
            Reason::CrlScoped,
            format!(
                "The revocation lists of {} name a distribution point, so its certificates are rejected unless they name it too.",
                quoted(&issuer)
            ),
        ),
        Finding::UnusedList(issuer, why) => (
            Severity::Warning,
            Reason::CrlUnused,
            format!(
                "A revocation list of {} is not used, because {why}: replace or remove it.",
                quoted(&issuer)
            ),
        ),
    };
    Some(Diagnostic::new(
        severity,
        source.object.clone(),
        "",
        reason,
        message,
    ))
}
