use std::fs::File;

use super::*;
use crate::ocsp::certificate::fingerprint;
use crate::ocsp::testing::{Ca, Issued, UnsignedResponse};

const NOW: Timestamp = Timestamp::from_unix(1_800_000_000);

struct Fixture {
    dir: tempfile::TempDir,
    cache: OcspCache,
    ca: Ca,
    leaf: Issued,
    id: Fingerprint,
    staple: Staple,
}

impl Fixture {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let cache = OcspCache::new(dir.path().join("ocsp"));
        let ca = Ca::new("issuer");
        let leaf = ca.leaf().issue();
        let id = fingerprint(&leaf.der);
        let der = UnsignedResponse::good(&leaf.der, &ca.der, NOW).sign(&ca.signer());
        let staple = verify(&der, &leaf.der, &ca.der, NOW).unwrap();
        Self {
            dir,
            cache,
            ca,
            leaf,
            id,
            staple,
        }
    }

    fn load(&self, now: Timestamp) -> Option<Staple> {
        self.cache.load(&self.id, &self.leaf.der, &self.ca.der, now)
    }

    fn file(&self) -> PathBuf {
        self.cache.file(&self.id, STAPLE).path().to_owned()
    }

    /// Puts `bytes` where the staple would be.
    fn plant(&self, bytes: &[u8]) {
        fs::create_dir_all(&self.cache.dir).unwrap();
        fs::write(self.file(), bytes).unwrap();
    }
}

#[test]
fn a_saved_staple_is_loaded_and_leaves_no_other_files() {
    let fixture = Fixture::new();
    assert_eq!(fixture.load(NOW), None);
    fixture.cache.save(&fixture.id, &fixture.staple).unwrap();
    fixture.cache.save(&fixture.id, &fixture.staple).unwrap();
    assert_eq!(fixture.load(NOW + 60), Some(fixture.staple.clone()));
    assert_eq!(fs::read_dir(&fixture.cache.dir).unwrap().count(), 1);
    fixture.cache.withdraw(&fixture.id, b"").unwrap();
    assert_eq!(fixture.load(NOW + 60), None);
}

#[test]
fn an_expired_staple_is_deleted() {
    let fixture = Fixture::new();
    fixture.cache.save(&fixture.id, &fixture.staple).unwrap();
    assert_eq!(fixture.load(NOW + 3600), None);
    assert!(!fixture.file().exists());
}

#[test]
fn corrupt_and_foreign_contents_are_ignored() {
    let fixture = Fixture::new();
    let good = fixture.staple.der.clone();
    let mut tampered = good.to_vec();
    *tampered.last_mut().unwrap() ^= 1;
    let other = fixture.ca.leaf().issue();
    let about_another =
        UnsignedResponse::good(&other.der, &fixture.ca.der, NOW).sign(&fixture.ca.signer());
    let oversized = vec![0x30; MAX_RESPONSE + 1];
    for bytes in [
        b"".as_slice(),
        b"junk",
        &good[..good.len() / 2],
        &tampered,
        &about_another,
        &oversized,
    ] {
        fixture.plant(bytes);
        assert_eq!(fixture.load(NOW), None);
    }
    // A later save replaces whatever is there.
    fixture.cache.save(&fixture.id, &fixture.staple).unwrap();
    assert_eq!(fixture.load(NOW), Some(fixture.staple.clone()));
}

#[test]
fn an_unwritable_folder_is_an_error() {
    let fixture = Fixture::new();
    fs::write(
        fixture.dir.path().join("ocsp"),
        "a file where the folder should be",
    )
    .unwrap();
    assert!(fixture.cache.save(&fixture.id, &fixture.staple).is_err());
    assert_eq!(fixture.load(NOW), None);
    fixture.cache.sweep(NOW);
}

#[test]
fn repair_retries_writes_and_restores_revocations() {
    let fixture = Fixture::new();
    let Fixture { cache, id, .. } = &fixture;
    fs::write(&cache.dir, "a file where the folder should be").unwrap();
    assert!(cache.save(id, &fixture.staple).is_err());
    fs::remove_file(&cache.dir).unwrap();
    cache.repair();
    assert_eq!(fixture.load(NOW), Some(fixture.staple.clone()));

    cache.withdraw(id, b"revoked").unwrap();
    fs::remove_dir_all(&cache.dir).unwrap();
    cache.repair();
    assert_eq!(
        *cache.file(id, WITHDRAWN).read().whole().unwrap(),
        b"revoked"
    );
    assert_eq!(fixture.load(NOW), None);
}

#[test]
fn a_failed_rename_leaves_no_temporary_file() {
    let fixture = Fixture::new();
    fs::create_dir_all(fixture.file().join("in the way")).unwrap();
    assert!(fixture.cache.save(&fixture.id, &fixture.staple).is_err());
    assert_eq!(fs::read_dir(&fixture.cache.dir).unwrap().count(), 1);
}

#[test]
fn only_expired_files_are_deleted() {
    let fixture = Fixture::new();
    fixture.cache.save(&fixture.id, &fixture.staple).unwrap();
    let dir = &fixture.cache.dir;
    let foreign_and_corrupt = ["notes.tmp".to_owned(), format!("{}.der", "0".repeat(64))];
    for name in &foreign_and_corrupt {
        File::create(dir.join(name)).unwrap();
    }

    fixture.cache.sweep(NOW + 60);
    assert!(fixture.file().exists());
    fixture.cache.sweep(NOW + 3600);
    assert!(!fixture.file().exists());
    for kept in foreign_and_corrupt {
        assert!(dir.join(&kept).exists(), "{kept}");
    }
}

#[test]
fn a_revocation_is_kept_after_its_next_update() {
    let fixture = Fixture::new();
    let sign = |answer: UnsignedResponse| answer.sign(&fixture.ca.signer());
    let recall = |now| {
        fixture
            .cache
            .recall(&fixture.id, &fixture.leaf.der, &fixture.ca.der, now)
    };
    let revoked = sign(UnsignedResponse::revoked(
        &fixture.leaf.der,
        &fixture.ca.der,
        NOW + 10,
    ));
    fixture.cache.withdraw(&fixture.id, &revoked).unwrap();
    let withdrawal = Some(NegativeStatus {
        revoked: true,
        this_update: NOW + 10,
    });
    let year = 365 * 24 * 3600;
    for now in [NOW + 10, NOW + year] {
        fixture.cache.sweep(now);
        assert_eq!(
            recall(now),
            CachedResponses {
                staple: None,
                withdrawal
            }
        );
    }
    // An older version stored a stale response from an HTTP cache.
    fixture.plant(&fixture.staple.der);
    assert_eq!(
        recall(NOW + 20),
        CachedResponses {
            staple: None,
            withdrawal
        }
    );

    let newer = sign(UnsignedResponse::good(
        &fixture.leaf.der,
        &fixture.ca.der,
        NOW + 11,
    ));
    let newer = verify(&newer, &fixture.leaf.der, &fixture.ca.der, NOW + 11).unwrap();
    fixture.cache.save(&fixture.id, &newer).unwrap();
    assert_eq!(
        recall(NOW + 20),
        CachedResponses {
            staple: Some(newer),
            withdrawal: None
        }
    );

    fixture.cache.withdraw(&fixture.id, &revoked).unwrap();
    fixture.cache.sweep(NOW + 2 * year);
    assert_eq!(fs::read_dir(&fixture.cache.dir).unwrap().count(), 0);

    // A response that another authority signed revokes nothing.
    let forged = UnsignedResponse::revoked(&fixture.leaf.der, &fixture.ca.der, NOW)
        .sign(&Ca::new("issuer").signer());
    fixture.cache.withdraw(&fixture.id, &forged).unwrap();
    assert_eq!(recall(NOW), CachedResponses::default());
}
