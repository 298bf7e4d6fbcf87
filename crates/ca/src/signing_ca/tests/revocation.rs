//! The revocation lists (CRLs) that come with a plugged-in CA.

use super::*;

/// Returns an empty CRL without a version or extensions, as `openssl ca` writes it without
/// `crlnumber`.
fn version_1_list(issuer: &TestCa) -> String {
    const ECDSA_WITH_SHA256: &[u8] = b"\x30\x0a\x06\x08\x2a\x86\x48\xce\x3d\x04\x03\x02";
    const DATES: &[u8] = b"\x17\x0d260228000000Z\x17\x0d260328000000Z";
    let element = |tag: u8, parts: &[&[u8]]| {
        let content = parts.concat();
        let length = u8::try_from(content.len()).unwrap();
        let head = if length < 128 {
            vec![tag, length]
        } else {
            vec![tag, 0x81, length]
        };
        [head, content].concat()
    };

    let body = element(0x30, &[ECDSA_WITH_SHA256, &issuer.signer().subject, DATES]);
    let signature = rcgen::SigningKey::sign(&*issuer.key, &body).unwrap();
    let signature = element(0x03, &[&[0], &signature]);
    let list = element(0x30, &[&body, ECDSA_WITH_SHA256, &signature]);
    encode("X509 CRL", &list)
}

#[tokio::test]
async fn revoked_leaf_is_reissued_and_revoked_signer_stops() {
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
    let restarted = mesh.start().await.unwrap();
    assert!(
        matches!(restarted.warnings(NOW)[0], TrustWarning::Revoked(_)) && mesh.leaf() == second
    );
}

#[tokio::test]
async fn older_or_missing_crl_undoes_no_revocation() {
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
async fn revocation_survives_restore_with_storage_out_of_scope() {
    let (mesh, (root, leaked)) = (Mesh::new(), company());
    mesh.store.contents().namespaces = vec![namespace("shop", &[])];
    let next = root.below(params("next"));
    let lists = list(&root, &[&leaked.signer().serial], NOW) + &list(&next, &[], NOW);
    mesh.plug(&leaked, &[&root], "");
    let mut ca = mesh.start().await.unwrap();
    mesh.plug(&next, &[&root], &lists);
    ca.reconcile(NOW).await;

    for restored in [&next, &leaked] {
        mesh.plug(restored, &[&root], "");
        ca = mesh.start().await.unwrap();
        assert!(mesh.leaf().is_issued_by(next.signer()));
        assert_eq!(ca.authority().load().revocations_pem(), lists);
    }
    assert!(ca.root_error().unwrap().contains("is revoked"));
}

#[tokio::test]
async fn v1_crl_is_reported_until_a_v2_crl_replaces_it() {
    let (mesh, (root, signer)) = (Mesh::new(), company());
    let of_signer = list(&signer, &[], NOW);
    mesh.plug(&signer, &[&root], &(version_1_list(&root) + &of_signer));
    let mut ca = mesh.start().await.unwrap();
    let warning = TrustWarning::ListOfVersion1("CN=root".into());
    assert_eq!(ca.warnings(NOW), [warning]);

    let lists = list(&root, &[], NOW) + &of_signer;
    mesh.plug(&signer, &[&root], &lists);
    ca.reconcile(NOW).await;
    assert_eq!((mesh.lists(), ca.warnings(NOW)), (lists, Vec::new()));
}

#[tokio::test]
async fn empty_crl_of_a_former_signer_is_kept() {
    let (mesh, (root, former)) = (Mesh::new(), company());
    let next = root.below(params("next"));
    let [of_root, of_former, of_next] = [&root, &former, &next].map(|ca| list(ca, &[], NOW));
    mesh.plug(&former, &[&root], &(of_root.clone() + &of_former));
    let mut ca = mesh.start().await.unwrap();

    mesh.plug(&next, &[&root], &(of_root + &of_next));
    ca.reconcile(NOW).await;
    assert!(mesh.lists().contains(&of_next) && mesh.lists().contains(&of_former));
    assert_eq!(ca.warnings(NOW), []);
}

#[tokio::test]
async fn former_signer_crl_is_kept_until_its_leaves_expire() {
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
    let time = ca.time(WallAndMonotonic {
        wall,
        monotonic: booted,
    });
    ca.reconcile(time).await;
    assert!(mesh.lists().contains(&of_former), "the time is not proven");

    let time = ca.time(WallAndMonotonic {
        wall: wall + JUMP_GRACE,
        monotonic: booted + JUMP_GRACE,
    });
    ca.reconcile(time).await;
    assert!(!mesh.lists().contains(&of_former));
}

#[tokio::test]
async fn an_intermediate_stays_revoked_until_its_issuer_expires() {
    let day = |days| NOW + time::Duration::days(days);
    let lasting = |name, days| {
        let mut params = params(name);
        params.not_after = day(days);
        params
    };

    for is_issuer_known in [true, false] {
        let (mesh, root) = (Mesh::new(), TestCa::root(lasting("root", 900)));
        let issuer = root.below(lasting("issuing", 500));
        let [leaked, fresh] = ["leaked", "fresh"].map(|name| issuer.below(lasting(name, 400)));
        let revocation = list(&issuer, &[&leaked.signer().serial], NOW);
        let empty = list(&fresh, &[], NOW);
        mesh.plug(&fresh, &[&root], &(revocation.clone() + &empty));
        mesh.start().await.unwrap();
        if !is_issuer_known {
            mesh.truncate_list(r#","issuers""#);
        }

        let later = root.below(lasting("later", 900));
        mesh.plug(&later, &[&root], &list(&later, &[], NOW));
        for (days, is_revoked) in [(499, true), (501, !is_issuer_known)] {
            let mut ca = mesh.start_at(day(days)).await.unwrap();
            let booted = std::time::Instant::now();
            for uptime in [Duration::ZERO, JUMP_GRACE, JUMP_GRACE] {
                let time = ca.time(WallAndMonotonic {
                    wall: day(days) + uptime,
                    monotonic: booted + uptime,
                });
                mesh.put(mesh.secret("cacerts"));
                ca.reconcile(time).await;
            }
            assert_eq!(mesh.lists().contains(&revocation), is_revoked, "{days}");
            assert!(!mesh.lists().contains(&empty));
        }

        let list = mesh.commands().signer().await.unwrap().list;
        assert!(!crate::root_list::stored::encode(&list).contains(&base64_of(&issuer)));
    }
}

fn base64_of(ca: &TestCa) -> String {
    data_encoding::BASE64.encode(ca.signer().der())
}
