//! Invalid objects do not count as deleted.

use std::fs;

use portcullis_base::diagnostics::{ObjectRef, Severity};
use portcullis_store::objects::{Kind, ObjectName};

use super::{Fixture, config_map, rename_into};
use crate::SourceHealth;

const INGRESS: &str = "\
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: shop
spec:
  rules:
    - host: shop.test
      http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}
";

impl Fixture {
    fn host(&self) -> Option<String> {
        let routes = self.store.routes_of(&ObjectName::new("default", "shop"))?;
        Some(routes.hosts.first()?.host.to_string())
    }

    /// Waits for a single diagnostic and returns its object and field.
    async fn until_diagnostic(&mut self, reason: &str) -> (Option<ObjectRef>, String) {
        self.until(reason, |fixture| fixture.reasons().contains(&reason))
            .await;
        let mut all = self.diagnostics.values().flatten();
        let diagnostic = all.find(|it| it.reason.as_str() == reason).unwrap();
        assert_eq!(diagnostic.severity, Severity::Error);
        assert!(matches!(&self.health, SourceHealth::Refused(it) if it.has_accepted));
        (diagnostic.object.clone(), diagnostic.field.clone())
    }
}

#[tokio::test]
async fn an_invalid_object_keeps_its_last_valid_version() {
    let mut fixture = Fixture::start(|folder| {
        let text = INGRESS.to_owned() + "---\n" + &config_map("beside", "1");
        fs::write(folder.join("a.yaml"), text).unwrap();
    })
    .await;
    let shop = ObjectRef::new(Kind::Ingress, &ObjectName::new("default", "shop"));
    let (without_spec, _) = INGRESS.split_once("spec:").unwrap();
    let cases = [
        (
            "NoUsableRule",
            "spec.rules",
            INGRESS.replace("shop.test", "shop..test"),
        ),
        (
            "UnsupportedVersion",
            "apiVersion",
            INGRESS.replace("io/v1", "io/v1beta1"),
        ),
        ("MissingField", "", without_spec.to_owned()),
        (
            "EmptyIngress",
            "spec",
            without_spec.to_owned() + "spec:\n  rules:\n",
        ),
    ];
    for (reason, field, text) in cases {
        fixture.log.clear();
        rename_into(&fixture.path("a.yaml"), &text);
        let (object, named) = fixture.until_diagnostic(reason).await;
        assert_eq!((object.as_ref(), &*named), (Some(&shop), field));
        assert_eq!(fixture.host().as_deref(), Some("shop.test"), "{reason}");
        assert_eq!(
            fixture.data("beside"),
            Some("1"),
            "it may be in the truncated part"
        );
        rename_into(
            &fixture.path("a.yaml"),
            &(INGRESS.to_owned() + "---\n" + &config_map("beside", "1")),
        );
        fixture
            .until("the repair", |fixture| fixture.reasons().is_empty())
            .await;
        assert_eq!(fixture.log, [""; 0]);
    }
    rename_into(
        &fixture.path("a.yaml"),
        &INGRESS.replace("shop.test", "new.test"),
    );
    fixture
        .until("a change", |fixture| {
            fixture.host().as_deref() == Some("new.test")
        })
        .await;
    assert_eq!(
        fixture.data("beside"),
        None,
        "an object missing from a valid file is removed"
    );
    fs::remove_file(fixture.path("a.yaml")).unwrap();
    fixture
        .until("the end", |fixture| fixture.host().is_none())
        .await;
}

#[tokio::test]
async fn an_unidentifiable_object_keeps_all_objects_of_its_file() {
    let both = config_map("a", "1") + "---\n" + &config_map("b", "1");
    let mut fixture =
        Fixture::start(|folder| fs::write(folder.join("a.yaml"), &both).unwrap()).await;
    let cases = [
        (
            "MissingField",
            "apiVersion: v1\nkind: ConfigMap\nmetadata:\n",
        ),
        (
            "InvalidName",
            "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: A}\n",
        ),
        ("NotAnObject", "tls.crt: one\ntls.key: other\n"),
        ("NotAnObject", "apiVersion: v1\nkind: List\nitems:\n"),
    ];
    for (reason, text) in cases {
        fixture.log.clear();
        rename_into(&fixture.path("a.yaml"), text);
        fixture.until_diagnostic(reason).await;
        assert_eq!(
            (fixture.data("a"), fixture.data("b")),
            (Some("1"), Some("1")),
            "{text}"
        );
        rename_into(&fixture.path("a.yaml"), &both);
        fixture
            .until("the repair", |fixture| fixture.reasons().is_empty())
            .await;
        assert!(fixture.log.is_empty(), "{:?}", fixture.log);
    }
    rename_into(&fixture.path("a.yaml"), &config_map("b", "1"));
    fixture
        .until("the removal", |fixture| fixture.data("a").is_none())
        .await;
}

#[tokio::test]
async fn an_empty_list_deletes_its_previous_objects() {
    let list = "apiVersion: v1\nkind: List\nitems:\n  - {apiVersion: v1, kind: ConfigMap, metadata: {name: a}, data: {value: x}}\n";
    let mut fixture =
        Fixture::start(|folder| fs::write(folder.join("a.yaml"), list).unwrap()).await;
    assert_eq!(fixture.data("a"), Some("x"));
    rename_into(
        &fixture.path("a.yaml"),
        "apiVersion: v1\nkind: List\nitems: []\n",
    );
    fixture
        .until("the removal", |fixture| {
            fixture.data("a").is_none() && fixture.reasons().is_empty()
        })
        .await;
}
