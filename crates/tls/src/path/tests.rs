use portcullis_base::clock;
use portcullis_certs::testing::certificates::{Authority, Leaf};
use rustls_pki_types::CertificateRevocationListDer;
use rustls_pki_types::pem::PemObject;
use webpki::anchor_from_trusted_cert;
use x509_parser::prelude::{CertificateRevocationList, FromDer, X509Version};

use super::*;

fn lists(pem: &str) -> Vec<CertificateRevocationListDer<'static>> {
    CertificateRevocationListDer::pem_slice_iter(pem.as_bytes()).map(Result::unwrap).collect()
}

fn read(pem: &str, known: &[&Authority]) -> Result<RevocationLists, ListError> {
    let known: Vec<_> = known.iter().map(|authority| authority.der()).collect();
    RevocationLists::new(&lists(pem), &known)
}

fn chain(leaf: Leaf<'_>) -> Vec<CertificateDer<'static>> {
    let pem = leaf.for_clients().issue().certificates_pem();
    CertificateDer::pem_slice_iter(pem.as_bytes()).map(Result::unwrap).collect()
}

/// Validates a chain up to `root`. `now` is in Unix seconds.
fn validate_at(
    root: &Authority,
    lists: &RevocationLists,
    revocation: Revocation,
    chain: &[CertificateDer<'static>],
    now: u64,
) -> Result<usize, Error> {
    let der = root.der();
    let anchors = [anchor_from_trusted_cert(&der).unwrap()];
    let validation = Validation { anchors: &anchors, usage: KeyUsage::client_auth(), lists, revocation, now };
    validation.validate(&chain[0], &chain[1..]).map(|path| path.intermediates)
}

fn validate(
    root: &Authority,
    lists: &RevocationLists,
    revocation: Revocation,
    chain: &[CertificateDer<'static>],
) -> Result<usize, Error> {
    validate_at(root, lists, revocation, chain, clock::seconds())
}

const BOTH: [Revocation; 2] = [Revocation::Required, Revocation::IfListed];

#[test]
fn lists_without_extensions_revoke_and_expire() {
    let root = Authority::new("root");
    let (good, bad) = (chain(root.leaf(&[]).serial(7)), chain(root.leaf(&[]).serial(0x80)));
    for (version, expected) in [(1, None), (2, Some(X509Version::V2))] {
        let pem = root.plain_revocation_list(&[9, 0x80], version);
        let der = lists(&pem).remove(0);
        let (_, parsed) = CertificateRevocationList::from_der(&der).unwrap();
        assert_eq!((parsed.version(), parsed.extensions().len()), (expected, 0), "what OpenSSL wrote");

        let lists = read(&pem, &[&root]).unwrap();
        for revocation in BOTH {
            assert_eq!(validate(&root, &lists, revocation, &good), Ok(0), "{version} {revocation:?}");
            assert_eq!(validate(&root, &lists, revocation, &bad), Err(Error::CertRevoked), "{version}");
        }
        let later = lists.next_update().unwrap();
        let at = |revocation, chain| validate_at(&root, &lists, revocation, chain, later);
        assert!(matches!(at(Revocation::Required, &good), Err(Error::CrlExpired { .. })));
        assert_eq!(at(Revocation::IfListed, &good), Ok(0));
        assert_eq!(at(Revocation::IfListed, &bad), Err(Error::CertRevoked));
    }
}

#[test]
fn signatures_of_lists_without_extensions_are_verified() {
    let (root, impostor) = (Authority::new("root"), Authority::new("root"));
    let forged = impostor.plain_revocation_list(&[7], 1);
    assert_eq!(read(&forged, &[&root]).unwrap_err(), ListError::BadSignature);

    // The issuer is unknown until a client presents it.
    let below = root.intermediate_with_serial("below", 99);
    let twin = root.intermediate("below");
    let client = chain(below.leaf(&[]).serial(7));
    let of_root = root.plain_revocation_list(&[1], 1);
    let judge =
        |pem: String, revocation| validate(&root, &read(&pem, &[&root]).unwrap(), revocation, &client);
    for revocation in BOTH {
        let forged = of_root.clone() + &twin.plain_revocation_list(&[], 1);
        assert_eq!(judge(forged, revocation), Err(Error::InvalidCrlSignatureForPublicKey));
        let good = of_root.clone() + &below.plain_revocation_list(&[], 1);
        assert_eq!(judge(good, revocation), Ok(1));
        let revoked = of_root.clone() + &below.plain_revocation_list(&[7], 2);
        assert_eq!(judge(revoked, revocation), Err(Error::CertRevoked));
        let above = root.plain_revocation_list(&[99], 1) + &below.revocation_list(&[]);
        assert_eq!(judge(above, revocation), Err(Error::CertRevoked), "the intermediate is revoked");
        let mixed = of_root.clone() + &below.revocation_list(&[7]);
        assert_eq!(judge(mixed, revocation), Err(Error::CertRevoked), "by a list with extensions");
        let mixed = of_root.clone() + &below.revocation_list(&[]);
        assert_eq!(judge(mixed, revocation), Ok(1));
    }
    assert_eq!(judge(of_root.clone(), Revocation::Required), Err(Error::UnknownRevocationStatus));
    assert_eq!(judge(of_root, Revocation::IfListed), Ok(1));
}

#[test]
fn damaged_lists_are_rejected_without_a_panic() {
    let root = Authority::new("root");
    let client = chain(root.leaf(&[]).serial(7));
    let list = lists(&root.plain_revocation_list(&[7], 2)).remove(0);
    for at in 0..list.len() {
        let mut changed = list.to_vec();
        changed[at] ^= 0x55;
        // A change of the issuer's name can turn it into the list of an intermediate.
        if let Ok(lists) = RevocationLists::new(&[changed.into()], &[root.der()]) {
            let result = validate(&root, &lists, Revocation::Required, &client);
            assert_eq!(result, Err(Error::UnknownRevocationStatus), "byte {at}");
        }
        assert!(RevocationLists::new(&[list[..at].to_vec().into()], &[root.der()]).is_err(), "cut at {at}");
    }
}

fn element(tag: u8, contents: &[u8]) -> Vec<u8> {
    [&[tag, u8::try_from(contents.len()).unwrap()][..], contents].concat()
}

/// A `NameConstraints` sequence with one constraint; `0xa0` permits, `0xa1` excludes.
fn constraint(effect: u8, kind: u8, base: &[u8]) -> Vec<u8> {
    element(0x30, &element(effect, &element(0x30, &element(kind, base))))
}

const PERMITTED: u8 = 0xa0;
const EXCLUDED: u8 = 0xa1;
const DNS: u8 = 0x82;

/// Whether a client is accepted below an authority with this constraint, as a trust anchor and as an intermediate.
fn judge(constraint: &[u8], leaf: impl Fn(&Authority) -> Vec<CertificateDer<'static>>) -> bool {
    let root = Authority::new("root");
    let constrained = root.constrained("constrained", constraint.to_vec());
    let client = leaf(&constrained);
    let lists = RevocationLists::default();
    let as_intermediate = validate(&root, &lists, Revocation::Required, &client);
    let as_anchor = validate(&constrained, &lists, Revocation::Required, &client);
    // Constraints also apply below a further intermediate.
    let further = validate(&root, &lists, Revocation::Required, &leaf(&constrained.intermediate("further")));
    let permitted = as_intermediate.is_ok();
    let expected =
        |intermediates| if permitted { Ok(intermediates) } else { Err(Error::NameConstraintViolation) };
    assert_eq!((as_intermediate, as_anchor, further), (expected(1), expected(0), expected(2)));
    permitted
}

#[test]
fn constraints_on_email_addresses() {
    for (base, address, within) in [
        ("corp.example", "bob@corp.example", true),
        ("corp.example", "bob@CORP.example", true),
        ("corp.example", "bob@mail.corp.example", false),
        ("corp.example", "bob@evilcorp.example", false),
        (".corp.example", "bob@mail.corp.example", true),
        (".corp.example", "bob@corp.example", false),
        ("bob@corp.example", "bob@corp.example", true),
        ("bob@corp.example", "eve@corp.example", false),
    ] {
        let leaf = |authority: &Authority| chain(authority.leaf(&[]).email(address));
        assert_eq!(judge(&constraint(PERMITTED, 0x81, base.as_bytes()), leaf), within, "{base} {address}");
        assert_eq!(judge(&constraint(EXCLUDED, 0x81, base.as_bytes()), leaf), !within, "{base} {address}");
    }
    let other = |authority: &Authority| chain(authority.leaf(&["web.example"]));
    assert!(judge(&constraint(PERMITTED, 0x81, b"corp.example"), other), "it has no address");
    let broken = |authority: &Authority| chain(authority.leaf(&[]).email("corp.example"));
    for effect in [PERMITTED, EXCLUDED] {
        assert!(!judge(&constraint(effect, 0x81, b"corp.example"), broken), "no mailbox");
    }
}

#[test]
fn constraints_on_uris() {
    for (base, uri, within) in [
        ("cluster.local", "spiffe://cluster.local/ns/a/sa/b", true),
        ("cluster.local", "https://user@cluster.local:8443/x", true),
        ("cluster.local", "spiffe://old.cluster.local/ns/a/sa/b", false),
        ("cluster.local", "https://evil.example/cluster.local", false),
        (".example", "https://a.example?x=1", true),
    ] {
        let leaf = |authority: &Authority| chain(authority.leaf(&[]).uri(uri));
        assert_eq!(judge(&constraint(PERMITTED, 0x86, base.as_bytes()), leaf), within, "{base} {uri}");
        assert_eq!(judge(&constraint(EXCLUDED, 0x86, base.as_bytes()), leaf), !within, "{base} {uri}");
    }
    for uri in ["urn:isbn:1", "https://10.0.0.1/", "https://[::1]/", "https://"] {
        let leaf = |authority: &Authority| chain(authority.leaf(&[]).uri(uri));
        for effect in [PERMITTED, EXCLUDED] {
            assert!(!judge(&constraint(effect, 0x86, b"cluster.local"), leaf), "{uri} has no host name");
        }
    }
}

#[test]
fn constraints_on_directory_names() {
    let name = |tag: u8, common_name: &[u8]| {
        let attribute = [vec![6, 3, 0x55, 4, 3], element(tag, common_name)].concat();
        element(0x30, &element(0x31, &element(0x30, &attribute)))
    };
    for (base, within) in [
        (name(0x0c, b"web"), true),
        // Another string type and case.
        (name(0x13, b"WEB"), true),
        (name(0x0c, b"we"), false),
        // The empty name matches all names.
        (element(0x30, b""), true),
    ] {
        let leaf = |authority: &Authority| chain(authority.leaf(&[]).common_name("web"));
        // Further intermediates are not tested here, because their subject would be constrained as well.
        let judge = |effect| {
            let root = Authority::new("root");
            let constrained = root.constrained("constrained", constraint(effect, 0xa4, &base));
            let lists = RevocationLists::default();
            validate(&root, &lists, Revocation::Required, &leaf(&constrained)).is_ok()
        };
        assert_eq!((judge(PERMITTED), judge(EXCLUDED)), (within, !within), "{base:?}");
    }
}

#[test]
fn constraints_on_dns_names_still_apply() {
    let both = |email: &[u8]| {
        let subtree = |kind, base| element(0x30, &element(kind, base));
        let subtrees = [subtree(0x81, email), subtree(DNS, b"corp.example")].concat();
        element(0x30, &element(PERMITTED, &subtrees))
    };
    let leaf = |host: &'static str| {
        move |authority: &Authority| chain(authority.leaf(&[host]).email("bob@corp.example"))
    };
    assert!(judge(&both(b"corp.example"), leaf("web.corp.example")));
    assert!(!judge(&both(b"corp.example"), leaf("web.example")));
    assert!(!judge(&both(b"other.example"), leaf("web.corp.example")));
}

#[test]
fn a_client_cannot_send_a_masked_intermediate() {
    let root = Authority::new("root");
    let constraint = constraint(PERMITTED, 0x81, b"corp.example");
    let constrained = root.constrained("constrained", constraint);
    let client = chain(constrained.leaf(&[]).email("eve@evil.example"));
    let masked = Masked::new(&client[1]).unwrap().copy;
    let lists = RevocationLists::default();
    let judge = |above: &[&CertificateDer<'static>]| {
        let chain: Vec<_> = [&client[0]].into_iter().chain(above.iter().copied()).cloned().collect();
        validate(&root, &lists, Revocation::Required, &chain)
    };
    assert_eq!(judge(&[&masked]), Err(Error::InvalidSignatureForPublicKey));
    for above in [[&masked, &client[1]], [&client[1], &masked]] {
        assert_eq!(judge(&above), Err(Error::NameConstraintViolation));
    }
}
