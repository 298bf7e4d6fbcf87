//! Elements of the `x-forwarded-client-cert` header in Envoy's format, with the keys `By` (the
//! gateway's SPIFFE ID), `Hash` (the certificate's SHA-256), `Cert` (percent-encoded PEM),
//! `Subject`, `URI` and `DNS`.

use std::fmt::Write;

use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::HEXLOWER;
use http::HeaderValue;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use portcullis_base::pem;
use rustls_pki_types::CertificateDer;
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

use super::distinguished_name;
use super::spiffe::SpiffeId;

/// Builds a client's element of the `x-forwarded-client-cert` header, in Envoy's format. `by` is
/// the gateway's SPIFFE ID. Returns `None` if the certificate cannot be parsed.
pub(super) fn element(der: &CertificateDer<'_>, by: Option<&SpiffeId>) -> Option<HeaderValue> {
    let (_, certificate) = X509Certificate::from_der(der).ok()?;
    let mut text = by.map_or_else(String::new, |by| {
        format!("By={};", quote_if_needed(by.as_uri()))
    });
    text.push_str("Hash=");
    text.push_str(&HEXLOWER.encode(digest(&SHA256, der).as_ref()));

    let certificate_pem = pem::encode("CERTIFICATE", der);
    // Writing to a String does not fail.
    let _ = write!(
        text,
        ";Cert=\"{}\"",
        utf8_percent_encode(&certificate_pem, NON_ALPHANUMERIC)
    );
    // The name has its quotes and backslashes escaped already, so Envoy only encloses it.
    let subject = distinguished_name::text(certificate.subject());
    let _ = write!(text, ";Subject=\"{subject}\"");

    let names = certificate.subject_alternative_name().ok().flatten();
    for name in names.iter().flat_map(|names| &names.value.general_names) {
        let _ = match name {
            GeneralName::URI(uri) => write!(text, ";URI={}", quote_if_needed(uri)),
            GeneralName::DNSName(name) => write!(text, ";DNS={}", quote_if_needed(name)),
            // Envoy's format has no key for other types of names.
            _ => Ok(()),
        };
    }
    HeaderValue::from_bytes(text.as_bytes()).ok()
}

/// Returns percent-encoded PEM like nginx's `$ssl_client_escaped_cert`: everything except
/// unreserved characters (RFC 3986, section 2.3) is encoded.
pub(super) fn escaped_pem(der: &[u8]) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
        .remove(b'-')
        .remove(b'.')
        .remove(b'_')
        .remove(b'~');
    utf8_percent_encode(&pem::encode("CERTIFICATE", der), ESCAPED).to_string()
}

/// Quotes the value if it contains separators or characters that are not allowed in a header.
fn quote_if_needed(value: &str) -> String {
    let plain = |byte: u8| byte.is_ascii_graphic() && !b",;=\"\\".contains(&byte);
    if value.bytes().all(plain) {
        value.to_owned()
    } else {
        in_quotes(value)
    }
}

/// Escapes quotes and backslashes, and replaces characters that are not allowed in a header by `?`.
fn in_quotes(value: &str) -> String {
    let mut quoted = String::from("\"");
    for char in value.chars() {
        match char {
            '"' | '\\' => quoted.extend(['\\', char]),
            ' '..='~' => quoted.push(char),
            _ => quoted.push('?'),
        }
    }
    quoted.push('"');
    quoted
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DnType, KeyPair, SanType};

    use super::*;

    #[test]
    fn special_characters_of_a_subject_are_escaped() {
        let mut params = CertificateParams::new(vec!["a.test".into()]).unwrap();
        params
            .distinguished_name
            .push(DnType::CommonName, r#"Web, "Shop"; A=B \"#);
        params
            .distinguished_name
            .push(DnType::OrganizationName, "Jörg");
        params
            .subject_alt_names
            .push(SanType::URI("spiffe://td/ns/a/sa/b".try_into().unwrap()));
        let certificate = params
            .self_signed(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
            .unwrap();
        let value = element(certificate.der(), None).unwrap();
        let text = value.to_str().unwrap();
        assert!(text.starts_with("Hash="), "{text}");
        // `openssl x509 -subject -nameopt RFC2253` prints the same.
        let subject = r#";Subject="O=J\C3\B6rg,CN=Web\, \"Shop\"\; A=B \\";"#;
        assert!(text.contains(subject), "{text}");
        assert!(
            text.ends_with(";DNS=a.test;URI=spiffe://td/ns/a/sa/b"),
            "{text}"
        );
        let hash = text.split(';').next().unwrap();
        assert_eq!(hash.len(), "Hash=".len() + 64);

        params
            .subject_alt_names
            .push(SanType::DnsName("a\r\n=b".try_into().unwrap()));
        let odd = params
            .self_signed(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
            .unwrap();
        let value = element(odd.der(), None).unwrap();
        assert!(
            value
                .to_str()
                .unwrap()
                .ends_with(r#";URI=spiffe://td/ns/a/sa/b;DNS="a??=b""#),
            "{value:?}"
        );

        let gateway = SpiffeId::new("td", "ingress", "portcullis").unwrap();
        let by = element(certificate.der(), Some(&gateway)).unwrap();
        assert_eq!(
            by.to_str().unwrap(),
            format!("By=spiffe://td/ns/ingress/sa/portcullis;{text}")
        );
    }
}
