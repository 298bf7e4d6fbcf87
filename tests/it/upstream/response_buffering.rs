//! Backends finish their responses before slow clients have read them (`proxy-buffering`).

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};

use portcullis_testing::backend::{After, Backend};
use portcullis_testing::client::Client;
use portcullis_testing::eventually;
use portcullis_testing::http2::{get, receive};
use tempfile::TempDir;

use crate::fixtures::gateway::Gateway;
use crate::migration::nginx_class::NGINX;
use crate::upstream::request_buffering::{pattern, spooled};

const A: &str = "a.example";
const ON: (&str, &str) = ("proxy-buffering", "on");
const MIB: u64 = 1 << 20;

/// A body that is larger than the queues of four sockets.
static BODY: LazyLock<Vec<u8>> = LazyLock::new(|| pattern(32 << 20));

struct Site {
    gateway: Gateway,
    folder: TempDir,
    /// The number of responses that the backend has written completely.
    sent: Arc<AtomicUsize>,
    _backend: Backend,
}

impl Site {
    /// Creates a site whose backend copies the request's `X-Field` value into its response as a
    /// header line.
    fn new(annotations: &[(&str, &str)], settings: &[&str]) -> Self {
        let (sent, folder) = (Arc::<AtomicUsize>::default(), tempfile::tempdir().unwrap());
        let counted = sent.clone();
        let backend = Backend::on_request(move |request, wire| {
            let field = request.field("x-field").unwrap_or("a: 1");
            let length = BODY.len() + usize::from(request.target == "/cut");
            let head = wire.send(format!(
                "HTTP/1.1 200 OK\r\n{field}\r\nContent-Length: {length}\r\n\r\n"
            ));
            counted.fetch_add(
                head.and_then(|()| wire.send(&*BODY)).is_ok().into(),
                Ordering::Relaxed,
            );
            if request.target == "/cut" {
                After::Close
            } else {
                After::KeepAlive
            }
        });
        let own = format!("request-buffer-dir: {}", folder.path().display());
        let gateway = Gateway::in_front_of(
            backend.address(),
            annotations,
            &[&[&*own], settings].concat(),
        );
        Self {
            gateway,
            folder,
            sent,
            _backend: backend,
        }
    }

    fn request(&self, path: &str, field: &str) -> Client {
        let mut client = self.gateway.client();
        client.send(format!(
            "GET {path} HTTP/1.1\r\nHost: {A}\r\nX-Field: {field}\r\n\r\n"
        ));
        client
    }

    fn until_sent(&self, responses: usize) {
        eventually("the backend to finish", || {
            self.sent.load(Ordering::Relaxed) == responses
        });
    }

    fn spooled(&self) -> u64 {
        spooled(&self.gateway, &self.folder)
    }
}

#[tokio::test]
async fn the_backend_is_free_before_the_client_reads() {
    let site = Site::new(&[ON], &[]);
    let mut client = site.request("/", "a: 1");
    site.until_sent(1);
    assert!(client.response().body == *BODY);

    let mut client = site.gateway.http2(A).await;
    let (response, _) = client.begin(get(A, "/"), true).await.unwrap();
    portcullis_testing::eventually_async("the backend to finish", async || {
        site.sent.load(Ordering::Relaxed) == 2
    })
    .await;
    assert!(receive(response).await.unwrap().body == *BODY);
    eventually("the files to close", || site.spooled() == 0);
}

#[test]
fn an_incomplete_response_stays_incomplete() {
    let site = Site::new(&[ON], &[]);
    let mut client = site.request("/cut", "a: 1");
    site.until_sent(1);
    assert!(client.wire.take_all().ends_with(&BODY[BODY.len() - 1000..]));
    eventually("the reason in the log", || {
        site.gateway.log().contains("upstream_body_truncated")
    });
}

/// Once a later buffered response has been sent, the first one has had enough time.
#[test]
fn the_backend_and_the_kind_of_response_decide_too() {
    let yes = "X-Accel-Buffering: yes";
    let cases: [(&[_], &[_], _, _); 3] = [
        (&[ON], &[], "X-Accel-Buffering: no", "a: 1"),
        (
            &[ON],
            &[],
            "Content-Type: text/event-stream; charset=utf-8",
            "a: 1",
        ),
        (&[], &[NGINX], "a: 1", yes),
    ];
    for (annotations, settings, streamed, buffered) in cases {
        let site = Site::new(annotations, settings);
        let (mut streamed, mut buffered) =
            (site.request("/", streamed), site.request("/", buffered));
        site.until_sent(1);
        assert!(buffered.response().body == *BODY);
        eventually("the file to close", || site.spooled() == 0);
        assert_eq!(site.sent.load(Ordering::Relaxed), 1);
        assert!(streamed.response().body == *BODY);
    }
}

#[test]
fn without_room_the_response_goes_on_as_a_stream() {
    let limited = [ON, ("proxy-max-temp-file-size", "2m")];
    for (annotations, setting, most) in [
        (&limited[..], "request-buffer-limit: 1g", 2 * MIB),
        (&[ON], "request-buffer-limit: 10m", 4 * MIB),
    ] {
        let site = Site::new(annotations, &[setting]);
        let mut client = site.request("/", "a: 1");
        eventually("a full file", || {
            (most - MIB..most + MIB / 4).contains(&site.spooled())
        });
        assert_eq!(site.sent.load(Ordering::Relaxed), 0);
        assert!(client.response().body == *BODY);
    }
    let site = Site::new(&[ON], &["request-buffer-dir: missing"]);
    let mut client = site.request("/", "a: 1");
    eventually("the log", || {
        site.gateway.log().contains("set request-buffer-dir")
    });
    assert!(client.response().body == *BODY);
}
