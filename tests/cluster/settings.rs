//! Settings in a ConfigMap.

use std::net::TcpStream;

use portcullis_testing::{eventually, ports};
use serde_json::Value;

use super::backend::Backend;
use super::certificates::Authority;
use super::control_plane::ControlPlane;
use super::control_plane::objects::select;
use super::gateway::Gateway;
use super::secrets::{create_secret, ingress};

fn configure(plane: &ControlPlane, data: &str) {
    plane.apply(&format!(
        "apiVersion: v1\nkind: ConfigMap\nmetadata: {{ namespace: settings, name: gateway }}\ndata: {data}\n"
    ));
}

fn events(plane: &ControlPlane, reason: &str) -> Vec<String> {
    let list = plane
        .get(
            "settings",
            "event",
            &format!("?fieldSelector=reason={reason}"),
        )
        .unwrap();
    let events = list["items"].as_array().unwrap().iter();
    events
        .map(|event| select(event, "involvedObject/kind involvedObject/name message"))
        .collect()
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn the_config_map_can_change_listeners() {
    let plane = ControlPlane::shared();
    let authority = Authority::new();
    let pair = authority.issue("settings.example.com");
    let expect = |gateway: &Gateway| {
        gateway.expect_https(&authority, "settings.example.com", &pair.certificate);
    };
    plane.namespace("settings");
    plane.apply(&Backend::start("settings").manifest("settings", "web"));
    create_secret(plane, "settings", "tls", &pair);
    plane.apply(&ingress("settings", "web", "settings.example.com", "tls"));
    let [http, first, second, admin] = ports::free();
    configure(plane, &format!("{{ https-port: '{first}' }}"));

    let config = plane.kubeconfig();
    let flags = [
        "--watch-namespace=settings",
        "--election-id=settings",
        "--configmap=settings/gateway",
    ];
    let mut gateway = Gateway::start_on(&config, [http, first, admin], &flags);
    gateway.wait_until_ready();
    expect(&gateway);
    assert_eq!(gateway.serving().1, 1, "the port was known from the start");
    gateway.until("it is not the leader", |status| status["leader"] == true);

    configure(plane, &format!("{{ https-port: '{second}' }}"));
    gateway.moved_to(second);
    expect(&gateway);
    assert_eq!(gateway.serving().1, 2, "one restart, and no more");
    assert!(
        TcpStream::connect(("127.0.0.1", first)).is_err(),
        "the old port is still open"
    );
    plane.expect_event("settings", "configmap", "gateway", "RestartPending");
    let metrics = gateway.admin("/metrics").unwrap().body;
    assert!(
        metrics.contains("portcullis_config_changes_total{class=\"restart\"} 1\n"),
        "{metrics}"
    );
    assert!(
        metrics.contains("portcullis_restart_pending 0\n"),
        "{metrics}"
    );

    gateway.until("the next generation is not the leader", |status| {
        status["leader"] == true
    });
    configure(
        plane,
        &format!("{{ https-port: '{second}', hsts: maybe, http-redirect-code: '301' }}"),
    );
    eventually("the other setting does not apply", || {
        match gateway.http("settings.example.com")?.status {
            301 => Ok(()),
            status => Err(status.to_string()),
        }
    });
    assert_eq!(gateway.reasons("settings", "gateway"), ["InvalidSetting"]);
    expect(&gateway);
    plane.expect_event("settings", "configmap", "gateway", "InvalidSetting");

    configure(
        plane,
        &format!("{{ https-port: '{second}', hsts: 'false' }}"),
    );
    eventually("the repair is not seen", || {
        match gateway.reasons("settings", "gateway") {
            reasons if reasons.is_empty() => Ok(()),
            reasons => Err(reasons.join(" ")),
        }
    });
    assert_eq!(gateway.serving().1, 2);
    let pending = events(plane, "RestartPending");
    let expected = format!(
        "ConfigMap gateway https-port: the change from \"{first}\" to \"{second}\" takes effect with the \
         next generation: listeners are opened before workers start"
    );
    assert_eq!(pending, [expected]);
    let invalid = "ConfigMap gateway hsts: \"maybe\" is not true or false. The default is used.";
    assert_eq!(events(plane, "InvalidSetting"), [invalid]);
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn settings_survive_a_crash_without_the_api_server() {
    let mut plane = ControlPlane::start_private();
    plane.namespace("settings");
    configure(&plane, "{ hsts-max-age: '77', server-tokens: 'true' }");
    let state = tempfile::tempdir_in(plane.path()).unwrap();
    let state_dir = format!("--state-dir={}", state.path().display());
    let flags = ["--configmap=settings/gateway", &*state_dir];
    let mut gateway = Gateway::start(&plane.kubeconfig(), &flags);
    let hash = |gateway: &Gateway| {
        let metrics = gateway.admin("/metrics").unwrap().body;
        let name = "nginx_ingress_controller_config_hash";
        metrics
            .lines()
            .find(|line| line.starts_with(name))
            .unwrap()
            .to_owned()
    };
    let before = hash(&gateway);
    let kept = state
        .path()
        .join("objects/configmaps.named/settings/gateway");
    eventually("it is not cached", || kept.exists());
    for kind in [
        "configmaps.named",
        "ingresses",
        "services",
        "endpointslices",
        "secrets",
    ] {
        eventually(kind, || {
            state
                .path()
                .join("objects")
                .join(kind)
                .join(".label")
                .exists()
        });
    }
    plane.kill_api_server();
    gateway.kill_worker();
    gateway.until("no generation serves", |status| {
        status["ready"] == true && status["generations"][0]["generation"] == 2
    });
    assert_eq!(hash(&gateway), before, "other settings after a crash");
    gateway.kill();
    // The ports stay the same, because they are settings too.
    let gateway = Gateway::start_on(
        &plane.kubeconfig(),
        gateway.ports(),
        &[&[&*gateway.https_flag()], &flags[..]].concat(),
    );
    gateway.wait_until_ready();
    assert_eq!(hash(&gateway), before, "other settings after a start");
}

fn set(plane: &ControlPlane, namespace: &str, settings: &str) {
    plane.apply(&format!(
        "apiVersion: v1\nkind: ConfigMap\nmetadata: {{ namespace: {namespace}, name: settings }}\n\
         data: {{ {settings} }}\n"
    ));
}

/// Returns the number of the only generation.
fn generation(gateway: &Gateway) -> Result<u64, String> {
    let status = gateway.admin_json("/api/v1/status");
    match status["generations"].as_array().map(Vec::as_slice) {
        Some([only])
            if only["state"] == "serving"
                && status["pending_restart"] == Value::Array(Vec::new()) =>
        {
            only["generation"].as_u64().ok_or(status.to_string())
        }
        _ => Err(status.to_string()),
    }
}

fn expect_generation(gateway: &Gateway, number: u64) {
    eventually("another generation", || match generation(gateway)? {
        serving if serving == number => Ok(()),
        serving => Err(serving.to_string()),
    });
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn restarts_once_for_a_changed_setting() {
    let plane = ControlPlane::shared();
    plane.namespace("restarts");
    set(plane, "restarts", "pem-namespace: one, log-level: debug");
    let flags = [
        "--watch-namespace=restarts",
        "--configmap=restarts/settings",
    ];
    let gateway = Gateway::start(&plane.kubeconfig(), &flags);
    expect_generation(&gateway, 1);
    assert!(
        !gateway.log().contains("setting changed"),
        "it has started with them: {}",
        gateway.log()
    );

    set(plane, "restarts", "pem-namespace: two, log-level: debug");
    expect_generation(&gateway, 2);
    // A further change makes an unnecessary restart detectable.
    set(
        plane,
        "restarts",
        "pem-namespace: two, log-level: debug, hsts-max-age: '7'",
    );
    eventually("the next change does not arrive", || {
        if gateway.log().contains("hsts-max-age") {
            Ok(())
        } else {
            Err(gateway.log())
        }
    });
    expect_generation(&gateway, 2);
    plane.delete("restarts", "configmap", "settings");
    expect_generation(&gateway, 3);
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn an_unusable_restriction_stops_new_pods_but_not_running_ones() {
    let plane = ControlPlane::shared();
    plane.namespace("refused");
    plane.apply(
        "apiVersion: networking.k8s.io/v1\nkind: Ingress\n\
         metadata: { namespace: refused, name: web, annotations: { portcullis.dev/fixed-response-body: web } }\n\
         spec: { ingressClassName: portcullis, rules: [{ host: refused.example, http: { paths: [\
         { path: /, pathType: Prefix, backend: { service: { name: web, port: { number: 80 } } } }] } }] }\n",
    );
    set(plane, "refused", "hsts: 'true'");
    let flags = ["--watch-namespace=refused", "--configmap=refused/settings"];
    let running = Gateway::start(&plane.kubeconfig(), &flags);
    running.expect_http("refused.example", 200);

    set(plane, "refused", "http-snippet: evil");
    let new = Gateway::start_only(&plane.kubeconfig(), &flags);
    for (key, value) in [
        ("http-snippet", "evil"),
        ("whitelist-source-range", "192.0.2.0/24; 10.0.0.0/8"),
        ("proxy-real-ip-cidr", "[192.0.2.0/24]"),
        ("global-auth-url", "nowhere"),
        ("auth-secret", "users"),
    ] {
        set(plane, "refused", &format!("{key}: '{value}'"));
        let names_key = |status: &Value| status["settings"]["error"].to_string().contains(key);

        new.until_unready_because(&format!("ConfigMap refused/settings: {key}"));
        new.until("the status lacks the cause", names_key);
        eventually("the log lacks the cause", || new.log().contains(key));
        assert_eq!(new.admin("/healthz").unwrap().status, 200);
        assert!(new.http("refused.example").is_err(), "the port is open");

        let status = running.until("the running pod reports nothing", names_key);
        assert_eq!(status["ready"], true);
        assert_eq!(running.http("refused.example").unwrap().status, 200);
    }

    set(plane, "refused", "whitelist-source-range: 192.0.2.0/24");
    new.wait_until_ready();
    assert_eq!(new.http("refused.example").unwrap().status, 403);
    running.expect_http("refused.example", 403);
    for gateway in [&running, &new] {
        assert_eq!(gateway.reasons("refused", "settings"), [""; 0]);
        expect_generation(gateway, 1);
    }
}
