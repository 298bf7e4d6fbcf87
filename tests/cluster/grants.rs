//! Secrets by grant: the gateway has no cluster-wide access to Secrets.

use std::fs;
use std::path::PathBuf;

use portcullis_testing::eventually;
use serde_json::{Value, json};

use super::backend::Backend;
use super::certificates::{Authority, Pair};
use super::control_plane::ControlPlane;
use super::control_plane::objects::select;
use super::gateway::Gateway;
use super::gateway_api::{HTTP_KINDS, apply_crds};
use super::holds::{stored, until_fallbacks};
use super::rights::{apply_edited_rbac, expect_denied, kubeconfig};
use super::secrets::ingress;

const GRANTED: &str = "--secret-access=granted";

type Annotations<'a> = &'a [(&'a str, &'a str)];

/// Creates the gateway's account in the new namespace `home`, and returns its kubeconfig.
fn account(plane: &ControlPlane, home: &str) -> PathBuf {
    plane.namespace(home);
    apply_edited_rbac(plane, home, |rules| {
        for resources in rules
            .iter_mut()
            .filter_map(|rule| rule.get_mut("resources"))
        {
            resources
                .as_array_mut()
                .unwrap()
                .retain(|name| name != "secrets");
        }
    });
    expect_denied(
        plane,
        home,
        json!({ "verb": "list", "resource": "secrets" }),
    );
    kubeconfig(plane, home)
}

/// Grants `names` to the account in `home`, or the whole namespace if there are none.
fn grant(plane: &ControlPlane, home: &str, namespace: &str, names: &[&str]) {
    plane.apply(&format!(
        r#"
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{ namespace: {namespace}, name: grant }}
rules: [{{ apiGroups: [""], resources: [secrets], verbs: [get, list, watch], resourceNames: {names:?} }}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{ namespace: {namespace}, name: grant }}
roleRef: {{ apiGroup: rbac.authorization.k8s.io, kind: Role, name: grant }}
subjects: [{{ kind: ServiceAccount, namespace: {home}, name: portcullis }}]
"#
    ));
}

/// Creates an Ingress without TLS for `NAME.NAMESPACE.example`.
fn annotated(plane: &ControlPlane, namespace: &str, name: &str, annotations: Annotations<'_>) {
    let manifest = ingress(
        namespace,
        name,
        &format!("{name}.{namespace}.example"),
        "tls",
    );
    let mut object: Value = serde_saphyr::from_str(&manifest).unwrap();
    object["spec"]["tls"] = json!([]);
    for (key, value) in annotations {
        object["metadata"]["annotations"][format!("portcullis.dev/{key}")] = json!(value);
    }
    plane.apply(&object.to_string());
}

fn opaque(plane: &ControlPlane, namespace: &str, name: &str, data: Value) {
    let metadata = json!({ "namespace": namespace, "name": name });
    plane.create(
        &json!({ "apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": data }),
    );
}

fn with_password(plane: &ControlPlane, namespace: &str) {
    opaque(
        plane,
        namespace,
        "users",
        json!({ "auth": "user:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=" }),
    );
    annotated(
        plane,
        namespace,
        "users",
        &[("auth-type", "basic"), ("auth-secret", "users")],
    );
}

#[track_caller]
fn until_missing(gateway: &Gateway, expected: &str) {
    eventually("the missing grants", || {
        match select(&gateway.admin_json("/api/v1/grants"), "missing/*/name") {
            names if names == expected => Ok(()),
            names => Err(names),
        }
    });
}

/// A namespace with the host `NAMESPACE.example` and its Secret `tls`.
struct Site {
    namespace: &'static str,
    host: String,
    authority: Authority,
    pair: Pair,
}

impl Site {
    fn new(plane: &ControlPlane, namespace: &'static str) -> Self {
        let host = format!("{namespace}.example");
        let authority = Authority::new();
        let pair = authority.issue(&host);
        plane.namespace(namespace);
        plane.apply(&Backend::start(namespace).manifest(namespace, "web"));
        plane.apply(&pair.manifest(namespace, "tls"));
        plane.apply(&ingress(namespace, "web", &host, "tls"));
        Self {
            namespace,
            host,
            authority,
            pair,
        }
    }

    fn is_served(&self, gateway: &Gateway) -> bool {
        gateway.served(Some(&self.host)) == self.pair.certificate
    }

    #[track_caller]
    fn rotate(&mut self, plane: &ControlPlane, gateway: &Gateway) {
        self.pair = self.authority.issue(&self.host);
        plane.apply(&self.pair.manifest(self.namespace, "tls"));
        gateway.expect_https(&self.authority, &self.host, &self.pair.certificate);
    }
}

/// Creates an Ingress for each annotation that names a Secret. The Ingress and the Secret have the
/// same name.
fn with_all_annotations(plane: &ControlPlane, namespace: &str) -> [&'static str; 7] {
    // No request reaches these routes, and no name in this domain exists.
    let issuer = "https://issuer.invalid";
    let ca = json!({ "ca.crt": Authority::new().pem() });
    let key = json!({ "kty": "OKP", "crv": "Ed25519", "x": "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo" });
    let jwt = [("jwt-issuer", issuer), ("jwt-audiences", "shop")];
    let cases: [(&str, Annotations<'_>, Value); 7] = [
        (
            "api-key-secret",
            &[],
            json!({ "client": "0123456789abcdef0123456789abcdef" }),
        ),
        (
            "auth-secret",
            &[("auth-type", "basic")],
            json!({ "auth": "user:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=" }),
        ),
        ("auth-tls-secret", &[], ca.clone()),
        // These two stay unusable, so that the gateway does not contact the issuer.
        ("jwt-ca-secret", &jwt, json!({})),
        (
            "oidc-secret",
            &[
                ("oidc-issuer", issuer),
                ("oidc-allow", "email_domain = example.com"),
            ],
            json!({}),
        ),
        (
            "jwt-jwks-secret",
            &jwt,
            json!({ "jwks.json": json!({ "keys": [key] }).to_string() }),
        ),
        (
            "proxy-ssl-secret",
            &[("backend-protocol", "HTTPS"), ("proxy-ssl-verify", "on")],
            ca,
        ),
    ];

    for (name, others, data) in &cases {
        opaque(plane, namespace, name, data.clone());
        let secret = format!("{namespace}/{name}");
        annotated(
            plane,
            namespace,
            name,
            &[*others, &[(*name, &*secret)]].concat(),
        );
    }
    cases.map(|(name, ..)| name)
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn each_reference_reports_its_missing_grant_until_granted() {
    let plane = ControlPlane::shared();
    let home = "grants-gateway";
    let namespace = "grants-later";
    let kubeconfig = account(plane, home);
    let mut site = Site::new(plane, namespace);
    let names = with_all_annotations(plane, namespace);
    let default = site.authority.issue("default.example");
    plane.apply(&default.manifest(namespace, "default"));

    let variables = [
        ("POD_NAMESPACE", home),
        ("PORTCULLIS_WATCH_NAMESPACE", namespace),
        ("PORTCULLIS_DEFAULT_SSL_CERTIFICATE", "grants-later/default"),
        (
            "PORTCULLIS_SSL_SESSION_TICKET_SECRET",
            "grants-later/tickets",
        ),
    ];
    let gateway = Gateway::start_with_variables(&kubeconfig, &variables, &[GRANTED]);
    let has = |name, reason: &str| gateway.reasons(namespace, name).contains(&reason.into());
    for name in names.into_iter().chain(["web", "default", "tickets"]) {
        assert!(has(name, "SecretNotGranted"), "{name}: {}", gateway.log());
    }
    plane.expect_event(namespace, "ingress", "web", "SecretNotGranted");
    gateway.expect_http("auth-secret.grants-later.example", 503);
    gateway.expect_http("api-key-secret.grants-later.example", 503);

    let grants = gateway.admin_json("/api/v1/grants");
    assert_eq!(
        grants["account"],
        json!({ "namespace": home, "name": "portcullis" })
    );
    assert_eq!(grants["missing"], grants["referenced"]);

    // The suggested fix grants access to one name.
    let commands = eventually("the problem", || {
        let problems = gateway.admin_json("/api/v1/problems?q=grants-later/tls");
        match select(&problems, "problems/reason=SecretNotGranted/repair/code") {
            code if code.is_empty() => Err(problems.to_string()),
            code => Ok(code),
        }
    });
    for command in commands.lines() {
        plane.kubectl(&command.split(' ').skip(1).collect::<Vec<_>>());
    }
    eventually("the granted name", || site.is_served(&gateway));
    site.rotate(plane, &gateway);
    assert!(has("auth-secret", "SecretNotGranted"));

    grant(plane, home, namespace, &[]);
    until_missing(&gateway, "");
    for name in names {
        assert!(
            !has(name, "SecretNotGranted") && !has(name, "SecretNotFound"),
            "{name}"
        );
    }
    for name in ["auth-secret", "api-key-secret", "jwt-jwks-secret"] {
        gateway.expect_http(&format!("{name}.{namespace}.example"), 401);
    }
    assert!(has("tickets", "SecretNotFound"));
    assert_eq!(gateway.served(None), default.certificate);
    site.rotate(plane, &gateway);

    // This Secret exists before anything refers to it, so the namespace watch has skipped it.
    with_password(plane, namespace);
    gateway.expect_http("users.grants-later.example", 401);
    assert!(!gateway.log().contains("stays in use"), "{}", gateway.log());
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn a_new_process_reads_the_secret_that_only_a_hold_names() {
    let plane = ControlPlane::shared();
    let home = "renamed-gateway";
    let kubeconfig = account(plane, home);
    let site = Site::new(plane, "grants-renamed");
    grant(plane, home, site.namespace, &["tls"]);

    let variables = [
        ("POD_NAMESPACE", home),
        ("PORTCULLIS_WATCH_NAMESPACE", site.namespace),
        ("PORTCULLIS_SECRET_GRACE_PERIOD", "0s"),
    ];
    let start = |variables: &[(&str, &str)]| {
        Gateway::start_with_variables(&kubeconfig, variables, &[GRANTED])
    };
    let first = start(&variables);
    // Without its own namespace, this gateway has only the holds that it inherits.
    let alone = start(&variables[1..]);
    eventually("the grant", || {
        site.is_served(&first) && site.is_served(&alone)
    });

    plane.apply(&ingress(site.namespace, "web", &site.host, "next"));
    until_fallbacks(&first, 1, true);
    until_fallbacks(&alone, 1, false);
    drop(first);
    let replica = start(&variables);
    assert!(site.is_served(&replica));

    let before = alone.generation_pid();
    alone.kill_worker();
    eventually("the next generation", || alone.generation_pid() != before);
    alone.wait_until_ready();
    assert!(site.is_served(&alone));

    let (pid, _) = alone.serving();
    alone.hang_up();
    eventually("the restart", || alone.serving().0 != pid);
    assert!(site.is_served(&alone));

    plane.delete(site.namespace, "secret", "tls");
    eventually("the withdrawal", || {
        !site.is_served(&replica) && !site.is_served(&alone)
    });
}

/// A Gateway whose listener has a Secret without a grant.
const LISTENER: &str = "
apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata: { name: portcullis }
spec: { controllerName: portcullis.dev/gateway-controller }
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: { namespace: never, name: edge }
spec:
  gatewayClassName: portcullis
  listeners:
  - { name: https, protocol: HTTPS, port: 443, hostname: edge.example, tls: { certificateRefs: [{ name: tls }] } }
";

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn only_a_revocation_withdraws_a_secret() {
    let mut plane = ControlPlane::start_private();
    let home = "portcullis";
    let kubeconfig = account(&plane, home);
    let [mut narrowed, mut named, revoked, never] =
        ["narrowed", "named", "revoked", "never"].map(|name| Site::new(&plane, name));
    for namespace in ["narrowed", "named", "revoked"] {
        with_password(&plane, namespace);
    }
    grant(&plane, home, "narrowed", &[]);
    grant(&plane, home, "named", &["tls", "users"]);
    grant(&plane, home, "revoked", &[]);
    apply_crds(&plane, HTTP_KINDS);
    plane.apply(LISTENER);

    let state = plane.path().join("state");
    fs::create_dir(&state).unwrap();
    let state_flag = format!("--state-dir={}", state.display());
    let is_cached = |name: &str| state.join("objects").join(name).exists();
    let variables = [
        ("POD_NAMESPACE", home),
        ("PORTCULLIS_SECRET_GRACE_PERIOD", "0s"),
    ];
    let start = |flags: &[&str]| Gateway::start_with_variables(&kubeconfig, &variables, flags);

    // The references are known before the switch, which removes the other keys from the disk.
    let mut before = Gateway::start(&plane.kubeconfig(), &[&state_flag]);
    let referenced = before.admin_json("/api/v1/grants")["referenced"].clone();
    eventually("the cache of all", || is_cached("secrets/never/tls"));
    before.end();
    let mut gateway = start(&[GRANTED, &state_flag]);
    assert_eq!(
        gateway.admin_json("/api/v1/grants")["referenced"],
        referenced
    );
    assert!(narrowed.is_served(&gateway) && named.is_served(&gateway));
    assert!(!never.is_served(&gateway));
    eventually("the cache of the grants", || {
        !is_cached("secrets") && is_cached("secrets.granted/.label")
    });

    // The status uses the Gateway API's reason.
    assert!(
        gateway
            .reasons("never", "edge")
            .contains(&"SecretNotGranted".into())
    );
    let resolved = "status/listeners/0/conditions/type=ResolvedRefs/reason";
    plane.expect(
        "never",
        "gateway",
        "edge",
        resolved,
        "InvalidCertificateRef",
    );

    // A new replica shares a hold.
    plane.apply(
        &revoked
            .authority
            .issue("other.example")
            .manifest("revoked", "tls"),
    );
    until_fallbacks(&gateway, 1, true);
    let replica = start(&[GRANTED]);
    assert!(revoked.is_served(&replica));

    // Open watches survive these changes, and end only when the API server stops.
    grant(&plane, home, "narrowed", &["tls", "users"]);
    grant(&plane, home, "named", &["tls"]);
    plane.delete("revoked", "rolebinding", "grant");
    plane.kill_api_server();
    gateway.crash();
    let gateway = start(&[GRANTED, &state_flag]);
    assert!(narrowed.is_served(&gateway) && named.is_served(&gateway));
    gateway.expect_http("users.revoked.example", 401);
    plane.start_api_server();

    for gateway in [&gateway, &replica] {
        until_missing(gateway, "users tls tls users");
        gateway.expect_http("users.named.example", 503);
        gateway.expect_http("users.revoked.example", 503);
        assert!(!revoked.is_served(gateway));

        narrowed.rotate(&plane, gateway);
        named.rotate(&plane, gateway);
        let log = gateway.log();
        let mut absences = log.lines().filter(|line| line.contains("SecretNot"));
        assert!(
            !absences.any(|line| line.contains("narrowed/") || line.contains("named/tls")),
            "{log}"
        );
    }
    eventually("a copy outlasts its grant", || {
        !stored(&plane, home).contains("PRIVATE KEY")
            && !is_cached("secrets.granted/revoked")
            && !is_cached("secrets.granted/named/users")
    });

    // The gate keeps a certificate whose Ingress now names a Secret without a grant.
    plane.apply(&ingress("named", "web", &named.host, "next"));
    until_missing(&gateway, "next users tls tls users");
    assert!(named.is_served(&gateway));

    // A password that nothing refers to is removed from the cache.
    assert!(is_cached("secrets.granted/narrowed/users"));
    annotated(&plane, "narrowed", "users", &[]);
    eventually("the unused password", || {
        !is_cached("secrets.granted/narrowed/users")
    });

    let (pid, _) = gateway.serving();
    gateway.hang_up();
    eventually("the restart", || gateway.serving().0 != pid);
    assert!(narrowed.is_served(&gateway));

    drop(gateway);
    let after = Gateway::start(&plane.kubeconfig(), &[&state_flag]);
    assert!(never.is_served(&after));
    eventually("the cache of the grants stays", || {
        !is_cached("secrets.granted")
    });
}
