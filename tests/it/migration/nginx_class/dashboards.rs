//! Log lines and metrics have the same form as in ingress-nginx.

use portcullis_settings::log_line::NGINX_DEFAULT;
use portcullis_testing::eventually;

use super::{A, NGINX, answering};
use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;

const TO_CANARY: &str = "GET /a HTTP/1.1\r\nHost: a.example\r\nX-Next: always\r\n\r\n";

/// Returns a gateway that has served one request from the main backend, one from its failing
/// canary, and one for an unknown host.
fn after_requests(settings: &[&str]) -> Gateway {
    let (main, next) = (answering(200, "", "main"), answering(500, "", "next"));
    let canary = Ingress::new("canary", A)
        .path("Prefix", "/", "next")
        .annotation("canary", "true");
    let gateway = (settings
        .iter()
        .fold(Setup::new().setting(NGINX), |setup, line| {
            setup.setting(line)
        }))
    .service("web", &[main.address()])
    .service("next", &[next.address()])
    .ingress(&Ingress::new("a", A).path("Prefix", "/", "web"))
    .ingress(&canary.annotation("canary-by-header", "X-Next"))
    .start();
    assert_eq!(
        [A, "other.example"].map(|host| gateway.client().get(host, "/").status),
        [200, 404]
    );
    assert_eq!(gateway.client().ask(TO_CANARY).status, 500);
    eventually("the counts", || {
        gateway.metric("portcullis_requests_in_flight") == 0.0
    });
    gateway
}

/// Returns the sum of an ingress-nginx metric family's samples that have all `labels`.
fn total(gateway: &Gateway, name: &str, labels: &[&str]) -> f64 {
    let (text, start) = (
        gateway.admin("/metrics"),
        format!("nginx_ingress_controller_{name}{{"),
    );
    let lines = text
        .lines()
        .filter(|line| line.starts_with(&start) && labels.iter().all(|it| line.contains(it)));
    lines
        .map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap())
        .sum()
}

#[test]
fn errors_of_a_canary_count_for_its_main_service() {
    let failed = [
        r#"service="web""#,
        r#"canary="default-next-80""#,
        r#"status="500""#,
        r#"method="GET""#,
    ];
    let gateway = after_requests(&["time-buckets: 0.25, 600"]);
    assert_eq!(
        (
            total(&gateway, "requests", &failed),
            total(&gateway, "requests", &[])
        ),
        (1.0, 2.0)
    );
    assert_eq!(
        total(
            &gateway,
            "response_duration_seconds_bucket",
            &[&failed[..], &[r#"le="600""#]].concat()
        ),
        1.0
    );
    assert_eq!(
        total(&gateway, "request_size_sum", &failed),
        TO_CANARY.len() as f64
    );
    assert!(total(&gateway, "nginx_process_resident_memory_bytes", &[]) > 0.0);

    let gateway = after_requests(&["nginx-metrics: off"]);
    assert_eq!(
        (
            total(&gateway, "requests", &[r#"service="next""#]),
            total(&gateway, "requests", &[])
        ),
        (1.0, 3.0)
    );
    assert_eq!(
        total(&gateway, "request_duration_seconds_count", &["status="]),
        0.0
    );
}

#[test]
fn flags_choose_the_labels() {
    let flags = [
        "report-status-classes: true",
        "metrics-per-host: false",
        "metrics-per-undefined-host: true",
    ];
    let gateway = after_requests(&flags);
    for name in ["requests", "bytes_sent_count"] {
        assert_eq!(
            total(&gateway, name, &[r#"status="5xx""#, r#"host="""#]),
            1.0
        );
        assert_eq!(
            total(&gateway, name, &[r#"status="4xx""#, r#"host="_unknown""#]),
            1.0
        );
    }
}

#[test]
fn default_format_names_the_canary_in_the_second_brackets() {
    let gateway = after_requests(&[&format!("log-format-upstream: '{NGINX_DEFAULT}'")]);
    let parts = [
        format!(r#""GET /a HTTP/1.1" 500 4 "-" "-" {} "#, TO_CANARY.len()),
        " [default-web-80] [default-next-80] 127.0.0.1:".into(),
        " [default-web-80] [] 127.0.0.1:".into(),
    ];
    eventually("the lines", || {
        parts.iter().all(|part| gateway.log().contains(part))
    });
}

#[test]
fn log_format_is_parsed_as_an_nginx_string() {
    let gateway = after_requests(&["log-format-upstream: |-\n  {\\\"status\\\": '\n  '$status}"]);
    eventually("the line", || gateway.log().contains(r#"{"status": 500}"#));
}
