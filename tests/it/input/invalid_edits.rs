//! Which edits to a manifest are applied, and how a refused folder shows.
//! `properties::slips` covers the edits that an API server refuses.

use portcullis_base::clock::Timestamp;
use portcullis_testing::backend::Backend;
use portcullis_testing::eventually;

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::launcher::portcullis;
use crate::fixtures::manifests::Ingress;
use crate::lifecycle::stored_state::{spawn, stop};

const BACKEND: &str = "backend: {service: {name: web, port: {number: 80}}}";
const ROOT: &str = "path: /, pathType: Prefix";

/// Returns an Ingress with one rule, which has these fields and this path.
fn ingress(rule: &str, path: &str) -> String {
    format!(
        "apiVersion: networking.k8s.io/v1\nkind: Ingress\n\
         metadata: {{name: app}}\n\
         spec: {{rules: [{{{rule}, http: {{paths: [{{{path}, {BACKEND}}}]}}}}]}}\n"
    )
}

fn start(web: &Backend, manifest: &str) -> Gateway {
    Setup::new()
        .setting("state-dir: state")
        .service("web", &[web.address()])
        .named("app.yaml", manifest)
        .start()
}

fn status(gateway: &Gateway, host: &str, path: &str) -> u16 {
    gateway.client().get(host, path).status
}

fn has(gateway: &Gateway, reason: &str) -> bool {
    gateway.reasons().iter().any(|found| found == reason)
}

pub fn is_refused(gateway: &Gateway) -> bool {
    has(gateway, "FolderRefused")
}

/// Returns the log of a first start with `manifest`, which must fail.
#[track_caller]
pub fn failed_start(manifest: &str) -> String {
    let mut gateway = Setup::new().named("app.yaml", manifest).spawn();
    assert_eq!(gateway.wait().code(), Some(1));
    let log = gateway.log();
    assert!(log.contains("no accepted version is stored"), "{log}");
    log
}

#[test]
fn a_refusal_shows_everywhere_until_the_repair() {
    const METRIC: &str = "portcullis_manifests_refused_since_timestamp_seconds";
    let web = Backend::echo();
    let valid = ingress("host: a.test", ROOT);
    let gateway = start(&web, &valid);
    let reports = || {
        let run = |command| {
            let admin = gateway.admin.to_string();
            let output = portcullis().args([command, "--admin", &admin]).output();
            String::from_utf8(output.unwrap().stdout).unwrap()
        };
        let headline = gateway.api("overview")["sentence"].to_string();
        [run("problems"), run("status"), headline]
    };

    gateway.write("app.yaml", &format!("{valid}\tstatus: {{}}\n"));
    eventually("the refusal", || gateway.log().contains("FolderRefused"));
    eventually("the diagnostic", || is_refused(&gateway));
    let other = Ingress::new("other", "b.test").path("Prefix", "/", "web");
    gateway.write("other.yaml", &other.yaml());

    let place = format!("{}:5", gateway.path("manifests/app.yaml").display());
    let since = gateway.api("status")["sources"][0]["since"].take();
    let since = since.as_str().unwrap();
    for report in reports().into_iter().chain([gateway.log()]) {
        let report = report.split_whitespace().collect::<Vec<_>>().join(" ");
        for part in [&*place, &format!("since {since}"), "edits are waiting"] {
            assert!(report.contains(part), "no {part:?} in {report}");
        }
    }
    let seconds = gateway.metric(METRIC) as i64;
    assert_eq!(Timestamp::from_unix(seconds).to_rfc3339().unwrap(), since);
    let series = format!("{METRIC}{{place=\"{place}\"}}");
    assert!(gateway.admin("/metrics").contains(&series));
    assert_eq!(status(&gateway, "a.test", "/"), 200);

    gateway.write("app.yaml", &valid);
    eventually("the waiting edit is applied", || {
        status(&gateway, "b.test", "/") == 200 && gateway.reasons().is_empty()
    });
    for report in reports() {
        assert!(!report.contains("waiting"), "{report}");
    }
    assert!(!gateway.admin("/metrics").contains(&series));
}

#[test]
fn a_valid_folder_starts_although_nothing_can_be_stored() {
    let web = Backend::echo();
    let valid = ingress("host: a.test", ROOT);
    // No folder can be created below a file, even by root.
    let unwritable = Setup::new().named("../data", "");
    for setup in [unwritable, Setup::new().setting("keep-objects: false")] {
        let setup = setup.service("web", &[web.address()]);
        let gateway = setup.named("app.yaml", &valid).start().stop_and_start();
        assert_eq!(status(&gateway, "a.test", "/"), 200);

        gateway.write("app.yaml", "kind: [");
        eventually("the refusal", || is_refused(&gateway));
        gateway.restart();
        assert_eq!(status(&gateway, "a.test", "/"), 200);

        let mut gateway = spawn(stop(gateway));
        assert_eq!(gateway.wait().code(), Some(1));
        assert!(gateway.log().contains("no accepted version is stored"));
    }
}

#[test]
fn unknown_key_blocks_no_edit() {
    let web = Backend::echo();
    let gateway = start(&web, &ingress("host: a.test", "path: /a, pathType: Exact"));

    let edited = ingress("host: a.test, comment: new", "path: /b, pathType: Exact");
    gateway.write("app.yaml", &format!("x-owner: shop\n{edited}"));
    eventually("the edit is applied", || {
        status(&gateway, "a.test", "/b") == 200
    });
    assert_eq!(gateway.reasons(), ["UnknownField"]);
}

#[test]
fn older_versions_of_the_gateway_api_are_read_and_stored() {
    const HEAD: &str = "---\napiVersion: gateway.networking.k8s.io/v1beta1";
    let manifest = format!(
        "{HEAD}\nkind: GatewayClass\nmetadata: {{name: portcullis}}\n\
         spec: {{controllerName: portcullis.dev/gateway-controller}}\n\
         {HEAD}\nkind: Gateway\nmetadata: {{name: edge}}\n\
         spec: {{gatewayClassName: portcullis, listeners: [{{name: http, protocol: HTTP, port: 80}}]}}\n\
         {HEAD}\nkind: HTTPRoute\nmetadata: {{name: app}}\n\
         spec: {{parentRefs: [{{name: edge}}], rules: [{{backendRefs: [{{name: web, port: 80}}]}}]}}\n"
    );
    let web = Backend::echo();
    let gateway = start(&web, &manifest);
    assert_eq!(status(&gateway, "a.test", "/"), 200);
    assert_eq!(gateway.reasons(), [""; 0]);

    gateway.write("app.yaml", &manifest.replace("backendRefs", "backendRef"));
    eventually("the edit is refused", || has(&gateway, "UnknownField"));
    assert_eq!(status(&gateway.stop_and_start(), "a.test", "/"), 200);

    // An empty host name is not a catch-all.
    let unfilled = manifest.replace("rules:", "hostnames: [''], rules:");
    assert!(failed_start(&unfilled).contains("InvalidHost"));
}

#[test]
fn a_document_that_is_split_cut_or_wrapped_wrongly_opens_nothing() {
    const GUARDED: &str = "\
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: admin
  annotations:
    portcullis.dev/allowlist-source-range: 192.0.2.0/24
spec:
  rules:
  - host: a.test
    http:
      paths:
      - path: /admin
        pathType: Prefix
        backend: {service: {name: web, port: {number: 80}}}
";
    let listed = |head: &str| format!("{head}\n- {}", GUARDED.replace('\n', "\n  "));
    let conflict = "<<<<<<< HEAD\n    http:\n=======\n    http:\n>>>>>>> main\n";
    let versions = [
        GUARDED.replace("    http:", "---\n    http:"),
        GUARDED.replace("spec:\n", ""),
        GUARDED.replace("host:", "domain:"),
        GUARDED.replace("kind: Ingress", "kind: Route"),
        GUARDED.replace("    http:\n", conflict),
        listed("apiVersion: v1\nkind: Lsit\nitems:"),
        listed("apiVersion: v1\nkind: List\nitem:"),
        listed("apiVersion: v1\nitems:"),
        "apiVersion: networking.k8s.io/v1\nkind: Ing".into(),
        "---\n".into(),
        "null\n".into(),
    ];

    let web = Backend::echo();
    let open = Ingress::new("open", "a.test").path("Prefix", "/", "web");
    let mut gateway = start(&web, &open.yaml());
    let statuses = |gateway: &Gateway| ["/", "/admin"].map(|path| status(gateway, "a.test", path));
    for text in versions {
        gateway.write("admin.yaml", GUARDED);
        eventually("the file is accepted", || {
            !is_refused(&gateway) && statuses(&gateway) == [200, 403]
        });

        gateway.write("admin.yaml", &text);
        eventually(&text, || is_refused(&gateway));
        gateway = gateway.stop_and_start();
        assert_eq!(statuses(&gateway), [200, 403], "{text}");
    }
}

#[test]
fn values_an_api_server_treats_as_unset_are_valid() {
    let web = Backend::echo();
    let port = web.address().port();
    let manifest = format!(
        "{}---\napiVersion: v1\nkind: Service\nmetadata: {{name: zero}}\n\
         spec: {{ports: [{{name: http, port: 80, protocol: '', targetPort: ''}}]}}\n\
         ---\napiVersion: discovery.k8s.io/v1\nkind: EndpointSlice\n\
         metadata: {{name: zero, labels: {{kubernetes.io/service-name: zero}}}}\n\
         addressType: IPv4\nports: [{{name: http, port: {port}}}]\n\
         endpoints: [{{addresses: [127.0.0.1]}}]\n",
        ingress("host: a.test", ROOT).replace(
            "web, port: {number: 80}",
            "zero, port: {name: http, number: 0}"
        )
    );
    let gateway = start(&web, &manifest);
    assert_eq!(status(&gateway, "a.test", "/"), 200);
    assert_eq!(gateway.reasons(), [""; 0]);
}
