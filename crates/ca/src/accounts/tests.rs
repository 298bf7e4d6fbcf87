use std::sync::Arc;

use futures_util::FutureExt;
use portcullis_tls::path::PeerRole;
use time::OffsetDateTime;

use super::*;
use crate::authority::{Authority, verify};
use crate::bundle::RootBundle;
use crate::certificate::ParsedCertificate;
use crate::fixtures::{HOUR, NOW, account, hours, namespace, openssl_verify, self_signed};
use crate::renewal::{IssueReason, RenewalAction};
use crate::roots::{RootOptions, rotate};
use crate::store::memory::MemoryStore;
use crate::store::{RawSecret, SecretBytes};

struct Fixture {
    store: MemoryStore,
    authority: Arc<Authority>,
    options: AccountOptions,
}

impl Fixture {
    async fn new() -> Self {
        let store = MemoryStore::default();
        {
            let mut contents = store.contents();
            contents.namespaces = vec![namespace("shop", &[])];
            contents.accounts = vec![account("shop", "web")];
        }
        let authority = self_signed(&store).await.authority;
        Self {
            store,
            authority,
            options: AccountOptions::default(),
        }
    }

    async fn pass(&self, now: OffsetDateTime) -> ReconcileSummary {
        reconcile_all(
            &self.store,
            &self.authority,
            &self.options,
            &Default::default(),
            now,
        )
        .await
        .unwrap()
    }

    fn secret(&self) -> Option<RawSecret> {
        self.store
            .contents()
            .secrets
            .get(&ObjectName::new("shop", "istio.web"))
            .cloned()
    }

    fn leaf(&self) -> ParsedCertificate {
        ParsedCertificate::first_from_pem(self.secret().unwrap().bytes(CERT_CHAIN)).unwrap()
    }

    fn set(&self, key: &str, text: &str) {
        let mut contents = self.store.contents();
        let secret = contents
            .secrets
            .get_mut(&ObjectName::new("shop", "istio.web"))
            .unwrap();
        secret.data.insert(key.to_owned(), SecretBytes::from(text));
    }

    fn action(&self, now: OffsetDateTime) -> RenewalAction {
        let name = ObjectName::new("shop", "web");
        let account = account("shop", "web");
        let secret = self.secret();
        plan(
            &name,
            Some(&account),
            None,
            secret.as_ref(),
            &self.authority,
            &self.options,
            now,
        )
    }
}

#[tokio::test]
async fn an_account_gets_its_secret() {
    let fixture = Fixture::new().await;
    assert_eq!(fixture.pass(NOW).await.created, 1);
    let secret = fixture.secret().unwrap();
    assert_eq!(secret.kind, "istio.io/key-and-cert");
    assert_eq!(secret.annotations["istio.io/service-account.name"], "web");
    assert_eq!(
        secret.data.keys().collect::<Vec<_>>(),
        ["cert-chain.pem", "key.pem", "root-cert.pem"]
    );
    assert_eq!(secret.owner, Some(account("shop", "web").reference()));
    let leaf = fixture.leaf();
    assert_eq!(leaf.uris, ["spiffe://cluster.local/ns/shop/sa/web"]);
    assert_eq!(leaf.not_after, NOW + time::Duration::days(90));
    let (chain, roots) = (secret.bytes(CERT_CHAIN), secret.bytes(ROOT_CERT));
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    assert_eq!(openssl_verify(&text(chain), &text(roots), NOW), Ok(()));
    let roots = RootBundle::from_pem(roots).unwrap();
    assert_eq!(
        verify(leaf.der(), &[], &roots, PeerRole::Server, NOW),
        Ok(())
    );
}

#[tokio::test]
async fn unchanged_state_writes_nothing_and_reports_next_renewal() {
    let fixture = Fixture::new().await;
    fixture.pass(NOW).await;
    let writes = fixture.store.contents().writes;
    let done = fixture.pass(NOW + hours(1)).await;
    assert_eq!(fixture.store.contents().writes, writes);
    let next = done.next.unwrap();
    assert!(
        next > NOW + time::Duration::days(39) && next < NOW + time::Duration::days(46),
        "{next}"
    );
}

#[tokio::test]
async fn ca_14_secrets_follow_their_accounts() {
    let fixture = Fixture::new().await;
    fixture.pass(NOW).await;
    fixture
        .store
        .contents()
        .secrets
        .remove(&ObjectName::new("shop", "istio.web"));
    assert_eq!(
        fixture.pass(NOW).await.created,
        1,
        "a deleted Secret is re-created while its account exists"
    );
    fixture.store.contents().accounts.clear();
    assert_eq!(fixture.pass(NOW).await.deleted, 1);
    assert!(fixture.secret().is_none());
    assert_eq!(
        fixture.pass(NOW).await,
        ReconcileSummary::default(),
        "it is not re-created"
    );
}

#[test]
fn ca_15_namespace_labels_decide_which_accounts_are_managed() {
    let options = |enable_by_default| AccountOptions {
        enable_by_default,
        ..AccountOptions::default()
    };
    let (yes, no) = (true, false);
    for (labels, by_default, otherwise) in [
        (&[("ca.istio.io/override", "true")][..], yes, yes),
        (
            &[
                ("ca.istio.io/override", "true"),
                ("ca.istio.io/env", "other"),
            ],
            yes,
            yes,
        ),
        (&[("ca.istio.io/override", "false")], no, no),
        (
            &[
                ("ca.istio.io/override", "false"),
                ("ca.istio.io/env", "istio-system"),
            ],
            no,
            no,
        ),
        (&[], yes, no),
        (&[("ca.istio.io/override", "maybe")], yes, no),
        (&[("ca.istio.io/env", "istio-system")], yes, yes),
        (
            &[
                ("ca.istio.io/override", ""),
                ("ca.istio.io/env", "istio-system"),
            ],
            yes,
            yes,
        ),
        (&[("ca.istio.io/env", "other")], no, no),
        (&[("ca.istio.io/env", "")], no, no),
    ] {
        let namespace = namespace("shop", labels);
        assert_eq!(
            managed(Some(&namespace), &options(true)),
            by_default,
            "{labels:?}"
        );
        assert_eq!(
            managed(Some(&namespace), &options(false)),
            otherwise,
            "{labels:?}"
        );
    }
    assert!(managed(None, &options(true)) && !managed(None, &options(false)));
}

#[tokio::test]
async fn ca_16_opted_out_secrets_are_deleted_when_due() {
    let fixture = Fixture::new().await;
    fixture.pass(NOW).await;
    fixture.store.contents().namespaces =
        vec![namespace("shop", &[("ca.istio.io/override", "false")])];
    assert_eq!(
        fixture.pass(NOW + hours(1)).await.deleted,
        0,
        "not before renewal is due"
    );
    assert_eq!(
        fixture.pass(NOW + time::Duration::days(46)).await.deleted,
        1
    );
    assert!(
        fixture.secret().is_none(),
        "the Secret itself, under its own name"
    );
    assert_eq!(
        fixture.pass(NOW + time::Duration::days(46)).await.created,
        0
    );
    fixture.store.contents().namespaces = vec![namespace("shop", &[])];
    assert_eq!(
        fixture.pass(NOW + time::Duration::days(46)).await.created,
        1,
        "opted in again"
    );
}

#[tokio::test]
async fn only_selected_accounts_get_new_secrets_and_existing_ones_renew() {
    let mut fixture = Fixture::new().await;
    fixture.pass(NOW).await;
    fixture.options.only_accounts = Some(vec![ObjectName::new("shop", "gateway")]);
    {
        let mut contents = fixture.store.contents();
        let labeled = namespace("bank", &[("ca.istio.io/override", "true")]);
        contents.namespaces.push(labeled);
        let accounts = [("shop", "gateway"), ("shop", "db"), ("bank", "db")];
        contents
            .accounts
            .extend(accounts.map(|(namespace, name)| account(namespace, name)));
    }

    let done = fixture.pass(NOW + time::Duration::days(50)).await;
    assert_eq!((done.created, done.refreshed, done.deleted), (2, 1, 0));
    let unused = ObjectName::new("shop", "istio.db");
    assert!(!fixture.store.contents().secrets.contains_key(&unused));
}

#[tokio::test]
async fn renewal_starts_with_the_grace_period() {
    let lifetime = |fixture: &mut Fixture, lifetime, ratio, min_grace| {
        fixture.options = AccountOptions {
            lifetime,
            grace: GracePeriod {
                ratio,
                minimum: min_grace,
                jitter: 0.0,
            },
            ..fixture.options.clone()
        };
    };
    let days = |days: i64| NOW + time::Duration::days(days);
    let due = RenewalAction::Issue(IssueReason::Due);
    let mut fixture = Fixture::new().await;
    lifetime(&mut fixture, 90 * 24 * HOUR, 0.5, 10 * HOUR / 60);
    fixture.pass(NOW).await;
    assert!(matches!(
        fixture.action(days(44)),
        RenewalAction::Keep { .. }
    ));
    assert_eq!(fixture.action(days(45)), due);
    assert_eq!(fixture.action(days(91)), due, "an expired certificate");
    lifetime(&mut fixture, 90 * 24 * HOUR, 1.0, Duration::ZERO);
    assert_eq!(fixture.action(NOW + time::Duration::MINUTE), due);

    let mut fixture = Fixture::new().await;
    lifetime(&mut fixture, HOUR / 6, 0.5, HOUR);
    fixture.pass(NOW).await;
    assert_eq!(
        fixture.action(NOW + time::Duration::MINUTE),
        due,
        "a lifetime shorter than the minimum grace period"
    );
}

#[tokio::test]
async fn a_renewal_replaces_key_and_certificate() {
    let fixture = Fixture::new().await;
    fixture.pass(NOW).await;
    let before = (fixture.leaf(), fixture.secret().unwrap());
    assert_eq!(
        fixture.pass(NOW + time::Duration::days(60)).await.refreshed,
        1
    );
    let after = (fixture.leaf(), fixture.secret().unwrap());
    assert_ne!(before.0.serial, after.0.serial);
    assert_ne!(before.1.bytes(KEY), after.1.bytes(KEY));
}

#[tokio::test]
async fn jitter_spreads_renewals_of_certificates_issued_together() {
    let mut fixture = Fixture::new().await;
    fixture.store.contents().accounts =
        (0..80).map(|i| account("shop", &format!("a{i}"))).collect();
    fixture.options.grace.jitter = 0.1;
    fixture.pass(NOW).await;
    let at = |day: i64| NOW + time::Duration::days(day);
    assert_eq!(fixture.pass(at(35)).await.refreshed, 0);
    let first = fixture.pass(at(41)).await.refreshed;
    let rest = fixture.pass(at(46)).await.refreshed;
    assert!(first > 10 && rest > 10, "{first} and {rest}");
    assert_eq!(first + rest, 80);
}

#[tokio::test]
async fn no_renewal_if_the_signing_certificate_expires_first() {
    let mut fixture = Fixture::new().await;
    fixture.options.lifetime = 100 * 365 * 24 * HOUR;
    fixture.pass(NOW).await;
    assert_eq!(fixture.leaf().not_after, fixture.authority.expires_at());
    let late = fixture.authority.expires_at() - hours(1);
    assert!(matches!(fixture.action(late), RenewalAction::Keep { .. }));
}

#[tokio::test]
async fn a_renewed_root_updates_the_bundle_and_keeps_the_key() {
    let mut fixture = Fixture::new().await;
    fixture.pass(NOW).await;
    let before = fixture.secret().unwrap();
    fixture.authority = rotate(&fixture.store, &RootOptions::default(), NOW)
        .await
        .unwrap()
        .authority;
    let done = fixture.pass(NOW).await;
    assert_eq!((done.roots_updated, done.refreshed), (1, 0));
    let after = fixture.secret().unwrap();
    assert_eq!(before.bytes(KEY), after.bytes(KEY));
    assert_eq!(before.bytes(CERT_CHAIN), after.bytes(CERT_CHAIN));
    assert!(
        RootBundle::from_pem(after.bytes(ROOT_CERT))
            .unwrap()
            .same_as(fixture.authority.roots())
    );
}

#[tokio::test]
async fn a_new_signing_key_replaces_the_certificate() {
    // This simulates a switch from the self-signed root to a plugged-in CA.
    let mut fixture = Fixture::new().await;
    fixture.pass(NOW).await;
    fixture.authority = self_signed(&MemoryStore::default()).await.authority;
    fixture
        .store
        .contents()
        .secrets
        .retain(|_, secret| secret.kind == SECRET_TYPE);
    assert_eq!(
        fixture.action(NOW),
        RenewalAction::Issue(IssueReason::SignerChanged)
    );
    assert_eq!(fixture.pass(NOW).await.refreshed, 1);
    let secret = fixture.secret().unwrap();
    assert!(
        RootBundle::from_pem(secret.bytes(ROOT_CERT))
            .unwrap()
            .same_as(fixture.authority.roots())
    );
}

#[tokio::test]
async fn unusable_content_is_replaced() {
    for (key, text) in [(CERT_CHAIN, "garbage"), (KEY, ""), (ROOT_CERT, "garbage")] {
        let fixture = Fixture::new().await;
        fixture.pass(NOW).await;
        fixture.set(key, text);
        let done = fixture.pass(NOW).await;
        assert_eq!(done.refreshed + done.roots_updated, 1, "{key}");
        assert!(matches!(fixture.action(NOW), RenewalAction::Keep { .. }));
    }
}

#[tokio::test]
async fn a_recreated_account_gets_a_new_certificate() {
    let fixture = Fixture::new().await;
    fixture.pass(NOW).await;
    fixture.store.contents().accounts[0].uid = "another".to_owned();
    assert_eq!(fixture.pass(NOW).await.refreshed, 1);
    assert_eq!(fixture.secret().unwrap().owner.unwrap().uid, "another");
}

#[tokio::test]
async fn dns_names_are_configured_per_account() {
    let mut fixture = Fixture::new().await;
    fixture.pass(NOW).await;
    fixture.options.dns_names = CustomDnsNames::parse("web.shop:web.example").0;
    assert_eq!(
        fixture.action(NOW),
        RenewalAction::Issue(IssueReason::NamesChanged)
    );
    fixture.pass(NOW).await;
    assert_eq!(fixture.leaf().dns_names, ["web.example"]);
}

#[tokio::test]
async fn unmanaged_secret_is_kept_and_blocks_no_other_account() {
    let fixture = Fixture::new().await;
    let foreign = RawSecret::new(ObjectName::new("shop", "istio.web"), "Opaque");
    crate::store::CaStore::write_secret(&fixture.store, &foreign)
        .await
        .unwrap();
    fixture
        .store
        .contents()
        .accounts
        .push(account("shop", "db"));
    // `secrets()` lists managed types only, so the conflict is found by the write.
    let done = fixture.pass(NOW).await;
    assert_eq!(fixture.secret().unwrap().kind, "Opaque");
    assert!(
        fixture
            .store
            .contents()
            .secrets
            .contains_key(&ObjectName::new("shop", "istio.db"))
    );
    assert_eq!((done.created, done.failed.len()), (1, 1));
}

#[tokio::test]
async fn an_invalid_account_name_does_not_affect_other_accounts() {
    let fixture = Fixture::new().await;
    fixture
        .store
        .contents()
        .accounts
        .push(account("shop", "a,b"));
    let done = fixture.pass(NOW).await;
    assert_eq!((done.created, done.failed.len()), (1, 1));
}

#[test]
fn grace_ratios_outside_0_to_1_are_rejected() {
    let with = |grace_ratio| {
        GracePeriod {
            ratio: grace_ratio,
            ..GracePeriod::default()
        }
        .check()
    };
    assert_eq!(with(0.0), Ok(()));
    assert_eq!(with(1.0), Ok(()));
    assert!(with(1.01).is_err() && with(-0.1).is_err() && with(f64::NAN).is_err());
}

/// Returns a Secret as Citadel leaves it: its certificate has a name that nothing records.
async fn with_unconfigured_name() -> Fixture {
    let mut fixture = Fixture::new().await;
    fixture.options.dns_names = CustomDnsNames::parse("web.shop:web.example").0;
    fixture.pass(NOW).await;
    fixture.options.dns_names = CustomDnsNames::default();
    for secret in fixture.store.contents().secrets.values_mut() {
        secret.annotations.remove(CONFIGURED_NAMES_ANNOTATION);
    }
    fixture
}

#[tokio::test]
async fn a_removed_name_leaves_the_secret_and_an_inherited_one_stays() {
    let mut fixture = with_unconfigured_name().await;
    for (configured, expected) in [
        (
            "web.shop:a.example,web.shop:b.example",
            &["a.example", "b.example", "web.example"][..],
        ),
        ("web.shop:b.example", &["b.example", "web.example"]),
        ("", &["web.example"]),
    ] {
        fixture.options.dns_names = CustomDnsNames::parse(configured).0;
        fixture.pass(NOW).await;
        assert_eq!(fixture.leaf().dns_names, expected);
        assert!(fixture.pass(NOW).await.is_unchanged());
    }
}

#[tokio::test]
async fn a_name_from_an_earlier_release_can_be_removed_before_a_renewal() {
    let mut fixture = with_unconfigured_name().await;
    let leaf = fixture.leaf();
    fixture.options.dns_names = CustomDnsNames::parse("web.shop:web.example").0;
    fixture.pass(NOW).await;
    assert!(fixture.leaf() == leaf && fixture.pass(NOW).await.is_unchanged());

    fixture.options.dns_names = CustomDnsNames::default();
    fixture.pass(NOW).await;
    assert!(fixture.leaf().dns_names.is_empty());
}

#[tokio::test]
async fn a_valid_certificate_keeps_its_names_until_they_are_pruned() {
    let mut fixture = with_unconfigured_name().await;
    assert!(fixture.pass(NOW).await.is_unchanged());
    let due = NOW + time::Duration::days(50);
    assert_eq!(fixture.pass(due).await.refreshed, 1);
    assert_eq!(fixture.leaf().dns_names, ["web.example"]);
    fixture.options.dns_names = CustomDnsNames::parse("web.shop:new.example").0;
    fixture.pass(due).await;
    assert_eq!(fixture.leaf().dns_names, ["new.example", "web.example"]);
    fixture.options.prune_dns_names = true;
    fixture.pass(due).await;
    assert_eq!(fixture.leaf().dns_names, ["new.example"]);
}

#[tokio::test]
async fn names_are_not_inherited_from_another_ca_or_another_account() {
    let mut fixture = with_unconfigured_name().await;
    let copy = RawSecret {
        name: ObjectName::new("shop", "istio.db"),
        ..fixture.secret().unwrap()
    };
    fixture
        .store
        .contents()
        .accounts
        .push(account("shop", "db"));
    fixture
        .store
        .contents()
        .secrets
        .insert(copy.name.clone(), copy.clone());
    assert_eq!(fixture.pass(NOW).await.refreshed, 1);
    let reissued = fixture.store.contents().secrets[&copy.name].clone();
    assert!(
        ParsedCertificate::first_from_pem(reissued.bytes(CERT_CHAIN))
            .unwrap()
            .dns_names
            .is_empty()
    );

    fixture.authority = Fixture::new().await.authority;
    fixture.pass(NOW).await;
    assert!(fixture.leaf().dns_names.is_empty());
}

#[tokio::test]
async fn secrets_of_another_ca_in_an_unmanaged_namespace_stay() {
    let mut fixture = Fixture::new().await;
    fixture.pass(NOW).await;
    let due = NOW + time::Duration::days(50);
    fixture.store.contents().namespaces = vec![namespace("shop", &[("ca.istio.io/env", "other")])];
    assert!(fixture.pass(due).await.is_unchanged(), "the same root");
    fixture.store.contents().namespaces = vec![namespace("shop", &[])];
    fixture.options.enable_by_default = false;
    fixture.authority = Fixture::new().await.authority;
    assert!(fixture.pass(due).await.is_unchanged(), "another root");
}

#[tokio::test]
async fn a_short_lived_certificate_is_renewed_once_a_minute() {
    let mut fixture = Fixture::new().await;
    fixture.options.lifetime = HOUR / 12;
    fixture.pass(NOW).await;
    assert!(
        fixture
            .pass(NOW + time::Duration::seconds(59))
            .await
            .is_unchanged()
    );
    assert_eq!(
        fixture.pass(NOW + time::Duration::MINUTE).await.refreshed,
        1
    );
}

#[tokio::test]
async fn a_namespace_with_many_accounts_does_not_delay_another() {
    let mut fixture = Fixture::new().await;
    fixture.options.key = crate::key::KeyAlgorithm::EcdsaP256;
    fixture
        .store
        .contents()
        .accounts
        .extend((0..250).map(|number| account("many", &format!("a{number}"))));
    let first = fixture.pass(NOW).await;
    assert!(
        fixture.secret().is_some() && first.deferred > 0,
        "{} deferred",
        first.deferred
    );
    assert_eq!(first.created + fixture.pass(NOW).await.created, 251);
}

#[tokio::test]
async fn clock_behind_deletes_no_opted_out_secret() {
    let fixture = Fixture::new().await;
    fixture.pass(NOW + hours(7 * 24)).await;
    fixture.store.contents().namespaces =
        vec![namespace("shop", &[("ca.istio.io/override", "false")])];
    assert!(fixture.pass(NOW).await.is_unchanged());
}

#[test]
fn rsa_keys_are_generated_on_another_thread() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .max_blocking_threads(1)
        .build()
        .unwrap();
    runtime.block_on(async {
        let mut fixture = Fixture::new().await;
        fixture.options.key = KeyAlgorithm::Rsa2048;
        let (release, released) = std::sync::mpsc::channel::<()>();
        tokio::task::spawn_blocking(move || released.recv());

        // While the only other thread is busy, the reconciliation can only wait.
        let mut pass = std::pin::pin!(fixture.pass(NOW));
        for _ in 0..10 {
            assert!(pass.as_mut().now_or_never().is_none());
        }
        assert!(fixture.secret().is_none());

        drop(release);
        assert_eq!(pass.await.created, 1);
    });
}

#[tokio::test]
async fn checking_secrets_lets_other_tasks_run() {
    let fixture = Fixture::new().await;
    fixture.pass(NOW).await;
    assert!(fixture.pass(NOW).now_or_never().is_none());
}

#[tokio::test]
async fn startup_keeps_secrets_older_than_the_renewed_root() {
    let fixture = Fixture::new().await;
    fixture.pass(NOW).await;
    let (store, later) = (&fixture.store, NOW + hours(48));
    store.contents().namespaces = vec![namespace("shop", &[("ca.istio.io/override", "false")])];

    let options = crate::roots::RootOptions::default();
    let renewed = rotate(store, &options, later).await.unwrap().material;
    let only_renewed = crate::bundle::RootBundle::new([renewed.certificate.clone()]);
    let authority = Authority::new(
        renewed.certificate,
        renewed.key,
        Vec::new(),
        only_renewed,
        Vec::new(),
        later,
    )
    .unwrap();

    let summary = super::reconcile::reconcile_changed(
        store,
        &authority,
        &fixture.options,
        &Default::default(),
        &Default::default(),
        later,
        OffsetDateTime::UNIX_EPOCH,
    )
    .await;
    assert_eq!(summary.unwrap().deleted, 0);
}
