use std::process::Command;
use std::sync::LazyLock;

use portcullis_base::clock;
use portcullis_certs::testing::certificates::{Authority, Leaf};
use proptest::prelude::*;

use rustls::pki_types::pem::PemObject;

use x509_parser::prelude::X509Version;

use super::*;

const SERIAL: u64 = 4711;

fn client(authority: &Authority) -> Leaf<'_> {
    authority
        .leaf(&[])
        .common_name("web")
        .serial(SERIAL)
        .for_clients()
}

fn chain(leaf: Leaf<'_>) -> Vec<CertificateDer<'static>> {
    ders(&leaf.issue().certificates_pem())
}

fn ders(pem: &str) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(pem.as_bytes())
        .map(Result::unwrap)
        .collect()
}

fn authorities(
    certificates: &str,
    lists: Option<&str>,
) -> Result<Arc<ClientAuthorities>, AuthoritiesError> {
    let ca = ClientCa::new(certificates.as_bytes(), lists.map(str::as_bytes));
    ca.authorities().cloned().map_err(Clone::clone)
}

fn judge(certificates: &str, lists: Option<&str>, chain: &[CertificateDer<'static>]) -> ChainTrust {
    authorities(certificates, lists)
        .unwrap()
        .verify(chain, clock::now())
        .trust
}

#[test]
fn a_chain_must_lead_to_a_trusted_authority() {
    let (root, other) = (Authority::new("root"), Authority::new("other"));
    let below = root.intermediate("below");
    let good = |intermediates| ChainTrust::Good { intermediates };
    assert_eq!(judge(&root.pem(), None, &chain(client(&root))), good(0));
    assert_eq!(judge(&root.pem(), None, &chain(client(&below))), good(1));
    assert_eq!(
        judge(&(root.pem() + &below.pem()), None, &chain(client(&below))),
        good(0)
    );
    assert_eq!(
        judge(&(other.pem() + &root.pem()), None, &chain(client(&root))),
        good(0)
    );
    let bad = |fault| ChainTrust::Bad(fault);
    assert_eq!(
        judge(&other.pem(), None, &chain(client(&root))),
        bad(ChainError::UnknownIssuer)
    );
    assert_eq!(
        judge(&other.pem(), None, &ders(&root.pem())),
        bad(ChainError::SelfSigned)
    );
    assert_eq!(
        judge(&root.pem(), None, &chain(root.leaf(&[]))),
        bad(ChainError::Purpose)
    );
    // This CA has the same name but another key.
    let impostor = Authority::new("root");
    assert!(matches!(
        judge(&root.pem(), None, &chain(client(&impostor))),
        ChainTrust::Bad(_)
    ));
    assert_eq!(
        judge(&root.pem(), None, &[vec![0x30, 0].into()]),
        bad(ChainError::Rejected)
    );
}

#[test]
fn validity_is_checked_for_clients_and_authorities() {
    let root = Authority::new("root");
    let now = clock::now();
    let chain_of = |from, to| chain(client(&root).valid(from, to));
    let bad = |fault| ChainTrust::Bad(fault);
    assert_eq!(
        judge(&root.pem(), None, &chain_of(now - 100, now - 10)),
        bad(ChainError::Expired)
    );
    assert_eq!(
        judge(&root.pem(), None, &chain_of(now + 1000, now + 2000)),
        bad(ChainError::NotYetValid)
    );

    let authorities = authorities(&root.pem(), None).unwrap();
    let soon = now + 100;
    let verification = authorities.verify(&chain_of(now - 100, soon), clock::now());
    assert_eq!(
        verification,
        ChainVerification {
            trust: ChainTrust::Good { intermediates: 0 },
            until: soon
        }
    );

    let shown = PresentedCertificate::new(
        &chain_of(now - 100, soon),
        Some((authorities.clone(), verification)),
    )
    .unwrap();
    assert_eq!(shown.trust(&authorities, soon), verification.trust);
    assert_eq!(
        shown.trust(&authorities, soon + 1),
        bad(ChainError::Expired),
        "on an open connection too"
    );

    // The root is valid from 1975 to 4096, and not accepted at other times.
    let at = Timestamp::EPOCH + 365 * 24 * 3600;
    let early = chain_of(Timestamp::EPOCH, now + 100);
    assert_eq!(
        authorities.verify(&early, at).trust,
        bad(ChainError::NotYetValid)
    );
    assert_eq!(authorities.expired(at), (1, true));
    assert_eq!(authorities.expired(clock::now()), (0, false));
}

#[test]
fn every_authority_needs_a_revocation_list_if_there_is_one() {
    let root = Authority::new("root");
    let below = root.intermediate_with_serial("below", 99);
    let (direct, indirect) = (chain(client(&root)), chain(client(&below)));
    let good = |intermediates| ChainTrust::Good { intermediates };
    let bad = |fault| ChainTrust::Bad(fault);
    let (none, some) = (root.revocation_list(&[1]), root.revocation_list(&[SERIAL]));
    assert_eq!(judge(&root.pem(), Some(&none), &direct), good(0));
    assert_eq!(
        judge(&root.pem(), Some(&some), &direct),
        bad(ChainError::Revoked)
    );
    assert_eq!(
        judge(&root.pem(), Some(&none), &indirect),
        bad(ChainError::NoList)
    );
    let both = none.clone() + &below.revocation_list(&[]);
    assert_eq!(judge(&root.pem(), Some(&both), &indirect), good(1));
    let both = none.clone() + &below.revocation_list(&[SERIAL]);
    assert_eq!(
        judge(&root.pem(), Some(&both), &indirect),
        bad(ChainError::Revoked)
    );
    let both = root.revocation_list(&[99]) + &below.revocation_list(&[]);
    assert_eq!(
        judge(&root.pem(), Some(&both), &indirect),
        bad(ChainError::Revoked)
    );

    // An expired list counts as missing.
    let authorities = authorities(&root.pem(), Some(&none)).unwrap();
    let tomorrow = clock::now() + 25 * 3600;
    assert!(!authorities.has_expired_list(clock::now()) && authorities.has_expired_list(tomorrow));
    assert_eq!(
        authorities.verify(&direct, tomorrow).trust,
        bad(ChainError::ListExpired)
    );
    let until = authorities.verify(&direct, clock::now()).until;
    assert!(
        until < tomorrow,
        "a verification holds no longer than the list"
    );
    assert_eq!(authorities.next_change(clock::now()), Some(until + 1));
    assert_eq!(
        judge(&root.pem(), Some(&none), &ders(&root.pem())),
        bad(ChainError::NoList)
    );
}

#[test]
fn invalid_authorities_and_lists_are_errors() {
    let (root, impostor) = (Authority::new("root"), Authority::new("root"));
    let refused =
        |certificates: &str, lists: Option<&str>| authorities(certificates, lists).unwrap_err();
    for certificates in [
        "",
        "root",
        "-----BEGIN CERTIFICATE-----\n!\n-----END CERTIFICATE-----\n",
    ] {
        assert_eq!(
            refused(certificates, None),
            AuthoritiesError::NoCertificate,
            "{certificates}"
        );
    }
    let empty = "-----BEGIN CERTIFICATE-----\nMAA=\n-----END CERTIFICATE-----\n";
    assert!(matches!(
        refused(&(root.pem() + empty), None),
        AuthoritiesError::Certificate(_)
    ));
    for lists in ["", "list", &root.pem()] {
        assert_eq!(
            refused(&root.pem(), Some(lists)),
            AuthoritiesError::NoList,
            "{lists}"
        );
    }
    let forged = impostor.revocation_list(&[]);
    assert!(matches!(
        refused(&root.pem(), Some(&forged)),
        AuthoritiesError::List(_)
    ));
}

#[test]
fn common_file_encodings_are_read() {
    let (root, other) = (Authority::new("root"), Authority::new("other"));
    let (first, revoking) = (other.revocation_list(&[]), root.revocation_list(&[SERIAL]));
    let utf16 = |text: &str| {
        [0xfeff]
            .into_iter()
            .chain(text.encode_utf16())
            .flat_map(u16::to_le_bytes)
            .collect()
    };
    let der = rustls_pki_types::CertificateRevocationListDer::from_pem_slice(revoking.as_bytes())
        .unwrap();
    for (certificates, lists) in [
        (
            format!("\u{feff}{}", root.pem()).into_bytes(),
            format!("\u{feff}{first}\u{feff}{revoking}").into_bytes(),
        ),
        (root.der().to_vec(), der.to_vec()),
        (utf16(&root.pem()), utf16(&revoking.replace('\n', "\r\n"))),
        (
            root.pem().into(),
            (first.trim_end().to_owned() + &revoking).into(),
        ),
        (
            root.pem().into(),
            (first + &revoking).replace('\n', "\n  ").into(),
        ),
    ] {
        let ca = ClientCa::new(&certificates, Some(&lists));
        let trust = ca
            .authorities()
            .unwrap()
            .verify(&chain(client(&root)), clock::now())
            .trust;
        assert_eq!(trust, ChainTrust::Bad(ChainError::Revoked));
        assert!(ca.dates().len() >= 2);
    }
}

#[test]
fn a_trusted_self_signed_certificate_is_accepted_as_client() {
    let root = Authority::new("root");
    let own = ders(&root.pem());
    assert_eq!(
        judge(&root.pem(), None, &own),
        ChainTrust::Good { intermediates: 0 }
    );
    // An intermediate is not accepted as a client certificate.
    let below = root.intermediate("below");
    assert!(matches!(
        judge(&below.pem(), None, &ders(&below.pem())),
        ChainTrust::Bad(_)
    ));
}

#[test]
fn secrets_with_equal_content_share_authorities() {
    let root = Authority::new("root").pem();
    let one = ClientCa::new(root.as_bytes(), None);
    assert!(Arc::ptr_eq(&one, &ClientCa::new(root.as_bytes(), None)));
    assert!(!Arc::ptr_eq(
        &one,
        &ClientCa::new(root.as_bytes(), Some(b""))
    ));
    let commented = format!("# the same\n{root}");
    let other = ClientCa::new(commented.as_bytes(), None);
    assert!(
        one.authorities()
            .unwrap()
            .is_same(other.authorities().unwrap())
    );
}

/// OpenSSL before 3.2 creates X.509 version 1 certificates from requests.
#[test]
fn ca_signed_version_1_certificates_are_accepted() {
    let folder = tempfile::tempdir().unwrap();
    let openssl = |arguments: &str| {
        let output = Command::new("openssl")
            .args(arguments.split(' '))
            .current_dir(&folder)
            .output()
            .unwrap();
        assert!(
            output.status.success(),
            "{arguments}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
    };
    for (name, more) in [
        ("ca", ""),
        ("other", ""),
        ("none", " -addext basicConstraints=critical,CA:FALSE"),
        (
            "limited",
            " -addext nameConstraints=critical,permitted;email:corp.example",
        ),
    ] {
        let key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";
        openssl(&format!(
            "req -x509 {key} -keyout {name}.key -out {name}.crt -days 30 -subj /CN=ca{more}"
        ));
    }
    openssl(
        "req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout c.key -out c.csr -subj /C=DE/CN=c",
    );
    // Later versions require this flag, and earlier ones reject it.
    let help = Command::new("openssl")
        .args(["req", "-help"])
        .output()
        .unwrap();
    let has_flag =
        String::from_utf8_lossy(&[help.stdout, help.stderr].concat()).contains("-x509v1");
    let version_1 = if has_flag { "-x509v1" } else { "-x509" };
    let issue = |ca: &str, digest: &str, out: &str| {
        let ca = format!("-CA {ca}.crt -CAkey {ca}.key -set_serial {SERIAL}");
        openssl(&format!(
            "req {version_1} -config /dev/null -{digest} -days 30 -in c.csr {ca} -out {out}"
        ));
    };
    issue("ca", "sha256", "c.crt");
    issue("ca", "sha1", "weak.crt");
    issue("none", "sha256", "by-none.crt");
    let read = |name: &str| std::fs::read_to_string(folder.path().join(name)).unwrap();
    let chain = ders(&read("c.crt"));
    assert_eq!(
        X509Certificate::from_der(&chain[0]).unwrap().1.version(),
        X509Version::V1
    );
    let verify = |ca: &str, chain: &str| judge(&read(ca), None, &ders(&read(chain)));
    assert_eq!(
        verify("ca.crt", "c.crt"),
        ChainTrust::Good { intermediates: 0 }
    );
    assert_eq!(
        verify("other.crt", "c.crt"),
        ChainTrust::Bad(ChainError::BadSignature)
    );
    assert_eq!(
        verify("ca.crt", "weak.crt"),
        ChainTrust::Bad(ChainError::Algorithm)
    );
    // The issuer is not allowed to sign certificates.
    assert_eq!(
        verify("none.crt", "by-none.crt"),
        ChainTrust::Bad(ChainError::NoCa)
    );
    assert_eq!(
        judge(&Authority::new("else").pem(), None, &chain),
        ChainTrust::Bad(ChainError::UnknownIssuer)
    );
    for (address, expected) in [
        ("bob@corp.example", ChainTrust::Good { intermediates: 0 }),
        ("eve@evil.example", ChainTrust::Bad(ChainError::Names)),
    ] {
        openssl(&format!(
            "req -new -key c.key -out c.csr -subj /CN=c/emailAddress={address}"
        ));
        issue("limited", "sha256", "email.crt");
        assert_eq!(verify("limited.crt", "email.crt"), expected, "{address}");
    }
    let set = authorities(&read("ca.crt"), None).unwrap();
    let later = clock::now() + 31 * 24 * 3600;
    assert_eq!(
        set.verify(&chain, later).trust,
        ChainTrust::Bad(ChainError::Expired)
    );
    let shown = PresentedCertificate::new(&chain, None).unwrap();
    assert_eq!(shown.subject().unwrap(), "CN=c,C=DE");
    assert_eq!(shown.issuer().unwrap(), "CN=ca");
}

#[test]
fn certificates_with_too_long_names_are_rejected() {
    let root = Authority::new("root");
    let long = chain(client(&root).common_name(&"x".repeat(5000)));
    let set = authorities(&root.pem(), None).unwrap();
    let shown = PresentedCertificate::new(&long, None).unwrap();
    assert_eq!(shown.subject(), None);
    assert_eq!(
        shown.trust(&set, clock::now()),
        ChainTrust::Bad(ChainError::Rejected)
    );
    let pattern = Arc::new(SubjectPattern::anywhere("").unwrap());
    assert!(!shown.is_for(&pattern));
    assert!(PresentedCertificate::new(&[], None).is_none());
}

proptest! {
    #[test]
    fn damaged_certificates_do_not_panic(changes in proptest::collection::vec((0..600_usize, any::<u8>()), 0..6)) {
        static WORLD: LazyLock<(String, String, Vec<u8>)> = LazyLock::new(|| {
            let root = Authority::new("root");
            let leaf = chain(client(&root).uri("https://a.test")).remove(0);
            (root.pem(), root.revocation_list(&[]), leaf.to_vec())
        });
        let (root, list, leaf) = &*WORLD;
        let mut leaf = leaf.clone();
        for (at, byte) in changes {
            if let Some(place) = leaf.get_mut(at) {
                *place = byte;
            }
        }
        let is_changed = leaf != WORLD.2;
        let chain = [CertificateDer::from(leaf)];
        for lists in [None, Some(list.as_str())] {
            let good = matches!(judge(root, lists, &chain), ChainTrust::Good { .. });
            prop_assert!(good != is_changed);
        }
        if let Some(shown) = PresentedCertificate::new(&chain, None) {
            shown.escaped();
            let text = shown.subject().map(|subject| subject.to_str().unwrap());
            prop_assert!(text.is_none_or(|text| text.len() <= MAX_NAME_LENGTH));
        }
    }
}

#[test]
fn certificates_are_passed_on_as_percent_encoded_pem() {
    let chain = chain(client(&Authority::new("root")));
    let shown = PresentedCertificate::new(&chain, None).unwrap();
    let text = shown.escaped().unwrap().to_str().unwrap();
    assert!(
        text.starts_with("-----BEGIN%20CERTIFICATE-----%0AMII"),
        "{text}"
    );
    assert!(
        text.ends_with("%0A-----END%20CERTIFICATE-----%0A"),
        "{text}"
    );
    let decoded = percent_encoding::percent_decode_str(text)
        .decode_utf8()
        .unwrap();
    assert_eq!(ders(&decoded)[0], chain[0]);
}
