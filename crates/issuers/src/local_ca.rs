//! CA for development hosts, whose root `portcullis trust` installs
//! (`docs/adr/0031-a-constrained-local-ca.md`).
//!
//! Name constraints limit the root to reserved domains, so that its key cannot be used to
//! impersonate public sites.

mod current;

use std::ops::Range;
use std::path::{Path, PathBuf};

use anyhow::Context;
pub use current::CurrentCa;
use data_encoding::HEXLOWER;
use portcullis_base::clock::Timestamp;
use portcullis_base::names::HostPattern;
pub use portcullis_base::names::domains::PRIVATE_DOMAINS as DOMAINS;
use portcullis_base::names::domains::is_private;
use portcullis_base::pem;
use portcullis_base::state_files::{self, LoadedState, StateBytes, StateFile};
use portcullis_certs::keys::KeyPair;
use rcgen::{
    BasicConstraints, CertificateParams, CidrSubnet, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, Issuer, KeyUsagePurpose, NameConstraints,
    PublicKeyData,
};
use time::{Duration, OffsetDateTime};
use x509_parser::prelude::{FromDer, SubjectPublicKeyInfo, X509Certificate};
use zeroize::Zeroizing;

const FOLDER: &str = "local-ca";
/// The key and the certificate share one file, so that two processes cannot each write one half.
const AUTHORITY: &str = "ca.pem";
const ROOT: &str = "ca.crt";
const ROOT_LIFETIME: Duration = Duration::days(3650);
/// 2025-01-01. A root stays in trust stores for years, so its start must not depend on a clock that
/// may be wrong.
const ROOT_START: OffsetDateTime =
    OffsetDateTime::UNIX_EPOCH.saturating_add(Duration::seconds(1_735_689_600));
const LEAF_LIFETIME: Duration = Duration::days(90);
/// Certificates are backdated by this much, for clients whose clock is behind.
const BACKDATED: Duration = Duration::hours(1);

/// The root of the local CA, with its key.
pub struct LocalCa {
    issuer: Issuer<'static, rcgen::KeyPair>,
    /// PEM file with the root certificate alone.
    pub root_file: PathBuf,
    /// Unique name of the root in trust stores.
    pub name: String,
    /// The first bytes of the root's fingerprint.
    id: [u8; 4],
    validity: Range<Timestamp>,
    /// The content of the CA's file, kept so that the file can be restored.
    stored: StateBytes,
}

/// Returns whether the root's name constraints permit `host`.
pub fn permits(host: &HostPattern) -> bool {
    let (HostPattern::Exact(name) | HostPattern::Wildcard(name)) = host else {
        return false;
    };
    is_private(name.as_str())
}

/// Rejects a wildcard directly below a top-level domain, such as `*.localhost`.
pub fn check_wildcard(host: &HostPattern) -> anyhow::Result<()> {
    match host {
        HostPattern::Wildcard(parent) if !parent.as_str().contains('.') => anyhow::bail!(
            "clients reject certificates for {host}: list the names, or use a wildcard such as \
             *.app.{parent}"
        ),
        _ => Ok(()),
    }
}

impl LocalCa {
    pub fn exists(state_dir: &Path) -> bool {
        file(state_dir, AUTHORITY).path().exists()
    }

    /// Creates the CA on first use.
    pub fn open(state_dir: &Path) -> anyhow::Result<Self> {
        let folder = state_dir.join(FOLDER);
        state_files::remove_abandoned_drafts(&folder);

        if !Self::exists(state_dir) {
            create(state_dir)
                .with_context(|| format!("cannot create the local CA in {}", folder.display()))?;
        }
        Self::read(state_dir)
            .with_context(|| format!("cannot use the local CA in {}", folder.display()))
    }

    /// Loads the CA, and rewrites the file with its root certificate if that is missing or differs.
    fn read(state_dir: &Path) -> anyhow::Result<Self> {
        let text = match file(state_dir, AUTHORITY).read() {
            LoadedState::Whole(text) => text,
            LoadedState::Absent => anyhow::bail!("{AUTHORITY} was deleted"),
            LoadedState::Damaged(damage) => {
                anyhow::bail!("cannot read {AUTHORITY}: {damage}; check its owner and permissions")
            }
        };
        let pair = KeyPair::parse(&text, &text).with_context(|| {
            format!("{AUTHORITY} is damaged (restore it, or else delete it to get a new one)")
        })?;

        let now = portcullis_base::clock::now();
        anyhow::ensure!(
            now >= pair.not_before,
            "its root certificate is not valid yet: check the clock first"
        );
        anyhow::ensure!(
            now < pair.not_after,
            "its root certificate has expired: check the clock first; if it is right, delete \
             {AUTHORITY} to get a new one"
        );

        let key = rcgen::KeyPair::try_from(pem::private_key(&text)?.as_slice())?;
        let root = pem::encode("CERTIFICATE", pair.leaf());
        let root_file = file(state_dir, ROOT);
        root_file.ensure(root.as_bytes())?;

        let id = std::array::from_fn(|index| pair.fingerprint.as_bytes()[index]);
        let name = format!("portcullis-local-ca-{}", HEXLOWER.encode(&id));
        Ok(Self {
            issuer: Issuer::from_ca_cert_pem(&root, key)?,
            root_file: root_file.path().to_owned(),
            name,
            id,
            validity: pair.not_before..pair.not_after,
            stored: text,
        })
    }

    /// Writes this CA back if its file is deleted or damaged. Clients trust its root, and would not
    /// trust a new one.
    fn write_back(&self, state_dir: &Path) -> anyhow::Result<()> {
        // Deleting an expired CA is the way to get a new one.
        if self.validity.end <= portcullis_base::clock::now() {
            return Ok(());
        }

        // Other content is never overwritten, because the operator may be replacing the CA.
        let file = file(state_dir, AUTHORITY);
        let written = match file.read() {
            LoadedState::Absent => file.create(&self.stored),
            LoadedState::Whole(text) if self.is_truncated_copy(&text) => file.write(&self.stored),
            LoadedState::Whole(_) | LoadedState::Damaged(_) => return Ok(()),
        };
        let path = file.path().display();
        written.with_context(|| format!("cannot write the local CA back to {path}"))?;
        tracing::warn!(%path, "the local CA was deleted or damaged, and is written back");
        Ok(())
    }

    /// Returns whether `text` is this CA's file after truncation or zeroing.
    fn is_truncated_copy(&self, text: &[u8]) -> bool {
        let intact = text.split(|byte| *byte == 0).next().unwrap_or_default();
        intact.len() < self.stored.len() && self.stored.starts_with(intact)
    }

    /// Returns whether this CA signed `pair`. It checks the signature, because a pair from a file
    /// has no `local_root`.
    pub fn has_issued(&self, pair: &KeyPair) -> bool {
        let Ok((_, leaf)) = X509Certificate::from_der(pair.leaf()) else {
            return false;
        };
        let key = self.issuer.key().subject_public_key_info();
        SubjectPublicKeyInfo::from_der(&key)
            .is_ok_and(|(_, key)| leaf.verify_signature(Some(&key)).is_ok())
    }

    pub fn issue(&self, host: &HostPattern) -> anyhow::Result<KeyPair> {
        check_wildcard(host)?;
        let mut params = params(vec![host.to_string()], LEAF_LIFETIME)?;
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.use_authority_key_identifier_extension = true;

        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let certificate = params.signed_by(&key, &self.issuer)?;
        let mut pair = KeyPair::parse(certificate.der(), key.serialized_der())?;
        pair.local_root = Some(self.id);
        Ok(pair)
    }
}

/// Generates and stores a root that can only issue leaves for the development domains.
fn create(state_dir: &Path) -> anyhow::Result<()> {
    let mut params = params(Vec::new(), ROOT_LIFETIME)?;

    // A root stays in trust stores for years, so its start is a fixed date and does not depend on a
    // clock that may be wrong.
    params.not_before = ROOT_START;
    params.not_after = params.not_after.max(ROOT_START + ROOT_LIFETIME);
    let name = format!("Portcullis Local CA {:08x}", fastrand::u32(..));
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];

    // A constraint on DNS names does not restrict IP addresses, so all of them are excluded.
    let all_addresses = [
        CidrSubnet::V4([0; 4], [0; 4]),
        CidrSubnet::V6([0; 16], [0; 16]),
    ];
    params.name_constraints = Some(NameConstraints {
        permitted_subtrees: DOMAINS
            .map(|domain| GeneralSubtree::DnsName(domain.into()))
            .into(),
        excluded_subtrees: all_addresses.map(GeneralSubtree::IpAddress).into(),
    });

    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let pair = KeyPair::parse(params.self_signed(&key)?.der(), key.serialized_der())?;

    // If another process has created the file first, its CA is used.
    file(state_dir, AUTHORITY).create(Zeroizing::new(pair.to_pem()).as_bytes())?;

    // Users share the file that the log names, so it must be the one without the key.
    let root = file(state_dir, ROOT);
    tracing::info!(path = %root.path().display(), "created a local CA: run `portcullis trust` to trust its root");
    Ok(())
}

fn file(state_dir: &Path, name: &str) -> StateFile {
    StateFile::in_store(&state_dir.join(FOLDER), name)
}

fn params(names: Vec<String>, lifetime: Duration) -> Result<CertificateParams, rcgen::Error> {
    let mut params = CertificateParams::new(names)?;
    params.distinguished_name = DistinguishedName::new();
    params
        .distinguished_name
        .push(DnType::OrganizationName, "Portcullis development");
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    params.not_before = OffsetDateTime::now_utc() - BACKDATED;
    params.not_after = params.not_before + lifetime;
    Ok(params)
}
