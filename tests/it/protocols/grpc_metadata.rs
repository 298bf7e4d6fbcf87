//! Everything that gRPC allows is forwarded, even if the rules for plain HTTP would remove it.

use h2::server::Builder;
use http::{HeaderMap, Request, Response};
use portcullis_testing::http2::receive_body;

use crate::fixtures::gateway::Gateway;
use crate::upstream::http2_backends;

#[tokio::test]
async fn keys_with_underscores_and_all_trailers_pass() {
    let (backend, _) =
        http2_backends::backend(&Builder::new(), |request, mut respond| async move {
            let mut head =
                Response::builder().header("content-type", &request.headers()["content-type"]);
            for name in request
                .headers()
                .keys()
                .filter(|name| name.as_str().contains('_'))
            {
                head = head.header("got", name.as_str());
            }
            let trailers = ["grpc-status", "retry-after", "x-request-id"]
                .map(|name| (name.parse().unwrap(), 0.into()));
            let mut stream = respond
                .send_response(head.body(()).unwrap(), false)
                .unwrap();
            stream
                .send_trailers(HeaderMap::from_iter(trailers))
                .unwrap();
        });
    let gateway = Gateway::in_front_of(backend, &[("backend-protocol", "GRPC")], &[]);
    let mut client = gateway.http2("a.example").await;
    for (kind, keys, trailers) in [
        ("application/grpc", &["tenant_id"][..], 3),
        ("text/plain", &[], 1),
    ] {
        let request = Request::post("https://a.example/").header("content-type", kind);
        let request = request
            .header("tenant_id", "7")
            .header("x_real_ip", "192.0.2.1")
            .body(())
            .unwrap();
        let mut response = client.begin(request, true).await.unwrap().0.await.unwrap();
        assert_eq!(Vec::from_iter(response.headers().get_all("got")), keys);
        assert_eq!(
            receive_body(response.body_mut()).await.unwrap().1.len(),
            trailers,
            "{kind}"
        );
    }
}

#[tokio::test]
async fn a_call_may_pause_for_the_read_timeout() {
    let (backend, _) =
        http2_backends::backend(&Builder::new(), |mut request, mut respond| async move {
            if receive_body(request.body_mut()).await.is_ok() {
                http2_backends::answer(&mut respond, "ok");
            }
        });
    let gateway = Gateway::in_front_of(
        backend,
        &[("backend-protocol", "GRPC")],
        &["client-body-timeout: 500ms"],
    );
    let mut client = gateway.http2("a.example").await;
    let request = |kind| {
        Request::post("https://a.example/")
            .header("content-type", kind)
            .body(())
            .unwrap()
    };
    let (call, mut messages) = client
        .begin(request("application/grpc"), false)
        .await
        .unwrap();
    for _ in 0..2 {
        let (upload, _open) = client.begin(request("text/plain"), false).await.unwrap();
        assert_eq!(upload.await.unwrap().status(), 408);
    }
    messages.send_data("late".into(), true).unwrap();
    assert_eq!(
        receive_body(call.await.unwrap().body_mut())
            .await
            .unwrap()
            .0,
        b"ok"
    );
}
