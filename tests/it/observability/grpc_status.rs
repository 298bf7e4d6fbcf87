//! The result of a gRPC call in the access log, the metrics and the monitor.

use std::net::SocketAddr;

use h2::server::Builder;
use http::{HeaderMap, Request, Response};
use portcullis_testing::eventually;
use portcullis_testing::grpc::message_of;
use portcullis_testing::http2::Http2;

use crate::fixtures::gateway::Gateway;
use crate::upstream::http2_backends;

const GRPC: (&str, &str) = ("backend-protocol", "GRPC");

/// Ends a call to `/head/CODE` in its head, and one to `/trailers/CODE` after a message. Other
/// calls get a message and then `/silent` no status, `/reset` a reset, and the rest nothing.
pub fn backend() -> SocketAddr {
    let serve = |request: Request<_>, mut respond: h2::server::SendResponse<_>| async move {
        let path = request.uri().path();
        let head = Response::builder().header("content-type", "application/grpc");
        if let Some(code) = path.strip_prefix("/head/") {
            let head = head.header("grpc-status", code).body(()).unwrap();
            respond.send_response(head, true).unwrap();
            return;
        }

        let mut stream = respond
            .send_response(head.body(()).unwrap(), false)
            .unwrap();
        stream
            .send_data(message_of(b""), path == "/silent")
            .unwrap();
        if let Some(code) = path.strip_prefix("/trailers/") {
            let status = ("grpc-status".parse().unwrap(), code.parse().unwrap());
            stream
                .send_trailers(HeaderMap::from_iter([status]))
                .unwrap();
        } else if path == "/reset" {
            stream.send_reset(h2::Reason::INTERNAL_ERROR);
        } else if path != "/silent" {
            std::future::pending::<()>().await;
        }
    };
    http2_backends::backend(&Builder::new(), serve).0
}

fn request(path: &str, content_type: &str) -> Request<()> {
    Request::post(format!("https://a.example{path}"))
        .header("content-type", content_type)
        .body(())
        .unwrap()
}

async fn call(client: &mut Http2, path: &str) {
    // A reset is one of the results.
    let _ = client
        .ask(request(path, "application/grpc"), "", None)
        .await;
}

/// Returns the sum of the series of `metric` whose first label has this value.
fn count(gateway: &Gateway, metric: &str, label: &str) -> u64 {
    let text = gateway.admin("/metrics");
    text.lines()
        .filter(|line| line.starts_with(&format!("{metric}{{")) && line.contains(label))
        .map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap())
        .sum()
}

fn logged(gateway: &Gateway, path: &str) -> String {
    eventually("the log line", || {
        let log = gateway.log();
        let line = log
            .lines()
            .find(|line| line.contains(&format!("{path} HTTP")));
        line.map(str::to_owned)
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_faults_of_a_server_count_as_errors() {
    let gateway = Gateway::in_front_of(backend(), &[GRPC], &[]);
    let mut client = gateway.http2("a.example").await;
    let requests = |status| {
        let label = format!("status=\"{status}\"");
        count(&gateway, "nginx_ingress_controller_requests", &label)
    };
    let calls = |code| {
        let label = format!("grpc_status=\"{code}\"");
        count(&gateway, "portcullis_grpc_calls_total", &label)
    };

    for (path, code, status) in [
        ("/trailers/0", 0, 200),
        ("/trailers/5", 5, 200),
        ("/head/7", 7, 200),
        ("/trailers/13", 13, 500),
        ("/head/14", 14, 503),
        ("/head/4", 4, 504),
        ("/silent", 2, 500),
        ("/reset", 14, 502),
    ] {
        let before = (requests(status), calls(code));
        call(&mut client, path).await;
        let line = logged(&gateway, path);
        assert!(line.contains(&format!(" grpc_status={code} ")), "{line}");
        assert!(line.contains("\" 200 "), "{line}");
        let after = (requests(status), calls(code));
        assert_eq!(after, (before.0 + 1, before.1 + 1), "{path}");
    }

    // A client that ends a stream is no fault of the server.
    let before = requests(200);
    let head = request("/watch", "application/grpc");
    let (response, upload) = client.begin(head, true).await.unwrap();
    drop((response.await.unwrap(), upload));
    assert!(logged(&gateway, "/watch").contains(" grpc_status=1 "));
    assert_eq!((requests(200), calls(1)), (before + 1, 1));

    // One that gives up at its deadline has got no answer in time.
    let before = (requests(504), calls(4));
    let mut head = request("/hang", "application/grpc");
    head.headers_mut()
        .insert("grpc-timeout", "50m".parse().unwrap());
    let (response, upload) = client.begin(head, true).await.unwrap();
    let response = response.await.unwrap();
    tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    drop((response, upload));
    assert!(logged(&gateway, "/hang").contains(" grpc_status=4 "));
    assert_eq!((requests(504), calls(4)), (before.0 + 1, before.1 + 1));

    // gRPC-Web calls count too, and other requests do not.
    let web = request("/trailers/15", "application/grpc-web");
    client.ask(web, "", None).await.unwrap();
    assert!(logged(&gateway, "/trailers/15").contains(" grpc_status=15 "));
    client.get("a.example", "/trailers/9").await.unwrap();
    assert!(!logged(&gateway, "/trailers/9").contains("grpc_status"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_monitor_reports_a_service_that_fails_its_calls() {
    let gateway = Gateway::in_front_of(backend(), &[GRPC], &[]);
    let mut client = gateway.http2("a.example").await;
    for _ in 0..20 {
        call(&mut client, "/trailers/13").await;
    }
    eventually("the problem", || {
        let problems = gateway.api("problems").to_string();
        problems.contains("100% of requests") && problems.contains("gRPC call with INTERNAL")
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_custom_format_has_the_status_or_else_the_log_of_the_gateway() {
    let format = "log-format-upstream: '$uri HTTP [$grpc_status]'";
    let gateway = Gateway::in_front_of(backend(), &[GRPC], &[format]);
    let mut client = gateway.http2("a.example").await;
    call(&mut client, "/head/13").await;
    assert_eq!(logged(&gateway, "/head/13"), "/head/13 HTTP [13]");

    gateway.apply("log-format-upstream: '$uri HTTP'");
    call(&mut client, "/head/14").await;
    eventually("the cause", || gateway.log().contains("grpc_status=14"));
    assert_eq!(gateway.log().matches("request failed").count(), 1);
}
