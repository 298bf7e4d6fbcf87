//! The certificates and keys that the cases name.

use std::collections::BTreeMap;
use std::io::Write;
use std::process::{Command, Stdio};
use std::sync::LazyLock;

use portcullis_base::pem;
use rcgen::ExtendedKeyUsagePurpose::ClientAuth;
use rcgen::KeyUsagePurpose::DigitalSignature;
use rcgen::{
    BasicConstraints, CertificateParams, CustomExtension, DnType, GeneralSubtree, IsCa, Issuer,
    KeyPair, NameConstraints, SigningKey, date_time_ymd,
};
use x509_parser::asn1_rs::{Any, FromDer, Sequence, ToDer};

/// `NAME.crt` and `NAME.key`, in PEM.
pub static FILES: LazyLock<BTreeMap<String, String>> = LazyLock::new(|| {
    let mut pki = Pki::default();
    pki.issue("ca", "ca", &[ca]);
    pki.add_servers();
    pki.add_authorities();
    pki.add_clients();
    pki.files
});

type Change = fn(&mut CertificateParams);

#[derive(Default)]
struct Pki {
    files: BTreeMap<String, String>,
    issuers: BTreeMap<String, Issuer<'static, KeyPair>>,
}

impl Pki {
    fn add_servers(&mut self) {
        self.issue("server", "ca", &[]);
        self.issue("self-signed", "self-signed", &[]);
        self.issue("expired", "ca", &[expired]);
        self.issue(
            "future",
            "ca",
            &[|params| params.not_before = date_time_ymd(3000, 1, 1)],
        );
        self.issue("client", "ca", &[for_clients]);
        self.issue("critical", "ca", &[unknown_critical_extension]);
        self.issue(
            "localhost",
            "ca",
            &[|params| params.subject_alt_names.clear()],
        );

        self.files
            .insert("wrong-key.crt".into(), self.files["server.crt"].clone());
        self.files
            .insert("wrong-key.key".into(), self.files["client.key"].clone());
    }

    /// Adds the test CAs, each of which issues a server certificate `by-NAME`.
    fn add_authorities(&mut self) {
        let authorities: [(&str, &str, &[Change]); 11] = [
            ("intermediate", "ca", &[ca]),
            ("leaf", "leaf", &[]),
            ("v1-ca", "v1-ca", &[ca]),
            ("expired-ca", "expired-ca", &[ca, expired]),
            ("client-ca", "client-ca", &[ca, for_clients]),
            (
                "critical-ca",
                "critical-ca",
                &[ca, unknown_critical_extension],
            ),
            ("constrained-ca", "constrained-ca", &[ca, for_other_names]),
            (
                "non-signer",
                "ca",
                &[ca, |params| params.key_usages = vec![DigitalSignature]],
            ),
            (
                "last-ca",
                "last-ca",
                &[|params| params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0))],
            ),
            ("too-deep", "last-ca", &[ca]),
            ("other-ca", "other-ca", &[ca]),
        ];
        for (name, issuer, changes) in authorities {
            self.issue(name, issuer, changes);
            self.issue(&format!("by-{name}"), name, &[]);
        }
        self.convert_to_version_1("v1-ca", "v1-ca");
    }

    fn add_clients(&mut self) {
        self.issue("v1", "ca", &[]);
        self.convert_to_version_1("v1", "ca");

        for (name, algorithm) in [
            ("rsa", "RSA"),
            ("ed25519", "ED25519"),
            ("p384", "EC -pkeyopt ec_paramgen_curve:P-384"),
            ("p521", "EC -pkeyopt ec_paramgen_curve:P-521"),
        ] {
            let key = openssl(&format!("genpkey -algorithm {algorithm}"), "");
            self.issue_for(KeyPair::from_pem(&key).unwrap(), name, "ca", &[]);
        }

        // k3s appends the CA to a client certificate.
        let chain = self.files["client.crt"].clone() + &self.files["ca.crt"];
        self.files.insert("k3s.crt".into(), chain);

        let client = self.files["client.key"].clone();
        for (name, key) in [
            (
                "pkcs1.key",
                openssl("pkey -traditional", &self.files["rsa.key"]),
            ),
            ("sec1.key", openssl("pkey -traditional", &client)),
            (
                "encrypted.key",
                openssl("pkey -aes128 -passout pass:hunter2", &client),
            ),
            ("public.key", openssl("pkey -pubout", &client)),
            (
                "mislabeled.key",
                client.replace("PRIVATE KEY", "RSA PRIVATE KEY"),
            ),
        ] {
            self.files.insert(name.into(), key);
        }
    }

    fn issue(&mut self, name: &str, issuer: &str, changes: &[Change]) {
        self.issue_for(
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
            name,
            issuer,
            changes,
        );
    }

    fn issue_for(&mut self, key: KeyPair, name: &str, issuer: &str, changes: &[Change]) {
        let mut params = CertificateParams::new(["127.0.0.1".into(), "api.test".into()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        for change in changes {
            change(&mut params);
        }

        let certificate = if issuer == name {
            params.self_signed(&key)
        } else {
            params.signed_by(&key, &self.issuers[issuer])
        };
        self.files
            .insert(format!("{name}.crt"), certificate.unwrap().pem());
        self.files
            .insert(format!("{name}.key"), key.serialize_pem());
        self.issuers.insert(name.into(), Issuer::new(params, key));
    }

    /// Removes the version and the extensions. No OpenSSL command does that in all versions.
    fn convert_to_version_1(&mut self, name: &str, issuer: &str) {
        let file = self.files.get_mut(&format!("{name}.crt")).unwrap();
        let der = pem::certificates(file.as_bytes()).unwrap().remove(0);
        let parts = elements(&der);
        let signed = sequence(&elements(parts[0])[1..7]);

        let signature = self.issuers[issuer].key().sign(&signed).unwrap();
        let bit_string = [3, u8::try_from(signature.len() + 1).unwrap(), 0];
        *file = pem::encode(
            "CERTIFICATE",
            &sequence(&[&signed, parts[1], &bit_string, &signature]),
        );
    }
}

fn elements(sequence: &[u8]) -> Vec<&[u8]> {
    let mut rest = Any::from_der(sequence).unwrap().1.data;
    let mut found = Vec::new();
    while let Ok((next, _)) = Any::from_der(rest) {
        found.push(&rest[..rest.len() - next.len()]);
        rest = next;
    }
    found
}

fn sequence(parts: &[&[u8]]) -> Vec<u8> {
    Sequence::new(parts.concat().into()).to_der_vec().unwrap()
}

fn ca(params: &mut CertificateParams) {
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
}

fn expired(params: &mut CertificateParams) {
    params.not_after = date_time_ymd(2000, 1, 1);
}

fn for_clients(params: &mut CertificateParams) {
    params.extended_key_usages = vec![ClientAuth];
}

fn for_other_names(params: &mut CertificateParams) {
    params.name_constraints = Some(NameConstraints {
        permitted_subtrees: vec![GeneralSubtree::DnsName("other.test".into())],
        excluded_subtrees: Vec::new(),
    });
}

fn unknown_critical_extension(params: &mut CertificateParams) {
    let mut extension = CustomExtension::from_oid_content(&[1, 2, 3, 4], vec![5, 0]);
    extension.set_criticality(true);
    params.custom_extensions.push(extension);
}

fn openssl(arguments: &str, input: &str) -> String {
    let mut child = Command::new("openssl")
        .args(arguments.split(' '))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("openssl is installed");
    child
        .stdin
        .take()
        .unwrap()
        .write_all(input.as_bytes())
        .unwrap();

    let output = child.wait_with_output().unwrap();
    assert!(output.status.success(), "openssl {arguments}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}
