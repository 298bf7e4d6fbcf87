mod revocation;
mod without_list;

use portcullis_base::names::object::ObjectName;
use portcullis_base::pem::encode;

use super::*;
use crate::accounts::AccountOptions;
use crate::authority::TrustWarning;
use crate::bundle::RootBundle;
use crate::clock::{JUMP_GRACE, WallAndMonotonic};
use crate::commands::{CommandError, Commands, RotateKeyOptions};
use crate::controller::{CaController, ControllerOptions};
use crate::distribution::{CRL_KEY, CRL_MAP, LEGACY_MAP, ROOT_MAP, RootConfigMaps};
use crate::fixtures::{
    FORCED, HOUR, NOW, TestCa, account, ca_params, commands, hours, namespace, next_phase,
    openssl_verify, revocation_list_at, web,
};
use crate::metrics::CaMetrics;
use crate::own_certificate::OwnCertificate;
use crate::root_list::{PeerOrigin, RootState};
use crate::store::memory::MemoryStore;
use crate::store::{RawConfigMap, RawSecret, ResourceVersion, StoreError};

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
        let roots = roots.iter().map(|it| it.signer().to_pem()).collect();
        self.plug_text(signer, roots, lists);
    }

    fn plug_text(&self, signer: &TestCa, roots: String, lists: &str) {
        let mut secret = RawSecret::new(ObjectName::new(STORAGE, "cacerts"), "kubernetes.io/tls");
        let mut chain = signer.signer().to_pem();
        chain.extend(signer.chain().iter().skip(1).map(ParsedCertificate::to_pem));
        let files = [
            ("tls.crt", chain),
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

    fn secret(&self, name: &str) -> RawSecret {
        self.store.contents().secrets[&ObjectName::new(STORAGE, name)].clone()
    }

    /// Cuts the root list off at a field that an earlier release lacks, and deletes the CA's copy.
    fn truncate_list(&self, field: &str) {
        self.lose();
        let mut contents = self.store.contents();
        let name = ObjectName::new(STORAGE, LEGACY_MAP);
        let map = contents.config_maps.get_mut(&name).unwrap();
        let list = map.data.get_mut("portcullis-roots").unwrap();
        list.replace_range(list.find(field).unwrap().., "}");
    }

    fn own_secret(&self) -> RawSecret {
        self.store.contents().secrets[&self.root.secret_name()].clone()
    }

    fn commands(&self) -> Commands<'_, MemoryStore> {
        commands(&self.store, &self.root, NOW)
    }

    async fn state_of(&self, root: &ParsedCertificate) -> Option<RootState> {
        self.commands().signer().await.unwrap().list.state_of(root)
    }

    /// Deletes all of the CA's Secrets, including its copy of the key.
    fn lose(&self) {
        self.store
            .contents()
            .secrets
            .retain(|name, _| &*name.namespace != STORAGE);
    }

    async fn start(&self) -> Result<CaController<MemoryStore>, SigningCaError> {
        self.start_at(NOW).await
    }

    async fn start_at(
        &self,
        now: OffsetDateTime,
    ) -> Result<CaController<MemoryStore>, SigningCaError> {
        let accounts = Some(AccountOptions::default());
        let options = ControllerOptions {
            root: self.root.clone(),
            accounts,
            hosts: None,
            maps: RootConfigMaps::default(),
        };
        let mut ca = CaController::start(
            self.store.clone(),
            options,
            &CaSource::Store,
            CaMetrics::default(),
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
async fn lost_signer_waits_until_the_root_is_replaced() {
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
        assert!(mesh.waits().await.contains("which workloads do not trust"));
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
        mesh.lose();
        mesh.start().await
    };
    let admits = |started: Result<CaController<MemoryStore>, _>| started.is_ok();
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
    let of_another = published(|name, map| {
        map.labels
            .insert("portcullis.dev/ca-namespace".into(), "other".into());
        *name.name == *ROOT_MAP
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
            "cannot issue for this trust domain",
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
            "run `portcullis ca trust` with it",
        ),
    ] {
        mesh.plug(candidate, roots, &lists);
        for is_restarted in [false, true] {
            if is_restarted {
                ca = mesh.start().await.unwrap();
            }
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
async fn root_dropped_from_files_stays_retired_after_restore() {
    let (mesh, (old, first), (new, second)) = (Mesh::new(), company(), company());
    let restarted = async |signer, roots: &[&TestCa]| {
        mesh.plug(signer, roots, "");
        mesh.start().await.unwrap()
    };
    restarted(&first, &[&old]).await;
    restarted(&first, &[&old, &new]).await;
    restarted(&second, &[&old, &new]).await;
    let ca = restarted(&first, &[&old]).await;
    assert!(
        ca.root_error()
            .unwrap()
            .contains("belongs to the previous root")
    );
    assert!(mesh.leaf().is_issued_by(second.signer()));
    assert!(mesh.trusts(old.signer()) && mesh.trusts(new.signer()));

    assert_eq!(restarted(&second, &[&new]).await.warnings(NOW), []);
    assert_eq!(mesh.state_of(old.signer()).await, Some(RootState::Retired));
    for (signer, roots) in [(&first, &[&old][..]), (&second, &[&old, &new])] {
        let ca = restarted(signer, roots).await;
        assert!(!mesh.trusts(old.signer()));
        assert!(
            ca.root_error().is_some()
                || ca.warnings(NOW) == [TrustWarning::RootRetired(old.signer().describe())]
        );
        assert_eq!(
            openssl_verify(
                &mesh.of_web("cert-chain.pem"),
                &mesh.of_web("root-cert.pem"),
                NOW
            ),
            Ok(())
        );
    }
}

#[tokio::test]
async fn a_typo_among_the_roots_is_reported_and_retires_none() {
    let (mesh, (old, first), (new, second)) = (Mesh::new(), company(), company());
    for signer in [&first, &second] {
        mesh.plug(signer, &[&old, &new], "");
        mesh.start().await.unwrap();
    }

    let [old_pem, new_pem] = [&old, &new].map(|root| root.signer().to_pem());
    for typo in [
        format!("{new_pem}root: {old_pem}"),
        new_pem.clone() + &old_pem.replacen('-', "", 1),
        new_pem.clone() + &old_pem.replace("CERTIFICATE", "TRUSTED CERTIFICATE"),
    ] {
        mesh.plug_text(&second, typo, "");
        let ca = mesh.start().await.unwrap();
        assert_eq!(ca.warnings(NOW)[0], TrustWarning::RootsUnread("ca.crt"));
        assert!(mesh.trusts(old.signer()));
    }

    mesh.plug_text(&second, format!("{}{old_pem}", new_pem.trim_end()), "");
    assert_eq!(mesh.start().await.unwrap().warnings(NOW), []);
    assert!(mesh.trusts(old.signer()));

    mesh.plug_text(&second, format!("# ----- Root -----\n{new_pem}"), "");
    assert_eq!(mesh.start().await.unwrap().warnings(NOW), []);
    assert!(!mesh.trusts(old.signer()));
}

#[tokio::test]
async fn a_peer_leaves_with_the_files_unless_a_command_added_it() {
    let (mesh, (root, signer), (peer, _)) = (Mesh::new(), company(), company());
    let state_with = async |roots: &[&TestCa]| {
        mesh.plug(&signer, roots, "");
        mesh.start().await.unwrap();
        mesh.state_of(peer.signer()).await
    };

    let from_files = Some(RootState::peer(PeerOrigin::Files));
    assert_eq!(state_with(&[&root, &peer]).await, from_files);
    assert_eq!(state_with(&[&root]).await, None);
    assert!(!mesh.trusts(peer.signer()));
    assert_eq!(state_with(&[&root, &peer]).await, from_files);

    mesh.commands().trust(&peer.root_bundle()).await.unwrap();
    let from_command = Some(RootState::peer(PeerOrigin::Command));
    assert_eq!(state_with(&[&root]).await, from_command);
}

#[tokio::test]
async fn files_with_an_earlier_signing_certificate_drop_no_root() {
    let (mesh, (root, first), (peer, _)) = (Mesh::new(), company(), company());
    let second = root.below(params("second"));
    let mut older = params("older");
    older.not_before -= hours(1);

    mesh.plug(&first, &[&root], "");
    let mut ca = mesh.start().await.unwrap();
    mesh.plug(&second, &[&root, &peer], "");
    ca.reconcile(NOW).await;

    // The CA has seen the first backup, and only knows the date of the other.
    for restored in [&first, &root.below(older)] {
        mesh.plug(restored, &[&root], "");
        for _ in 0..2 {
            ca.reconcile(NOW).await;
        }
        assert!(mesh.leaf().is_issued_by(restored.signer()) && mesh.trusts(peer.signer()));
        assert_eq!(
            ca.warnings(NOW),
            [TrustWarning::RootNotInFiles(peer.signer().describe())]
        );
    }

    mesh.plug(&root.below(params("third")), &[&root], "");
    ca.reconcile(NOW).await;
    assert!(!mesh.trusts(peer.signer()));
}

#[tokio::test]
async fn a_new_signing_certificate_drops_the_roots_that_its_files_lack() {
    let (mesh, (old, first), (new, second)) = (Mesh::new(), company(), company());
    let [(one, _), (other, _)] = [company(), company()];
    let trusted_with = async |signer: &TestCa, roots: &[&TestCa]| {
        mesh.plug(signer, roots, "");
        mesh.start().await.unwrap();
        assert!(mesh.leaf().is_issued_by(signer.signer()));
        [&old, &one, &other].map(|root| mesh.trusts(root.signer()))
    };

    trusted_with(&first, &[&old, &new, &one, &other]).await;
    let renewed = old.below(params("renewed"));
    let trusted = trusted_with(&renewed, &[&old, &new, &other]).await;
    assert_eq!(trusted, [true, false, true]);

    // Workloads still have certificates under the old root, so only a later edit drops it.
    assert_eq!(trusted_with(&second, &[&new]).await, [true, false, false]);
    let [third, fourth, fifth] = ["3", "4", "5"].map(|name| new.below(params(name)));
    assert_eq!(trusted_with(&third, &[&new]).await, [true, false, false]);

    trusted_with(&fourth, &[&old, &new]).await;
    assert_eq!(trusted_with(&fifth, &[&new]).await, [false; 3]);
    assert_eq!(mesh.state_of(old.signer()).await, Some(RootState::Retired));
}

#[tokio::test]
async fn upgrade_retires_no_previously_dropped_root() {
    let (mesh, (old, first), (new, second)) = (Mesh::new(), company(), company());
    for signer in [&first, &second] {
        mesh.plug(signer, &[&old, &new], "");
        mesh.start().await.unwrap();
    }

    // A root list from 0.5 has no record of the files.
    mesh.truncate_list(r#","supplied""#);
    mesh.plug(&second, &[&new], "");

    for _ in 0..2 {
        mesh.start().await.unwrap();
        assert!(mesh.state_of(old.signer()).await.unwrap().is_previous());
    }
}

#[tokio::test]
async fn cert_manager_root_change_needs_trust_and_three_phases() {
    for by_flag in [false, true] {
        let (mut mesh, (old, first), (new, second)) = (Mesh::new(), company(), company());
        mesh.plug(&first, &[&old], "");
        mesh.start().await.unwrap();
        mesh.plug(&second, &[&new], "");
        let observe = async |mesh: &Mesh| {
            mesh.start().await.unwrap();
            let signs = mesh.leaf().is_issued_by(second.signer());
            (mesh.trusts(old.signer()), mesh.trusts(new.signer()), signs)
        };
        assert_eq!(observe(&mesh).await, (true, false, false));

        if by_flag {
            mesh.root.extra_roots = new.root_bundle();
        } else {
            mesh.commands().trust(&new.root_bundle()).await.unwrap();
        }
        for _ in 0..2 {
            assert_eq!(observe(&mesh).await, (true, true, false));
        }
        assert_eq!(mesh.start().await.unwrap().root_error(), None);

        next_phase(&mesh.store).await;
        assert_eq!(observe(&mesh).await, (true, true, true));
        next_phase(&mesh.store).await;
        assert_eq!(observe(&mesh).await, (false, true, true));
    }
}

#[tokio::test]
async fn without_the_old_key_the_next_one_waits_for_phase_2() {
    for has_old_signer_expired in [false, true] {
        let (mesh, (old, _), (new, second)) = (Mesh::new(), company(), company());
        let mut short = params("first");
        short.not_after = NOW + hours(10);
        mesh.plug(&old.below(short), &[&old], "");
        mesh.start().await.unwrap();
        let leaf = mesh.leaf();

        mesh.lose();
        mesh.plug(&second, &[&new], "");
        mesh.commands().trust(&new.root_bundle()).await.unwrap();
        let mut ca = mesh.start().await.unwrap();
        assert!(mesh.leaf() == leaf && mesh.trusts(new.signer()));
        assert!(ca.root_error().unwrap().contains("start phase 2"));

        let identity = portcullis_tls::own_identity::OwnIdentity::default();
        let mut gateway = OwnCertificate::new(web().id().clone(), HOUR, identity.clone());
        gateway.refresh(&ca.authority().load_full(), NOW).unwrap();
        assert!(identity.certificate().is_none());

        if has_old_signer_expired {
            ca.reconcile(NOW + hours(11)).await;
        } else {
            let settle = Some(Duration::ZERO);
            let advance = RotateKeyOptions {
                settle,
                ..Default::default()
            };
            mesh.commands().advance(advance).await.unwrap();
            ca.reconcile(NOW).await;
        }
        assert!(mesh.leaf().is_issued_by(second.signer()));
    }
}

#[tokio::test]
async fn flag_root_ends_with_the_flag_and_stays_retired() {
    let (mut mesh, (partner, _)) = (Mesh::new(), company());
    for is_set in [true, false, true] {
        mesh.root.extra_roots = if is_set {
            partner.root_bundle()
        } else {
            RootBundle::default()
        };
        mesh.start().await.unwrap();
        assert_eq!(mesh.trusts(partner.signer()), is_set);
        assert!(
            !mesh
                .own_secret()
                .bytes("root-cert.pem")
                .ends_with(partner.signer().to_pem().as_bytes())
        );
    }

    mesh.commands()
        .distrust(&partner.root_bundle())
        .await
        .unwrap();
    let ca = mesh.start().await.unwrap();
    assert!(!mesh.trusts(partner.signer()));
    assert_eq!(
        ca.warnings(NOW),
        [TrustWarning::RootRetired(partner.signer().describe())]
    );
}

#[tokio::test]
async fn cancel_goes_back_one_phase_if_its_key_exists() {
    let (mesh, (root, signer)) = (Mesh::new(), company());
    let first = mesh.start().await.unwrap().authority().load_full();
    let backup = mesh.own_secret();
    assert!(matches!(
        mesh.commands().cancel().await,
        Err(CommandError::NoRotation)
    ));

    next_phase(&mesh.store).await;
    let cancelled = mesh.commands().cancel().await.unwrap();
    assert!(cancelled.authority.roots().same_as(first.roots()));
    assert_eq!(mesh.own_secret().data, backup.data);

    mesh.commands().trust(&root.root_bundle()).await.unwrap();
    mesh.plug(&signer, &[&root], "");
    mesh.start().await.unwrap();
    mesh.commands().cancel().await.unwrap();
    mesh.start().await.unwrap();
    assert!(mesh.leaf().is_issued_by(first.signer()) && mesh.trusts(root.signer()));
    mesh.commands().cancel().await.unwrap();
    assert_eq!(mesh.state_of(root.signer()).await, Some(RootState::Retired));

    next_phase(&mesh.store).await;
    next_phase(&mesh.store).await;
    assert!(matches!(
        mesh.commands().cancel().await,
        Err(CommandError::NoPreviousKey)
    ));
}

#[tokio::test]
async fn a_list_that_is_deleted_damaged_or_restored_is_written_back() {
    let (mesh, (partner, _)) = (Mesh::new(), company());
    let name = ObjectName::new(STORAGE, LEGACY_MAP);
    let mut ca = mesh.start().await.unwrap();
    mesh.commands().trust(&partner.root_bundle()).await.unwrap();
    ca.reconcile(NOW).await;
    let backup = mesh.store.contents().config_maps[&name].clone();
    mesh.commands()
        .distrust(&partner.root_bundle())
        .await
        .unwrap();
    ca.reconcile(NOW).await;

    let mut damaged = backup.clone();
    damaged.data.insert("portcullis-roots".into(), "{".into());
    for found in [None, Some(damaged), Some(backup)] {
        mesh.store.contents().config_maps.remove(&name);
        mesh.store
            .contents()
            .config_maps
            .extend(found.map(|map| (name.clone(), map)));
        ca.reconcile(NOW).await;
        assert_eq!(
            mesh.state_of(partner.signer()).await,
            Some(RootState::Retired)
        );
    }
}

#[tokio::test]
async fn command_retries_conflicts_then_fails_without_changes() {
    let (mesh, (partner, _)) = (Mesh::new(), company());
    mesh.start().await.unwrap();

    mesh.store.contents().conflicts = MAX_CONFLICTS + 1;
    let refused = mesh.commands().trust(&partner.root_bundle()).await;
    assert!(matches!(
        refused,
        Err(CommandError::NotMade(SignerProblem::ListNotStored(
            StoreError::Conflict(_)
        )))
    ));
    assert_eq!(mesh.state_of(partner.signer()).await, None);

    mesh.store.contents().conflicts = MAX_CONFLICTS;
    mesh.commands().trust(&partner.root_bundle()).await.unwrap();
    assert_eq!(
        mesh.state_of(partner.signer()).await,
        Some(RootState::peer(PeerOrigin::Command))
    );
}

#[tokio::test]
async fn commands_use_the_lifetimes_of_the_service() {
    let mut mesh = Mesh::new();
    mesh.root.lifetime = 100 * HOUR;
    for days in [400, 100] {
        mesh.root.max_workload_ttl = Some(days * 24 * HOUR);
        mesh.start().await.unwrap();
    }

    let options = RootOptions::default();
    let commands = commands(&mesh.store, &options, NOW);
    assert_eq!(
        commands.renew(false).await.unwrap().root.not_after,
        NOW + hours(100)
    );

    commands.advance(FORCED).await.unwrap();
    let refusal = commands
        .advance(Default::default())
        .await
        .unwrap_err()
        .to_string();
    assert!(refusal.ends_with("until 2027-04-05T12:00:00Z"), "{refusal}");
}

#[tokio::test]
async fn a_restored_secret_loses_no_key_and_changes_no_trust() {
    for phases in 1..=3 {
        let mesh = Mesh::new();
        mesh.start().await.unwrap();
        let backup = mesh.own_secret();
        for _ in 0..phases {
            next_phase(&mesh.store).await;
        }
        let before = mesh.start().await.unwrap().authority().load_full();
        let current = mesh.own_secret();

        mesh.put(backup);
        let of_command = mesh.commands().signer().await.unwrap().authority;
        let ca = mesh.start().await.unwrap();
        assert!(
            of_command.is_same_as(&before) && ca.authority().load().is_same_as(&before),
            "phase {phases}"
        );
        assert_eq!(ca.root_error(), None);
        for key in ["ca-key.pem", "next-ca-key.pem"] {
            assert_eq!(mesh.own_secret().bytes(key), current.bytes(key), "{key}");
        }
    }
}

#[tokio::test]
async fn previous_key_replaces_a_lost_one_until_next_rotation() {
    let mesh = Mesh::new();
    let old = mesh.start().await.unwrap().authority().load_full();
    let backup = mesh.own_secret();
    next_phase(&mesh.store).await;
    let lost = next_phase(&mesh.store).await.root;

    mesh.lose();
    mesh.put(backup);
    let ca = mesh.start().await.unwrap();
    assert!(ca.root_error().unwrap().contains("stands in"));
    assert!(mesh.trusts(&lost) && mesh.leaf().is_issued_by(old.signer()));

    for _ in 0..3 {
        next_phase(&mesh.store).await;
    }
    assert_eq!(mesh.start().await.unwrap().root_error(), None);
    assert!(!mesh.trusts(&lost) && !mesh.trusts(old.signer()));
}

#[tokio::test]
async fn cacerts_takes_over_once_its_root_is_published() {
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
    mesh.commands().trust(&root.root_bundle()).await.unwrap();
    next_phase(&mesh.store).await;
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

    next_phase(&mesh.store).await;
    ca.reconcile(NOW).await;
    assert!(!mesh.trusts(first.signer()) && ca.warnings(NOW).is_empty());
}

#[tokio::test]
async fn p521_signer_without_key_ids_keeps_its_secrets() {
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
async fn restore_with_a_clock_ahead_keeps_later_roots() {
    let mesh = Mesh::new();
    mesh.start().await.unwrap();
    let backup = mesh.store.contents().secrets[&mesh.root.secret_name()].clone();

    let (later, _) = company();
    mesh.commands().trust(&later.root_bundle()).await.unwrap();
    mesh.start().await.unwrap();

    mesh.put(backup);
    mesh.start_at(NOW + ELEVEN_YEARS).await.unwrap();
    mesh.start().await.unwrap();
    assert!(mesh.trusts(later.signer()));
}
