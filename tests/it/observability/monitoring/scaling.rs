//! The gauge by which an autoscaler wakes a Service, and the manual's query for it.

use std::fs;

use portcullis_testing::backend::Backend;
use portcullis_testing::client::Client;
use portcullis_testing::eventually;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::prometheus::{Prometheus, service_monitor_labels};
use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::{Ingress, service};
use crate::repository::manual::markdown::code_blocks;

const GAUGE: &str = "portcullis_service_requests_in_flight";

fn scaled_to_zero() -> Gateway {
    let ingress = Ingress::new("shop", "shop.example")
        .path("Prefix", "/", "shop")
        .own_annotation("wait-for-backend", "600");
    let setup = Setup::new().workers(2).ingress(&ingress);
    setup.named("shop.yaml", &service("shop", &[])).start()
}

fn waiting_request(gateway: &Gateway) -> Client {
    let mut client = gateway.client();
    client.send("GET / HTTP/1.1\r\nHost: shop.example\r\n\r\n");
    client
}

#[test]
fn waiting_requests_count_until_they_end() {
    let (gateway, pod) = (scaled_to_zero(), Backend::echo());
    let idle = format!("{GAUGE}{{namespace=\"default\",service=\"shop\"}} 0\n");
    assert!(gateway.admin("/metrics").contains(&idle));

    let mut clients: Vec<_> = (0..4).map(|_| waiting_request(&gateway)).collect();
    eventually("four requests", || gateway.metric(GAUGE) == 4.0);
    clients.pop();
    eventually("three requests", || gateway.metric(GAUGE) == 3.0);
    eventually("the cause in the log", || {
        let log = gateway.log();
        log.contains(" 499 ") && log.contains("reason=upstream_no_endpoint")
    });

    gateway.write("shop.yaml", &service("shop", &[pod.address()]));
    for client in &mut clients {
        assert_eq!(client.response().status, 200);
    }
    eventually("no request", || gateway.admin("/metrics").contains(&idle));
}

#[test]
#[ignore = "requires Prometheus: cargo xtask test it"]
fn the_documented_query_wakes_a_service_and_keeps_it_awake() {
    let page = fs::read_to_string("docs/scale-to-zero.md").unwrap();
    let mut blocks = code_blocks(&page).into_iter();
    let (_, object) = blocks.find(|(_, text)| text.contains(GAUGE)).unwrap();
    let object: Value = serde_saphyr::from_str(object).unwrap();
    let trigger = &object["spec"]["triggers"][0]["metadata"];
    // Otherwise KEDA reads an empty result as 0, and removes the pods of a busy app.
    assert_eq!(trigger["ignoreNullValues"], "false");

    // With `honorLabels`, the series keep their labels, as they do without target labels.
    for labels in [json!({}), service_monitor_labels()] {
        check_query(trigger["query"].as_str().unwrap(), labels);
    }
}

fn check_query(query: &str, target_labels: Value) {
    let (gateway, pod, folder) = (scaled_to_zero(), Backend::echo(), TempDir::new().unwrap());
    let jobs = [("gateway", target_labels)];
    let prometheus = Prometheus::scraping("1s", folder.path(), gateway.admin, &jobs);
    eventually("an idle Service", || prometheus.number(query) == Some(0.0));
    let unknown_service = query.replace("shop", "other");
    assert_eq!(prometheus.number(&unknown_service), None);

    let mut clients = [waiting_request(&gateway), waiting_request(&gateway)];
    eventually("two requests", || prometheus.number(query) == Some(2.0));

    gateway.write("shop.yaml", &service("shop", &[pod.address()]));
    for client in &mut clients {
        assert_eq!(client.response().status, 200);
    }
    // These requests end between two samples of the gauge.
    eventually("recent requests", || {
        gateway.client().get("shop.example", "/");
        prometheus.number(query) == Some(1.0)
    });
}
