//! The fields of a certificate that validation reads (RFC 5280, section 4).

use data_encoding::HEXLOWER;
use rustls_pki_types::ServerName;
use x509_parser::asn1_rs::Oid;
use x509_parser::certificate::{X509Certificate, X509CertificateParser};
use x509_parser::nom::Parser;
use x509_parser::oid_registry::{OID_PKCS9_EMAIL_ADDRESS, OID_X509_COMMON_NAME};
use x509_parser::x509::X509Version;

use super::der::{self, BOOLEAN, Element, Extension, INTEGER, OCTET_STRING, OID};
use super::name_constraints::Constraints;
use super::names::{GeneralName, Name};
use super::policies::Policies;
use super::signature::{PublicKey, SignedBytes};
use super::{ChainError, Purpose};
use crate::distinguished_name;

const SERVER_AUTH: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 1];
const CLIENT_AUTH: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 2];
const OCSP_NO_CHECK: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 48, 1, 5];
const NETSCAPE_TYPE: &[u8] = &[0x60, 0x86, 0x48, 1, 0x86, 0xf8, 0x42, 1, 1];

// Bits of `keyUsage`.
const DIGITAL_SIGNATURE: u8 = 0x80;
const KEY_ENCIPHERMENT: u8 = 0x20;
const KEY_AGREEMENT: u8 = 0x08;
const CERTIFICATE_SIGN: u8 = 0x04;
const CRL_SIGN: u8 = 0x02;

/// Characters of a subject in a message.
const MAX_SHOWN: usize = 200;

pub struct Certificate {
    pub(super) signed: SignedBytes,
    pub(super) subject: Name,
    pub(super) issuer: Name,
    pub(super) serial: Box<[u8]>,
    /// In Unix seconds.
    pub(super) not_before: u64,
    pub not_after: u64,
    pub key: PublicKey,
    is_version_1: bool,
    pub(super) extensions: Extensions,
}

#[derive(Default)]
pub(super) struct Extensions {
    /// Why no path may contain the certificate.
    pub defect: Option<ChainError>,
    pub key_id: Option<Box<[u8]>>,
    pub issuer_key_id: Option<Box<[u8]>>,
    is_ca: Option<bool>,
    pub path_length: Option<usize>,
    key_usage: Option<u8>,
    extended_usage: Option<Vec<Purpose>>,
    netscape_type: Option<u8>,
    pub names: Vec<GeneralName>,
    pub constraints: Option<Constraints>,
    pub policies: Policies,
    /// The names of the distribution points of its issuer's own lists.
    pub distribution_points: Vec<GeneralName>,
}

impl Certificate {
    pub fn parse(der: &[u8]) -> Option<Self> {
        let x509 = shallow(der).filter(|it| it.signature == it.signature_algorithm)?;
        let issuer = Name::of(x509.issuer());
        let validity = x509.validity();
        let is_version_1 = x509.version() == X509Version::V1;
        let mut extensions = Extensions::default();
        let mut seen = std::collections::BTreeSet::new();
        for it in x509.extensions() {
            let extension = Extension {
                oid: it.oid.as_bytes(),
                is_critical: it.critical,
                value: it.value,
            };
            let is_allowed = x509.version() == X509Version::V3 && seen.insert(extension.oid);
            let defect = match extensions.read(&extension, &issuer) {
                Some(false) => extension
                    .is_critical
                    .then_some(ChainError::CriticalExtension),
                Some(true) if is_allowed => None,
                _ => Some(ChainError::Rejected),
            };
            extensions.defect = extensions.defect.or(defect);
        }
        Some(Self {
            signed: SignedBytes::new(der),
            subject: Name::of(x509.subject()),
            issuer,
            serial: der::minimal(x509.raw_serial()).into(),
            not_before: u64::try_from(validity.not_before.timestamp()).unwrap_or(0),
            not_after: u64::try_from(validity.not_after.timestamp()).unwrap_or(0),
            key: PublicKey::read(x509.public_key().raw)?,
            is_version_1,
            extensions,
        })
    }

    pub(super) fn check_time(&self, now: u64) -> Result<(), ChainError> {
        if now > self.not_after {
            Err(ChainError::Expired)
        } else if now < self.not_before {
            Err(ChainError::NotYetValid)
        } else {
            Ok(())
        }
    }

    pub(super) fn is_self_issued(&self) -> bool {
        self.subject == self.issuer
    }

    /// Whether `key_id`, the authority key identifier of a certificate or list, is of this key. `None` if either has no
    /// identifier. It is only a hint: the signature decides.
    pub(super) fn is_identified_by(&self, key_id: Option<&[u8]>) -> Option<bool> {
        Some(self.extensions.key_id.as_deref()? == key_id?)
    }

    pub(super) fn is_ca(&self) -> bool {
        self.extensions.is_ca == Some(true)
    }

    /// An anchor may be older than basic constraints.
    pub(super) fn may_sign_certificates(&self, is_anchor: bool) -> bool {
        let is_old_root = is_anchor && (self.is_version_1 || self.extensions.key_usage.is_some());
        self.extensions.is_ca.unwrap_or(is_old_root) && self.allows(CERTIFICATE_SIGN)
    }

    pub(super) fn may_sign_lists(&self) -> bool {
        self.allows(CRL_SIGN)
    }

    pub(super) fn has_extended_usage(&self, purpose: Purpose) -> bool {
        self.extensions
            .extended_usage
            .as_ref()
            .is_none_or(|all| all.contains(&purpose))
    }

    /// For a leaf.
    pub(super) fn has_key_usage(&self, purpose: Purpose) -> bool {
        let (usage, netscape_type) = match purpose {
            Purpose::Client => (DIGITAL_SIGNATURE | KEY_AGREEMENT, 0x80),
            Purpose::Server => (DIGITAL_SIGNATURE | KEY_AGREEMENT | KEY_ENCIPHERMENT, 0x40),
        };
        self.allows(usage)
            && self
                .extensions
                .netscape_type
                .is_none_or(|bits| bits & netscape_type != 0)
    }

    fn allows(&self, any_of: u8) -> bool {
        self.extensions
            .key_usage
            .is_none_or(|bits| bits & any_of != 0)
    }

    /// Whether it is the certificate of this server. As in nginx, the common name counts if there is no DNS name.
    pub fn is_for(&self, server: &ServerName<'_>) -> bool {
        self.has_name(server) || self.common_names().iter().any(|name| name.covers(server))
    }

    /// Among its alternative names.
    pub fn has_name(&self, server: &ServerName<'_>) -> bool {
        self.extensions.names.iter().any(|name| name.covers(server))
    }

    pub fn has_uri(&self, uri: &str) -> bool {
        self.extensions
            .names
            .contains(&GeneralName::Uri(uri.as_bytes().into()))
    }

    /// As DNS names; empty if it has others.
    pub(super) fn common_names(&self) -> Vec<GeneralName> {
        if self
            .extensions
            .names
            .iter()
            .any(|name| matches!(name, GeneralName::Dns(_)))
        {
            return Vec::new();
        }
        self.attributes(&OID_X509_COMMON_NAME, GeneralName::Dns)
    }

    pub(super) fn emails_in_subject(&self) -> Vec<GeneralName> {
        self.attributes(&OID_PKCS9_EMAIL_ADDRESS, GeneralName::Email)
    }

    fn attributes(&self, kind: &Oid<'_>, name: fn(Box<[u8]>) -> GeneralName) -> Vec<GeneralName> {
        let Some(x509) = shallow(self.signed.der()) else {
            return Vec::new();
        };
        x509.subject()
            .iter_by_oid(kind)
            .map(|it| name(it.as_slice().into()))
            .collect()
    }

    pub(super) fn raw_subject(&self) -> Option<Vec<u8>> {
        Some(shallow(self.signed.der())?.subject().as_raw().to_vec())
    }

    /// Its subject and serial number, in printable ASCII.
    pub(super) fn describe(&self) -> String {
        let subject = shallow(self.signed.der()).map(|it| distinguished_name::text(it.subject()));
        let subject: String = subject
            .unwrap_or_default()
            .chars()
            .take(MAX_SHOWN)
            .collect();
        let serial = self
            .serial
            .strip_prefix(&[0])
            .filter(|rest| !rest.is_empty())
            .unwrap_or(&self.serial);
        format!(
            "\"{subject}\" (serial {})",
            HEXLOWER.encode(serial.get(..32).unwrap_or(serial))
        )
    }
}

fn shallow(der: &[u8]) -> Option<X509Certificate<'_>> {
    let ([], x509) = X509CertificateParser::new()
        .with_deep_parse_extensions(false)
        .parse(der)
        .ok()?
    else {
        return None;
    };
    Some(x509)
}

impl Extensions {
    /// Returns whether the extension may be critical, because validation enforces it. `None` if it is invalid.
    fn read(&mut self, extension: &Extension<'_>, issuer: &Name) -> Option<bool> {
        let value = Element::read(extension.value);
        match extension.standard() {
            Some(14) => {
                self.key_id = value.and_then(|it| it.expect(OCTET_STRING)).map(Into::into);
                return Some(false);
            }
            Some(35) => {
                self.issuer_key_id = der::authority_key(extension.value);
                return Some(false);
            }
            Some(15) => self.key_usage = Some(value?.flags()?),
            Some(17) => self.names = GeneralName::all(value?)?,
            Some(19) => self.read_basic_constraints(value?)?,
            Some(30) => self.constraints = Some(Constraints::read(value?)?),
            // Without them, fewer lists cover the certificate.
            Some(31) => {
                self.distribution_points = distribution_points(value, issuer).unwrap_or_default()
            }
            Some(32) => self
                .policies
                .read_asserted(value)
                .or((!extension.is_critical).then_some(()))?,
            Some(33) => self.policies.read_mappings(value?)?,
            Some(36) => self.policies.read_constraints(value?)?,
            Some(37) => self.extended_usage = Some(purposes(value?)?),
            Some(54) => self.policies.inhibit_any = Some(value?.count()?),
            _ if extension.oid == NETSCAPE_TYPE => self.netscape_type = Some(value?.flags()?),
            // It restricts nothing.
            _ if extension.oid == OCSP_NO_CHECK => {}
            _ => return Some(false),
        }
        Some(true)
    }

    fn read_basic_constraints(&mut self, value: Element<'_>) -> Option<()> {
        self.is_ca = Some(false);
        for field in value.sequence()? {
            match field.tag {
                BOOLEAN => self.is_ca = Some(field.is_true()),
                INTEGER => self.path_length = Some(field.count()?),
                _ => return None,
            }
        }
        Some(())
    }
}

fn purposes(value: Element<'_>) -> Option<Vec<Purpose>> {
    let oids: Vec<_> = value
        .sequence()?
        .into_iter()
        .map(|it| it.expect(OID))
        .collect::<Option<_>>()?;
    let known = [
        (SERVER_AUTH, Purpose::Server),
        (CLIENT_AUTH, Purpose::Client),
    ];
    Some(
        known
            .into_iter()
            .filter(|(oid, _)| oids.contains(oid))
            .map(|(_, purpose)| purpose)
            .collect(),
    )
}

/// Leaves out those for some reasons only, and those of another issuer.
fn distribution_points(value: Option<Element<'_>>, issuer: &Name) -> Option<Vec<GeneralName>> {
    let mut names = Vec::new();
    for point in value?.sequence()? {
        if let [field @ Element { tag: 0xa0, .. }] = *point.sequence()? {
            names.extend(GeneralName::of_distribution_point(field, issuer)?);
        }
    }
    Some(names)
}
