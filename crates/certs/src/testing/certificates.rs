//! Certificates for tests. Functions panic on errors.

use portcullis_base::clock::{self, Timestamp};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer,
    CustomExtension, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, KeyIdMethod,
    KeyUsagePurpose, RevokedCertParams, SanType, SerialNumber,
};
use rustls_pki_types::CertificateDer;
use time::{Duration, OffsetDateTime};

use crate::keys::{KeyPair, KeyPairAlgorithm};

pub struct Authority {
    issuer: CertifiedIssuer<'static, rcgen::KeyPair>,
    /// Certificates from this CA up to the one below the root.
    chain_pem: String,
}

impl Authority {
    pub fn new(name: &str) -> Self {
        let issuer = CertifiedIssuer::self_signed(
            authority_params(name),
            generate(KeyPairAlgorithm::EcdsaP256),
        );
        Self {
            issuer: issuer.expect("a root"),
            chain_pem: String::new(),
        }
    }

    /// Creates a root with the name of a Mozilla root, but its own key.
    pub fn with_public_name() -> Self {
        let mut params = authority_params("");
        params.distinguished_name = DistinguishedName::new();
        for (kind, text) in [
            (DnType::CountryName, "US"),
            (DnType::OrganizationName, "Internet Security Research Group"),
            (DnType::CommonName, "ISRG Root X1"),
        ] {
            let text = text.try_into().expect("a printable string");
            params
                .distinguished_name
                .push(kind, rcgen::DnValue::PrintableString(text));
        }

        let issuer = CertifiedIssuer::self_signed(params, generate(KeyPairAlgorithm::EcdsaP256));
        Self {
            issuer: issuer.expect("a root"),
            chain_pem: String::new(),
        }
    }

    pub fn intermediate(&self, name: &str) -> Self {
        self.intermediate_with_serial(name, fastrand::u64(1..))
    }

    /// Returns a PEM certificate for the key of `other`, whose name is `name`.
    pub fn cross_sign(&self, other: &Self, name: &str) -> String {
        let certificate = authority_params(name).signed_by(other.key(), &self.issuer);
        certificate.expect("a cross-signature").pem()
    }

    pub fn pem(&self) -> String {
        self.issuer.pem()
    }

    pub fn der(&self) -> CertificateDer<'static> {
        self.issuer.der().clone()
    }

    pub fn key(&self) -> &rcgen::KeyPair {
        self.issuer.key()
    }

    /// Returns the intermediates that a server sends after its certificate. A root has none.
    pub fn chain_pem(&self) -> &str {
        &self.chain_pem
    }

    /// Returns a builder for a server certificate: P-256, valid from yesterday for 90 days.
    pub fn leaf(&self, names: &[&str]) -> Leaf<'_> {
        let yesterday = OffsetDateTime::now_utc() - Duration::days(1);
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let mut params = CertificateParams::new(names).expect("DNS names");
        params.distinguished_name = DistinguishedName::new();
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.use_authority_key_identifier_extension = true;
        params.not_before = yesterday;
        params.not_after = yesterday + Duration::days(90);
        Leaf {
            authority: self,
            params,
            algorithm: KeyPairAlgorithm::EcdsaP256,
        }
    }

    pub fn sign_request(
        &self,
        request: &rcgen::CertificateSigningRequestParams,
    ) -> rcgen::Certificate {
        request.signed_by(&self.issuer).expect("a leaf")
    }

    /// Returns a CRL in PEM.
    pub fn revocation_list(&self, serials: &[u64]) -> String {
        let now = clock::now();
        self.revocation_list_valid(serials, now - 3600, now + 24 * 3600)
    }

    pub fn revocation_list_valid(
        &self,
        serials: &[u64],
        this_update: Timestamp,
        next_update: Timestamp,
    ) -> String {
        let now = OffsetDateTime::now_utc();
        let time = |time: Timestamp| time.to_date_time().expect("a time");
        let revoked = serials.iter().map(|serial| RevokedCertParams {
            serial_number: SerialNumber::from(*serial),
            revocation_time: now,
            reason_code: None,
            invalidity_date: None,
        });
        let params = CertificateRevocationListParams {
            this_update: time(this_update),
            next_update: time(next_update),
            crl_number: SerialNumber::from(1),
            issuing_distribution_point: None,
            revoked_certs: revoked.collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        params
            .signed_by(&self.issuer)
            .and_then(|list| list.pem())
            .expect("a list")
    }

    /// Returns a CRL without extensions, as `openssl ca -gencrl` creates it without `crlnumber`.
    /// Entries of version 2 have a reason.
    pub fn plain_revocation_list(&self, serials: &[u64], version: u8) -> String {
        let folder = tempfile::tempdir().expect("a folder");
        let write = |name: &str, text: String| {
            std::fs::write(folder.path().join(name), text).expect("a file");
        };
        let reason = if version == 2 { ",keyCompromise" } else { "" };
        let entry = |serial: &u64| {
            let digits = format!("{serial:X}");
            let serial = if digits.len() % 2 == 1 {
                format!("0{digits}")
            } else {
                digits
            };
            format!("R\t491231235959Z\t250101000000Z{reason}\t{serial}\tunknown\t/CN={serial}\n")
        };
        write("index.txt", serials.iter().map(entry).collect());
        write("ca.crt", self.pem());
        write("ca.key", self.issuer.key().serialize_pem());
        let settings = "database = index.txt\ndefault_md = sha256\ndefault_crl_days = 30\n";
        write(
            "ca.conf",
            format!("[ca]\ndefault_ca = own\n[own]\n{settings}"),
        );
        let mut command = std::process::Command::new("openssl");
        command.args([
            "ca", "-gencrl", "-config", "ca.conf", "-cert", "ca.crt", "-keyfile", "ca.key",
        ]);
        let output = command.current_dir(&folder).output().expect("openssl");
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
        String::from_utf8(output.stdout).expect("PEM")
    }

    /// Returns an intermediate with a `NameConstraints` extension (RFC 5280, section 4.2.1.10).
    pub fn constrained(&self, name: &str, constraints: Vec<u8>) -> Self {
        let mut params = authority_params(name);
        let mut extension = CustomExtension::from_oid_content(&[2, 5, 29, 30], constraints);
        extension.set_criticality(true);
        params.custom_extensions.push(extension);
        self.sign(params)
    }

    pub fn intermediate_of_organization(&self, name: &str, organization: &str) -> Self {
        let mut params = authority_params(name);
        params
            .distinguished_name
            .push(DnType::OrganizationName, organization);
        self.sign(params)
    }

    pub fn intermediate_with_serial(&self, name: &str, serial: u64) -> Self {
        let mut params = authority_params(name);
        params.serial_number = Some(SerialNumber::from(serial));
        self.sign(params)
    }

    fn sign(&self, params: CertificateParams) -> Self {
        let issuer =
            CertifiedIssuer::signed_by(params, generate(KeyPairAlgorithm::EcdsaP256), &self.issuer);
        let issuer = issuer.expect("an intermediate");
        let chain_pem = format!("{}{}", issuer.pem(), self.chain_pem);
        Self { issuer, chain_pem }
    }

    pub fn intermediate_valid(
        &self,
        name: &str,
        not_before: Timestamp,
        not_after: Timestamp,
    ) -> Self {
        let at = |time: Timestamp| time.to_date_time().expect("a date");
        let mut params = authority_params(name);
        (params.not_before, params.not_after) = (at(not_before), at(not_after));
        self.sign(params)
    }

    /// Returns a builder for a workload certificate, which has only a SPIFFE ID.
    pub fn workload(&self, uri: &str) -> Leaf<'_> {
        self.leaf(&[]).uri(uri).for_clients()
    }

    pub fn pair(&self, names: &[&str]) -> KeyPair {
        self.leaf(names).issue().parse()
    }
}

pub struct Leaf<'a> {
    authority: &'a Authority,
    params: CertificateParams,
    algorithm: KeyPairAlgorithm,
}

impl Leaf<'_> {
    #[must_use]
    pub fn algorithm(mut self, algorithm: KeyPairAlgorithm) -> Self {
        self.algorithm = algorithm;
        self
    }

    #[must_use]
    pub fn valid(mut self, not_before: Timestamp, not_after: Timestamp) -> Self {
        let at = |time: Timestamp| time.to_date_time().expect("a date");
        (self.params.not_before, self.params.not_after) = (at(not_before), at(not_after));
        self
    }

    #[must_use]
    pub fn serial(mut self, serial: u64) -> Self {
        self.params.serial_number = Some(SerialNumber::from(serial));
        self
    }

    #[must_use]
    pub fn common_name(mut self, name: &str) -> Self {
        self.params
            .distinguished_name
            .push(DnType::CommonName, name);
        self
    }

    /// Adds an OCSP responder (RFC 5280, section 4.2.2.1).
    #[must_use]
    pub fn ocsp_responder(self, url: &str) -> Self {
        self.access(1, url)
    }

    /// Adds the URL of the issuer's certificate, in place of a responder.
    #[must_use]
    pub fn issuer_url(self, url: &str) -> Self {
        self.access(2, url)
    }

    /// Adds an empty list of signed certificate timestamps, which marks the certificates of public
    /// CAs.
    #[must_use]
    pub fn logged(mut self) -> Self {
        let extension = CustomExtension::from_oid_content(
            &[1, 3, 6, 1, 4, 1, 11129, 2, 4, 2],
            vec![4, 2, 0, 0],
        );
        self.params.custom_extensions.push(extension);
        self
    }

    #[must_use]
    pub fn precertificate(mut self) -> Self {
        let mut poison =
            CustomExtension::from_oid_content(&[1, 3, 6, 1, 4, 1, 11129, 2, 4, 3], vec![5, 0]);
        poison.set_criticality(true);
        self.params.custom_extensions.push(poison);
        self
    }

    #[must_use]
    pub fn only_for_clients(mut self) -> Self {
        self.params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        self
    }

    pub fn self_signed(self) -> PemPair {
        let (key, params) = (
            generate(self.algorithm),
            self.common_name("self-signed").params,
        );
        let leaf_pem = params.self_signed(&key).expect("a leaf").pem();
        PemPair {
            leaf_pem,
            chain_pem: String::new(),
            key_pem: key.serialize_pem(),
        }
    }

    fn access(mut self, method: u8, url: &str) -> Self {
        let length = u8::try_from(url.len()).expect("a short URL");
        let identifier = [6, 8, 0x2b, 6, 1, 5, 5, 7, 0x30, method];
        let mut access = identifier.to_vec();
        access.extend([0x86, length]);
        access.extend(url.as_bytes());
        let wrapped = |content: Vec<u8>| {
            let mut der = vec![0x30, u8::try_from(content.len()).expect("a short URL")];
            assert!(content.len() < 128, "a short URL");
            der.extend(content);
            der
        };
        let content = wrapped(wrapped(access));
        let extension = CustomExtension::from_oid_content(&[1, 3, 6, 1, 5, 5, 7, 1, 1], content);
        self.params.custom_extensions.push(extension);
        self
    }

    /// Adds a CRL distribution point for each URL.
    #[must_use]
    pub fn crl_urls(mut self, urls: &[&str]) -> Self {
        let point = |url: &&str| rcgen::CrlDistributionPoint {
            uris: vec![(*url).to_owned()],
        };
        self.params.crl_distribution_points = urls.iter().map(point).collect();
        self
    }

    /// Adds the TLS feature extension that requires stapling (RFC 7633).
    #[must_use]
    pub fn must_staple(mut self) -> Self {
        let extension = CustomExtension::from_oid_content(
            &[1, 3, 6, 1, 5, 5, 7, 1, 24],
            vec![0x30, 3, 2, 1, 5],
        );
        self.params.custom_extensions.push(extension);
        self
    }

    #[must_use]
    pub fn uri(mut self, uri: &str) -> Self {
        self.params
            .subject_alt_names
            .push(SanType::URI(uri.try_into().expect("a URI")));
        self
    }

    #[must_use]
    pub fn email(mut self, address: &str) -> Self {
        self.params
            .subject_alt_names
            .push(SanType::Rfc822Name(address.try_into().expect("an address")));
        self
    }

    /// Also allows client authentication.
    #[must_use]
    pub fn for_clients(mut self) -> Self {
        self.params
            .extended_key_usages
            .push(ExtendedKeyUsagePurpose::ClientAuth);
        self
    }

    pub fn issue(self) -> PemPair {
        let key = generate(self.algorithm);
        self.issue_for(&key)
    }

    pub fn issue_for_key_of(self, earlier: &PemPair) -> PemPair {
        self.issue_for(&rcgen::KeyPair::from_pem(&earlier.key_pem).expect("a key"))
    }

    fn issue_for(self, key: &rcgen::KeyPair) -> PemPair {
        let leaf = self
            .params
            .signed_by(key, &self.authority.issuer)
            .expect("a leaf");
        PemPair {
            leaf_pem: leaf.pem(),
            chain_pem: self.authority.chain_pem.clone(),
            key_pem: key.serialize_pem(),
        }
    }
}

/// A certificate chain and its key in PEM.
#[derive(Clone)]
pub struct PemPair {
    pub leaf_pem: String,
    pub chain_pem: String,
    pub key_pem: String,
}

impl PemPair {
    /// Returns the contents of `tls.crt`.
    pub fn certificates_pem(&self) -> String {
        format!("{}{}", self.leaf_pem, self.chain_pem)
    }

    #[must_use]
    pub fn without_chain(self) -> Self {
        Self {
            chain_pem: String::new(),
            ..self
        }
    }

    pub fn parse(&self) -> KeyPair {
        KeyPair::parse(self.certificates_pem().as_bytes(), self.key_pem.as_bytes())
            .expect("a usable pair")
    }
}

fn authority_params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params.use_authority_key_identifier_extension = true;
    params
}

fn generate(algorithm: KeyPairAlgorithm) -> rcgen::KeyPair {
    let algorithm = match algorithm {
        KeyPairAlgorithm::MlDsa44 => &rcgen::PKCS_ML_DSA_44,
        KeyPairAlgorithm::MlDsa65 => &rcgen::PKCS_ML_DSA_65,
        KeyPairAlgorithm::MlDsa87 => &rcgen::PKCS_ML_DSA_87,
        KeyPairAlgorithm::EcdsaP256 => &rcgen::PKCS_ECDSA_P256_SHA256,
        KeyPairAlgorithm::EcdsaP384 => &rcgen::PKCS_ECDSA_P384_SHA384,
        KeyPairAlgorithm::EcdsaP521 => &rcgen::PKCS_ECDSA_P521_SHA512,
        KeyPairAlgorithm::Ed25519 => &rcgen::PKCS_ED25519,
        KeyPairAlgorithm::Rsa => &rcgen::PKCS_RSA_SHA256,
    };
    rcgen::KeyPair::generate_for(algorithm).expect("a key")
}
