//! Decoding of Secrets: key pairs, CAs, session ticket keys and credentials.

mod oidc;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use portcullis_base::diagnostics::{Diagnostic, FilePosition, ObjectRef, Reason, Severity};
use portcullis_base::names::shared_name;
use portcullis_base::pem;
use portcullis_base::text::decode_secret;
use portcullis_certs::keys::{CaCertificate, KeyPair, KeyPairError, KeyPairPart, KeyPairWarning};
use portcullis_certs::revocation::crl_values::is_meant_as_crl;
use portcullis_snapshot::access::api_keys::ApiKeys;
use portcullis_snapshot::access::limit_server::LimitServerAccount;
use portcullis_snapshot::access::oidc::OidcCredentials;
use portcullis_snapshot::access::passwords::Users;
use portcullis_tls::client_auth::ClientCa;
use portcullis_tls::tickets::{SharedKeys, TicketKey};
use portcullis_tokens::keys::{KeySet, KeySetError};
use zeroize::Zeroizing;

pub use self::oidc::CredentialsError;
use super::{DecodeObject, Diagnostics, Field, Kind, Metadata};
use crate::routes::tokens::KEY_SET_KEYS;

/// The `type` of Secrets with session ticket keys. Only these may have values other than PEM.
pub const TICKET_KEYS_TYPE: &str = "portcullis.dev/session-ticket-keys";
/// The `type` of the Secrets in which replicas store their fallbacks.
pub const FALLBACKS_TYPE: &str = "portcullis.dev/fallbacks";
/// Annotation in which cert-manager names the Certificate that a Secret belongs to.
pub(super) const CERTIFICATE_NAME: &str = "cert-manager.io/certificate-name";
/// Annotation with the serial number of a certificate that the gate must not hold or report.
pub const ACCEPT: &str = "portcullis.dev/accept-certificate";
/// Annotation that names the key of a CA. The gate must not hold or report that CA's certificates
/// because of their issuer.
pub const ACCEPT_ISSUER: &str = "portcullis.dev/accept-issuer";
/// Annotation with the serial numbers of renewals to undo, separated by commas.
pub const REJECT_CERTIFICATE: &str = "portcullis.dev/reject-certificate";
/// Maximum number of ticket keys in one Secret. The newest ones are used.
const MAX_TICKET_KEYS: usize = 16;
/// The `type` of Secrets with a workload certificate, as written by Citadel.
const KEY_AND_CERTIFICATE: &str = "istio.io/key-and-cert";

/// `v1 Secret`. Certificates and keys are parsed when the object is read, and the original bytes
/// are dropped. `Debug` output has no secret data.
#[derive(Clone)]
pub struct Secret {
    pub metadata: Metadata,
    /// The `type` field, mostly used in messages. Except for ticket keys, the keys in `data`
    /// determine how a Secret is used.
    pub kind: Arc<str>,
    pub origin: SecretOrigin,
    /// The certificate file that this Secret represents, for messages.
    pub file: Option<Arc<PathBuf>>,
    /// The key pair from `tls.crt` and `tls.key`, or from `cert-chain.pem` and `key.pem`. The
    /// latter two must both exist, unless the Secret has the matching type.
    pub pair: Option<Result<Arc<KeyPair>, KeyPairError>>,
    /// The intermediates that the store has added to the chain of `pair`.
    pub completion: Option<Arc<Completion>>,
    /// The fields that contain the pair, for diagnostics.
    pub fields: PairFields,
    /// Valid session ticket keys, newest first; `None` for other types of Secrets.
    pub ticket_keys: Option<SharedKeys>,
    /// CA certificates to verify peers with.
    pub authorities: Option<Arc<Authorities>>,
    /// CA for client certificates (`auth-tls-secret`); `None` without `ca.crt`.
    pub client_ca: Option<Arc<ClientCa>>,
    /// Users for passwords (`auth-secret`) and API keys.
    pub users: Option<Arc<UserLists>>,
    /// The `username` and `password` for `rate-limit-server-secret`.
    pub account: Option<Arc<LimitServerAccount>>,
}

/// Intermediates that a Secret's chain lacks and that the store has added.
#[derive(Clone, Debug)]
pub struct Completion {
    pub added: Vec<CaCertificate>,
    /// The Secret's own chain contains the URL of the missing issuer.
    pub has_issuer_url: bool,
}

/// A Secret's data, parsed for each kind of authentication: passwords in both `auth-secret-type`
/// formats, API keys, tokens and OpenID Connect.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UserLists {
    /// The client through which users log in (`oidc-secret`); `None` without `client-id`.
    pub oidc_client: Option<Result<Arc<OidcCredentials>, CredentialsError>>,
    /// The users for `auth-file`: one per line in the `auth` key.
    pub file: Option<Arc<Users>>,
    /// `auth-map`: each key is a user name. The decoder always sets it.
    pub map: Option<Arc<Users>>,
    pub api_keys: Arc<ApiKeys>,
    /// A token issuer's JWK Set (`jwt-jwks-secret`).
    pub key_set: Option<Result<Arc<KeySet>, KeySetError>>,
}

/// Trust anchors and their revocation lists, in PEM.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Authorities {
    /// `root-cert.pem`, or `ca.crt` if there is no `tls.crt`.
    pub roots: Arc<str>,
    /// `ca-crl.pem` or `ca.crl`.
    pub revocations: Arc<str>,
}

/// Names of the fields with a certificate and its key, for diagnostics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PairFields {
    pub certificate: &'static str,
    pub key: &'static str,
}

impl Default for PairFields {
    fn default() -> Self {
        Self {
            certificate: "data.tls.crt",
            key: "data.tls.key",
        }
    }
}

impl PairFields {
    pub fn of(self, part: KeyPairPart) -> &'static str {
        match part {
            KeyPairPart::Certificate => self.certificate,
            KeyPairPart::Key => self.key,
        }
    }
}

/// A key of a Secret, with its path in `data` and `stringData`.
struct DataKey {
    key: &'static str,
    data: &'static str,
    string_data: &'static str,
}

const TLS_CERTIFICATE: DataKey = DataKey {
    key: "tls.crt",
    data: "data.tls.crt",
    string_data: "stringData.tls.crt",
};
const TLS_KEY: DataKey = DataKey {
    key: "tls.key",
    data: "data.tls.key",
    string_data: "stringData.tls.key",
};
const WORKLOAD_CERTIFICATE: DataKey = DataKey {
    key: "cert-chain.pem",
    data: "data.cert-chain.pem",
    string_data: "stringData.cert-chain.pem",
};
const WORKLOAD_KEY: DataKey = DataKey {
    key: "key.pem",
    data: "data.key.pem",
    string_data: "stringData.key.pem",
};

impl DataKey {
    /// Returns the field path for diagnostics: where the key is, or where it would be added.
    fn field(&self, object: &Field<'_>) -> &'static str {
        let has = |map: &str| {
            object
                .get(map)
                .is_some_and(|map| map.get(self.key).is_some())
        };
        if has("stringData") || (object.get("data").is_none() && object.get("stringData").is_some())
        {
            self.string_data
        } else {
            self.data
        }
    }
}

/// Where a Secret comes from, which determines the hosts that its certificate serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SecretOrigin {
    /// A Kubernetes object: used for the hosts of Ingresses that refer to it.
    Object,
    /// A PEM file or an issued certificate: used for its own DNS names.
    PemPair,
    /// Issued by `certs renew`, so it is used even if another certificate covers the name.
    IssuedOnRequest,
}

impl Secret {
    pub fn from_pem(metadata: Metadata, certificates: &[u8], key: &[u8]) -> Self {
        Self::from_pair(metadata, KeyPair::parse(certificates, key).map(Arc::new))
    }

    /// Creates a Secret whose certificate is served for its own DNS names.
    pub fn from_pair(metadata: Metadata, pair: Result<Arc<KeyPair>, KeyPairError>) -> Self {
        Self {
            origin: SecretOrigin::PemPair,
            pair: Some(pair),
            ..Self::without_data(metadata, "kubernetes.io/tls")
        }
    }

    /// Creates a Secret that has only `ca.crt`.
    pub(crate) fn from_ca(metadata: Metadata, certificates: &[u8]) -> Self {
        Self {
            client_ca: Some(ClientCa::new(certificates, None)),
            ..Self::without_data(metadata, "Opaque")
        }
    }

    fn without_data(metadata: Metadata, kind: &str) -> Self {
        Self {
            metadata,
            kind: shared_name(kind),
            origin: SecretOrigin::Object,
            file: None,
            pair: None,
            completion: None,
            fields: PairFields::default(),
            ticket_keys: None,
            authorities: None,
            client_ca: None,
            users: None,
            account: None,
        }
    }

    /// Returns whether this is a certificate file or an issued certificate.
    pub fn is_file(&self) -> bool {
        self.origin != SecretOrigin::Object
    }

    /// The workload CA sets this label on the Secrets that it issues for hosts.
    pub const WORKLOAD_CA_LABEL: (&str, &str) = ("portcullis.dev/issued-by", "workload-ca");

    pub fn is_from_workload_ca(&self) -> bool {
        let (key, value) = Self::WORKLOAD_CA_LABEL;
        self.metadata
            .labels
            .get(key)
            .is_some_and(|label| label == value)
    }

    /// Returns the name of the Certificate from which cert-manager writes this Secret.
    pub fn cert_manager_certificate(&self) -> Option<&str> {
        let name = self.metadata.annotations.get(CERTIFICATE_NAME)?;
        Some(name)
    }

    /// Returns the certificate and its key, if the Secret has a usable pair.
    pub fn key_pair(&self) -> Option<&Arc<KeyPair>> {
        self.pair.as_ref()?.as_ref().ok()
    }

    /// Returns the problems with the certificate and its key.
    pub fn diagnostics(&self) -> Vec<Diagnostic> {
        let diagnostic = |severity, part, line: Option<usize>, reason, message| {
            let object = ObjectRef::new(Kind::Secret, &self.metadata.name);
            let found = Diagnostic::new(severity, object, self.fields.of(part), reason, message);
            // In a manifest, line numbers in the PEM text do not match those in the file, so they
            // are only reported for PEM files.
            match line {
                Some(line) if self.is_file() => found.with_position(FilePosition::Text {
                    line: line as u64,
                    column: None,
                }),
                _ => found,
            }
        };

        match &self.pair {
            // Many Secrets have another purpose and need no key pair.
            None => Vec::new(),
            Some(Err(error)) => vec![diagnostic(
                Severity::Error,
                error.part(),
                error.line(),
                error.reason(),
                error.to_string(),
            )],
            Some(Ok(pair)) => pair
                .warnings
                .iter()
                // A file may hold both the certificate and its key, so that warning is only
                // reported for a real Secret.
                .filter(|warning| !self.expects(warning))
                .map(|warning| {
                    let message = warning.to_string();
                    diagnostic(
                        Severity::Warning,
                        warning.part(),
                        warning.line(),
                        warning.reason(),
                        message,
                    )
                })
                .collect(),
        }
    }

    /// Returns whether `warning` is normal for this Secret. A file may contain both certificate and
    /// key, but in a Secret, a key in `tls.crt` is a mistake.
    fn expects(&self, warning: &KeyPairWarning) -> bool {
        let is_file = self.is_file() || self.metadata.name.is_path();
        is_file && matches!(warning, KeyPairWarning::KeyAmongCertificates { .. })
    }
}

impl DecodeObject for Secret {
    /// Parses the data for every use that a Secret can have, because its users are not known here.
    ///
    /// `stringData` takes precedence over `data`, as in the Kubernetes API. An invalid pair is kept
    /// as its error.
    fn decode(
        metadata: Metadata,
        object: &Field<'_>,
        diagnostics: &mut Diagnostics,
    ) -> Option<Self> {
        let kind = decode_type(object, diagnostics);
        // Replicas store previous certificates with their keys in Secrets of this type. These keys
        // come from other namespaces, so no reference may read anything from them.
        if kind == FALLBACKS_TYPE {
            return Some(Self::without_data(metadata, &kind));
        }

        let pem = PemPair::find(object, &kind, diagnostics);
        let fields = pem.fields;
        let ca = decode_value(object, "ca.crt", diagnostics);
        let crl = decode_value(object, "ca.crl", diagnostics);
        let pair = pem.parse(ca.as_ref());
        let client_ca = ca
            .as_deref()
            .map(|ca| decode_client_ca(ca, object, diagnostics));

        // With a certificate in `tls.crt`, `ca.crt` is only its issuer, so it is not used as a root
        // to verify peers with.
        let roots = if pair.is_none() { ca } else { None };
        let authorities = decode_authorities(object, roots, crl, diagnostics);

        let ticket_keys =
            (kind == TICKET_KEYS_TYPE).then(|| decode_ticket_keys(object, diagnostics));
        // Any value can count as an API key. Secrets with a key pair or ticket keys therefore have
        // no users: otherwise their public certificate, or key material with another purpose, would
        // be accepted as one.
        let users = if pair.is_none() && ticket_keys.is_none() {
            Some(Arc::new(decode_users(object, diagnostics)))
        } else {
            None
        };
        let account = decode_account(object, diagnostics);

        let secret = Self {
            metadata,
            kind: shared_name(&kind),
            origin: SecretOrigin::Object,
            file: None,
            pair,
            completion: None,
            fields,
            ticket_keys,
            authorities,
            client_ca,
            users,
            account,
        };
        diagnostics.extend(secret.diagnostics());
        Some(secret)
    }
}

/// Omits the secret data.
impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Secret")
            .field("name", &self.metadata.name)
            .field("kind", &self.kind)
            .field("origin", &self.origin)
            .field("pair", &self.pair)
            .finish_non_exhaustive()
    }
}

/// A chain and its key, before they are parsed.
struct PemPair {
    certificates: Option<SecretValue>,
    key: Option<SecretValue>,
    fields: PairFields,
}

impl PemPair {
    /// Reads `tls.crt` and `tls.key`, or else a workload's key pair.
    fn find(object: &Field<'_>, kind: &str, diagnostics: &mut Diagnostics) -> Self {
        let tls = Self::read(object, &TLS_CERTIFICATE, &TLS_KEY, diagnostics);
        let workload = Self::read(object, &WORKLOAD_CERTIFICATE, &WORKLOAD_KEY, diagnostics);

        // A CA's Secret has the same fields as a workload's, but its key is missing, or both values
        // are empty.
        let is_workload = workload.has_both_halves() || kind == KEY_AND_CERTIFICATE;
        if tls.is_absent() && is_workload {
            workload
        } else {
            tls
        }
    }

    fn read(
        object: &Field<'_>,
        certificate: &DataKey,
        key: &DataKey,
        diagnostics: &mut Diagnostics,
    ) -> Self {
        Self {
            certificates: decode_value(object, certificate.key, diagnostics),
            key: decode_value(object, key.key, diagnostics),
            fields: PairFields {
                certificate: certificate.field(object),
                key: key.field(object),
            },
        }
    }

    fn is_absent(&self) -> bool {
        self.certificates.is_none() && self.key.is_none()
    }

    fn has_both_halves(&self) -> bool {
        self.certificates.is_some() && self.key.as_ref().is_some_and(|key| !key.is_empty())
    }

    /// Returns `None` if both halves are missing. One missing half is an error. `ca` is the Secret's
    /// `ca.crt`, which completes the chain.
    fn parse(self, ca: Option<&SecretValue>) -> Option<Result<Arc<KeyPair>, KeyPairError>> {
        if self.is_absent() {
            return None;
        }

        let certificates = self.certificates.unwrap_or_default();
        let key = self.key.unwrap_or_default();
        let pair = KeyPair::parse(&certificates, &key).map(|pair| match ca {
            // `ca.crt` can supply a missing issuer, or show that an issuer which expires before the
            // leaf is not needed.
            Some(ca) if !pair.lineage.is_complete || pair.accepted_until < pair.not_after => {
                pair.with_own_issuers(&CaCertificate::all_of(ca))
            }
            _ => pair,
        });
        Some(pair.map(Arc::new))
    }
}

/// Combines `ca.crt` with the CRLs, whatever their keys are. [`ClientCa`] finds those in `ca.crt` itself.
fn decode_client_ca(ca: &[u8], object: &Field<'_>, diagnostics: &mut Diagnostics) -> Arc<ClientCa> {
    let mut lists = Vec::new();
    let mut needs_lists = false;
    for key in decode_keys(object, diagnostics) {
        if !["ca.crt", "tls.crt", "tls.key"].contains(&key.as_str())
            && let Some(value) = decode_value(object, &key, &mut Diagnostics::new())
            && is_meant_as_crl(&key, &value)
        {
            needs_lists |= key == "ca.crl";
            lists.push(value);
        }
    }
    let lists = pem::join_revocation_lists(lists.iter().map(|list| list.as_slice()));
    ClientCa::with_lists(ca, lists.as_deref(), needs_lists)
}

/// Reads roots and revocation lists under Istio's keys, and falls back to `ca` and `crl`.
fn decode_authorities(
    object: &Field<'_>,
    ca: Option<SecretValue>,
    crl: Option<SecretValue>,
    diagnostics: &mut Diagnostics,
) -> Option<Arc<Authorities>> {
    let roots = decode_value(object, "root-cert.pem", diagnostics).or(ca)?;
    let lists = decode_value(object, "ca-crl.pem", diagnostics)
        .or(crl)
        .unwrap_or_default();

    Some(Arc::new(Authorities {
        roots: String::from_utf8_lossy(&decode_secret(&roots)).into(),
        revocations: String::from_utf8_lossy(&decode_secret(&lists)).into(),
    }))
}

/// Parses all values as ticket keys, in descending order of their names: names that start with a
/// date sort the newest first. Invalid values are reported and ignored.
fn decode_ticket_keys(object: &Field<'_>, diagnostics: &mut Diagnostics) -> SharedKeys {
    let names = decode_keys(object, diagnostics);
    if names.len() > MAX_TICKET_KEYS {
        let message =
            format!("too many keys: only the {MAX_TICKET_KEYS} whose names sort last are used");
        diagnostics.warning(object, Reason::TooManyTicketKeys, message);
    }

    let mut keys = Vec::new();
    for name in names.iter().rev().take(MAX_TICKET_KEYS) {
        let value = decode_value(object, name, diagnostics).unwrap_or_default();
        match TicketKey::parse(&value) {
            Ok(key) => keys.push(Arc::new(key)),
            Err(error) => {
                // Report the value that took precedence.
                let maps = ["stringData", "data"]
                    .into_iter()
                    .filter_map(|map| object.get(map));
                for map in maps {
                    if let Some(field) = map.get(name) {
                        diagnostics.failure(&field, Reason::InvalidTicketKey, error.to_string());
                        break;
                    }
                }
            }
        }
    }
    keys.into()
}

/// Reads the values as password hashes, as API keys, as the credentials of an OpenID Connect
/// client, and as a JWK Set for verifying tokens.
///
/// A value that does not fit one of these uses is not reported, because most Secrets have another
/// purpose. A user with an unsupported hash cannot log in. Invalid credentials and an invalid JWK
/// Set are kept as errors: `compile` reports them for the routes that name the Secret, and those
/// routes fail closed.
fn decode_users(object: &Field<'_>, diagnostics: &mut Diagnostics) -> UserLists {
    let file = decode_value(object, "auth", diagnostics)
        .map(|file| Arc::new(Users::of_file(&decode_secret(&file))));

    let mut values = decode_values(object, diagnostics);
    for value in values.values_mut() {
        *value = decode_secret(value);
    }

    let mut users = Users::default();
    for (name, hash) in &values {
        users.add(name.as_bytes(), hash);
    }
    let api_keys = ApiKeys::new(
        values
            .iter()
            .map(|(name, key)| (name.as_str(), key.as_slice())),
    );

    let oidc_client = oidc::decode(|key| decode_value(object, key, diagnostics));
    // The first of these keys that exists decides. If its value is invalid, the next is not tried.
    let key_set = KEY_SET_KEYS
        .iter()
        .find_map(|key| Some(KeySet::from_json(values.get(*key)?).map(Arc::new)));
    UserLists {
        key_set,
        oidc_client,
        file,
        map: Some(Arc::new(users)),
        api_keys: api_keys.into(),
    }
}

/// Reads `username` and `password`. Trailing line breaks are removed, because `echo` adds one.
fn decode_account(
    object: &Field<'_>,
    diagnostics: &mut Diagnostics,
) -> Option<Arc<LimitServerAccount>> {
    let mut line = |key| {
        let mut value = decode_secret(&decode_value(object, key, diagnostics)?);
        while matches!(value.last(), Some(b'\r' | b'\n')) {
            value.pop();
        }
        (!value.is_empty()).then_some(value)
    };
    Some(Arc::new(LimitServerAccount {
        password: line("password")?,
        username: line("username"),
    }))
}

pub(super) fn decode_type(object: &Field<'_>, diagnostics: &mut Diagnostics) -> String {
    object
        .text_of("type", diagnostics)
        .unwrap_or("Opaque")
        .to_owned()
}

fn decode_keys(object: &Field<'_>, diagnostics: &mut Diagnostics) -> BTreeSet<String> {
    let mut keys = BTreeSet::new();
    for map in ["data", "stringData"]
        .into_iter()
        .filter_map(|map| object.get(map))
    {
        keys.extend(map.entries(diagnostics).map(|(key, _)| key.to_owned()));
    }
    keys
}

type SecretValue = Zeroizing<Vec<u8>>;

/// An invalid value counts as empty, so that the certificate is reported as invalid, not as
/// missing.
fn decode_value(
    object: &Field<'_>,
    key: &str,
    diagnostics: &mut Diagnostics,
) -> Option<SecretValue> {
    MAPS.into_iter()
        .find_map(|(map, decode)| Some(decode(&object.get(map)?.get(key)?, diagnostics)))
}

/// Decodes all keys like [`decode_value`], without searching for each one.
pub(super) fn decode_values(
    object: &Field<'_>,
    diagnostics: &mut Diagnostics,
) -> BTreeMap<String, SecretValue> {
    let mut values = BTreeMap::new();
    for (map, decode) in MAPS.into_iter().rev() {
        let Some(map) = object.get(map) else { continue };
        for (key, field) in map.entries(diagnostics) {
            values.insert(key.to_owned(), decode(&field, diagnostics));
        }
    }
    values
}

type ValueDecoder = fn(&Field<'_>, &mut Diagnostics) -> SecretValue;

/// The two maps of a Secret, in order of precedence.
const MAPS: [(&str, ValueDecoder); 2] = [("stringData", decode_text), ("data", decode_data)];

fn decode_text(field: &Field<'_>, diagnostics: &mut Diagnostics) -> SecretValue {
    Zeroizing::new(
        field
            .text(diagnostics)
            .unwrap_or_default()
            .as_bytes()
            .to_vec(),
    )
}

fn decode_data(field: &Field<'_>, diagnostics: &mut Diagnostics) -> SecretValue {
    decode_base64(field.text(diagnostics).unwrap_or_default()).unwrap_or_else(|| {
        let message = "the value is not base64: encode it, or move plain text to stringData";
        diagnostics.error(field, Reason::InvalidBase64, message);
        Zeroizing::default()
    })
}

/// Decodes standard base64 with optional line breaks, as the API server does.
fn decode_base64(text: &str) -> Option<SecretValue> {
    let mut bytes = Zeroizing::new(vec![0; base64::decoded_len_estimate(text.len())]);

    // Line breaks are rare, so they are only removed if the decoder rejects the text.
    let length = match STANDARD.decode_slice(text, &mut bytes) {
        Ok(length) => length,
        Err(_) => {
            let mut joined = Zeroizing::new(text.as_bytes().to_vec());
            joined.retain(|byte| !byte.is_ascii_whitespace());
            STANDARD.decode_slice(&*joined, &mut bytes).ok()?
        }
    };
    bytes.truncate(length);
    Some(bytes)
}
