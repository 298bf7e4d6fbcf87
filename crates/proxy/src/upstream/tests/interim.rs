//! `Expect: 100-continue` and interim responses, for HTTP/1.1 and HTTP/2.

use h2::server::SendResponse;
use http_body::Body as _;
use portcullis_base::fields::AsValue;
use portcullis_http::testing::fields::{name, value};

use super::*;

const BOTH: [BackendProtocol; 2] = [BackendProtocol::Http1, BackendProtocol::H2c];

/// The behavior of a backend after it has received the request head.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Answer {
    /// Sends `100 Continue`, then reads the body.
    Continue,
    /// Sends no interim response and waits for the body.
    Nothing,
    /// Responds without reading the body.
    Refuse,
    /// Sends other interim responses before the response.
    Hints,
}

/// Starts a backend that records the value of `Expect` and the body of each request.
async fn answering(
    protocol: BackendProtocol,
    answer: Answer,
) -> (SocketAddr, Rc<RefCell<Vec<String>>>) {
    let seen = Rc::new(RefCell::new(Vec::new()));
    let log = seen.clone();
    let address = backend(move |_, stream| {
        let log = log.clone();
        async move {
            match protocol {
                BackendProtocol::Http1 => http1(stream, answer, &log).await,
                _ => http2(stream, answer, &log).await,
            }
        }
    });
    (address.await, seen)
}

async fn http1(mut stream: TcpStream, answer: Answer, log: &RefCell<Vec<String>>) {
    while let Some(head) = read_head(&mut stream).await {
        let expect = head
            .lines()
            .find_map(|line| line.strip_prefix("expect: "))
            .unwrap_or_default();
        let mut body = Vec::new();
        match answer {
            Answer::Continue => stream
                .write_all(b"HTTP/1.1 100 Continue\r\n\r\n")
                .await
                .unwrap(),
            Answer::Nothing => {}
            Answer::Refuse => {
                let refusal = b"HTTP/1.1 401 Unauthorized\r\ncontent-length: 0\r\n\r\n";
                stream.write_all(refusal).await.unwrap();
                stream.read_to_end(&mut body).await.unwrap();
                log.borrow_mut()
                    .push(format!("{expect} {}", String::from_utf8(body).unwrap()));
                return;
            }
            Answer::Hints => {
                let hints = "HTTP/1.1 103 Early Hints\r\nlink: </a>\r\nconnection: x-hop\r\nx-hop: 1\r\n\r\n\
                             HTTP/1.1 102 Processing\r\n\r\n";
                stream.write_all(hints.as_bytes()).await.unwrap();
            }
        }
        while body.len() < 4 && head.contains("content-length: 4") {
            assert!(stream.read_buf(&mut body).await.unwrap() > 0);
        }
        log.borrow_mut()
            .push(format!("{expect} {}", String::from_utf8(body).unwrap()));
        stream
            .write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")
            .await
            .unwrap();
    }
}

async fn http2(stream: TcpStream, answer: Answer, log: &Rc<RefCell<Vec<String>>>) {
    let mut connection = h2::server::handshake(stream).await.unwrap();
    while let Some(Ok((request, respond))) = connection.accept().await {
        spawn_local(http2_stream(request, respond, answer, log.clone()));
    }
}

async fn http2_stream(
    request: http::Request<h2::RecvStream>,
    mut respond: SendResponse<Bytes>,
    answer: Answer,
    log: Rc<RefCell<Vec<String>>>,
) {
    let response = |status: u16, fields: &[(&str, &str)]| {
        let mut response = http::Response::builder().status(status);
        for (name, value) in fields {
            response = response.header(*name, *value);
        }
        response.body(()).unwrap()
    };
    let expect = request
        .headers()
        .get("expect")
        .map_or("", |value| value.to_str().unwrap())
        .to_owned();
    match answer {
        Answer::Continue => respond.send_informational(response(100, &[])).unwrap(),
        Answer::Nothing => {}
        Answer::Refuse => _ = respond.send_response(response(401, &[]), true).unwrap(),
        Answer::Hints => {
            respond
                .send_informational(response(103, &[("link", "</a>")]))
                .unwrap();
            respond.send_informational(response(102, &[])).unwrap();
        }
    }
    let (mut body, mut data) = (request.into_body(), Vec::new());
    while let Some(Ok(piece)) = body.data().await {
        data.extend_from_slice(&piece);
    }
    log.borrow_mut()
        .push(format!("{expect} {}", String::from_utf8(data).unwrap()));
    if answer != Answer::Refuse {
        respond.send_response(response(200, &[]), true).unwrap();
    }
}

fn expecting(method: Method) -> Request<Upload> {
    let mut request = request(method, "body");
    request
        .headers_mut()
        .insert(name("expect"), value("100-continue"));
    request
}

#[tokio::test(flavor = "local")]
async fn delays_the_body_until_100_continue() {
    for protocol in BOTH {
        let (address, seen) = answering(protocol, Answer::Continue).await;
        let (upstream, cluster, policy) = (upstream(), cluster(&[address]), policy(protocol));
        for _ in 0..2 {
            let answer = upstream
                .forward_plainly(&cluster, &policy, expecting(Method::POST))
                .await
                .unwrap();
            assert_eq!(answer.status(), StatusCode::OK);
        }
        assert_eq!(*seen.borrow(), ["100-continue body"; 2], "{protocol:?}");
    }
}

#[tokio::test(flavor = "local")]
async fn a_final_response_before_100_continue_cancels_the_body() {
    for protocol in BOTH {
        let (address, seen) = answering(protocol, Answer::Refuse).await;
        let (upstream, cluster, policy) = (upstream(), cluster(&[address]), policy(protocol));
        let answer = upstream
            .forward_plainly(&cluster, &policy, expecting(Method::POST))
            .await
            .unwrap();
        assert_eq!(answer.status(), StatusCode::UNAUTHORIZED);
        assert!(answer.body().is_end_stream());
        assert_eq!(
            upstream.idle(),
            0,
            "the next request would be taken for the body"
        );
        portcullis_net::testing::eventually_async("the end of the request", async || {
            seen.borrow().len() == 1
        })
        .await;
        assert_eq!(*seen.borrow(), ["100-continue "], "{protocol:?}");
    }
}

#[tokio::test(flavor = "local")]
async fn sends_the_body_after_one_second_without_100_continue() {
    for protocol in BOTH {
        let (address, seen) = answering(protocol, Answer::Nothing).await;
        let deadlines = Deadlines::new();
        let upstream = Upstream::new(
            PoolLimits::default(),
            ClientTls::unverified(),
            deadlines.clone(),
        );
        let log = seen.clone();
        spawn_local(async move {
            settle().await;
            assert!(log.borrow().is_empty(), "too early");
            deadlines.advance(11);
        });
        let (cluster, policy) = (cluster(&[address]), policy(protocol));
        let answer = upstream
            .forward_plainly(&cluster, &policy, expecting(Method::POST))
            .await
            .unwrap();
        assert_eq!(
            (answer.status(), &seen.borrow()[..]),
            (StatusCode::OK, &["100-continue body".into()][..])
        );
    }
}

/// RFC 9110, section 10.1.1.
#[tokio::test(flavor = "local")]
async fn removes_expect_if_it_is_not_allowed() {
    for protocol in BOTH {
        let (address, seen) = answering(protocol, Answer::Nothing).await;
        let (upstream, cluster, policy) = (upstream(), cluster(&[address]), policy(protocol));
        let mut without_body = expecting(Method::POST);
        *without_body.body_mut() = Upload::default();
        let mut old = expecting(Method::POST);
        *old.version_mut() = http::Version::HTTP_10;
        for request in [without_body, old] {
            upstream
                .forward_plainly(&cluster, &policy, request)
                .await
                .unwrap();
        }
        assert_eq!(*seen.borrow(), [" ", " body"], "{protocol:?}");
    }
}

/// The body was not read, so the request can be retried if the method is idempotent.
#[tokio::test(flavor = "local")]
async fn retries_if_the_connection_closes_before_100_continue() {
    for (method, sent) in [(Method::PUT, 2), (Method::POST, 1)] {
        let heads = Rc::new(Cell::new(0));
        let count = heads.clone();
        let address = backend(move |_, mut stream| {
            let count = count.clone();
            async move {
                read_head(&mut stream).await;
                count.set(count.get() + 1);
                if count.get() == 2 {
                    stream
                        .write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")
                        .await
                        .unwrap();
                }
            }
        });
        let request = expecting(method.clone());
        let (cluster, policy) = (cluster(&[address.await]), policy(BackendProtocol::Http1));
        let answer = upstream().forward_plainly(&cluster, &policy, request).await;
        assert_eq!((answer.is_ok(), heads.get()), (sent == 2, sent), "{method}");
    }
}

#[tokio::test(flavor = "local")]
async fn forwards_interim_responses() {
    for protocol in BOTH {
        let (address, _) = answering(protocol, Answer::Hints).await;
        let (upstream, cluster, policy) = (upstream(), cluster(&[address]), policy(protocol));
        let backend = SelectedBackend {
            cluster: &cluster,
            policy: &policy,
            preference: None,
            stats: None,
            notes: None,
        };
        let retries = RetryLimits {
            tries: 1,
            non_idempotent: false,
            ..RetryLimits::default()
        };
        let (admit, client_fields, interim) = (
            |_: &Endpoint| Ok(MeshTransport::default()),
            ClientFields::default(),
            Interim::default(),
        );
        let mut request = request(Method::GET, "");
        let answer = upstream
            .forward(
                backend,
                &retries,
                &admit,
                &client_fields,
                None,
                request.parts_and_body().0,
                &Replay::<Upload>::default(),
                Some(&interim),
            )
            .await;
        assert_eq!(answer.unwrap().status(), StatusCode::OK);
        let (hints, processing) = (interim.take().unwrap(), interim.take().unwrap());
        assert_eq!(
            (hints.status().as_u16(), processing.status().as_u16()),
            (103, 102)
        );
        assert_eq!(
            (
                hints.headers().len(),
                hints.headers().get(name("link")).unwrap()
            ),
            (1, value("</a>").as_value())
        );
        assert!(interim.take().is_none());
    }
}

/// WebDAV servers do this with 102 Processing.
#[tokio::test(flavor = "local")]
async fn allows_one_interim_response_per_second() {
    let (has_started, later) = (
        Rc::new(tokio::sync::Notify::new()),
        Rc::new(tokio::sync::Notify::new()),
    );
    let (on_start, awaited) = (has_started.clone(), later.clone());
    let address = backend(move |_, mut stream| {
        let (on_start, awaited) = (on_start.clone(), awaited.clone());
        async move {
            read_head(&mut stream).await;
            on_start.notify_one();
            let processing = "HTTP/1.1 102 Processing\r\n\r\n".repeat(16);
            stream.write_all(processing.as_bytes()).await.unwrap();
            awaited.notified().await;
            let answer = processing + "HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n";
            stream.write_all(answer.as_bytes()).await.unwrap();
        }
    });
    let deadlines = Deadlines::new();
    let upstream = Upstream::new(
        PoolLimits::default(),
        ClientTls::unverified(),
        deadlines.clone(),
    );
    let patient = RoutePolicy {
        read_timeout: Duration::from_secs(3600),
        ..policy(BackendProtocol::Http1)
    };
    let cluster = cluster(&[address.await]);
    let answer = upstream.forward_plainly(&cluster, &patient, request(Method::GET, ""));
    let work = async {
        has_started.notified().await;
        deadlines.advance(170);
        later.notify_one();
    };
    let (answer, ()) = tokio::join!(answer, work);
    assert_eq!(answer.unwrap().status(), StatusCode::OK);
}
