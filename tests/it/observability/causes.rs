//! `problems` names hung backends, wrong ports, and the change before a problem.

use std::time::Duration;

use portcullis_testing::backend::{After, Backend, refusing_address};
use portcullis_testing::{eventually, eventually_async};
use serde_json::Value;

use crate::cli::explain::run_against;
use crate::fixtures::gateway::{Gateway, Setup};
use crate::observability::verdicts::site;
use crate::protocols::http3::client::{Http3, head};

#[tokio::test]
async fn abandoned_requests_count_unless_clients_expect_to_wait() {
    let hung = Backend::on_head(|_, wire| {
        wire.take_all();
        After::Close
    });
    let gateway = Gateway::with(&hung, &["use-http3: true"]);
    let send = |method: &str, rest: &str| {
        let mut client = gateway.tls_client("a.example");
        client.send(format!("{method} / HTTP/1.1\r\nHost: a.example\r\n{rest}"));
        client
    };
    assert_eq!(run_against(&gateway, &["problems"]).0, 0);

    let http1 = [
        send("GET", "\r\n"),
        send("POST", "Content-Length: 2\r\n\r\nab"),
        send(
            "POST",
            "Content-Type: application/grpc\r\ngrpc-timeout: 3S\r\n\r\n",
        ),
    ];
    let excused = [
        send("GET", "Accept: text/event-stream\r\n\r\n"),
        send("POST", "Content-Type: application/grpc\r\n\r\n"),
    ];
    let mut http2 = gateway.frames();
    http2.get(1, "a.example", "/");
    let http3 = Http3::connect(gateway.https, "a.example").await;
    let (request, response) = http3.begin(&head("GET", "a.example", "/", &[])).await;
    drop(request);
    eventually_async("the requests", async || hung.connections() == 7).await;

    // Clients that leave within 2 s do not count.
    tokio::time::sleep(Duration::from_millis(2500)).await;
    drop((http1, excused, http2, response));
    eventually_async("the failure", async || {
        let has_ended = hung.open_connections() == 0;
        has_ended && gateway.api("verdicts")["hosts"][0]["symptom"] == "No response"
    })
    .await;

    let metrics = gateway.admin("/metrics");
    let line = metrics
        .lines()
        .find(|line| line.starts_with("portcullis_requests_abandoned_total"));
    assert!(line.unwrap().ends_with(" 5"), "{line:?}");
    for (status, expected) in [("504", 5), ("499", 2)] {
        let label = format!("status=\"{status}\"");
        eventually(&label, || {
            let metrics = gateway.admin("/metrics");
            let counts = metrics
                .lines()
                .filter(|line| line.starts_with("nginx_ingress_controller_requests{"))
                .filter(|line| line.contains(&label))
                .map(|line| line.rsplit(' ').next().unwrap().parse::<u32>().unwrap());
            counts.sum::<u32>() == expected
        });
    }

    let (code, problems, _) = run_against(&gateway, &["problems"]);
    assert!(code == 1 && problems.contains("give up"), "{problems}");

    gateway.hand_over();
    let problems = gateway.api("problems").to_string();
    assert!(problems.contains("give up"), "{problems}");
    assert!(problems.contains("Last failure: 2"), "{problems}");
}

#[test]
fn wrong_port_names_its_change_unlike_a_stopped_backend() {
    let backend = Backend::answering(
        "HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n",
        After::Close,
    );
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .service("typo", &[refusing_address()])
        .ingress(&site("blog", "web"))
        .named("shop.yaml", &site("shop", "web").yaml())
        .start();
    let status = |name: &str| {
        gateway
            .client()
            .get(&format!("{name}.test.example"), "/")
            .status
    };
    let problem = |name: &str| gateway.api(&format!("problems?q={name}"))["problems"][0].clone();
    assert_eq!((status("blog"), problem("shop")), (204, Value::Null));

    gateway.write("shop.yaml", &site("shop", "typo").yaml());
    eventually("the wrong port", || {
        status("shop") == 502 && problem("shop").is_object()
    });
    let (_, problems, _) = run_against(&gateway, &["problems"]);
    for words in [
        "the port is wrong",
        "Route changed: Ingress default/shop: / to default/typo:80",
    ] {
        assert!(problems.contains(words), "{problems}");
    }

    drop(backend);
    eventually("the stop", || {
        status("blog") == 502 && problem("blog").is_object()
    });
    let stopped = problem("blog");
    assert!(
        stopped["message"].to_string().contains("has stopped"),
        "{stopped}"
    );
    assert_eq!(stopped["preceded_by"], Value::Null);

    let (code, table, _) = run_against(&gateway, &["changes", "--kind", "route"]);
    assert_eq!((code, table.lines().count()), (0, 2), "{table}");
    let (_, json, _) = run_against(&gateway, &["changes", "blog", "--output", "json"]);
    let json: Value = serde_json::from_str(&json).unwrap();
    assert_eq!(json["changes"][0]["text"], "Host fails");
}
