use std::sync::Arc;

use portcullis_base::names::object::ObjectName;
use proptest::prelude::*;
use rcgen::{GeneralSubtree, NameConstraints};

use super::*;
use crate::accounts::{CERT_CHAIN, CONFIGURED_NAMES_ANNOTATION, ReconcileSummary, reconcile_all};
use crate::certificate::ParsedCertificate;
use crate::fixtures::{NOW, TestCa, account, authority, ca_params, hours, openssl_verify};
use crate::identity::CustomDnsNames;
use crate::store::memory::MemoryStore;

const WEB: [&str; 2] = ["web.shop.svc", "web.shop.svc.cluster.local"];

fn names(namespace: &str, annotation: &str, ca_hosts: &[&str]) -> AccountNames {
    let options = AccountOptions {
        ca_hosts: ca_hosts.iter().map(|host| (*host).to_owned()).collect(),
        ..AccountOptions::default()
    };
    let id = SpiffeId::new("cluster.local", namespace, "app").unwrap();
    AccountNames::for_account(id, Some(&RequestedServices::parse(annotation)), &options)
}

/// The account `shop/web` and its Secret.
struct Shop {
    store: MemoryStore,
    authority: Arc<Authority>,
    options: AccountOptions,
}

impl Shop {
    fn new(authority: Arc<Authority>) -> Self {
        let store = MemoryStore::default();
        store.contents().accounts = vec![account("shop", "web")];
        Self {
            store,
            authority,
            options: AccountOptions::default(),
        }
    }

    fn annotate(&self, services: &str) {
        self.store.contents().accounts[0].services = RequestedServices::parse(services);
    }

    async fn reconcile(&self, now: OffsetDateTime) -> ReconcileSummary {
        let claims = Default::default();
        reconcile_all(&self.store, &self.authority, &self.options, &claims, now)
            .await
            .unwrap()
    }

    fn chain(&self) -> String {
        let secret = &self.store.contents().secrets[&ObjectName::new("shop", "istio.web")];
        String::from_utf8(secret.bytes(CERT_CHAIN).to_vec()).unwrap()
    }

    fn dns_names(&self) -> Vec<String> {
        let leaf = ParsedCertificate::first_from_pem(self.chain().as_bytes());
        leaf.unwrap().dns_names
    }
}

#[test]
fn cluster_domain_comes_from_the_ca_service() {
    assert_eq!(
        names("shop", "web", &["localhost", "ca.example.com"]).dns(),
        WEB
    );

    let hosts = ["istio-ca.mesh.svc", "istio-ca.mesh.svc.east.example"];
    assert_eq!(
        names("shop", "web", &hosts).dns(),
        ["web.shop.svc", "web.shop.svc.east.example"]
    );
}

#[test]
fn invalid_entry_does_not_affect_the_others() {
    let too_long = "a".repeat(64);
    for entry in [
        "db.bank",
        "db.shop.svc",
        "*",
        "Db",
        "a b",
        "-a",
        "ä",
        &too_long,
    ] {
        let names = names("shop", &format!("{entry}, web,"), &[]);
        assert_eq!(names.dns(), WEB, "{entry}");
        assert!(
            matches!(names.errors(), [ServiceError::Invalid(_)]),
            "{entry}"
        );
    }
}

#[test]
fn an_account_gets_the_names_of_sixteen_services() {
    let list = |count: usize| (1..=count).map(|n| format!("s{n},")).collect::<String>();

    let at_limit = names("shop", &(list(16) + "s1"), &[]);
    assert_eq!((at_limit.dns().len(), at_limit.errors()), (32, &[][..]));

    let beyond = names("shop", &list(17), &[]);
    assert_eq!(beyond.dns(), at_limit.dns());
    assert_eq!(beyond.errors(), [ServiceError::TooMany]);
}

#[test]
fn the_names_of_the_ca_and_the_api_server_are_reserved() {
    let hosts = ["CA.edge.svc.other.example", "short.edge", "*.wild.svc"];
    for (namespace, service, is_reserved) in [
        ("istio-system", "istiod", true),
        ("istio-system", "istio-ca", true),
        ("istio-system", "istio-citadel", true),
        ("default", "kubernetes", true),
        ("edge", "ca", true),
        ("edge", "short", true),
        ("wild", "any", true),
        ("istio-system", "grafana", false),
        ("shop", "istiod", false),
        ("shop", "ca", false),
    ] {
        let names = names(namespace, service, &hosts);
        assert_eq!(names.dns().is_empty(), is_reserved, "{service}.{namespace}");
        assert_eq!(names.errors().len(), usize::from(is_reserved));
    }
}

#[test]
fn dotted_namespace_gets_no_names_under_another() {
    let names = names("db.bank", "pod-0", &[]);
    assert!(names.dns().is_empty());
    assert!(matches!(names.errors(), [ServiceError::Malformed(_)]));
}

#[test]
fn a_yaml_list_is_reported() {
    let text = r#"{"metadata": {"annotations": {"ca.portcullis.dev/services": ["web"]}}}"#;
    let services = RequestedServices::of(&serde_json::from_str(text).unwrap());
    assert!(services.errors().eq([&ServiceError::NotString]));
}

proptest! {
    #[test]
    fn every_requested_name_is_in_the_namespace(annotation in "[a-c.,* A-]{0,200}|.{0,100}") {
        let names = names("shop", &annotation, &[]);
        prop_assert!(names.dns().len() <= 32 && names.errors().len() <= 16);
        for name in names.dns() {
            let (_, parent) = name.split_once('.').unwrap();
            prop_assert!(["shop.svc", "shop.svc.cluster.local"].contains(&parent), "{}", name);
        }
    }
}

#[tokio::test]
async fn withdrawn_names_are_dropped_and_inherited_ones_stay() {
    // Citadel left a name of the same form, which is no longer configured.
    let mut shop = Shop::new(authority().await);
    shop.options.dns_names = CustomDnsNames::parse("web.shop:old.shop.svc").0;
    shop.reconcile(NOW).await;
    shop.options.dns_names = CustomDnsNames::default();
    for secret in shop.store.contents().secrets.values_mut() {
        secret.annotations.remove(CONFIGURED_NAMES_ANNOTATION);
    }

    shop.annotate("web");
    shop.reconcile(NOW).await;
    assert_eq!(shop.dns_names(), [WEB[0], WEB[1], "old.shop.svc"]);
    assert!(shop.reconcile(NOW).await.is_unchanged());

    let due = NOW + hours(50 * 24);
    assert_eq!(shop.reconcile(due).await.refreshed, 1);
    assert_eq!(shop.dns_names(), [WEB[0], WEB[1], "old.shop.svc"]);

    shop.annotate("");
    shop.reconcile(due).await;
    assert_eq!(shop.dns_names(), ["old.shop.svc"]);
    assert!(shop.reconcile(due).await.is_unchanged());
}

#[tokio::test]
async fn pruning_leaves_requested_names() {
    let mut shop = Shop::new(authority().await);
    shop.options.prune_dns_names = true;
    shop.annotate("web");
    shop.reconcile(NOW).await;
    assert!(shop.reconcile(NOW).await.is_unchanged());
    assert_eq!(shop.dns_names(), WEB);
}

#[tokio::test]
async fn an_ignored_entry_is_reported_with_its_account() {
    let shop = Shop::new(authority().await);
    shop.annotate("web, db.bank");
    let done = shop.reconcile(NOW).await;

    assert_eq!(shop.dns_names(), WEB);
    assert_eq!(
        Vec::from_iter(done.warnings),
        [
            "ServiceAccount shop/web: annotation ca.portcullis.dev/services: \"db.bank\" is not a \
          Service name: write the name alone, in lower case and without a namespace, and separate \
          names with commas"
        ]
    );
}

#[tokio::test]
async fn name_constraints_drop_only_the_forbidden_names() {
    let mut params = ca_params("signer");
    params.name_constraints = Some(NameConstraints {
        permitted_subtrees: vec![GeneralSubtree::DnsName("cluster.local".to_owned())],
        excluded_subtrees: Vec::new(),
    });
    let ca = TestCa::root(ca_params("root")).below(params);
    let (signer, roots) = (ca.signer().clone(), ca.root_bundle());
    let pem = roots.to_pem();
    let authority = Authority::new(signer, ca.key(), ca.chain(), roots, Vec::new(), NOW);

    let mut shop = Shop::new(Arc::new(authority.unwrap()));
    shop.options.dns_names = CustomDnsNames::parse("web.shop:web.example").0;
    shop.annotate("web");
    assert_eq!(shop.reconcile(NOW).await.created, 1);

    assert_eq!(shop.dns_names(), ["web.shop.svc.cluster.local"]);
    assert_eq!(openssl_verify(&shop.chain(), &pem, NOW), Ok(()));
    assert!(shop.reconcile(NOW).await.is_unchanged());
}

#[tokio::test]
async fn a_change_of_the_trust_domain_is_reported_once() {
    let mut shop = Shop::new(authority().await);
    shop.store.contents().accounts.push(account("bank", "db"));
    shop.options.trust_domain = "mesh.example".to_owned();
    shop.reconcile(NOW).await;

    shop.annotate("web");
    let done = shop.reconcile(NOW).await;
    assert_eq!(
        (done.refreshed, done.warnings.len()),
        (1, 0),
        "other DNS names"
    );

    shop.options = AccountOptions::default();
    let done = shop.reconcile(NOW).await;
    assert_eq!((done.refreshed, done.warnings.len()), (2, 1));
    let warning = done.warnings.first().unwrap();
    assert!(
        warning.contains("from mesh.example to cluster.local"),
        "{warning}"
    );
    assert!(warning.contains("--trust-domain mesh.example"), "{warning}");

    assert!(shop.reconcile(NOW).await.warnings.is_empty());
}
