//! The output of `migrate` and `check` for a chart's manifests, and the commands that they suggest.

use std::fs;
use std::io::Write;
use std::process::Stdio;

use tempfile::TempDir;

use crate::fixtures::launcher::portcullis;

const CHART: &str = "\
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: web
  annotations:
    nginx.ingress.kubernetes.io/proxy-body-size: 20m
    nginx.ingress.kubernetes.io/proxy-body-size: 20m
spec:
  ingressClassName: nginx
  tls: [{hosts: [a.example], secretName: web-tls}]
  rules:
  - host: a.example
    http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {ports: [{port: 80}]}
";

const GATEWAY: &str = "---
apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata: {name: own}
spec: {controllerName: portcullis.dev/gateway-controller}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: edge}
spec:
  gatewayClassName: own
  listeners: [{name: https, port: 443, protocol: HTTPS, tls: {certificateRefs: [{name: edge}]}}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: api}
spec: {parentRefs: [{name: edge}], rules: [{backendRefs: [{name: api, port: 81}]}]}
";

fn folder_with(manifests: &str) -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("chart.yaml"), manifests).unwrap();
    folder
}

/// Returns whether the command succeeded, and its standard error followed by its output.
fn run(folder: &TempDir, command: &str) -> (bool, String) {
    let arguments = command.split_whitespace().skip(1);
    let output = portcullis()
        .current_dir(folder)
        .args(arguments)
        .output()
        .unwrap();
    let text = String::from_utf8([output.stderr, output.stdout].concat()).unwrap();
    (output.status.success(), text)
}

#[test]
fn the_last_lines_lead_to_the_installation() {
    let folder = folder_with(CHART);
    let mut command = "portcullis migrate chart.yaml --ingress-class=other".to_owned();
    for expected in ["--ingress-class nginx", "--write-values", "helm install"] {
        let (passed, text) = run(&folder, &command);
        command = text.lines().last().unwrap().into();
        assert!(passed && command.contains(expected), "{text}");
        assert!(text.lines().count() < 25, "{text}");
    }
}

#[test]
fn a_failure_ends_with_a_command_that_can_run_again() {
    let folder = folder_with(&CHART.replace(
        "proxy-body-size: 20m",
        "server-snippet: access_by_lua_file a;",
    ));
    let (passed, text) = run(&folder, "portcullis migrate --write-values new chart.yaml");
    assert!(
        !passed && text.ends_with("  portcullis migrate chart.yaml\n"),
        "{text}"
    );
}

#[test]
fn a_general_difference_needs_its_feature() {
    for (annotation, note) in [
        ("limit-rps: '5'", "a path with limits"),
        ("backend-protocol: HTTPS", "a backend with TLS"),
    ] {
        let is_printed = |manifests: &str| {
            run(&folder_with(manifests), "portcullis migrate .")
                .1
                .contains(note)
        };
        assert!(!is_printed(CHART), "{note}");
        assert!(
            is_printed(&CHART.replace("proxy-body-size: 20m", annotation)),
            "{note}"
        );
    }
}

#[test]
fn merged_slashes_are_named_unless_the_host_forwards_them() {
    for (path, is_printed) in [("path: /,", false), ("path: /a,", true)] {
        let folder = folder_with(&CHART.replace("path: /,", path));
        let (_, text) = run(&folder, "portcullis migrate .");
        assert_eq!(text.contains("- //a"), is_printed, "{text}");
        assert_eq!(text.contains("a.example//a"), is_printed, "{text}");
    }
}

#[test]
fn a_mistake_in_the_arguments_fails_with_advice() {
    let controller = include_str!("../../../golden/migrate/manifests/controller.yaml");
    let folder = folder_with(&[CHART, GATEWAY, "---\n", controller].concat());
    for (arguments, advice) in [
        (". --ingress-class ngnix", "correct --ingress-class"),
        (". --to gateway-api", "set --gateway-class"),
        ("-", "standard input is empty"),
    ] {
        let (passed, text) = run(&folder, &format!("portcullis migrate {arguments}"));
        assert!(!passed && text.contains(advice), "{text}");
    }
}

#[test]
fn the_configuration_of_nginx_gets_a_hint() {
    let folder = folder_with("");
    fs::write(folder.path().join("nginx.conf"), "server {}").unwrap();
    let (passed, text) = run(&folder, "portcullis migrate nginx.conf");
    assert!(
        !passed && text.contains("NotAManifest") && text.contains("migrate --cluster"),
        "{text}"
    );
    assert!(text.lines().count() < 10, "{text}");
}

#[test]
fn check_allows_only_missing_objects_of_the_named_kinds() {
    let check = |manifests: &str, flag| {
        let command = format!("portcullis check . --ingress-class nginx {flag}");
        run(&folder_with(manifests), &command)
    };
    let manifests = [CHART, GATEWAY].concat();
    let both = "--allow-missing secrets,services";

    let (passed, text) = check(&manifests, "");
    assert!(!passed && text.contains(both), "{text}");
    let (passed, text) = check(&manifests, "--allow-missing secrets");
    assert!(
        !passed && text.contains("--allow-missing services"),
        "{text}"
    );
    let (passed, text) = check(&manifests, both);
    assert!(passed && text.contains("web-tls"), "{text}");
    let (_, text) = check(CHART, "--allow-missing secrets,endpointslices");
    assert!(text.contains("0 errors, 0 warnings"), "{text}");

    let (passed, text) = check(&manifests.replace("api, port", "web, port"), both);
    assert!(!passed && text.contains("no TCP port 81"), "{text}");
}

/// Like [`run`], but with `input` in a pipe.
fn run_piped(input: &str, arguments: &str) -> (bool, String) {
    let temporary = tempfile::tempdir().unwrap();
    let mut child = portcullis()
        .args(arguments.split(' '))
        .env("TMPDIR", temporary.path())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    child
        .stdin
        .take()
        .unwrap()
        .write_all(input.as_bytes())
        .unwrap();
    let output = child.wait_with_output().unwrap();
    assert_eq!(fs::read_dir(&temporary).unwrap().count(), 0);
    (
        output.status.success(),
        String::from_utf8(output.stdout).unwrap(),
    )
}

#[test]
fn a_pipe_is_read_like_a_file() {
    let installation = include_str!("../../../ingress-nginx/installation.yaml");
    for (input, command) in [
        (CHART, "check --ingress-class=nginx"),
        (installation, "migrate --output=json"),
    ] {
        let (passed, text) = run(
            &folder_with(input),
            &format!("portcullis {command} chart.yaml"),
        );
        let expected = (passed, text.replace("chart.yaml", "standard input"));
        for path in ["-", "/dev/stdin"] {
            assert_eq!(run_piped(input, &format!("{command} {path}")), expected);
        }
    }
}

#[test]
fn a_pipe_has_the_size_limit_of_a_file() {
    let mut input = format!("---\n#{}\n", "x".repeat(65_530)).repeat(128);
    let (passed, text) = run_piped(&input, "check -");
    assert!(passed, "{text}");
    input.push('\n');
    let (passed, text) = run_piped(&input, "check -");
    assert!(!passed && text.contains("larger than 8 MiB"), "{text}");
}

const CLASS: &str = "---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {name: nginx}
spec: {controller: k8s.io/ingress-nginx}
";

#[test]
fn a_misspelled_controller_class_fails() {
    let folder = folder_with(&[CHART, CLASS].concat());
    let migrate = |name| {
        run(
            &folder,
            &format!("portcullis migrate . --controller-class {name}"),
        )
    };
    let (passed, text) = migrate("k8s.io/ingres-nginx");
    assert!(!passed && text.contains("k8s.io/ingress-nginx"), "{text}");
    assert!(migrate("k8s.io/ingress-nginx").0);
}

#[test]
fn check_names_the_flags_for_another_class() {
    for class in ["", CLASS] {
        let folder = folder_with(&[CHART, class].concat());
        let (_, text) = run(&folder, "portcullis check .");
        let (_, flags) = text.lines().next().unwrap().split_once(", use ").unwrap();
        let (_, text) = run(&folder, &format!("portcullis check . {flags}"));
        assert!(text.contains("web-tls") && !text.contains(flags), "{text}");
    }
}

#[test]
fn files_are_checked_in_the_controller_scope() {
    let installation = include_str!("../../../ingress-nginx/installation.yaml");
    let namespace =
        "---\n{apiVersion: v1, kind: Namespace, metadata: {name: edge, labels: {a: b}}}";
    for (flag, namespace, is_watched) in [
        ("namespace=edge", "", true),
        ("namespace=shop", "", false),
        ("namespace-selector=a==b", namespace, true),
        ("namespace-selector=a in (b,c)", namespace, true),
        ("namespace-selector=a=c", namespace, false),
        ("namespace-selector=a!=b", namespace, false),
        ("namespace-selector=a=c", "", true),
    ] {
        let scoped = installation.replace("sort-backends=true", &format!("watch-{flag}"));
        let (_, text) = run(&folder_with(&(scoped + namespace)), "portcullis migrate .");
        assert_eq!(text.contains("1 refused"), is_watched, "{flag}: {text}");
        assert_eq!(
            text.contains("does not watch"),
            !is_watched,
            "{flag}: {text}"
        );
    }
}

#[test]
fn the_conversion_names_a_dropped_redirect() {
    for (path, is_dropped) in [("path: /,", false), ("path: /a,", true)] {
        let folder = folder_with(&CHART.replace("path: /,", path));
        let (passed, text) = run(&folder, "portcullis migrate . --to gateway-api");
        assert!(passed, "{text}");
        assert_eq!(
            text.contains("404 instead of a redirect"),
            is_dropped,
            "{text}"
        );
    }
}
