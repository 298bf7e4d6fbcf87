//! Completion of a chain with certificates from elsewhere. Each one must have signed the certificate below it, so where
//! it comes from needs no trust.

use rustls::pki_types::CertificateDer;
use x509_parser::prelude::{FromDer, X509Certificate};

use super::chain::{self, Certificate, is_self_issued, may_have_issued};
use super::error::Part;
use super::{KeyPair, encoding};

/// Certificates that are added to one chain.
const MAX_ADDED: usize = 4;
/// Signatures that are verified to find one of them.
const MAX_TRIED: usize = 8;

/// A CA certificate that may extend a chain. Roots never do, but show where a chain ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CaCertificate {
    pub der: CertificateDer<'static>,
    /// Digest of its subject, as in [`Lineage::absent_issuers`](super::Lineage::absent_issuers).
    pub name: u64,
    pub is_root: bool,
}

impl CaCertificate {
    /// `None` for anything else.
    pub fn new(der: CertificateDer<'static>) -> Option<Self> {
        let parsed = Certificate::parse(0, &der)
            .ok()
            .filter(|it| it.x509.is_ca())?;
        let name = parsed.subject.short();
        let is_root = is_self_issued(&parsed);
        Some(Self { der, name, is_root })
    }

    /// Those of a file, in the encodings of [`KeyPair::parse`].
    pub fn all_of(bytes: &[u8]) -> Vec<Self> {
        let converted = encoding::to_pem(bytes, Part::Certificate);
        let ders = chain::decode(
            converted.as_ref().map_or(bytes, |text| text),
            &mut Vec::new(),
        );
        ders.into_iter()
            .flatten()
            .filter_map(|(_, der)| Self::new(der.into()))
            .collect()
    }
}

impl KeyPair {
    /// The pair with the intermediates of `known` that its chain lacks. `None` if there are none.
    pub fn completed(&self, known: &[CaCertificate]) -> Option<Self> {
        let mut completed = self.extended(known)?;
        for _ in 1..MAX_ADDED {
            let Some(longer) = completed.extended(known) else {
                break;
            };
            completed = longer;
        }
        Some(completed)
    }

    fn extended(&self, known: &[CaCertificate]) -> Option<Self> {
        let named = known
            .iter()
            .filter(|it| self.lineage.absent_issuers().any(|name| name == it.name));
        // The usual case: only the root is absent.
        named.clone().find(|it| !it.is_root)?;
        let own = self
            .certified
            .cert
            .iter()
            .map(|der| Certificate::parse(0, der).ok());
        let own: Vec<_> = own.collect::<Option<_>>()?;
        let tops: Vec<_> = own
            .iter()
            .filter(|child| !own.iter().any(|it| may_have_issued(it, child)))
            .collect();
        let mut issuers: Vec<_> = named
            .filter_map(|it| Some((it, Certificate::parse(0, &it.der).ok()?)))
            .collect();
        issuers
            .retain(|(_, issuer)| issuer.x509.validity().not_after.timestamp() >= self.not_before);
        // A chain ends at a root, even if another CA has cross-signed that.
        issuers.sort_by_key(|(it, issuer)| {
            (!it.is_root, -issuer.x509.validity().not_after.timestamp())
        });
        let pairs = issuers
            .iter()
            .flat_map(|issuer| tops.iter().map(move |top| (issuer, top)));
        let mut pairs = pairs
            .filter(|((_, issuer), top)| may_have_issued(issuer, top))
            .take(MAX_TRIED);
        let ((found, _), _) =
            pairs.find(|((_, issuer), top)| has_signed(&issuer.x509, &top.x509))?;
        if found.is_root {
            return None;
        }
        let ders = self
            .certified
            .cert
            .iter()
            .chain([&found.der])
            .map(|der| (0, der.as_ref()));
        let public = public_key_of(self.leaf())?;
        let pair = Self::assemble(
            ders,
            &public,
            self.algorithm,
            self.certified.key.clone(),
            Vec::new(),
        )
        .ok()?;
        Some(Self {
            local_root: self.local_root,
            warnings: self.warnings.clone(),
            key: self.key.clone(),
            ..pair
        })
    }
}

fn has_signed(issuer: &X509Certificate<'_>, child: &X509Certificate<'_>) -> bool {
    child.verify_signature(Some(issuer.public_key())).is_ok()
}

/// The `subjectPublicKey` bits.
pub(super) fn public_key_of(der: &[u8]) -> Option<Vec<u8>> {
    Some(
        X509Certificate::from_der(der)
            .ok()?
            .1
            .public_key()
            .subject_public_key
            .data
            .to_vec(),
    )
}
