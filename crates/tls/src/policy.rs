//! The TLS policy for hosts: versions, cipher suites, key exchange groups, application protocols
//! and client certificates. Hosts with equal settings share one [`TlsPolicy`], which is created
//! when the settings change.

mod options;

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use portcullis_base::cipher_suites::SuiteSet;
use portcullis_base::digests::BundleId;
use portcullis_certs::ServerConfigs;
use portcullis_certs::keys::{ClientKeys, KeyPairAlgorithm};
use portcullis_settings::Settings;
use portcullis_settings::choices::TlsVersion;
use portcullis_settings::openssl::DISTINCT_GROUPS;
use rustls::crypto::{CryptoProvider, SupportedKxGroup, aws_lc_rs};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ClientHello, NoClientAuth, NoServerSessionStorage, ResolvesServerCert};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{CipherSuite, ServerConfig, SupportedCipherSuite, SupportedProtocolVersion};
use rustls_pki_types::CertificateDer;

pub use self::options::TlsOptions;
use super::client_auth::{AnyClient, BoundTickets, ClientAuthorities, ValidClient};
use super::hello::RECORD_HEADER;
use super::mesh::{ExpectedMeshClient, MeshClient, MeshTrust};
use super::peer_verifier::PeerVerifier;
use super::tickets::Tickets;

/// All parameters of a server handshake except the certificate.
pub struct TlsPolicy {
    /// The configuration without a certificate, which is added for each handshake.
    base: ServerConfig,
    /// The provider and verifier of `base`, for each key exchange group that a client may prefer.
    by_group: ServerConfigs,
    clients: ClientPolicy,
    /// The cipher suites of `base`, which also determine its versions.
    suites: SuiteSet,
    /// The suites that a policy derived by [`Self::with_options`] may have.
    ceiling: SuiteSet,
    tickets: Option<Arc<Tickets>>,
    /// The verifier in `base`, which rustls does not expose.
    verifier: Arc<dyn ClientCertVerifier>,
    /// Policies derived from this one. Only used by the control plane.
    variants: Mutex<HashMap<PolicyVariant, Weak<Self>>>,
}

#[derive(PartialEq, Eq, Hash)]
enum PolicyVariant {
    ClientAuth {
        authorities: BundleId,
        is_required: bool,
    },
    Options(TlsOptions),
}

/// Whether a handshake succeeds without a valid client certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientCertificateMode {
    Optional,
    Required,
}

/// Which client certificates a policy requests.
#[derive(Clone, Debug)]
enum ClientPolicy {
    None,
    /// Certificates are optional, and verified against the mesh roots.
    Mesh(Arc<MeshTrust>),
    /// Certificates are verified against these CAs; the result applies to each request.
    Edge(Arc<ClientAuthorities>),
}

impl ClientPolicy {
    /// Whether a connection with this policy satisfies the other one as well. All mesh policies are
    /// equivalent, because changed roots are checked separately.
    fn covers(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::None | Self::Edge(_), Self::None) | (Self::Mesh(_), Self::Mesh(_)) => true,
            (Self::Edge(requested), Self::Edge(wanted)) => requested.is_same(wanted),
            (Self::None | Self::Mesh(_) | Self::Edge(_), _) => false,
        }
    }
}

/// A TLS setting that is not supported.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TlsPolicyError {
    #[error("ssl-ciphers: {0} is not supported; supported are {available}", available = suite_names())]
    Cipher(String),
    #[error("ssl-ecdh-curve: {0} is not supported; supported are {available}", available = group_names())]
    Group(String),
    #[error("ssl-protocols: no supported version; use TLSv1.2 or TLSv1.3")]
    NoVersion,
    #[error("none of the ssl-ciphers can be used with the ssl-protocols")]
    NothingInCommon,
}

impl TlsPolicy {
    /// Creates the policy that the settings describe. All policies without client authentication
    /// share `tickets`.
    pub fn new(settings: &Settings, tickets: &Arc<Tickets>) -> Result<Self, TlsPolicyError> {
        let ceiling = ceiling(settings)?;
        let verifier = Arc::new(NoClientAuth);
        let mut base = base(settings, ceiling, verifier.clone())?;
        let tickets = settings.ssl_session_tickets.then(|| tickets.clone());
        match &tickets {
            Some(tickets) => base.ticketer = tickets.clone(),
            None => base.send_tls13_tickets = 0,
        }
        Self::from_config(base, verifier, ceiling, tickets)
    }

    /// Creates a policy that requests no client certificate. `verifier` is the one in `base`.
    fn from_config(
        base: ServerConfig,
        verifier: Arc<dyn ClientCertVerifier>,
        ceiling: SuiteSet,
        tickets: Option<Arc<Tickets>>,
    ) -> Result<Self, TlsPolicyError> {
        let by_group = ServerConfigs::new(base.crypto_provider(), |provider| {
            config(provider, verifier.clone())
        })?;
        Ok(Self {
            suites: configured_suites(&base),
            ceiling,
            base,
            by_group,
            clients: ClientPolicy::None,
            tickets,
            verifier,
            variants: Mutex::default(),
        })
    }

    /// Derives a policy with optional client authentication by `authorities`. Hosts with equal
    /// authorities share the result.
    pub fn with_client_auth(
        &self,
        authorities: &Arc<ClientAuthorities>,
    ) -> Result<Arc<Self>, TlsPolicyError> {
        self.with_client_validation(authorities, ClientCertificateMode::Optional)
    }

    /// Derives a policy that requests client certificates and verifies them against `authorities`.
    pub fn with_client_validation(
        &self,
        authorities: &Arc<ClientAuthorities>,
        mode: ClientCertificateMode,
    ) -> Result<Arc<Self>, TlsPolicyError> {
        let is_required = mode == ClientCertificateMode::Required;
        let key = PolicyVariant::ClientAuth {
            authorities: *authorities.id(),
            is_required,
        };
        self.variant(key, || {
            let any = AnyClient(authorities.clone());

            // Both verifiers record the result. `AnyClient` also accepts a missing or invalid
            // certificate, and `ValidClient` rejects these in the handshake.
            let verifier: Arc<dyn ClientCertVerifier> = if is_required {
                Arc::new(PeerVerifier::new(ValidClient(any)))
            } else {
                Arc::new(PeerVerifier::new(any))
            };

            let mut policy = self.rebuild(self.base.crypto_provider().clone(), verifier)?;
            policy.clients = ClientPolicy::Edge(authorities.clone());
            // A session must only be resumed under the CAs that verified it. A policy without
            // tickets resumes no sessions.
            if let Some(tickets) = self.tickets.clone() {
                policy.base.ticketer = Arc::new(BoundTickets {
                    tickets,
                    authorities: authorities.clone(),
                });
            }
            Ok(policy)
        })
    }

    /// Derives a policy with the versions and cipher suites of `options`, and without client
    /// authentication. Hosts with equal options share the result.
    ///
    /// # Errors
    ///
    /// No cipher suite is left.
    pub fn with_options(&self, options: &TlsOptions) -> Result<Arc<Self>, TlsPolicyError> {
        self.variant(PolicyVariant::Options(options.clone()), || {
            let mut provider = CryptoProvider::clone(self.base.crypto_provider());
            provider.cipher_suites = reordered(&provider.cipher_suites, &options.suites)?;
            let ceiling = self.ceiling.and(options.allowed());
            retain(&mut provider.cipher_suites, ceiling);

            let mut policy = self.rebuild(Arc::new(provider), Arc::new(NoClientAuth))?;
            policy.base.ignore_client_order = !options.follows_client;
            policy.ceiling = ceiling;
            Ok(policy)
        })
    }

    /// Returns the derived policy for `key`, building it unless a host still uses one.
    fn variant(
        &self,
        key: PolicyVariant,
        build: impl FnOnce() -> Result<Self, TlsPolicyError>,
    ) -> Result<Arc<Self>, TlsPolicyError> {
        let mut variants = self.variants.lock();
        if let Some(known) = variants.get(&key).and_then(Weak::upgrade) {
            return Ok(known);
        }

        variants.retain(|_, policy| policy.strong_count() > 0);
        let policy = Arc::new(build()?);
        variants.insert(key, Arc::downgrade(&policy));
        Ok(policy)
    }

    /// Copies the policy with a new provider and verifier, because rustls cannot change those in an
    /// existing configuration.
    fn rebuild(
        &self,
        provider: Arc<CryptoProvider>,
        verifier: Arc<dyn ClientCertVerifier>,
    ) -> Result<Self, TlsPolicyError> {
        let mut base = config(provider, verifier.clone())?;
        copy_options(&self.base, &mut base);
        Self::from_config(base, verifier, self.ceiling, self.tickets.clone())
    }

    /// Creates the policy for the mesh port. It uses no session tickets, so that each connection
    /// verifies the client's identity.
    pub fn mesh(settings: &Settings, trust: Arc<MeshTrust>) -> Result<Self, TlsPolicyError> {
        let verifier = Arc::new(PeerVerifier::new(ExpectedMeshClient {
            trust: trust.clone(),
            required: false,
        }));
        let ceiling = ceiling(settings)?;
        let mut base = base(settings, ceiling, verifier.clone())?;
        base.send_tls13_tickets = 0;
        Ok(Self {
            clients: ClientPolicy::Mesh(trust),
            ..Self::from_config(base, verifier, ceiling, None)?
        })
    }

    /// Creates the policy for the HBONE port: HTTP/2 over TLS 1.3 and, like [`mesh`](Self::mesh),
    /// no session tickets.
    pub(super) fn hbone(
        settings: &Settings,
        trust: Arc<MeshTrust>,
    ) -> Result<Self, TlsPolicyError> {
        let expected = ExpectedMeshClient {
            trust,
            required: settings.hbone_client_certificate,
        };
        let verifier = Arc::new(PeerVerifier::new(expected));
        // HBONE requires TLS 1.3, so it stays enabled even if the settings disable it.
        let mut suites = ceiling(settings)?.and(SuiteSet::TLS13);
        if suites.is_empty() {
            suites = SuiteSet::TLS13;
        }
        let mut config = base(settings, suites, verifier.clone())?;
        config.send_tls13_tickets = 0;
        config.alpn_protocols = vec![b"h2".to_vec()];
        Self::from_config(config, verifier, suites, None)
    }

    /// Returns the mesh identity of a client that presented `certificates` under this policy, if
    /// any.
    pub(super) fn mesh_client(
        &self,
        certificates: Option<&[CertificateDer<'static>]>,
    ) -> Option<MeshClient> {
        let ClientPolicy::Mesh(trust) = &self.clients else {
            return None;
        };
        mesh_client_for(trust, certificates?)
    }

    /// Returns the CAs for client authentication at the edge, if it is enabled.
    pub fn authorities(&self) -> Option<&Arc<ClientAuthorities>> {
        match &self.clients {
            ClientPolicy::Edge(authorities) => Some(authorities),
            ClientPolicy::None | ClientPolicy::Mesh(_) => None,
        }
    }

    /// Whether the handshake itself fails for a client that has no certificate.
    pub fn requires_client_certificate(&self) -> bool {
        self.verifier.client_auth_mandatory()
    }

    /// Whether a handshake with this policy has requested the client certificates that the other
    /// one requires. [`ServedIdentity::has_suite_of`] compares versions and cipher suites.
    ///
    /// [`ServedIdentity::has_suite_of`]: super::accept::ServedIdentity::has_suite_of
    pub fn admits(&self, other: &Self) -> bool {
        self.clients.covers(&other.clients)
    }

    /// Whether handshakes with both policies request the same client certificates.
    pub fn has_same_client_auth(&self, other: &Self) -> bool {
        self.admits(other) && other.admits(self)
    }

    /// Returns the cipher suites that clients can negotiate, which also determine the versions.
    #[inline]
    pub fn suites(&self) -> SuiteSet {
        self.suites
    }

    /// Returns the suite that a client supporting all suites would get with this certificate key
    /// type.
    pub(super) fn preferred_suite(&self, key: KeyPairAlgorithm) -> Option<&'static str> {
        let suites = &self.base.crypto_provider().cipher_suites;
        let preferred = suites.iter().find(|suite| match suite {
            SupportedCipherSuite::Tls13(_) => true,
            SupportedCipherSuite::Tls12(suite) => {
                !self.suites.overlaps(SuiteSet::TLS13)
                    && ClientKeys::of_schemes(suite.sign).accepts(key)
            }
        });
        preferred.map(|suite| openssl_name(suite.suite()))
    }

    /// Returns the certificate key types that the client accepts. In TLS 1.3 they depend only on
    /// the signature schemes, in TLS 1.2 also on the cipher suites (RFC 5246, section 7.4.2) and
    /// curves. The common cipher suites determine the version.
    pub(super) fn keys(&self, hello: &ClientHello<'_>) -> ClientKeys {
        let keys = ClientKeys::of_schemes(hello.signature_schemes());
        let mut suite_keys = ClientKeys::NONE;
        for suite in &self.base.crypto_provider().cipher_suites {
            if hello.cipher_suites().contains(&suite.suite()) {
                match suite {
                    SupportedCipherSuite::Tls13(_) => return keys,
                    SupportedCipherSuite::Tls12(suite) => {
                        suite_keys = suite_keys.or(ClientKeys::of_schemes(suite.sign));
                    }
                }
            }
        }
        keys.and(suite_keys).on_curves(hello.named_groups())
    }

    /// Whether the policy has TLS 1.2 suites, but none for a certificate with this key type.
    pub fn lacks_suite_for(&self, key: KeyPairAlgorithm) -> bool {
        let mut keys = self
            .base
            .crypto_provider()
            .cipher_suites
            .iter()
            .filter_map(|suite| match suite {
                SupportedCipherSuite::Tls12(suite) => Some(ClientKeys::of_schemes(suite.sign)),
                SupportedCipherSuite::Tls13(_) => None,
            });
        keys.clone().next().is_some() && !keys.any(|keys| keys.accepts(key))
    }

    pub(super) fn shares_cipher_suite(&self, hello: &ClientHello<'_>) -> bool {
        let own = &self.base.crypto_provider().cipher_suites;
        own.iter()
            .any(|suite| hello.cipher_suites().contains(&suite.suite()))
    }

    /// Returns the configuration for a handshake with this certificate and client.
    pub(super) fn for_handshake(
        &self,
        certified: Arc<CertifiedKey>,
        hello: &ClientHello<'_>,
    ) -> Arc<ServerConfig> {
        let mut config = ServerConfig::clone(&self.by_group.for_client(hello));
        copy_options(&self.base, &mut config);
        config.cert_resolver = Arc::new(SingleCertAndKey::from(certified));
        Arc::new(config)
    }

    /// Like [`Self::for_handshake`], but for QUIC. Returns `None` if the client offers no allowed
    /// suite.
    ///
    /// rustls requires AES-128-GCM, which protects the Initial packets. If the policy does not
    /// allow it, it is listed after a suite that the client offers, and so is never negotiated.
    pub(super) fn for_quic(
        &self,
        certified: Arc<CertifiedKey>,
        hello: &ClientHello<'_>,
    ) -> Option<Arc<ServerConfig>> {
        let initial = aws_lc_rs::cipher_suite::TLS13_AES_128_GCM_SHA256;
        let mut allowed = self.base.crypto_provider().cipher_suites.clone();
        allowed.retain(|suite| suite.tls13().is_some());

        // No workaround is needed if AES-128-GCM is allowed. Without any TLS 1.3 suite, rustls
        // rejects the configuration, and the caller reports the version.
        if allowed.is_empty() || allowed.contains(&initial) {
            return Some(self.for_handshake(certified, hello));
        }

        let offered = hello.cipher_suites();
        let position =
            |suite: &SupportedCipherSuite| offered.iter().position(|it| *it == suite.suite());
        allowed.retain(|suite| position(suite).is_some());

        // The configuration below fixes the suite, so the client's preference must be applied here,
        // unless the policy prefers its own order.
        if !self.base.ignore_client_order {
            allowed.sort_by_key(position);
        }

        let provider = CryptoProvider {
            cipher_suites: vec![*allowed.first()?, initial],
            ..CryptoProvider::clone(self.by_group.for_client(hello).crypto_provider())
        };
        let mut policy = self.rebuild(provider.into(), self.verifier.clone()).ok()?;

        // The server's order must decide, or the client could still choose AES-128-GCM.
        policy.base.ignore_client_order = true;
        Some(policy.for_handshake(certified, hello))
    }
}

/// Returns the mesh client that presented `chain`.
pub(super) fn mesh_client_for(
    trust: &Arc<MeshTrust>,
    chain: &[CertificateDer<'static>],
) -> Option<MeshClient> {
    // The handshake has verified that there is an identity.
    let id = trust.identity(chain.first()?).ok()?;
    Some(MeshClient::new(id, chain).verified_by(trust.clone()))
}

/// Returns the suites that the settings allow for any host. A host's `ssl-ciphers` replaces the
/// setting's TLS 1.2 suites, so here that list limits only TLS 1.3.
fn ceiling(settings: &Settings) -> Result<SuiteSet, TlsPolicyError> {
    if settings.ssl_protocols.is_empty() {
        return Err(TlsPolicyError::NoVersion);
    }

    let listed = TlsOptions {
        suites: settings.ssl_ciphers.as_slice().into(),
        ..TlsOptions::default()
    };
    // The server snippet includes the directives of `http-snippet`.
    let snippet = settings.server_snippet.snippet();
    let snippet_suites = snippet.and_then(|snippet| snippet.suites);

    Ok(TlsVersion::suites(&settings.ssl_protocols)
        .and(listed.allowed().or(SuiteSet::TLS12))
        .and(snippet_suites.unwrap_or(SuiteSet::ALL)))
}

/// Builds the server configuration that the `ssl-*` settings describe, within `ceiling`.
fn base(
    settings: &Settings,
    ceiling: SuiteSet,
    clients: Arc<dyn ClientCertVerifier>,
) -> Result<ServerConfig, TlsPolicyError> {
    let mut cipher_suites = reordered(&default_suites(), &settings.ssl_ciphers)?;
    retain(&mut cipher_suites, ceiling);
    let provider = CryptoProvider {
        cipher_suites,
        kx_groups: groups(&settings.ssl_ecdh_curve)?,
        ..CryptoProvider::clone(&portcullis_certs::crypto::provider())
    };
    let mut base = config(Arc::new(provider), clients)?;

    let protocols: &[&str] = if settings.use_http2 {
        &["h2", "http/1.1", "http/1.0"]
    } else {
        &["http/1.1", "http/1.0"]
    };
    base.alpn_protocols = protocols.iter().copied().map(Vec::from).collect();

    // rustls includes the record header in the fragment size.
    base.max_fragment_size = settings
        .ssl_buffer_size
        .map(|size| size.clamp(512, 16 << 10) as usize + RECORD_HEADER);
    Ok(base)
}

fn config(
    provider: Arc<CryptoProvider>,
    clients: Arc<dyn ClientCertVerifier>,
) -> Result<ServerConfig, TlsPolicyError> {
    // rustls offers only the versions for which the provider has a cipher suite.
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(rustls::ALL_VERSIONS)
        .map_err(|_| TlsPolicyError::NothingInCommon)?
        .with_client_cert_verifier(clients)
        .with_cert_resolver(Arc::new(NoCertificate));
    config.ignore_client_order = true;
    // Sessions are only stored in tickets: a cache would need a lock, and memory that clients
    // control.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    Ok(config)
}

/// Copies the fields that a policy sets after [`config`].
fn copy_options(from: &ServerConfig, to: &mut ServerConfig) {
    to.alpn_protocols.clone_from(&from.alpn_protocols);
    to.ignore_client_order = from.ignore_client_order;
    to.max_fragment_size = from.max_fragment_size;
    to.send_tls13_tickets = from.send_tls13_tickets;
    to.ticketer = from.ticketer.clone();
}

#[derive(Debug)]
struct NoCertificate;

impl ResolvesServerCert for NoCertificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        None
    }
}

/// Returns the provider and versions for connections to backends. An empty list means all.
pub(super) fn for_backends(
    wanted: &[TlsVersion],
    ciphers: &[String],
) -> Result<(Arc<CryptoProvider>, Vec<&'static SupportedProtocolVersion>), TlsPolicyError> {
    let all = [TlsVersion::Tls12, TlsVersion::Tls13];
    let versions = versions(if wanted.is_empty() { &all } else { wanted });
    let mut cipher_suites = default_suites();
    if !ciphers.is_empty() {
        // `proxy-ssl-ciphers` does not limit TLS 1.3.
        cipher_suites.retain(|suite| suite.tls13().is_some());
        let listed = named_suites(ciphers)?.into_iter();
        cipher_suites.extend(listed.filter(|suite| suite.tls13().is_none()));
    }
    cipher_suites.retain(|suite| versions.contains(&suite.version()));
    let provider = CryptoProvider {
        cipher_suites,
        ..CryptoProvider::clone(&portcullis_certs::crypto::provider())
    };
    Ok((Arc::new(provider), versions))
}

fn versions(wanted: &[TlsVersion]) -> Vec<&'static SupportedProtocolVersion> {
    let all = [
        (TlsVersion::Tls13, &rustls::version::TLS13),
        (TlsVersion::Tls12, &rustls::version::TLS12),
    ];
    all.into_iter()
        .filter(|(version, _)| wanted.contains(version))
        .map(|(_, version)| version)
        .collect()
}

/// Returns all cipher suites. AES-128-GCM comes first, because it is the fastest.
fn default_suites() -> Vec<SupportedCipherSuite> {
    let mut suites = aws_lc_rs::ALL_CIPHER_SUITES.to_vec();
    suites.sort_by_key(|suite| !format!("{:?}", suite.suite()).contains("AES_128_GCM"));
    suites
}

/// Returns the suites with these names, without duplicates.
fn named_suites(names: &[String]) -> Result<Vec<SupportedCipherSuite>, TlsPolicyError> {
    let mut suites = Vec::new();
    for name in names {
        let found = aws_lc_rs::ALL_CIPHER_SUITES
            .iter()
            .find(|suite| openssl_name(suite.suite()) == *name);
        match found {
            Some(suite) if !suites.contains(suite) => suites.push(*suite),
            Some(_) => {}
            None => return Err(TlsPolicyError::Cipher(name.clone())),
        }
    }
    Ok(suites)
}

/// Returns the suites of `ssl-ciphers` in their order. The TLS 1.3 suites are `inherited` unless it
/// names one, and all suites are if it is empty.
fn reordered(
    inherited: &[SupportedCipherSuite],
    names: &[String],
) -> Result<Vec<SupportedCipherSuite>, TlsPolicyError> {
    if names.is_empty() {
        return Ok(inherited.to_vec());
    }

    let is_tls13 = |suite: &SupportedCipherSuite| suite.tls13().is_some();
    let mut suites = named_suites(names)?;
    if !suites.iter().any(is_tls13) {
        suites.splice(..0, inherited.iter().copied().filter(is_tls13));
    }
    Ok(suites)
}

fn retain(suites: &mut Vec<SupportedCipherSuite>, allowed: SuiteSet) {
    suites.retain(|suite| allowed.contains(openssl_name(suite.suite())));
}

fn configured_suites(config: &ServerConfig) -> SuiteSet {
    let suites = &config.crypto_provider().cipher_suites;
    SuiteSet::of_names(suites.iter().map(|suite| openssl_name(suite.suite())))
}

/// Returns OpenSSL's name for a cipher suite, or an empty string if it is not supported.
pub(super) fn openssl_name(suite: CipherSuite) -> &'static str {
    match suite {
        CipherSuite::TLS13_AES_128_GCM_SHA256 => "TLS_AES_128_GCM_SHA256",
        CipherSuite::TLS13_AES_256_GCM_SHA384 => "TLS_AES_256_GCM_SHA384",
        CipherSuite::TLS13_CHACHA20_POLY1305_SHA256 => "TLS_CHACHA20_POLY1305_SHA256",
        CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256 => "ECDHE-ECDSA-AES128-GCM-SHA256",
        CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384 => "ECDHE-ECDSA-AES256-GCM-SHA384",
        CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256 => {
            "ECDHE-ECDSA-CHACHA20-POLY1305"
        }
        CipherSuite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256 => "ECDHE-RSA-AES128-GCM-SHA256",
        CipherSuite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384 => "ECDHE-RSA-AES256-GCM-SHA384",
        CipherSuite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256 => "ECDHE-RSA-CHACHA20-POLY1305",
        _ => "",
    }
}

fn suite_names() -> String {
    aws_lc_rs::ALL_CIPHER_SUITES
        .iter()
        .map(|suite| openssl_name(suite.suite()))
        .collect::<Vec<_>>()
        .join(", ")
}

/// Group names from OpenSSL and the IANA registry.
const GROUPS: [(&str, &dyn SupportedKxGroup); 9] = [
    ("X25519MLKEM768", aws_lc_rs::kx_group::X25519MLKEM768),
    ("X25519", aws_lc_rs::kx_group::X25519),
    ("prime256v1", aws_lc_rs::kx_group::SECP256R1),
    ("secp384r1", aws_lc_rs::kx_group::SECP384R1),
    ("SecP256r1MLKEM768", aws_lc_rs::kx_group::SECP256R1MLKEM768),
    ("MLKEM1024", aws_lc_rs::kx_group::MLKEM1024),
    ("P-256", aws_lc_rs::kx_group::SECP256R1),
    ("P-384", aws_lc_rs::kx_group::SECP384R1),
    ("secp256r1", aws_lc_rs::kx_group::SECP256R1),
];

/// The number of [`GROUPS`] that are enabled by default.
const DEFAULT_GROUPS: usize = 4;

fn groups(wanted: &[String]) -> Result<Vec<&'static dyn SupportedKxGroup>, TlsPolicyError> {
    if wanted.is_empty() || wanted == ["auto"] {
        let all = GROUPS.iter().take(DEFAULT_GROUPS);
        return Ok(all.map(|(_, group)| *group).collect());
    }
    let find = |name: &String| {
        let group = GROUPS
            .iter()
            .find(|(known, _)| known.eq_ignore_ascii_case(name));
        group
            .map(|(_, group)| *group)
            .ok_or_else(|| TlsPolicyError::Group(name.clone()))
    };
    wanted.iter().map(find).collect()
}

fn group_names() -> String {
    GROUPS
        .iter()
        .take(DISTINCT_GROUPS)
        .map(|(name, _)| *name)
        .collect::<Vec<_>>()
        .join(", ")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use portcullis_settings::openssl::{self, SUITES};

    use super::*;

    fn policy(change: impl FnOnce(&mut Settings)) -> Result<TlsPolicy, TlsPolicyError> {
        let mut settings = Settings::default();
        change(&mut settings);
        TlsPolicy::new(&settings, &Tickets::new(Duration::from_secs(60)).unwrap())
    }

    #[test]
    fn defaults_prefer_the_post_quantum_group_and_aes_128() {
        let policy = policy(|_| {}).unwrap();
        let provider = policy.base.crypto_provider();
        assert_eq!(
            provider.kx_groups[0].name(),
            rustls::NamedGroup::X25519MLKEM768
        );
        assert_eq!(
            provider.cipher_suites[0].suite(),
            CipherSuite::TLS13_AES_128_GCM_SHA256
        );
        assert!(policy.base.ticketer.enabled());
        assert_eq!(policy.base.max_early_data_size, 0);
    }

    /// The settings only accept what is in these lists.
    #[test]
    fn the_settings_support_all_suites_and_groups() {
        for name in SUITES {
            let policy = policy(|s| s.ssl_ciphers = vec![name.into()]).unwrap();
            let suites = &policy.base.crypto_provider().cipher_suites;
            assert_eq!(
                suites
                    .iter()
                    .filter(|suite| suite.tls13().is_none())
                    .count(),
                1,
                "{name}"
            );
        }
        let known = aws_lc_rs::ALL_CIPHER_SUITES
            .iter()
            .filter(|suite| suite.tls13().is_none())
            .count();
        assert_eq!(SUITES.len(), known);
        assert_eq!(GROUPS.map(|(name, _)| name), openssl::GROUPS);
    }

    #[test]
    fn unsupported_values_are_named() {
        let cipher = policy(|s| s.ssl_ciphers = vec!["AES128-SHA".into()])
            .err()
            .unwrap();
        assert!(
            cipher.to_string().contains("AES128-SHA is not supported"),
            "{cipher}"
        );
        assert!(
            cipher.to_string().contains("ECDHE-RSA-CHACHA20-POLY1305"),
            "{cipher}"
        );
        let group = policy(|s| s.ssl_ecdh_curve = vec!["sect571r1".into()])
            .err()
            .unwrap();
        assert_eq!(group, TlsPolicyError::Group("sect571r1".into()));
        assert_eq!(
            policy(|s| s.ssl_protocols.clear()).err(),
            Some(TlsPolicyError::NoVersion)
        );
    }

    #[test]
    fn groups_keep_the_configured_order() {
        let policy = policy(|s| s.ssl_ecdh_curve = vec!["P-384".into(), "x25519".into()]).unwrap();
        let names: Vec<_> = policy
            .base
            .crypto_provider()
            .kx_groups
            .iter()
            .map(|g| g.name())
            .collect();
        assert_eq!(
            names,
            [rustls::NamedGroup::secp384r1, rustls::NamedGroup::X25519]
        );
    }

    /// Clients choose their certificate by these names (RFC 8446, section 4.2.4).
    #[test]
    fn certificate_request_names_the_authorities() {
        let root = portcullis_certs::testing::certificates::Authority::new("root");
        let ca = crate::client_auth::ClientCa::new(root.pem().as_bytes(), None);
        let der = root.der();
        let (_, certificate) = x509_parser::parse_x509_certificate(&der).unwrap();
        let plain = policy(|_| {}).unwrap();

        for mode in [
            ClientCertificateMode::Optional,
            ClientCertificateMode::Required,
        ] {
            let policy = plain.with_client_validation(ca.authorities().unwrap(), mode);
            let verifier = &policy.unwrap().verifier;
            let names = verifier.root_hint_subjects().iter();
            let names: Vec<&[u8]> = names.map(AsRef::as_ref).collect();
            assert_eq!(names, [certificate.subject().as_raw()], "{mode:?}");
        }
    }

    /// Clients discard a ticket after the lifetime that it states (RFC 8446, section 4.6.1).
    #[test]
    fn client_auth_tickets_state_the_session_timeout() {
        let root = portcullis_certs::testing::certificates::Authority::new("root");
        let ca = crate::client_auth::ClientCa::new(root.pem().as_bytes(), None);
        let tickets = Tickets::new(Duration::from_secs(600)).unwrap();
        let plain = TlsPolicy::new(&Settings::default(), &tickets).unwrap();

        let policy = plain.with_client_auth(ca.authorities().unwrap()).unwrap();
        assert_eq!(policy.base.ticketer.lifetime(), 600);
    }
}
