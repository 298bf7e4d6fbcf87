//! TLS to backends (`proxy-ssl-*`).

use portcullis_base::names::HostName;
use portcullis_base::names::object::ObjectName;
use portcullis_settings::choices::TlsVersion;
use portcullis_settings::field::SettingUnit;
use portcullis_settings::openssl;
use portcullis_settings::value::SettingScalar;
use portcullis_tls::client::CertificatePin;

use super::readers::{CA_SECRET, COUNT, ON_OFF, entries, list_of};
use super::row::AccessRole::VerifiesBackend;
use super::row::{
    Annotation, InvalidValue, OnInvalid::Closes, OnInvalid::Ignored, OnInvalid::Narrows,
    ValueReader, annotations,
};
use crate::routes::references::SecretNameError;

/// Also reads whether the annotation has Portcullis's own prefix.
const SECRET: ValueReader<(Result<ObjectName, SecretNameError>, bool)> = ValueReader {
    expects: CA_SECRET.expects,
    read: |value| Ok(((CA_SECRET.read)(value)?, value.is_own)),
};

const NAME: ValueReader<Box<str>> = ValueReader {
    expects: "a host name without a port",
    read: |value| match HostName::without_port(value.text) {
        Some(name) => Ok(name.as_str().into()),
        None => Err(InvalidValue::Value),
    },
};

const PINS: ValueReader<Box<[CertificatePin]>> = ValueReader {
    expects: "SHA-256 fingerprints of 64 hexadecimal digits, separated by commas",
    read: |value| Ok(list_of(value.text, CertificatePin::parse)?.into()),
};

pub(super) const VERSIONS: ValueReader<Box<[TlsVersion]>> = ValueReader {
    expects: "`TLSv1.2`, `TLSv1.3` or both",
    read: |value| {
        let mut versions = Vec::new();
        let mut others = Vec::new();
        for name in entries(value.text)? {
            match TlsVersion::read(name, SettingUnit::None) {
                Some(version) => versions.push(version),
                None => others.push(name.to_owned()),
            }
        }
        available(versions, &others, &mut value.without_effect)
    },
};

const CIPHERS: ValueReader<Box<[String]>> = ValueReader {
    expects: "an OpenSSL cipher list with at least one supported suite",
    read: |value| {
        let (suites, others) = openssl::select(&openssl::words(value.text));
        available(suites, &others, &mut value.without_effect)
    },
};

/// Returns the supported entries of a list and reports the `others`. Fails if no entry is
/// supported.
pub(super) fn available<T>(
    available: Vec<T>,
    others: &[String],
    without_effect: &mut Vec<String>,
) -> Result<Box<[T]>, InvalidValue> {
    if available.is_empty() {
        return Err(InvalidValue::Unsupported);
    }
    if !others.is_empty() {
        without_effect.push(format!(
            "{} is not supported and ignored.",
            others.join(", ")
        ));
    }
    Ok(available.into())
}

pub const ROWS: &[Annotation] = annotations! {
    /// Secret for TLS connections to backends, when `backend-protocol` is `HTTPS` or `GRPCS`.
    /// `tls.crt` and `tls.key` hold the gateway's client certificate, and `ca.crt` holds the CA for
    /// `proxy-ssl-verify`. Each part is optional. Changes apply to new connections. If the Secret
    /// is missing or invalid, requests get 503. In a folder of manifests, you can also name a CA
    /// file, such as `backends.crt`.
    "proxy-ssl-secret": SECRET => |stated, (secret, is_own)| {
            let tls = stated.route.backend.tls();
            (tls.secret, tls.has_own_prefix) = (Some(secret), is_own);
        },
        Ignored, "no client certificate", "shop/backend-tls", VerifiesBackend;
    /// Verifies backend certificates. A certificate must contain the name in `proxy-ssl-name` and
    /// be issued by a CA in the `ca.crt` of `proxy-ssl-secret` or, if there is none, by a public or
    /// system CA. If the Secret also has a `ca.crl`, that must contain a valid revocation list for
    /// every CA in the chain. If verification fails, the client gets 502.
    "proxy-ssl-verify": ON_OFF => |stated, on| stated.route.backend.tls().verify = Some(on),
        Narrows {
            apply: |stated| stated.route.backend.tls().verify = Some(true),
            consequence: "Backends are verified until the value is corrected",
        }, "`on` if `portcullis.dev/proxy-ssl-secret` has a `ca.crt` and no certificate, otherwise `off`", "on", VerifiesBackend;
    /// Pins backend certificates. The gateway accepts only these certificates, even if they have
    /// expired or don't contain the expected name. This replaces the `proxy-ssl-verify` checks. If
    /// a backend presents any other certificate, the client gets 502. Colons between the digits are
    /// optional. Like all `proxy-ssl-*` annotations, this has no effect on a Service with a
    /// BackendTLSPolicy.
    "proxy-ssl-fingerprint": PINS => |stated, pins| stated.route.backend.tls().pins = pins,
        Closes, "no pinned certificate", "5f0c6a1d9be2477380c4d1a6e3b95f28c7d04e1b6a9f3c5d82e7b4a0196cd3f8", VerifiesBackend;
    /// Maximum number of intermediate certificates in a backend's chain. Applies if
    /// `proxy-ssl-secret` has a `ca.crt`.
    "proxy-ssl-verify-depth": COUNT => |stated, depth| stated.route.backend.tls().depth = Some(depth),
        Ignored, "`1`", "2";
    /// Name that the backend's certificate must contain. The gateway also sends it as SNI. Put IPv6
    /// addresses in brackets.
    "proxy-ssl-name": NAME => |stated, name| stated.route.backend.tls().name = Some(name),
        Ignored, "the request's host, as sent to the backend", "backend.example.com", VerifiesBackend;
    /// Replaces `proxy-ssl-name` for a [standby](rules/backends.md#standby), and turns on the
    /// verification of its certificate.
    "default-backend-ssl-name": NAME => |stated, name| stated.route.backend.tls().standby_name = Some(name),
        Ignored, "the options of the route's own backend", "standby.example.com";
    /// Sends the name from `proxy-ssl-name` as SNI.
    "proxy-ssl-server-name": ON_OFF => |stated, on| stated.route.backend.tls().hides_name = !on,
        Ignored, "`on`", "off";
    /// TLS versions for connections to backends.
    "proxy-ssl-protocols": VERSIONS => |stated, versions| stated.route.backend.tls().versions = versions,
        Ignored, "both", "TLSv1.3";
    /// TLS 1.2 cipher suites for connections to backends. TLS 1.3 suites are always enabled.
    "proxy-ssl-ciphers": CIPHERS => |stated, ciphers| stated.route.backend.tls().ciphers = ciphers,
        Ignored, "all supported suites", "HIGH:!aNULL:!MD5";
};
