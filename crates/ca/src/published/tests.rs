use portcullis_base::pem::encode;

use super::*;
use crate::accounts::AccountOptions;
use crate::authority::TrustWarning;
use crate::clock::{JUMP_GRACE, Reading};
use crate::controller::{Controller, ControllerOptions};
use crate::distribution::RootConfigMaps;
use crate::fixtures::{
    NOW, TestCa, account, ca_params, hours, namespace, openssl_verify, revocation_list_at,
};
use crate::metrics::Metrics;
use crate::roots::{self, rollover};
use crate::signing_ca::{CaSource, SigningCaError};
use crate::store::memory::MemoryStore;
use crate::store::{RawConfigMap, RawSecret, ResourceVersion};

const STORAGE: &str = "istio-system";
const ELEVEN_YEARS: time::Duration = time::Duration::days(11 * 365);

struct Mesh {
    store: MemoryStore,
    root: RootOptions,
}

fn params(name: &str) -> rcgen::CertificateParams {
    let mut params = ca_params(name);
    params.key_usages.push(rcgen::KeyUsagePurpose::CrlSign);
    params
}

fn company() -> (TestCa, TestCa) {
    let root = TestCa::root(params("root"));
    let signer = root.below(params("mesh"));
    (root, signer)
}

fn list(issuer: &TestCa, revoked: &[&str], at: OffsetDateTime) -> String {
    encode("X509 CRL", &revocation_list_at(issuer, revoked, at))
}

impl Mesh {
    fn new() -> Self {
        let store = MemoryStore::default();
        store.contents().namespaces = vec![namespace(STORAGE, &[]), namespace("shop", &[])];
        store.contents().accounts = vec![account("shop", "web")];
        Self {
            store,
            root: RootOptions::default(),
        }
    }

    fn plug(&self, signer: &TestCa, roots: &[&TestCa], lists: &str) {
        let mut secret = RawSecret::new(ObjectName::new(STORAGE, "cacerts"), "kubernetes.io/tls");
        let roots: String = roots.iter().map(|it| it.signer().to_pem()).collect();
        let files = [
            ("tls.crt", signer.signer().to_pem()),
            ("tls.key", signer.key.serialize_pem()),
            ("ca.crt", roots),
            ("ca-crl.pem", lists.into()),
        ];
        secret.data = files
            .map(|(name, text)| (name.to_owned(), text.into()))
            .into();
        self.put(secret);
    }

    fn put(&self, secret: RawSecret) {
        let version = Some(ResourceVersion(fastrand::u64(..).to_string()));
        self.store
            .contents()
            .secrets
            .insert(secret.name.clone(), RawSecret { version, ..secret });
    }

    fn lose(&self) {
        self.store
            .contents()
            .secrets
            .retain(|name, _| &*name.namespace != STORAGE);
    }

    async fn start(&self) -> Result<Controller<MemoryStore>, SigningCaError> {
        self.start_at(NOW).await
    }

    async fn start_at(
        &self,
        now: OffsetDateTime,
    ) -> Result<Controller<MemoryStore>, SigningCaError> {
        let accounts = Some(AccountOptions::default());
        let options = ControllerOptions {
            root: self.root.clone(),
            accounts,
            hosts: None,
            maps: RootConfigMaps::default(),
        };
        let mut ca = Controller::start(
            self.store.clone(),
            options,
            &CaSource::Store,
            Metrics::default(),
            || now,
        )
        .await?;
        ca.reconcile(now).await;
        Ok(ca)
    }

    async fn waits(&self) -> String {
        let writes = self.store.contents().writes;
        let error = self.start().await.err().unwrap();
        assert!(
            error.lacks_signer() && self.store.contents().writes == writes,
            "{error}"
        );
        error.to_string()
    }

    fn of_web(&self, key: &str) -> String {
        String::from_utf8(
            self.store.contents().secrets[&ObjectName::new("shop", "istio.web")]
                .bytes(key)
                .into(),
        )
        .unwrap()
    }

    fn leaf(&self) -> ParsedCertificate {
        ParsedCertificate::first_from_pem(self.of_web("cert-chain.pem").as_bytes()).unwrap()
    }

    fn trusts(&self, root: &ParsedCertificate) -> bool {
        self.of_web("root-cert.pem").contains(&root.to_pem())
    }

    fn lists(&self) -> String {
        self.store.contents().config_maps[&ObjectName::new("shop", CRL_MAP)].data[CRL_KEY].clone()
    }
}

#[tokio::test]
async fn a_start_without_the_signer_waits_until_the_root_is_given_up_by_its_fingerprint() {
    let (mut mesh, (root, signer), (other_root, other)) = (Mesh::new(), company(), company());
    mesh.plug(&signer, &[&root], "");
    mesh.start().await.unwrap();
    mesh.lose();
    assert!(
        mesh.waits()
            .await
            .contains(&format!("--replace-root {}", root.signer().fingerprint()))
    );
    for roots in [&[&other_root][..], &[&root, &other_root]] {
        mesh.plug(&other, roots, "");
        assert!(
            mesh.waits()
                .await
                .contains("does not lead to the published root")
        );
    }
    mesh.root.replaced_root = Some(other_root.signer().fingerprint());
    mesh.waits().await;
    mesh.root.replaced_root = Some(root.signer().fingerprint());
    mesh.lose();
    mesh.start().await.unwrap();
    assert!(!mesh.trusts(root.signer()));
    mesh.lose();
    mesh.waits().await;
}

#[tokio::test]
async fn only_roots_of_its_own_storage_namespace_make_the_ca_wait() {
    let published = async |change: fn(&ObjectName, &mut RawConfigMap) -> bool| {
        let (mesh, (root, signer)) = (Mesh::new(), company());
        mesh.plug(&signer, &[&root], "");
        mesh.start().await.unwrap();
        mesh.store.contents().config_maps.retain(change);
        Published::read(&mesh.store, STORAGE).await.unwrap()
    };
    let admits = |published: Published| published.admit_new_root(&RootOptions::default()).is_ok();
    assert!(!admits(
        published(|name, _| *name.name == *LEGACY_MAP).await
    ));
    assert!(admits(
        published(|name, _| &*name.namespace == "shop").await
    ));
    let of_istiod = published(|name, map| {
        map.labels.clear();
        *name.name == *ROOT_MAP
    });
    assert!(!admits(of_istiod.await));
    let of_another = published(|_, map| {
        map.labels
            .insert("portcullis.dev/ca-namespace".into(), "other".into())
            .is_some()
    });
    assert!(admits(of_another.await));
}

#[tokio::test]
async fn a_refused_signer_is_reported_while_the_working_one_stays() {
    let (mesh, (root, signer)) = (Mesh::new(), company());
    mesh.plug(&signer, &[&root], "");
    let (mut ca, leaf) = (mesh.start().await.unwrap(), mesh.leaf());
    // The DER of `permitted;URI:other.example`.
    let constraint = [
        &[0x30, 19, 0xa0, 17, 0x30, 15, 0x86, 13][..],
        b"other.example",
    ]
    .concat();
    let mut constrained = params("constrained");
    constrained
        .custom_extensions
        .push(rcgen::CustomExtension::from_oid_content(
            &[2, 5, 29, 30],
            constraint,
        ));
    let (revoked, (next_root, next)) = (root.below(params("revoked")), company());
    for (candidate, roots, lists, reason) in [
        (
            &root.below(constrained),
            &[&root][..],
            String::new(),
            "cannot issue for the trust domain cluster.local",
        ),
        (
            &revoked,
            &[&root],
            list(&root, &[&revoked.signer().serial], NOW),
            "is revoked",
        ),
        (
            &next,
            &[&root, &next_root],
            String::new(),
            "give it the new root first",
        ),
    ] {
        mesh.plug(candidate, roots, &lists);
        for _ in 0..2 {
            ca.reconcile(NOW).await;
            assert!(
                ca.root_error().unwrap().contains(reason),
                "{:?}",
                ca.root_error()
            );
        }
        assert_eq!(
            (ca.authority().load().signer(), &mesh.leaf()),
            (signer.signer(), &leaf)
        );
    }
}

#[tokio::test]
async fn a_revoked_secret_gets_a_new_key_and_a_revoked_signer_issues_nothing() {
    let (mesh, (root, signer)) = (Mesh::new(), company());
    mesh.plug(&signer, &[&root], "");
    let (mut ca, first) = (mesh.start().await.unwrap(), mesh.leaf());
    mesh.plug(
        &signer,
        &[&root],
        &list(&signer, &[&first.serial], NOW - hours(5)),
    );
    ca.reconcile(NOW).await;
    let second = mesh.leaf();
    assert_ne!(second.public_key_info, first.public_key_info);
    assert_eq!(
        ca.warnings(NOW),
        [
            TrustWarning::ListExpired("mesh".into()),
            TrustWarning::ListMissing("CN=root".into())
        ]
    );

    let of_root = list(&root, &[&signer.signer().serial], NOW);
    mesh.plug(&signer, &[&root], &of_root);
    ca.reconcile(NOW).await;
    assert!(mesh.leaf() == second && mesh.lists().starts_with(&of_root));
    assert!(
        matches!(ca.warnings(NOW)[0], TrustWarning::Revoked(_))
            && ca.authority().load().can_issue(NOW).is_err()
    );
    mesh.plug(&signer, &[&root], "");
    assert!(mesh.waits().await.contains("a published list revokes"));
}

#[tokio::test]
async fn an_older_or_missing_list_undoes_no_revocation() {
    let (mesh, (root, signer)) = (Mesh::new(), company());
    let [older, current, newer] =
        [-2, -1, 0].map(|minutes| list(&signer, &["07"], NOW + time::Duration::minutes(minutes)));
    mesh.plug(&signer, &[&root], &current);
    let mut ca = mesh.start().await.unwrap();
    for (stored, published) in [(&*older, &current), ("", &current), (&*newer, &newer)] {
        mesh.plug(&signer, &[&root], stored);
        ca.reconcile(NOW).await;
        assert_eq!(
            (&mesh.lists(), &ca.authority().load().revocations_pem()),
            (published, published)
        );
        assert_eq!(
            ca.warnings(NOW).contains(&TrustWarning::ListsInherited),
            stored != published
        );
    }
}

#[tokio::test]
async fn the_list_of_a_former_signer_stays_while_its_certificates_can_be_valid() {
    let mut lasting = params("root");
    lasting.not_after = NOW + time::Duration::days(365);
    let (mesh, root) = (Mesh::new(), TestCa::root(lasting.clone()));
    lasting.distinguished_name = params("next").distinguished_name;
    let (former, next) = (root.below(params("former")), root.below(lasting));
    let [of_root, of_former] = [&root, &former].map(|issuer| list(issuer, &["07"], NOW));
    mesh.plug(&former, &[&root], &(of_root.clone() + &of_former));
    let mut ca = mesh.start().await.unwrap();
    mesh.plug(&former, &[&root], &of_former);
    ca.reconcile(NOW).await;
    assert!(mesh.lists().contains(&of_root));
    mesh.plug(&next, &[&root], &(of_root + &list(&next, &[], NOW)));
    ca.reconcile(NOW).await;
    assert!(mesh.lists().contains(&of_former) && ca.warnings(NOW).is_empty());

    for error in [time::Duration::minutes(-50), ELEVEN_YEARS] {
        ca.reconcile(NOW + error).await;
        ca.reconcile(NOW).await;
        assert!(mesh.lists().contains(&of_former), "{error}");
    }

    let wall = NOW + time::Duration::days(91);
    let booted = std::time::Instant::now();
    let time = ca.time(Reading {
        wall,
        monotonic: booted,
    });
    ca.reconcile(time).await;
    assert!(mesh.lists().contains(&of_former), "the time is not proven");

    let time = ca.time(Reading {
        wall: wall + JUMP_GRACE,
        monotonic: booted + JUMP_GRACE,
    });
    ca.reconcile(time).await;
    assert!(!mesh.lists().contains(&of_former));
}

#[tokio::test]
async fn a_backup_removes_no_root_but_the_next_step_and_an_edit_do() {
    let (mesh, (old, first), (new, second)) = (Mesh::new(), company(), company());
    let restarted = async |signer, roots: &[&TestCa]| {
        mesh.plug(signer, roots, "");
        mesh.start().await.unwrap()
    };
    restarted(&first, &[&old]).await;
    let mut ca = restarted(&first, &[&old, &new]).await;
    mesh.plug(&first, &[&old], "");
    ca.reconcile(NOW).await;
    assert!(
        !mesh.trusts(new.signer()),
        "the operator takes the step back"
    );

    restarted(&first, &[&old, &new]).await;
    restarted(&second, &[&old, &new]).await;
    for _ in 0..2 {
        let ca = restarted(&first, &[&old]).await;
        assert!(mesh.trusts(new.signer()) && mesh.leaf().is_issued_by(first.signer()));
        assert_eq!(
            ca.warnings(NOW),
            [TrustWarning::RootInherited(new.signer().describe())]
        );
    }
    restarted(&second, &[&new]).await;
    assert!(!mesh.trusts(old.signer()));
    assert_eq!(
        openssl_verify(
            &mesh.of_web("cert-chain.pem"),
            &mesh.of_web("root-cert.pem"),
            NOW
        ),
        Ok(())
    );
    mesh.plug(&first, &[&old], "");
    mesh.waits().await;
}

#[tokio::test]
async fn a_self_signed_backup_keeps_later_roots_through_its_next_renewal() {
    for phases in [1, 2] {
        let mesh = Mesh::new();
        let first = mesh.start().await.unwrap().authority().load_full();
        let backup = mesh.store.contents().secrets[&mesh.root.secret_name()].clone();
        for _ in 0..phases {
            rollover::advance(
                &mesh.store,
                &mesh.root,
                &RootConfigMaps::default(),
                Default::default(),
                true,
                NOW,
            )
            .await
            .unwrap();
            mesh.start().await.unwrap();
        }
        let next = RootBundle::from_pem_lossy(mesh.of_web("root-cert.pem").as_bytes())
            .without(first.roots());
        mesh.put(backup);
        assert_eq!(
            mesh.start().await.unwrap().authority().load().signer(),
            first.signer()
        );
        roots::rotate(&mesh.store, &mesh.root, NOW).await.unwrap();
        mesh.start().await.unwrap();
        assert!(mesh.trusts(next.iter().next().unwrap()), "phase {phases}");
    }
}

#[tokio::test]
async fn a_self_signed_ca_hands_over_to_cacerts_once_its_root_is_published() {
    let (mesh, (root, signer)) = (Mesh::new(), company());
    let (mut ca, leaf) = (mesh.start().await.unwrap(), mesh.leaf());
    let first = ca.authority().load_full();
    mesh.plug(&signer, &[&root], "");
    ca.reconcile(NOW).await;
    assert!(ca.root_error().unwrap().contains("ca trust"));
    assert!(
        mesh.start().await.unwrap().root_error().is_some() && mesh.leaf() == leaf,
        "also after a restart"
    );
    roots::change_trusted(
        &mesh.store,
        &mesh.root,
        (&root.root_bundle(), &RootBundle::default()),
        NOW,
    )
    .await
    .unwrap();
    for _ in 0..2 {
        ca.reconcile(NOW).await;
    }
    assert!(ca.root_error().is_none() && mesh.leaf().is_issued_by(signer.signer()));

    let mut ca = mesh.start().await.unwrap();
    assert!(
        mesh.trusts(first.signer()),
        "cacerts lacks it, as that of cert-manager does"
    );

    ca.reconcile(NOW + ELEVEN_YEARS).await;
    ca.reconcile(NOW).await;
    assert!(mesh.trusts(first.signer()), "after a jump of the clock");

    mesh.store
        .contents()
        .secrets
        .remove(&mesh.root.secret_name());
    ca.reconcile(NOW).await;
    assert!(!mesh.trusts(first.signer()) && ca.warnings(NOW).is_empty());
}

#[tokio::test]
async fn a_signer_with_p_521_and_without_key_identifiers_keeps_its_secrets() {
    let mut params = params("root");
    params.is_ca = rcgen::IsCa::NoCa;
    params.use_authority_key_identifier_extension = false;
    params
        .custom_extensions
        .push(rcgen::CustomExtension::from_oid_content(
            &[2, 5, 29, 19],
            vec![0x30, 3, 1, 1, 0xff],
        ));
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P521_SHA512).unwrap();
    let (mesh, root) = (Mesh::new(), TestCa::with_key(None, params, key.into()));
    mesh.plug(&root, &[&root], "");
    let (mut ca, leaf) = (mesh.start().await.unwrap(), mesh.leaf());
    ca.reconcile(NOW).await;
    assert_eq!((&mesh.leaf(), &leaf.authority_key_id), (&leaf, &None));
}

#[tokio::test]
async fn a_backup_that_starts_with_a_clock_ahead_keeps_the_later_roots() {
    let mesh = Mesh::new();
    mesh.start().await.unwrap();
    let backup = mesh.store.contents().secrets[&mesh.root.secret_name()].clone();

    let (later, _) = company();
    let change = (&later.root_bundle(), &RootBundle::default());
    roots::change_trusted(&mesh.store, &mesh.root, change, NOW)
        .await
        .unwrap();
    mesh.start().await.unwrap();

    mesh.put(backup);
    mesh.start_at(NOW + ELEVEN_YEARS).await.unwrap();
    mesh.start().await.unwrap();
    assert!(mesh.trusts(later.signer()));
}
