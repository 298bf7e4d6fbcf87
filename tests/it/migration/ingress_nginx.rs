//! ingress-nginx settings: how many ConfigMaps from the collection in `tests/ingress-nginx` work
//! unedited, and what individual keys do.

use std::fmt::Write;
use std::fs;

use portcullis_testing::backend::{After, Backend};
use portcullis_testing::eventually;
use serde_json::Value;

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::golden::assert_golden;
use crate::fixtures::launcher::portcullis;
use crate::fixtures::manifests::Ingress;

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/ingress-nginx");

/// Returns the reason and the text of each problem that `portcullis check` reports, except unknown
/// keys, which ingress-nginx ignores too.
fn differences(config_map: &str) -> Vec<(String, String)> {
    let folder = tempfile::tempdir().unwrap();
    let settings = folder.path().join("settings.yaml");
    let manifests = folder.path().join("manifests");
    fs::write(&settings, config_map).unwrap();
    fs::create_dir(&manifests).unwrap();
    let parsed: Value = serde_saphyr::from_str(config_map).unwrap();
    if let Some((namespace, name)) = parsed["data"]["add-headers"]
        .as_str()
        .and_then(|name| name.split_once('/'))
    {
        let headers = format!(
            "apiVersion: v1\nkind: ConfigMap\nmetadata: {{namespace: {namespace}, name: {name}}}"
        );
        fs::write(manifests.join("headers.yaml"), headers).unwrap();
    }
    let mut check = portcullis();
    check
        .arg("check")
        .arg(manifests)
        .arg("--settings")
        .arg(&settings)
        .args(["--output", "json"]);
    let output = check.output().unwrap();
    let found: Value =
        serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
    let differs = |it: &&Value| {
        it["severity"] != "info"
            && it["reason"] != "UnknownSetting"
            && it["reason"] != "NoManifests"
    };
    let line = |it: &Value| {
        let [reason, field, message] =
            ["reason", "field", "message"].map(|key| it[key].as_str().unwrap());
        (reason.to_owned(), format!("{field}: {message}"))
    };
    found["diagnostics"]
        .as_array()
        .unwrap()
        .iter()
        .filter(differs)
        .map(line)
        .collect()
}

/// `cargo xtask generate outputs` rewrites the expected text.
#[test]
fn config_maps_that_work_unedited() {
    let text = fs::read_to_string(format!("{FOLDER}/config-maps.yaml")).unwrap();
    let config_maps: Vec<_> = text.split("\n---\n").skip(1).collect();
    let (mut working, mut warned) = (0, 0);
    let mut others = String::new();
    for config_map in &config_maps {
        let found = differences(config_map);
        if found.is_empty() {
            working += 1;
            continue;
        }
        warned += usize::from(found.iter().all(|(reason, _)| reason == "DoubtfulSetting"));
        let name = config_map
            .lines()
            .find_map(|line| line.strip_prefix("  name: "))
            .unwrap();
        writeln!(others, "\n{name}").unwrap();
        found
            .iter()
            .for_each(|(_, difference)| writeln!(others, "- {difference}").unwrap());
    }
    let found = format!(
        "All keys are supported in {} of {} ConfigMaps: {working} without a warning, {warned} with a warning about \
         trusted proxies.\n{others}",
        working + warned,
        config_maps.len()
    );
    assert_golden(format!("{FOLDER}/config-maps.txt"), &found);
}

#[test]
fn sets_the_server_header() {
    let backend = Backend::on_request(|_, wire| {
        let _ = wire.send("HTTP/1.1 200 OK\r\nServer: apache\r\nContent-Length: 0\r\n\r\n");
        After::KeepAlive
    });
    for (settings, expected) in [
        (&[][..], None),
        (&["server-tokens: true"], Some("portcullis")),
        (&["allow-backend-server-header: true"], Some("apache")),
        (
            &["allow-backend-server-header: true", "server-tokens: true"],
            Some("apache"),
        ),
    ] {
        let gateway = Gateway::with(&backend, settings);
        let response = gateway.client().get("a.example", "/");
        assert_eq!(response.field("server"), expected, "{settings:?}");
    }
}

#[test]
fn blocks_user_agents_and_referers() {
    let backend = Backend::echo();
    let lists = [
        "block-user-agents: \"Bad Bot/1.0, ~*^scanner\"",
        "block-referers: ~spam\\.example",
    ];
    let gateway = Gateway::with(&backend, &lists);
    for (fields, status) in [
        (
            "User-Agent: curl/8.14\r\nReferer: https://a.example/\r\n",
            200,
        ),
        ("User-Agent: bad bot/1.0\r\n", 403),
        ("User-Agent: Scanner 7\r\n", 403),
        ("User-Agent: a scanner\r\n", 200),
        ("Referer: https://spam.example/x\r\n", 403),
        ("", 200),
    ] {
        let request = format!("GET / HTTP/1.1\r\nHost: a.example\r\n{fields}\r\n");
        assert_eq!(gateway.client().ask(request).status, status, "{fields}");
    }
    eventually("denied requests are logged with their host", || {
        gateway
            .log()
            .lines()
            .any(|line| line.contains("bad bot") && line.contains("a.example"))
    });
}

#[test]
fn supports_custom_log_formats() {
    let backend = Backend::echo();
    let form = r#"log-format-upstream: '{"uri": "$request_uri", "status": $status, "user": "$remote_user", "agent": "$http_user_agent", "backend": "$proxy_upstream_name", "chain": "$proxy_add_x_forwarded_for"}'"#;
    let gateway = Gateway::with(
        &backend,
        &[
            form,
            "log-format-escape-json: true",
            // The last pattern is too large to compile, which must not empty the log.
            "skip-access-log-urls: /healthz, ~^/static/, ~a{1000}{1000}",
        ],
    );
    let mut client = gateway.client();
    client.get("a.example", "/healthz");
    client.get("a.example", "/static/a.png");
    // The credentials are `ann:secret`.
    let fields = "Authorization: Basic YW5uOnNlY3JldA==\r\nUser-Agent: \"x\"\r\nX-Forwarded-For: 192.0.2.1\r\n";
    client.ask(format!(
        "GET /a?b HTTP/1.1\r\nHost: a.example\r\n{fields}\r\n"
    ));
    let lines = || -> Vec<Value> {
        let log = gateway.log();
        let lines = log
            .lines()
            .filter_map(|line| serde_json::from_str::<Value>(line).ok());
        lines.filter(|line| line["uri"] != "/").collect()
    };
    eventually("a line", || !lines().is_empty());
    let expected = serde_json::json!({
        "uri": "/a?b", "status": 200, "user": "ann", "agent": "\"x\"", "backend": "default-web-80",
        "chain": "192.0.2.1, 127.0.0.1",
    });
    assert_eq!(lines(), [expected]);
}

#[test]
fn redirects_can_contain_the_port() {
    let backend = Backend::echo();
    let redirecting = |name: &str| {
        let ingress = Ingress::new(name, &format!("{name}.example")).path("Prefix", "/", "web");
        ingress.annotation("force-ssl-redirect", "true")
    };
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .ingress(&redirecting("a"))
        .ingress(&redirecting("b").annotation("use-port-in-redirects", "true"))
        .start();
    let location = |host| {
        gateway
            .client()
            .get(host, "/x")
            .field("location")
            .unwrap()
            .to_owned()
    };
    assert_eq!(location("a.example"), "https://a.example/x");
    assert_eq!(
        location("b.example"),
        format!("https://b.example:{}/x", gateway.https.port())
    );
}
