//! Trusted authorities for client and backend certificates: `ca.crt` and `ca.crl` of a Secret.

use std::collections::HashMap;
use std::fmt;
use std::net::IpAddr;
use std::sync::{Arc, LazyLock, OnceLock, Weak};

use aws_lc_rs::digest::{Context, SHA256};
use parking_lot::Mutex;
use portcullis_base::clock::Timestamp;
use portcullis_base::digests::{BundleId, Sha256};
use portcullis_base::pem;
use portcullis_certs::lifetime::ValiditySummary;
use rustls::DistinguishedName;
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer};

use super::{ChainTrust, ChainVerification};
use crate::path::{ChainRefusal, PeerRole, Profile, RevocationList, Trust, TrustError};

/// The maximum total size of the CA names in a CertificateRequest; above it, none are sent. A
/// handshake message is limited to 64 KiB.
const MAX_HINTS: usize = 16 * 1024;

/// `ca.crt` and `ca.crl` of a Secret, parsed when a host first uses them, because many Secrets have
/// an unused `ca.crt`. Secrets with equal content share one instance.
pub struct ClientCa {
    certificates: Box<[u8]>,
    lists: Option<Box<[u8]>>,
    /// As with `ca.crl` in nginx, each issuer needs a list. Otherwise the lists only revoke.
    pub needs_lists: bool,
    read: OnceLock<Result<Arc<ClientAuthorities>, AuthoritiesError>>,
}

/// Why the Secret cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AuthoritiesError {
    #[error("ca.crt contains no valid PEM certificate")]
    NoCertificate,
    #[error("invalid certificate in ca.crt: {0}")]
    Certificate(String),
    #[error("a revocation list in ca.crl or another key is damaged, or base64-encoded twice")]
    NoList,
    #[error("invalid revocation list in ca.crl: {0}")]
    List(String),
    /// The annotation with the CRL URLs is invalid.
    #[error("{0}")]
    Annotation(String),
}

impl AuthoritiesError {
    /// Returns the Secret field that contains the error.
    pub fn field(&self) -> &'static str {
        match self {
            Self::NoCertificate | Self::Certificate(_) => "data.ca.crt",
            Self::NoList | Self::List(_) => "data.ca.crl",
            Self::Annotation(_) => "metadata.annotations",
        }
    }
}

impl ClientCa {
    /// Returns the contents of `ca.crt`.
    pub fn certificates(&self) -> &[u8] {
        &self.certificates
    }

    /// Returns the contents of `ca.crl`.
    pub fn lists(&self) -> Option<&[u8]> {
        self.lists.as_deref()
    }

    /// Takes the contents of `ca.crt` and `ca.crl`.
    pub fn new(certificates: &[u8], lists: Option<&[u8]>) -> Arc<Self> {
        Self::with_lists(certificates, lists, lists.is_some())
    }

    /// Returns the shared instance for these contents, so that equal bundles are parsed only once.
    pub fn with_lists(certificates: &[u8], lists: Option<&[u8]>, needs_lists: bool) -> Arc<Self> {
        static KNOWN: LazyLock<Mutex<HashMap<Sha256, Weak<ClientCa>>>> =
            LazyLock::new(Mutex::default);

        let id = digest([
            &[u8::from(lists.is_some()), u8::from(needs_lists)],
            certificates,
            lists.unwrap_or_default(),
        ]);
        let mut known = KNOWN.lock();
        if let Some(shared) = known.get(&id).and_then(Weak::upgrade) {
            return shared;
        }

        // Entries that are no longer used are removed only when the map would have to grow.
        if known.len() == known.capacity() {
            known.retain(|_, shared| shared.strong_count() > 0);
        }

        let certificates: Box<[u8]> = certificates.into();

        // OpenSSL also reads the lists that follow the CAs in their file.
        let appended = Some(&*certificates).filter(|it| pem::has_revocation_list(it));
        let lists = pem::join_revocation_lists(lists.into_iter().chain(appended)).map(Into::into);
        let new = Arc::new(Self {
            certificates,
            lists,
            needs_lists,
            read: OnceLock::new(),
        });
        known.insert(id, Arc::downgrade(&new));
        new
    }

    /// Returns `ca.crt`, if it has only certificates and there are no revocation lists.
    pub fn public_pem(&self) -> Option<&str> {
        if self.lists.is_some() {
            return None;
        }

        let pem = std::str::from_utf8(&self.certificates).ok()?;
        pem.split("-----BEGIN ")
            .skip(1)
            .all(|block| block.starts_with("CERTIFICATE-"))
            .then_some(pem)
    }

    pub fn dates(&self) -> Vec<ValiditySummary> {
        ValiditySummary::all_of(
            &self.certificates,
            self.lists.as_deref().unwrap_or_default(),
        )
    }

    pub fn authorities(&self) -> Result<&Arc<ClientAuthorities>, &AuthoritiesError> {
        let read = || ClientAuthorities::read(self).map(Arc::new);
        self.read.get_or_init(read).as_ref()
    }
}

/// Trusted authorities and their revocation lists.
pub struct ClientAuthorities {
    trust: Trust,
    /// The names of the authorities, for the CertificateRequest.
    hints: Vec<DistinguishedName>,
    /// The `nextUpdate` of each current list.
    list_expiries: Vec<Timestamp>,
    id: BundleId,
    /// Other CAs that may also validate a chain, each with its own revocation lists.
    alternatives: Vec<Arc<Self>>,
}

impl ClientAuthorities {
    /// Trusts no certificate.
    pub fn none() -> Option<Self> {
        Some(Self::new(
            Trust::new(Profile::Edge, &[], &[[]; 0]).ok()?,
            BundleId([0; 32]),
        ))
    }

    fn new(trust: Trust, id: BundleId) -> Self {
        Self {
            list_expiries: trust.list_ends().collect(),
            hints: within_limit(trust.subjects(Timestamp::EPOCH)),
            trust,
            id,
            alternatives: Vec::new(),
        }
    }

    /// Combines the CAs for a host whose routes have different ones. The handshake happens before
    /// the path is known, so it requests a certificate from any of them.
    #[must_use]
    pub fn or_any_of(&self, alternatives: Vec<Arc<Self>>) -> Self {
        let all = || {
            [self]
                .into_iter()
                .chain(alternatives.iter().map(Arc::as_ref))
        };
        let subjects = all().flat_map(|one| one.trust.subjects(Timestamp::EPOCH));
        Self {
            hints: within_limit(subjects.collect()),
            id: digest(all().map(|one| one.id.as_bytes())).into(),
            trust: self.trust.clone(),
            list_expiries: Vec::new(),
            alternatives,
        }
    }

    /// Whether there are lists, but a CA needs none.
    pub fn has_optional_lists(&self) -> bool {
        self.trust.has_optional_lists()
    }

    fn read(bundle: &ClientCa) -> Result<Self, AuthoritiesError> {
        let certificates = match pem::parse_saved_file::<CertificateDer>(&bundle.certificates) {
            Ok(certificates) if !certificates.is_empty() => certificates,
            _ => return Err(AuthoritiesError::NoCertificate),
        };
        let lists = match bundle
            .lists()
            .map(pem::parse_saved_file::<CertificateRevocationListDer>)
        {
            None => Vec::new(),
            Some(Ok(lists)) if !lists.is_empty() => lists,
            Some(_) => return Err(AuthoritiesError::NoList),
        };

        let trust =
            Trust::new(Profile::Edge, &certificates, &lists).map_err(|error| match error {
                TrustError::Certificate { .. } => AuthoritiesError::Certificate(error.to_string()),
                TrustError::List(_) => AuthoritiesError::List(error.to_string()),
            })?;

        let (trust, separator): (_, &[u8]) = if bundle.needs_lists || lists.is_empty() {
            (trust, b"lists")
        } else {
            (trust.with_optional_lists(), b"optional lists")
        };
        let parts = certificates.iter().map(|der| &**der).chain([separator]);
        let id = digest(parts.chain(lists.iter().map(|list| &**list)));
        Ok(Self::new(trust, id.into()))
    }

    /// Returns a copy with additional revocation lists; see [`Trust::with_lists`].
    #[must_use]
    pub fn with_lists(&self, lists: Vec<Arc<RevocationList>>, awaits_list: bool) -> Self {
        let ids = lists.iter().map(|list| list.id.as_bytes());
        let id = digest(
            [self.id.as_bytes(), &[awaits_list.into()]]
                .into_iter()
                .chain(ids),
        );
        Self::new(self.trust.with_lists(lists, awaits_list), id.into())
    }

    pub fn trust(&self) -> &Trust {
        &self.trust
    }

    /// Whether both contain the same certificates and lists.
    pub fn is_same(&self, other: &Self) -> bool {
        self.id == other.id
    }

    pub(crate) fn id(&self) -> &BundleId {
        &self.id
    }

    pub(super) fn hints(&self) -> &[DistinguishedName] {
        &self.hints
    }

    /// Whether a revocation list has expired at `now`, in which case the clients of its issuer are
    /// rejected.
    pub fn has_expired_list(&self, now: Timestamp) -> bool {
        self.list_expiries.iter().any(|end| now >= *end)
    }

    /// Returns how many certificates are not valid at `now`, and whether that is all of them.
    pub fn expired(&self, now: Timestamp) -> (usize, bool) {
        let expired = self
            .trust
            .periods()
            .filter(|(first, last)| !(*first..=*last).contains(&now))
            .count();
        (expired, expired == self.trust.periods().count())
    }

    /// Returns the next time at which a certificate becomes valid, or a certificate or list
    /// expires.
    pub fn next_change(&self, now: Timestamp) -> Option<Timestamp> {
        let certificate_changes = self
            .trust
            .periods()
            .flat_map(|(first, last)| [first, last + 1]);
        certificate_changes
            .chain(self.list_expiries.iter().copied())
            .filter(|time| *time > now)
            .min()
    }

    /// Verifies a client certificate chain.
    pub(super) fn verify(&self, chain: &[CertificateDer<'_>], now: Timestamp) -> ChainVerification {
        // A rejection is cached for the rest of the connection, so it has no end time.
        self.validate(chain, now)
            .unwrap_or_else(|refusal| ChainVerification {
                trust: ChainTrust::Bad(refusal.error),
                until: Timestamp::MAX,
            })
    }

    /// Validates a chain against these CAs, then against each alternative until one accepts it. A
    /// host has alternatives if its routes trust different CAs, because the handshake happens before
    /// the path is known.
    pub(super) fn validate(
        &self,
        chain: &[CertificateDer<'_>],
        now: Timestamp,
    ) -> Result<ChainVerification, ChainRefusal> {
        let (leaf, above) = chain.split_first().ok_or_else(ChainRefusal::unreadable)?;

        let mut result = self.trust.validate(leaf, above, PeerRole::Client, now);
        for other in &self.alternatives {
            let Err(refusal) = &result else { break };
            let next = other.trust.validate(leaf, above, PeerRole::Client, now);
            // The most useful error to log is the one from the client's own CA. So an error is only
            // replaced by a success, or if it merely says that the CA is unknown.
            if next.is_ok() || refusal.error.is_unknown_authority() {
                result = next;
            }
        }

        result.map(|path| ChainVerification {
            trust: ChainTrust::Good {
                intermediates: path.intermediates,
            },
            until: path.until,
        })
    }
}

/// Returns `hints`, or none if they are too large. Without any names, a client offers whichever
/// certificate it has.
fn within_limit(hints: Vec<DistinguishedName>) -> Vec<DistinguishedName> {
    // Each name is sent with a length of two bytes.
    let encoded_size: usize = hints.iter().map(|hint| hint.as_ref().len() + 2).sum();
    if encoded_size > MAX_HINTS {
        return Vec::new();
    }
    hints
}

/// Logs a rejected certificate. `host` and `address` are known if the client has sent a request.
pub(super) fn log(
    refusal: &ChainRefusal,
    leaf: &CertificateDer<'_>,
    host: Option<&str>,
    address: Option<IpAddr>,
) {
    let reason = refusal.error.verify_header().trim_start_matches("FAILED:");
    tracing::info!(
        host,
        address = address.map(tracing::field::display),
        reason,
        client = %ChainRefusal::about(refusal.error, leaf).certificate,
        cause = %refusal,
        "client certificate failed verification"
    );
}

impl fmt::Debug for ClientAuthorities {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientAuthorities").finish_non_exhaustive()
    }
}

impl fmt::Debug for ClientCa {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientCa").finish_non_exhaustive()
    }
}

fn digest<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> Sha256 {
    let mut context = Context::new(&SHA256);
    for part in parts {
        context.update(&u64::try_from(part.len()).unwrap_or(u64::MAX).to_be_bytes());
        context.update(part);
    }
    Sha256::from_output(context.finish())
}
