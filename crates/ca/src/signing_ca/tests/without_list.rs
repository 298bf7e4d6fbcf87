//! A CA that starts without a root list: from a backup, or from the state of a release that
//! predates the list.

use base64::prelude::{BASE64_STANDARD, Engine};

use super::*;

const SINCE: &str = "2026-03-01T11:30:00Z";

/// The roots of a self-signed CA and its partner during a rotation.
struct Roots {
    old: TestCa,
    new: TestCa,
    partner: TestCa,
    /// This root came back with a restore, so it has no annotation.
    unknown: TestCa,
}

impl Roots {
    fn new() -> Self {
        let [old, new, partner, unknown] =
            ["old", "new", "partner", "unknown"].map(|name| TestCa::root(params(name)));
        Self {
            old,
            new,
            partner,
            unknown,
        }
    }

    /// Writes the Secret and the ConfigMap of `phase`, where 0 is before the rotation.
    fn write(&self, mesh: &Mesh, phase: usize) -> RawSecret {
        let signer = if phase < 2 { &self.old } else { &self.new };
        let trusted = match phase {
            0 => vec![&self.old, &self.partner, &self.unknown],
            1 | 2 => vec![&self.old, &self.partner, &self.unknown, &self.new],
            _ => vec![&self.new, &self.partner],
        };
        let roots: String = trusted.iter().map(|root| root.signer().to_pem()).collect();

        let mut data = vec![
            ("ca-cert.pem", signer.signer().to_pem()),
            ("ca-key.pem", signer.key.serialize_pem()),
            ("root-cert.pem", roots.clone()),
        ];
        let mut annotations = vec![
            (
                "foreign-roots",
                self.partner.signer().fingerprint().to_string(),
            ),
            ("longest-life", "31536000".to_owned()),
        ];
        if phase == 1 {
            data.push(("next-ca-cert.pem", self.new.signer().to_pem()));
            data.push(("next-ca-key.pem", self.new.key.serialize_pem()));
            annotations.extend([
                ("rollover-phase", "trust".into()),
                ("rollover-since", SINCE.into()),
            ]);
        } else if phase == 2 {
            annotations.extend([
                ("rollover-phase", "sign".into()),
                ("rollover-since", SINCE.into()),
            ]);
        }

        let mut secret = RawSecret::new(mesh.root.secret_name(), "istio.io/ca-root");
        for (name, text) in data {
            secret.data.insert(name.to_owned(), text.into());
        }
        for (name, text) in annotations {
            secret
                .annotations
                .insert(format!("ca.portcullis.dev/{name}"), text);
        }
        mesh.put(secret.clone());

        let name = ObjectName::new(STORAGE, LEGACY_MAP);
        let mut contents = mesh.store.contents();
        let map = contents
            .config_maps
            .entry(name.clone())
            .or_insert(RawConfigMap {
                name,
                labels: [("portcullis.dev/ca-namespace".into(), STORAGE.into())].into(),
                data: Default::default(),
                version: Some(ResourceVersion("earlier".into())),
            });
        map.data
            .insert("caTLSRootCert".into(), BASE64_STANDARD.encode(roots));
        map.data
            .insert("portcullis-history".into(), "00000000000000aa".into());
        secret
    }
}

#[tokio::test]
async fn upgrade_continues_a_rotation_from_any_phase() {
    for phase in 0..3 {
        let (mesh, roots) = (Mesh::new(), Roots::new());
        let written = roots.write(&mesh, phase);

        let authority = mesh.start().await.unwrap().authority().load_full();
        assert_eq!(
            authority.signer().to_pem().as_bytes(),
            written.bytes("ca-cert.pem")
        );
        assert!(
            authority
                .roots()
                .same_as(&RootBundle::from_pem_lossy(written.bytes("root-cert.pem")))
        );

        // A backup taken now still has the phase.
        let secret = mesh.own_secret();
        assert_eq!(secret.data, written.data);
        for (name, value) in &written.annotations {
            assert_eq!(secret.annotations[name], *value, "phase {phase}");
        }

        for _ in phase..3 {
            next_phase(&mesh.store).await;
        }
        let authority = mesh.start().await.unwrap().authority().load_full();
        assert_eq!(authority.roots().len(), 2);
        assert!(mesh.trusts(roots.partner.signer()) && !mesh.trusts(roots.old.signer()));
        assert_eq!(authority.signer() == roots.new.signer(), phase > 0);
    }
}

#[tokio::test]
async fn changes_during_a_rollback_survive_the_next_upgrade() {
    let (mesh, roots) = (Mesh::new(), Roots::new());
    let backup = roots.write(&mesh, 0);
    let mut running = mesh.start().await.unwrap();

    roots.write(&mesh, 3);
    running.reconcile(NOW).await;
    mesh.put(backup);

    for ca in [&mut running, &mut mesh.start().await.unwrap()] {
        ca.reconcile(NOW).await;
        assert_eq!(ca.authority().load().signer(), roots.new.signer());
        for retired in [&roots.old, &roots.unknown] {
            assert_eq!(
                mesh.state_of(retired.signer()).await,
                Some(RootState::Retired)
            );
        }
    }
}

#[tokio::test]
async fn upgrade_during_move_to_plugged_in_ca_keeps_old_root() {
    let (mesh, roots) = (Mesh::new(), Roots::new());
    roots.write(&mesh, 0);
    let signer = roots.partner.below(params("mesh"));
    mesh.plug(&signer, &[&roots.partner], "");

    mesh.start().await.unwrap();
    assert!(mesh.leaf().is_issued_by(signer.signer()));
    let state = mesh.state_of(roots.old.signer()).await.unwrap();
    assert!(state.is_previous() && state.may_renew());
}

#[tokio::test]
async fn a_backup_of_the_secret_keeps_the_phase_and_the_peers() {
    let (mesh, roots) = (Mesh::new(), Roots::new());
    roots.write(&mesh, 0);
    mesh.start().await.unwrap();

    for _ in 0..2 {
        next_phase(&mesh.store).await;
        let original = mesh.commands().signer().await.unwrap().list;

        let rebuilt = Mesh::new();
        rebuilt.put(mesh.own_secret());
        rebuilt.start().await.unwrap();
        let restored = rebuilt.commands().signer().await.unwrap().list;

        assert_eq!(restored.rotation(), original.rotation());
        assert_eq!(
            restored.state_of(roots.partner.signer()),
            Some(RootState::peer(PeerOrigin::Command))
        );
    }
}
