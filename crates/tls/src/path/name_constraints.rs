//! Name constraints (RFC 5280, section 4.2.1.10) on e-mail addresses, URIs and directory names.
//!
//! webpki only supports constraints on DNS names and IP addresses; with others it rejects every name of that type.
//! Therefore it gets a copy of the extension in which these constraints have another type that certificates do not
//! use ([`masked`]). [`Constraints::check`] then applies the original constraints to the path that webpki has found.

use std::net::Ipv4Addr;

use webpki::Error;
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};
use x509_parser::x509::{AttributeTypeAndValue, RelativeDistinguishedName, X509Name};

use super::der;

/// Tags of `GeneralName`.
const EMAIL: u8 = 0x81;
const DIRECTORY_NAME: u8 = 0xa4;
const URI: u8 = 0x86;
const REGISTERED_ID: u8 = 0x88;

/// The subject attribute `id-at-emailAddress` is constrained like an e-mail address.
const EMAIL_ATTRIBUTE: &str = "1.2.840.113549.1.9.1";

/// Maximum comparisons of names with constraints for one certificate, as in webpki.
const MAX_COMPARISONS: usize = 250_000;

/// `permitted` is false for an excluded subtree.
struct Subtree<'a> {
    permitted: bool,
    /// The `GeneralName`, including its header.
    base: &'a [u8],
}

/// The constraints of one authority.
pub(super) struct Constraints<'a>(Vec<Subtree<'a>>);

/// The subtrees of the supported types. `extension` is the contents of the `NameConstraints` sequence.
fn subtrees(extension: &[u8]) -> impl Iterator<Item = Subtree<'_>> {
    der::elements(extension).flat_map(|part| {
        let permitted = part.first() == Some(&0xa0);
        der::elements(der::contents(part).unwrap_or_default())
            .filter_map(der::contents)
            .filter(|base| matches!(base.first(), Some(&(EMAIL | DIRECTORY_NAME | URI))))
            .map(move |base| Subtree { permitted, base })
    })
}

/// Copies `whole` and changes the type of the constraints in `extension`, which is a slice of it. `None` if there is
/// nothing to change. All lengths and positions stay the same.
pub(super) fn masked(whole: &[u8], extension: &[u8]) -> Option<Vec<u8>> {
    let mut copy = None;
    for subtree in subtrees(extension) {
        let at = der::offset(whole, subtree.base)?;
        *copy.get_or_insert_with(|| whole.to_vec()).get_mut(at)? = REGISTERED_ID;
    }
    copy
}

/// The contents of the `NameConstraints` sequence of a certificate.
pub(super) fn extension_of(certificate: &[u8]) -> Option<&[u8]> {
    /// OID 2.5.29.30, including its header.
    const OID: [u8; 5] = [0x06, 0x03, 0x55, 0x1d, 0x1e];
    // Faster than parsing each certificate, because few have the extension.
    if !certificate.windows(OID.len()).any(|bytes| bytes == OID) {
        return None;
    }
    let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
    let extension = parsed.extensions().iter().find(|it| it.oid.as_bytes() == &OID[2..])?;
    der::contents(extension.value)
}

/// An example of a host name that the constraints of a certificate permit in URIs, if there are any.
pub fn permitted_uri_host(certificate: &[u8]) -> Option<String> {
    let mut permitted = subtrees(extension_of(certificate)?).filter(|subtree| subtree.permitted);
    let base = der::contents(permitted.find(|subtree| subtree.base.first() == Some(&URI))?.base)?;
    let base = std::str::from_utf8(base).ok()?;
    Some(if base.starts_with('.') { format!("any{base}") } else { base.to_owned() })
}

/// Applies the constraints of `authority` to a certificate that it has signed.
pub fn check_issued(authority: &[u8], certificate: &[u8]) -> Result<(), Error> {
    match extension_of(authority).and_then(Constraints::read) {
        Some(constraints) => constraints.check(certificate, true),
        None => Ok(()),
    }
}

impl<'a> Constraints<'a> {
    /// `extension` is the contents of the `NameConstraints` sequence.
    pub fn read(extension: &'a [u8]) -> Option<Self> {
        let subtrees: Vec<_> = subtrees(extension).collect();
        (!subtrees.is_empty()).then_some(Self(subtrees))
    }

    /// Checks all names of `certificate`. `is_leaf` is false for intermediates.
    pub fn check(&self, certificate: &[u8], is_leaf: bool) -> Result<(), Error> {
        let (_, certificate) = X509Certificate::from_der(certificate).map_err(|_| Error::BadDer)?;
        let subject = certificate.subject();
        // RFC 5280, section 6.1.3 (b): self-issued intermediates, used for key renewal, are exempt.
        if !is_leaf && subject.as_raw() == certificate.issuer().as_raw() {
            return Ok(());
        }
        let names = certificate.subject_alternative_name().map_err(|_| Error::BadDer)?;
        let names = names.map_or(&[][..], |names| &names.value.general_names);
        let emails = subject.iter_attributes().filter(|it| it.attr_type().to_id_string() == EMAIL_ATTRIBUTE);
        let emails: Vec<_> = emails.map(|it| it.as_str().map(GeneralName::RFC822Name)).collect();
        if names.len().saturating_add(emails.len() + 1).saturating_mul(self.0.len()) > MAX_COMPARISONS {
            return Err(Error::MaximumNameConstraintComparisonsExceeded);
        }
        let in_subject =
            (subject.iter_rdn().next().is_some()).then(|| GeneralName::DirectoryName(subject.clone()));
        let conform = emails.iter().all(|email| email.as_ref().is_ok_and(|email| self.permit(email)))
            && in_subject.iter().chain(names).all(|name| self.permit(name));
        if conform { Ok(()) } else { Err(Error::NameConstraintViolation) }
    }

    /// A name must be in one of the permitted subtrees of its type, if there are any, and in no excluded one. Names
    /// that cannot be compared are rejected if there is any constraint for their type.
    fn permit(&self, name: &GeneralName<'_>) -> bool {
        let kind = match name {
            GeneralName::RFC822Name(_) => EMAIL,
            GeneralName::URI(_) => URI,
            GeneralName::DirectoryName(_) => DIRECTORY_NAME,
            // The type is unknown.
            GeneralName::Invalid(..) => return false,
            _ => return true,
        };
        let (mut constrained, mut permitted) = (false, false);
        for subtree in self.0.iter().filter(|subtree| subtree.base.first() == Some(&kind)) {
            let within =
                der::contents(subtree.base).and_then(|base| is_within(name, base, subtree.permitted));
            if !subtree.permitted && within != Some(false) {
                return false;
            }
            constrained |= subtree.permitted;
            permitted |= subtree.permitted && within == Some(true);
        }
        permitted || !constrained
    }
}

/// `None` if the name or the constraint cannot be compared.
fn is_within(name: &GeneralName<'_>, base: &[u8], permitted: bool) -> Option<bool> {
    if let GeneralName::DirectoryName(name) = name {
        let (_, base) = X509Name::from_der(base).ok()?;
        return starts_with(name, &base);
    }
    let base = std::str::from_utf8(base).ok()?;
    // RFC 5280 does not define empty constraints. Go and NSS let them match every name; here they never permit one.
    if base.is_empty() {
        return Some(!permitted);
    }
    match name {
        GeneralName::URI(uri) => Some(host_matches(host_of(uri)?, base)),
        GeneralName::RFC822Name(address) => {
            let (mailbox, host) = address.rsplit_once('@')?;
            let host = host_name(host)?;
            Some(match base.rsplit_once('@') {
                Some((wanted, base)) => mailbox == wanted && host.eq_ignore_ascii_case(base),
                None => host_matches(host, base),
            })
        }
        _ => None,
    }
}

/// `example.com` matches only that host, `.example.com` only hosts below it.
fn host_matches(host: &str, base: &str) -> bool {
    if base.starts_with('.') {
        host.len()
            .checked_sub(base.len())
            .filter(|at| *at > 0)
            .and_then(|at| host.get(at..))
            .is_some_and(|end| end.eq_ignore_ascii_case(base))
    } else {
        host.eq_ignore_ascii_case(base)
    }
}

/// The host of a URI. `None` if it is missing or an IP address, which the RFC requires to reject.
fn host_of(uri: &str) -> Option<&str> {
    let (_, rest) = uri.split_once("://")?;
    let authority = rest.split(['/', '?', '#']).next()?;
    let host = authority.rsplit_once('@').map_or(authority, |(_, host)| host);
    let host = match host.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => host,
        Some(_) => return None,
        None => host,
    };
    host_name(host)
}

/// Validates a DNS name and removes its trailing dot.
fn host_name(host: &str) -> Option<&str> {
    let host = host.strip_suffix('.').unwrap_or(host);
    let is_name = !host.is_empty()
        && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.'));
    (is_name && host.parse::<Ipv4Addr>().is_err()).then_some(host)
}

/// Whether `name` starts with all parts of `base`.
fn starts_with(name: &X509Name<'_>, base: &X509Name<'_>) -> Option<bool> {
    let mut parts = name.iter_rdn();
    for wanted in base.iter_rdn() {
        let Some(part) = parts.next() else { return Some(false) };
        if !is_same_part(part, wanted)? {
            return Some(false);
        }
    }
    Some(true)
}

fn is_same_part(one: &RelativeDistinguishedName<'_>, other: &RelativeDistinguishedName<'_>) -> Option<bool> {
    if one.iter().count() != other.iter().count() {
        return Some(false);
    }
    for wanted in other.iter() {
        let mut same = Some(false);
        for attribute in one.iter().filter(|it| it.attr_type() == wanted.attr_type()) {
            same = is_same_value(attribute, wanted);
            if same == Some(true) {
                break;
            }
        }
        if !same? {
            return Some(false);
        }
    }
    Some(true)
}

/// Ignores case, repeated spaces and the string type (RFC 5280, section 7.1).
fn is_same_value(one: &AttributeTypeAndValue<'_>, other: &AttributeTypeAndValue<'_>) -> Option<bool> {
    if one.attr_value() == other.attr_value() {
        return Some(true);
    }
    let text = |it: &AttributeTypeAndValue<'_>| {
        let words = it.as_str().ok()?.split_whitespace().map(str::to_lowercase);
        Some(words.collect::<Vec<_>>())
    };
    Some(text(one)? == text(other)?)
}
