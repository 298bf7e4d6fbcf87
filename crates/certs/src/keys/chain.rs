//! The certificate chain of a key pair: finds the leaf, sorts the other certificates and reads the
//! leaf's fields.

use std::cell::RefCell;
use std::mem;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;

use data_encoding::HEXLOWER;
use portcullis_base::clock::Timestamp;
use portcullis_base::digests::{ChainDigest, Fingerprint};
use portcullis_base::names::HostPattern;
use rustls::pki_types::CertificateDer;
use rustls::sign::{CertifiedKey, SigningKey};
use x509_parser::asn1_rs::{FromDer, Oid, oid};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, ParsedExtension};

use super::error::{KeyPairError, KeyPairPart, KeyPairWarning};
use super::name::NameId;
use super::{
    IssuerKind, KeyPair, KeyPairAlgorithm, Lineage, MAX_CERTIFICATES, MAX_NAMES, MAX_PEM_BYTES,
    interned, pem, sha256,
};
use crate::roots::is_known_root;

/// The extension that makes clients reject a precertificate (RFC 6962, section 3.1).
const POISON: Oid<'_> = oid!(1.3.6.1.4.1.11129.2.4.3);
/// The signature algorithm of a Merkle Tree Certificate.
const MERKLE_PROOF: Oid<'_> = oid!(1.3.6.1.5.5.7.6.67);
const OCSP: Oid<'_> = oid!(1.3.6.1.5.5.7.48.1);
const CA_ISSUERS: Oid<'_> = oid!(1.3.6.1.5.5.7.48.2);
const TLS_FEATURE: Oid<'_> = oid!(1.3.6.1.5.5.7.1.24);
/// The number of the TLS extension that requests a staple.
const STATUS_REQUEST: u32 = 5;

impl KeyPair {
    /// Builds a key pair from DER certificates, each with its line number. The leaf is the one with
    /// the public key `public`. Certificates outside its chain are dropped with a warning.
    pub(super) fn assemble<'a>(
        ders: impl Iterator<Item = (usize, &'a [u8])>,
        public: &[u8],
        algorithm: KeyPairAlgorithm,
        signing: Arc<dyn SigningKey>,
        mut warnings: Vec<KeyPairWarning>,
    ) -> Result<Self, KeyPairError> {
        let certificates: Vec<_> = ders
            .map(|(line, der)| ChainCertificate::parse(line, der))
            .collect::<Result<_, _>>()?;
        let is_leaf = |certificate: &ChainCertificate<'_>| {
            certificate.x509.public_key().subject_public_key.data == public
        };
        let leaf = certificates
            .iter()
            .position(is_leaf)
            .ok_or(KeyPairError::KeyMismatch)?;

        let (chain, unrelated) = extract_chain(certificates, leaf);
        for ChainCertificate { line, .. } in unrelated {
            warnings.push(KeyPairWarning::UnrelatedCertificate { line });
        }

        let leaf = chain.first().ok_or(KeyPairError::CertificateMissing)?;
        let validity = leaf.x509.validity();
        let lineage = Lineage::from_chain(&chain, algorithm);
        let usage = leaf
            .x509
            .extended_key_usage()
            .ok()
            .flatten()
            .map(|extension| extension.value);
        let accepted = accepted_period(&chain);

        // The URL is only needed to download a missing issuer.
        let issuer_url = match chain.last() {
            Some(top) if !lineage.is_complete => access_url(top, &CA_ISSUERS),
            _ => None,
        };
        let names = dns_names(leaf, &mut warnings)?;
        let served = served_chain(&chain);

        Ok(Self {
            names: names.into_iter().collect(),
            addresses: addresses(leaf).into(),
            serial: serial(leaf.x509.raw_serial()).into(),
            algorithm,
            not_before: Timestamp::from_unix(validity.not_before.timestamp()),
            not_after: Timestamp::from_unix(validity.not_after.timestamp()),
            accepted_from: accepted.from,
            accepted_until: accepted.until,
            root_until: private_root_expiry(&chain, &lineage).unwrap_or(Timestamp::MAX),
            lineage,
            issuer_url,
            ocsp_responder: access_url(leaf, &OCSP),
            has_crl: extensions(leaf)
                .any(|extension| matches!(extension, ParsedExtension::CRLDistributionPoints(_))),
            must_staple: must_staple(leaf),
            // Without the extension, every usage is allowed. Only some peers accept
            // `anyExtendedKeyUsage`. That is enough for `lacks_server_auth`, which stands for a
            // certificate that every client rejects.
            lacks_client_auth: usage.is_some_and(|usage| !usage.client_auth),
            lacks_server_auth: usage.is_some_and(|usage| !usage.server_auth && !usage.any),
            is_precertificate: leaf
                .x509
                .extensions()
                .iter()
                .any(|extension| extension.oid == POISON),
            is_merkle_tree: leaf.x509.signature_algorithm.algorithm == MERKLE_PROOF,
            // Only the local CA knows its own certificates, and sets this field.
            local_root: None,
            fingerprint: Fingerprint::from(sha256([leaf.x509.as_raw()])),
            digest: ChainDigest::from(sha256(
                served.iter().map(|der| der.as_ref()).chain([public]),
            )),
            warnings: warnings.into(),
            certified: Arc::new(CertifiedKey::new(served, signing)),
            // The caller adds the encoded key, if it has one.
            key: None,
        })
    }
}

/// A parsed certificate, with its line in the input and its names prepared for comparison.
#[derive(Clone)]
pub(super) struct ChainCertificate<'a> {
    line: usize,
    pub subject: NameId,
    pub issuer: NameId,
    pub x509: Rc<X509Certificate<'a>>,
}

thread_local! {
    /// The shared intermediate that this thread parsed last.
    static LAST_ISSUER: RefCell<Option<ChainCertificate<'static>>> = const { RefCell::new(None) };
}

impl<'a> ChainCertificate<'a> {
    /// Parses a certificate. Thousands of chains can share an intermediate, so the last shared one
    /// is cached and parsed only once.
    pub fn parse(line: usize, der: &'a [u8]) -> Result<Self, KeyPairError> {
        if let Some(last) = LAST_ISSUER.with_borrow(Option::clone)
            && last.x509.as_raw() == der
        {
            return Ok(ChainCertificate { line, ..last });
        }

        let Some(shared) = interned::find(der) else {
            return Self::parse_der(line, der);
        };
        let issuer = ChainCertificate::parse_der(line, shared)?;
        LAST_ISSUER.set(Some(issuer.clone()));
        Ok(issuer)
    }

    fn parse_der(line: usize, der: &'a [u8]) -> Result<Self, KeyPairError> {
        let Ok(([], x509)) = X509Certificate::from_der(der) else {
            return Err(KeyPairError::CertificateInvalid { line });
        };
        Ok(Self {
            line,
            subject: NameId::of(x509.subject()),
            issuer: NameId::of(x509.issuer()),
            x509: Rc::new(x509),
        })
    }
}

/// The first and last second of a validity period.
#[derive(Clone, Copy)]
pub(super) struct Period {
    from: Timestamp,
    pub until: Timestamp,
}

impl Period {
    const ALWAYS: Self = Self {
        from: Timestamp::MIN,
        until: Timestamp::MAX,
    };

    /// Narrows the period to the time in which `certificate` is valid.
    fn limit_to(&mut self, certificate: &ChainCertificate<'_>) {
        let validity = certificate.x509.validity();
        self.from = self
            .from
            .max(Timestamp::from_unix(validity.not_before.timestamp()));
        self.until = self
            .until
            .min(Timestamp::from_unix(validity.not_after.timestamp()));
    }
}

/// Returns the period in which clients accept the chain: the leaf and each certificate up to a
/// trusted root must be valid. If a certificate has several issuers, the one that expires last
/// counts.
pub(super) fn accepted_period(chain: &[ChainCertificate<'_>]) -> Period {
    let Some(leaf) = chain.first() else {
        return Period::ALWAYS;
    };

    // Issuers come after the certificates that they signed, so this works from the root down.
    let mut periods = vec![Period::ALWAYS; chain.len()];
    for (position, certificate) in chain.iter().enumerate().rev() {
        let issuer_period = chain
            .iter()
            .zip(&periods)
            .skip(position + 1)
            .filter(|(issuer, _)| may_have_issued(issuer, certificate))
            .map(|(_, period)| *period)
            .max_by_key(|period| period.until);
        periods[position] = issuer_period.unwrap_or(Period::ALWAYS);

        // Only the dates of the leaf and the intermediates count, because clients use their own
        // copy of a root. A root is self-issued, or is a cross-signed one at the end of the chain,
        // where it has no issuer. A certificate that signed the leaf counts as an intermediate even
        // there.
        let is_leaf = position == 0;
        let is_intermediate = !is_self_issued(certificate)
            && (issuer_period.is_some() || may_have_issued(certificate, leaf));
        if is_leaf || is_intermediate {
            periods[position].limit_to(certificate);
        }

        // Clients stop at their own copy of a root, so it does not matter if the rest of the chain
        // expires before the leaf. Roots are recognized only by name, so the leaf and its issuer
        // never count as one. The dates are compared first, because the system roots are loaded
        // lazily.
        if periods[position].until < expiry(leaf)
            && !is_leaf
            && !may_have_issued(certificate, leaf)
            && is_known_root(certificate.x509.subject().as_raw())
        {
            periods[position] = Period::ALWAYS;
        }
    }
    periods[0]
}

fn private_root_expiry(chain: &[ChainCertificate<'_>], lineage: &Lineage) -> Option<Timestamp> {
    if lineage.origin != IssuerKind::Private {
        return None;
    }
    chain
        .iter()
        .filter(|certificate| is_self_issued(certificate))
        .map(expiry)
        .max()
}

pub(super) fn expiry(certificate: &ChainCertificate<'_>) -> Timestamp {
    Timestamp::from_unix(certificate.x509.validity().not_after.timestamp())
}

pub(super) fn is_self_issued(certificate: &ChainCertificate<'_>) -> bool {
    certificate.subject == certificate.issuer
}

/// Returns the distinct certificates in `text` as DER, each with its line number.
pub(super) fn decode(
    text: &[u8],
    warnings: &mut Vec<KeyPairWarning>,
) -> Result<Vec<(usize, Vec<u8>)>, KeyPairError> {
    if text.len() > MAX_PEM_BYTES {
        return Err(KeyPairError::TooLarge(KeyPairPart::Certificate));
    }

    let mut ders: Vec<(usize, Vec<u8>)> = Vec::new();
    let mut count = 0;
    for block in pem::blocks(text, KeyPairPart::Certificate, warnings)? {
        if pem::is_private_key(&block) {
            warnings.push(KeyPairWarning::KeyAmongCertificates { line: block.line });
        }

        // A combined file also has keys and parameters. `X509 CERTIFICATE` is a legacy label.
        if !matches!(&*block.label, "CERTIFICATE" | "X509 CERTIFICATE") {
            continue;
        }

        // Duplicates count towards the limit too, so that it bounds the comparisons.
        count += 1;
        if count > MAX_CERTIFICATES {
            return Err(KeyPairError::TooManyCertificates);
        }
        let invalid = |problem| KeyPairPart::Certificate.invalid_pem(block.line, problem);
        // A certificate is public, so it need not be wiped.
        let der = mem::take(&mut *block.der.map_err(invalid)?);
        if !ders.iter().any(|(_, known)| *known == der) {
            ders.push((block.line, der));
        }
    }

    if ders.is_empty() {
        Err(KeyPairError::CertificateMissing)
    } else {
        Ok(ders)
    }
}

/// Splits the certificates into the chain of `leaf` and the rest. A certificate can have several
/// issuers if an authority is cross-signed; all of them are kept.
fn extract_chain(
    certificates: Vec<ChainCertificate<'_>>,
    leaf: usize,
) -> (Vec<ChainCertificate<'_>>, Vec<ChainCertificate<'_>>) {
    let mut rest = certificates;
    let mut chain = vec![rest.remove(leaf)];
    let mut position = 0;
    while let Some(child) = chain.get(position) {
        let (issuers, others): (Vec<_>, Vec<_>) = rest
            .into_iter()
            .partition(|other| may_have_issued(other, child));
        chain.extend(issuers);
        rest = others;
        position += 1;
    }
    (chain, rest)
}

/// Compares names and, if both exist, key identifiers (RFC 5280, section 4.2.1.1). Does not verify
/// signatures; clients do.
pub(super) fn may_have_issued(issuer: &ChainCertificate<'_>, child: &ChainCertificate<'_>) -> bool {
    if issuer.subject != child.issuer {
        return false;
    }

    let subject_key = extensions(issuer).find_map(|extension| match extension {
        ParsedExtension::SubjectKeyIdentifier(key) => Some(key.0),
        _ => None,
    });
    match (subject_key, authority_key_id(child)) {
        (Some(own), Some(wanted)) => own == wanted,
        _ => true,
    }
}

pub(super) fn authority_key_id<'a>(child: &'a ChainCertificate<'_>) -> Option<&'a [u8]> {
    extensions(child).find_map(|extension| match extension {
        ParsedExtension::AuthorityKeyIdentifier(authority) => {
            authority.key_identifier.as_ref().map(|key| key.0)
        }
        _ => None,
    })
}

/// Returns the chain to send to clients. The leaf is copied; the other certificates are shared
/// between chains.
fn served_chain(chain: &[ChainCertificate<'_>]) -> Vec<CertificateDer<'static>> {
    let der = |(position, certificate): (usize, &ChainCertificate<'_>)| match position {
        0 => CertificateDer::from(certificate.x509.as_raw().to_vec()),
        _ => interned::intern(certificate.x509.as_raw()),
    };
    chain.iter().enumerate().map(der).collect()
}

fn extensions<'a>(
    certificate: &'a ChainCertificate<'_>,
) -> impl Iterator<Item = &'a ParsedExtension<'a>> {
    certificate
        .x509
        .extensions()
        .iter()
        .map(|extension| extension.parsed_extension())
}

/// Returns the sorted DNS names of `leaf`, or its common name if it has no alternative names.
pub(super) fn dns_names(
    leaf: &ChainCertificate<'_>,
    warnings: &mut Vec<KeyPairWarning>,
) -> Result<Vec<HostPattern>, KeyPairError> {
    let Ok(alternative_names) = leaf.x509.subject_alternative_name() else {
        return Err(KeyPairError::CertificateInvalid { line: leaf.line });
    };

    // The common name counts only if there is no SAN extension at all (RFC 6125, section 6.4.4).
    let written: Vec<&str> = match alternative_names {
        Some(san) if san.value.general_names.len() > MAX_NAMES => {
            return Err(KeyPairError::TooManyNames);
        }
        Some(san) => {
            // Other types of names cannot match an SNI name. IP addresses are read separately.
            let dns_name = |name| match name {
                &GeneralName::DNSName(name) => Some(name),
                _ => None,
            };
            san.value
                .general_names
                .iter()
                .filter_map(dns_name)
                .collect()
        }
        None => leaf
            .x509
            .subject()
            .iter_common_name()
            .filter_map(|name| name.as_str().ok())
            .take(1)
            .collect(),
    };

    let mut names: Vec<_> = written
        .iter()
        .filter_map(|name| host_pattern(name))
        .collect();
    // A name that clients never match is only a warning, because the other names still work.
    if names.len() < written.len() {
        warnings.push(KeyPairWarning::NamesIgnored {
            count: written.len() - names.len(),
        });
    }
    names.sort();
    names.dedup();
    Ok(names)
}

fn addresses(leaf: &ChainCertificate<'_>) -> Vec<IpAddr> {
    let Ok(Some(san)) = leaf.x509.subject_alternative_name() else {
        return Vec::new();
    };
    let address = |name: &GeneralName<'_>| {
        let &GeneralName::IPAddress(octets) = name else {
            return None;
        };
        <[u8; 4]>::try_from(octets)
            .map(IpAddr::from)
            .or(<[u8; 16]>::try_from(octets).map(IpAddr::from))
            .ok()
    };

    let mut addresses: Vec<_> = san.value.general_names.iter().filter_map(address).collect();
    addresses.sort_unstable();
    addresses.dedup();
    addresses
}

/// Parses a name from a certificate. Returns `None` for names that clients never match: names with
/// a port or trailing dot, IP addresses, and wildcards directly below a top-level domain.
fn host_pattern(written: &str) -> Option<HostPattern> {
    if written.is_empty() || written.ends_with('.') || written.contains([':', '[']) {
        return None;
    }
    match HostPattern::parse(written).ok()? {
        HostPattern::Wildcard(parent) if !parent.as_str().contains('.') => None,
        pattern => Some(pattern),
    }
}

/// Formats a serial number as lower-case hex like `openssl x509 -serial`, without the leading zero
/// byte that marks it as positive.
pub fn serial(bytes: &[u8]) -> String {
    HEXLOWER.encode(match bytes {
        [0, rest @ ..] if !rest.is_empty() => rest,
        bytes => bytes,
    })
}

/// Returns the URL for `method` in the authority information access extension (RFC 5280, section
/// 4.2.2.1), preferring HTTP and HTTPS.
fn access_url(certificate: &ChainCertificate<'_>, method: &Oid<'_>) -> Option<Box<str>> {
    let access = extensions(certificate).find_map(|extension| match extension {
        ParsedExtension::AuthorityInfoAccess(access) => Some(access),
        _ => None,
    })?;
    let urls = access
        .iter()
        .filter(|description| description.access_method == *method)
        .filter_map(|description| match description.access_location {
            GeneralName::URI(url) => Some(url),
            _ => None,
        });

    let urls: Vec<&str> = urls.collect();
    let fetchable = urls.iter().find(|url| is_http(url));
    fetchable.or(urls.first()).map(|url| (*url).into())
}

/// Whether the TLS extensions that `leaf` requires include `status_request` (RFC 7633).
fn must_staple(leaf: &ChainCertificate<'_>) -> bool {
    let features = leaf
        .x509
        .extensions()
        .iter()
        .find(|extension| extension.oid == TLS_FEATURE);
    features.is_some_and(|features| {
        Vec::<u32>::from_der(features.value)
            .is_ok_and(|(_, features)| features.contains(&STATUS_REQUEST))
    })
}

pub fn is_http(url: &str) -> bool {
    let scheme = url.split_once("://").map_or("", |(scheme, _)| scheme);
    scheme.eq_ignore_ascii_case("http") || scheme.eq_ignore_ascii_case("https")
}
