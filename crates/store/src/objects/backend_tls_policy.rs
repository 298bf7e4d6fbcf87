//! Decoding of a BackendTLSPolicy, which specifies how the gateway verifies a Service's
//! certificate.

use portcullis_tls::client::ExpectedName;

use super::reference_grant::{Referent, decode_authority, decode_referent};
use super::{DecodeObject, Diagnostics, Field, Kind, Metadata};

/// `gateway.networking.k8s.io/v1 BackendTLSPolicy`: how TLS backends are verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackendTlsPolicy {
    pub metadata: Metadata,
    pub generation: i64,
    pub targets: Vec<TlsPolicyTarget>,
    /// The name to send as SNI. It is also the name to verify if `names` is empty.
    pub host: String,
    /// ConfigMaps, Secrets or ClusterTrustBundles with CA certificates.
    pub authorities: Vec<Referent>,
    /// `wellKnownCACertificates: System`.
    pub uses_public_roots: bool,
    /// `subjectAltNames`: one of them must be in the certificate.
    pub names: Vec<ExpectedName>,
    /// Describes unknown or invalid fields that could restrict access.
    pub not_understood: Option<Box<str>>,
}

/// An entry of `targetRefs`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsPolicyTarget {
    pub object: Referent,
    /// The name of a Service port, or `None` for all ports.
    pub section: Option<String>,
}

impl BackendTlsPolicy {
    /// Returns the stand-in for an invalid policy, which makes its Services fail closed.
    pub(super) fn denying(metadata: Metadata, object: &Field<'_>) -> Self {
        let spec = object.member("spec");
        Self {
            targets: decode_targets(&spec, &metadata.name.namespace, &mut Diagnostics::new()),
            metadata,
            generation: super::gateway::generation(object),
            host: String::new(),
            authorities: Vec::new(),
            uses_public_roots: false,
            names: Vec::new(),
            not_understood: Some("the newest version is invalid".into()),
        }
    }

    /// Returns the targets that are Services in the policy's namespace. A policy never applies to
    /// another namespace.
    pub fn services(&self) -> impl Iterator<Item = &TlsPolicyTarget> {
        let is_local = |target: &&TlsPolicyTarget| {
            target.object.name.namespace == self.metadata.name.namespace
        };
        self.targets
            .iter()
            .filter(is_local)
            .filter(|target| target.object.is(Kind::Service))
    }
}

fn decode_targets(
    spec: &Field<'_>,
    namespace: &str,
    diagnostics: &mut Diagnostics,
) -> Vec<TlsPolicyTarget> {
    spec.list_of("targetRefs", diagnostics, |item, diagnostics| {
        let object = decode_referent(item, "Service", namespace, diagnostics)?;
        let section = item.text_of("sectionName", diagnostics);
        Some(TlsPolicyTarget {
            object,
            section: section.map(str::to_owned),
        })
    })
}

fn decode_alt_name(item: &Field<'_>, diagnostics: &mut Diagnostics) -> Option<ExpectedName> {
    Some(match item.text_of("type", diagnostics) {
        Some("URI") => ExpectedName::Uri(item.member("uri").some_text(diagnostics)?.into()),
        _ => ExpectedName::Host(item.member("hostname").some_text(diagnostics)?.into()),
    })
}

impl DecodeObject for BackendTlsPolicy {
    fn decode(
        metadata: Metadata,
        object: &Field<'_>,
        diagnostics: &mut Diagnostics,
    ) -> Option<Self> {
        let spec = object.member("spec");
        let namespace = metadata.name.namespace.clone();
        let targets = decode_targets(&spec, &namespace, diagnostics);

        let validation = spec.member("validation");
        let authorities =
            validation.list_of("caCertificateRefs", diagnostics, |item, diagnostics| {
                decode_authority(item, &namespace, diagnostics)
            });
        let names = validation.list_of("subjectAltNames", diagnostics, decode_alt_name);
        let well_known = validation.text_of("wellKnownCACertificates", diagnostics);

        // Dropping an unreadable name could leave the list empty, and the policy would then accept
        // any certificate for `hostname`.
        let listed = validation.member("subjectAltNames");
        let invalid_name = (names.len() < listed.items_or_none().len())
            .then(|| "spec.validation.subjectAltNames has an entry without a name".into());

        Some(Self {
            generation: super::gateway::generation(object),
            metadata,
            targets,
            host: validation
                .member("hostname")
                .some_text(diagnostics)?
                .to_owned(),
            authorities,
            // `System` is the only defined value. Any other sets `not_understood`, which makes the
            // policy's Services fail closed.
            uses_public_roots: well_known == Some("System"),
            names,
            not_understood: diagnostics.mistakes.outside_of(&[]).or(invalid_name),
        })
    }
}
