//! The certificates for all histories, and their verification by OpenSSL. Each chain is issued
//! once, and verified once for each name.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::process::Command;
use std::rc::Rc;
use std::{fmt, fs};

use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::HEXLOWER;
use portcullis_base::clock::{Timestamp, now};
use portcullis_base::pem;
use portcullis_testing::certificates::PemPair;
use rcgen::{CertificateParams, CertifiedIssuer, DnType, KeyPair, PublicKeyData};
use rustls_pki_types::CertificateDer;

use super::damage::{self, Edit, Position};

pub const HOSTS: [&str; 2] = ["a.shop.example", "b.shop.example"];
pub const WILDCARD: &str = "*.shop.example";
/// The seconds after [`Pool::start`] at which a [`Flaw::ShortLived`] certificate has expired.
pub const LATE: i64 = 7 * 3600;

/// The CA names, in the order of [`Ca`].
const NAMES: [&str; 4] = ["public", "company", "partner", "(STAGING)"];

/// A fixed RSA key, because generating one takes longer than running a history.
const RSA_KEY: &str = include_str!("../../../crates/certs/src/keys/fixtures/rsa2048.pkcs8.pem");

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Ca {
    Public,
    Company,
    Partner,
    Staging,
    SelfSigned,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Key {
    Ecdsa,
    Rsa,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Flaw {
    /// A damaged chain, which may be harmless. The leaf has an ECDSA key.
    Damage(Edit, Position),
    WrongKey,
    WithoutChain,
    /// The leaf is from a new intermediate, and the file has the previous one and the root.
    OldBundle,
    /// A harmless variation: the chain also has its root, signed by an older one.
    CrossSigned,
    ShortLived,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Recipe {
    pub names: &'static [&'static str],
    pub ca: Ca,
    pub key: Key,
    pub flaw: Option<Flaw>,
}

#[derive(Clone)]
pub struct Certificate {
    pub number: usize,
    pub recipe: Recipe,
    pub pair: PemPair,
    pub root_pem: String,
    pub chain: Vec<Vec<u8>>,
}

impl PartialEq for Certificate {
    fn eq(&self, other: &Self) -> bool {
        self.number == other.number
    }
}

impl Certificate {
    pub fn covers(&self, host: &str) -> bool {
        self.recipe.names.contains(&host) || self.recipe.names == [WILDCARD]
    }

    pub fn has_root_of(&self, other: &Self) -> bool {
        self.root_pem == other.root_pem
    }
}

impl fmt::Display for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Recipe { ca, key, flaw, .. } = self.recipe;
        let names = self.recipe.names.join(" and ");
        let flaw = flaw.map(|it| format!(", {it:?}")).unwrap_or_default();
        write!(f, "#{} ({ca:?}, {key:?}, {names}{flaw})", self.number)
    }
}

/// A certificate that a client got.
#[derive(Clone, PartialEq)]
pub struct Served {
    pub certificate: Rc<Certificate>,
    /// Whether the certificate verifies for clients that trust its root. No client trusts a root
    /// that has only cross-signed another, so it fails for all other clients.
    pub verifies: bool,
}

/// A chain, a host, and the seconds after [`Pool::start`].
type VerificationInput = (Vec<Vec<u8>>, &'static str, i64);

pub struct Pool {
    pub start: Timestamp,
    /// The root and the intermediate of each [`Ca`].
    authorities: [(damage::Ca, damage::Ca); 4],
    issued: RefCell<Vec<Rc<Certificate>>>,
    by_leaf: RefCell<BTreeMap<Vec<u8>, Rc<Certificate>>>,
    verdicts: RefCell<BTreeMap<VerificationInput, bool>>,
}

impl Pool {
    pub fn new() -> Self {
        let authorities = NAMES.map(|name| {
            let root = damage::root(&format!("{name} root"));
            let params = damage::ca_params(&format!("{name} issuing"));
            let issuing = CertifiedIssuer::signed_by(
                params,
                KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
                &root,
            );
            (root, issuing.unwrap())
        });
        Self {
            start: now(),
            authorities,
            issued: RefCell::default(),
            by_leaf: RefCell::default(),
            verdicts: RefCell::default(),
        }
    }

    pub fn public_root(&self) -> &damage::Ca {
        &self.authorities[Ca::Public as usize].0
    }

    /// Returns the `accept-issuers` entry for the usual intermediate of `ca`.
    pub fn issuer_key(&self, ca: Ca) -> String {
        let key = self.authorities[ca as usize].1.key();
        HEXLOWER.encode(digest(&SHA256, &key.subject_public_key_info()).as_ref())
    }

    /// Returns a certificate that is not among those that a history has `used`.
    pub fn get(&self, recipe: Recipe, used: &[Rc<Certificate>]) -> Rc<Certificate> {
        let mut issued = self.issued.borrow_mut();
        let mut known = issued.iter();
        if let Some(known) = known.find(|it| it.recipe == recipe && !used.contains(it)) {
            return known.clone();
        }

        let (pair, root_pem) = self.issue(recipe, issued.len());
        let chain = ders(&pem::certificates(pair.certificates_pem().as_bytes()).unwrap());
        let leaf = chain[0].clone();
        let certificate = Rc::new(Certificate {
            number: issued.len(),
            recipe,
            pair,
            root_pem,
            chain,
        });
        issued.push(certificate.clone());
        self.by_leaf.borrow_mut().insert(leaf, certificate.clone());
        certificate
    }

    /// Issues a certificate, and also returns its root.
    fn issue(&self, recipe: Recipe, number: usize) -> (PemPair, String) {
        let authority = self.authorities.get(recipe.ca as usize);
        if let (Some(Flaw::Damage(edit, position)), Some((root, _))) = (recipe.flaw, authority) {
            let pair = damage::chain(root, recipe.names[0], Some((edit, position)));
            return (pair, root.pem());
        }

        let names: Vec<_> = recipe.names.iter().map(ToString::to_string).collect();
        let mut params = CertificateParams::new(names).unwrap();
        params.distinguished_name.push(DnType::CommonName, "shop");
        params.serial_number = Some((number as u64 + 1).into());
        params.use_authority_key_identifier_extension = authority.is_some();
        params.not_before = (self.start - 3600).to_date_time().unwrap();
        if recipe.flaw == Some(Flaw::ShortLived) {
            params.not_after = (self.start + LATE - 3600).to_date_time().unwrap();
        }

        let mut key = match recipe.key {
            Key::Ecdsa => KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
            Key::Rsa => KeyPair::from_pem(RSA_KEY).unwrap(),
        };
        let (leaf_pem, mut chain_pem, root_pem) = match authority {
            Some((root, issuing)) if recipe.flaw == Some(Flaw::OldBundle) => {
                let next = damage::ca_params(&format!("issuing {number}"));
                let next = CertifiedIssuer::signed_by(
                    next,
                    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
                    root,
                );
                let leaf = params.signed_by(&key, &next.unwrap()).unwrap();
                (leaf.pem(), issuing.pem() + &root.pem(), root.pem())
            }
            Some((root, issuing)) if recipe.flaw == Some(Flaw::CrossSigned) => {
                let name = NAMES[recipe.ca as usize];
                let older = damage::root(&format!("{name} older root"));
                let cross = damage::ca_params(&format!("{name} root"));
                let cross = cross.signed_by(root.key(), &older).unwrap();
                let leaf = params.signed_by(&key, issuing).unwrap();
                (leaf.pem(), issuing.pem() + &cross.pem(), root.pem())
            }
            Some((root, issuing)) => {
                let leaf = params.signed_by(&key, issuing).unwrap();
                (leaf.pem(), issuing.pem(), root.pem())
            }
            None => {
                let leaf = params.self_signed(&key).unwrap();
                (leaf.pem(), String::new(), leaf.pem())
            }
        };
        match recipe.flaw {
            Some(Flaw::WrongKey) => {
                key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()
            }
            Some(Flaw::WithoutChain) => chain_pem.clear(),
            _ => {}
        }

        let key_pem = key.serialize_pem();
        let pair = PemPair {
            leaf_pem,
            chain_pem,
            key_pem,
        };
        (pair, root_pem)
    }

    /// Verifies the chain from a handshake, which the gateway may have completed. Returns `None`
    /// for the generated default certificate.
    pub fn judge(
        &self,
        chain: &[CertificateDer<'_>],
        host: &'static str,
        seconds: i64,
    ) -> Option<Served> {
        let certificate = self.by_leaf.borrow().get(&**chain.first()?)?.clone();
        let verifies = self.verifies(&certificate, (ders(chain), host, seconds));
        Some(Served {
            certificate,
            verifies,
        })
    }

    /// Whether clients would verify the configured certificate `offer` as it is.
    pub fn accepts(&self, offer: &Certificate, host: &'static str, seconds: i64) -> bool {
        offer.recipe.flaw != Some(Flaw::WrongKey)
            && self.verifies(offer, (offer.chain.clone(), host, seconds))
    }

    fn verifies(&self, certificate: &Certificate, question: VerificationInput) -> bool {
        // No client trusts a staging CA.
        if certificate.recipe.ca == Ca::Staging {
            return false;
        }

        let mut verdicts = self.verdicts.borrow_mut();
        *verdicts.entry(question).or_insert_with_key(|question| {
            let (chain, host, seconds) = question;
            let chain = chain.iter().map(|der| pem::encode("CERTIFICATE", der));
            let folder = tempfile::tempdir().unwrap();
            fs::write(folder.path().join("root"), &certificate.root_pem).unwrap();
            fs::write(folder.path().join("chain"), chain.collect::<String>()).unwrap();

            let time = (self.start + *seconds).unix();
            let arguments = format!(
                "verify -purpose sslserver -verify_hostname {host} -attime {time} \
                 -trusted root -untrusted chain chain"
            );
            let mut openssl = Command::new("openssl");
            openssl.args(arguments.split(' ')).current_dir(&folder);
            let output = openssl.output().unwrap();
            assert!(matches!(output.status.code(), Some(0 | 2)), "{output:?}");
            output.status.success()
        })
    }
}

fn ders(chain: &[CertificateDer<'_>]) -> Vec<Vec<u8>> {
    chain.iter().map(|der| der.to_vec()).collect()
}
