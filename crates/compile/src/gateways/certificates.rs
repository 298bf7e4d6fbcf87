//! References to certificates: Secrets of listeners and Gateways, and ConfigMaps and ClusterTrustBundles with CA
//! certificates.

use std::sync::Arc;

use ahash::HashMap;
use portcullis_base::names::HostPattern;
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::keys::KeyPair;
use portcullis_certs::map::{Binding, Certificate, HostCertificates};
use portcullis_store::Store;
use portcullis_store::objects::reference_grant::Referent;
use portcullis_store::routes::gateway::ObjectKey;
use portcullis_tls::client_auth::{ClientAuthorities, ClientCa};

use super::assessments::{ConditionResult, GatewayProblem, REF_NOT_PERMITTED};

const CA_KEY: &str = "ca.crt";
const INVALID_CA: &str = "InvalidCACertificateRef";
/// The limit of the API.
const MAX_BUNDLES: usize = 16;

#[derive(Clone)]
pub(super) struct Certificates {
    /// One entry for each Secret.
    pub served: Vec<Arc<HostCertificates>>,
    pub resolved: ConditionResult,
}

impl PartialEq for Certificates {
    fn eq(&self, other: &Self) -> bool {
        self.resolved == other.resolved
            && self.served.iter().map(Arc::as_ptr).eq(other.served.iter().map(Arc::as_ptr))
    }
}

/// The certificates that an object used in the last compile, by Secret.
pub(super) struct LastServed<'a>(HashMap<&'a ObjectName, (&'a Arc<HostCertificates>, &'a Arc<Certificate>)>);

impl<'a> LastServed<'a> {
    /// The first one of each Secret counts.
    pub fn new(all: impl Iterator<Item = &'a Arc<HostCertificates>>) -> Self {
        let mut by_secret = HashMap::default();
        for served in all {
            if let Some(Binding { certificate, .. }) = served.iter().next()
                && let Some(secret) = &certificate.secret
            {
                by_secret.entry(secret).or_insert((served, certificate));
            }
        }
        Self(by_secret)
    }

    /// Keeps the `Arc` if the pair is unchanged, and otherwise the count of handshakes.
    fn continued(&self, secret: &ObjectName, pair: Arc<KeyPair>) -> Arc<HostCertificates> {
        let handshakes = match self.0.get(secret) {
            Some((served, last)) if pair.digest == last.pair.digest => return Arc::clone(served),
            last => last.map(|(_, last)| last.handshakes.clone()).unwrap_or_default(),
        };
        let certificate = Arc::new(Certificate { pair, secret: Some(secret.clone()), handshakes });
        HostCertificates::new(Binding { certificate, ingress: None, missing_since: None }, []).into()
    }
}

impl Certificates {
    pub const NONE: Self = Self { served: Vec::new(), resolved: Ok(()) };

    /// For an invalid Secret, reports `reason` and keeps the last good certificate from `previous`.
    pub fn resolve(
        store: &Store,
        owner: &ObjectKey,
        secrets: &[Referent],
        reason: &'static str,
        previous: &LastServed<'_>,
    ) -> Self {
        let mut result = Self::NONE;
        for secret in secrets {
            let last_good = previous.0.get(&secret.name).copied();
            match (key_pair(store, owner, secret, reason), last_good) {
                (Ok(pair), _) => result.served.push(previous.continued(&secret.name, pair)),
                // Deleting a ReferenceGrant takes effect immediately.
                (Err(mut problem), Some((served, _))) if problem.reason != REF_NOT_PERMITTED => {
                    problem.message += " The last good certificate stays in use.";
                    result.served.push(served.clone());
                    result.resolved = Err(problem);
                }
                (Err(problem), _) => result.resolved = Err(problem),
            }
        }
        result
    }

    /// The files and issued certificates that have exactly the name `host`.
    pub fn named(store: &Store, host: &HostPattern, previous: &LastServed<'_>) -> Self {
        let served = store.pem_pairs_of(host).filter_map(|secret| {
            Some(previous.continued(&secret.metadata.name, secret.pair.as_ref()?.as_ref().ok()?.clone()))
        });
        Self { served: served.collect(), ..Self::NONE }
    }

    pub fn first(&self) -> Option<&KeyPair> {
        Some(&self.served.first()?.iter().next()?.certificate.pair)
    }
}

fn key_pair(
    store: &Store,
    owner: &ObjectKey,
    secret: &Referent,
    reason: &'static str,
) -> Result<Arc<KeyPair>, GatewayProblem> {
    check_reference(store, owner, secret, Kind::Secret, reason)?;
    let name = &secret.name;
    let message = match store.secret(name).map(|secret| &secret.pair) {
        Some(Some(Ok(pair))) => return Ok(pair.clone()),
        Some(Some(Err(error))) => format!("Secret {name} is invalid: {error}."),
        Some(None) => format!("Secret {name} has no certificate: tls.crt and tls.key are missing."),
        None => format!("Secret {name} does not exist."),
    };
    Err(GatewayProblem::new(reason, message))
}

/// Checks the kind of the target, and that a ReferenceGrant permits the reference. `wrong_kind` is a reason.
pub(super) fn check_reference(
    store: &Store,
    from: &ObjectKey,
    to: &Referent,
    kind: Kind,
    wrong_kind: &'static str,
) -> ConditionResult {
    let name = &to.name;
    if !to.is(kind) {
        let message = format!("The group and kind of {name} are not supported: refer to a {kind}.");
        return Err(GatewayProblem::new(wrong_kind, message));
    }
    if !store.gateways().permits(from, to) {
        let message = format!("No ReferenceGrant permits the {} to refer to {kind} {name}.", from.0);
        return Err(GatewayProblem::new(REF_NOT_PERMITTED, message));
    }
    Ok(())
}

/// Returns the CA certificates of all valid references, and the condition `ResolvedRefs`.
pub(super) fn authorities(
    store: &Store,
    owner: &ObjectKey,
    references: &[Referent],
    wrong_kind: &'static str,
) -> (Result<Arc<ClientAuthorities>, GatewayProblem>, ConditionResult) {
    let parse = |pem: &str| ClientCa::new(pem.as_bytes(), None).authorities().ok().cloned();
    let read = |to: &Referent| {
        let (kind, name) = (to.authority_kind(), &to.name);
        let (pem, field) = if kind == Kind::ConfigMap {
            check_reference(store, owner, to, kind, wrong_kind)?;
            (store.config_map(name).and_then(|map| map.data.get(CA_KEY)), CA_KEY)
        } else if name.namespace.is_empty() {
            (store.cluster_trust_bundle(name).map(|bundle| &bundle.certificates), "spec.trustBundle")
        } else {
            let message = format!("{kind} {} has no namespace: remove it from the reference.", name.name);
            return Err(GatewayProblem::new(INVALID_CA, message));
        };
        let message = || format!("{kind} {name} is missing or has no valid certificate in {field}.");
        pem.filter(|pem| parse(pem).is_some()).ok_or_else(|| GatewayProblem::new(INVALID_CA, message()))
    };
    let (mut all, mut resolved) = (String::new(), Ok(()));
    if references.len() > MAX_BUNDLES {
        let problem = GatewayProblem::new(
            INVALID_CA,
            format!("caCertificateRefs has more than {MAX_BUNDLES} entries."),
        );
        return (Err(GatewayProblem::new("NoValidCACertificate", problem.message.clone())), Err(problem));
    }
    for reference in references {
        match read(reference) {
            Ok(pem) => all.extend([pem, "\n"]),
            Err(problem) => resolved = Err(problem),
        }
    }
    if let Some(authorities) = parse(&all) {
        return (Ok(authorities), resolved);
    }
    let problem =
        resolved.err().unwrap_or_else(|| GatewayProblem::new(INVALID_CA, "caCertificateRefs is empty."));
    (Err(GatewayProblem::new("NoValidCACertificate", problem.message.clone())), Err(problem))
}
