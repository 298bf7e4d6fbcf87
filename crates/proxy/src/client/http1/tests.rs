use std::cell::RefCell;
use std::convert::Infallible;
use std::io;
use std::rc::Rc;
use std::task::Context;

use bytes::{Bytes, BytesMut};
use http::StatusCode;
use http_body_util::{BodyExt, Full};
use portcullis_base::message::{Request, Response};
use portcullis_net::buffers;
use portcullis_net::drain::Drain;
use socket2::SockRef;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::head::HeadLimits;
use super::*;
use crate::client::service::UpgradedClient;
use crate::exchange::interim::Interim;

/// Service that responds with the request line and body, and records the request lines.
#[derive(Default)]
struct Echo {
    seen: RefCell<Vec<String>>,
    /// Responds without reading the body.
    early: bool,
    /// Keeps the unread body and reads it during the next request.
    keeping: bool,
    kept: RefCell<Option<RequestBody>>,
}

impl DownloadBody for Full<Bytes> {
    type Tunnel = Infallible;

    fn take_tunnel(&mut self) -> Option<Infallible> {
        None
    }

    fn drive_upload(&mut self, _: &mut Context<'_>) {}
}

impl RequestService for Echo {
    type Body = Full<Bytes>;

    async fn call(
        &self,
        request: Request<RequestBody>,
        _: Option<&Interim>,
    ) -> Response<Full<Bytes>> {
        let line = format!("{} {}", request.method(), request.uri());
        self.seen.borrow_mut().push(line.clone());
        if let Some(kept) = self.kept.take() {
            let rest = kept
                .collect()
                .await
                .map(|rest| String::from_utf8_lossy(&rest.to_bytes()).into_owned());
            let text = rest.unwrap_or_else(|error| error.to_string());
            return Response::new(Full::from(Bytes::from(text)));
        }
        if self.early {
            self.kept.replace(self.keeping.then(|| request.into_body()));
            return Response::new(Full::from(Bytes::from("early")));
        }
        match request.into_body().collect().await {
            Ok(body) => {
                let text = format!("{line} [{}]", String::from_utf8_lossy(&body.to_bytes()));
                Response::new(Full::from(Bytes::from(text)))
            }
            Err(error) => refusal(StatusCode::BAD_REQUEST, &error),
        }
    }

    fn refuse(&self, error: HeadError, _: Version) -> Response<Full<Bytes>> {
        refusal(error.status(), &error)
    }

    fn log_refused(&self, _: HeadError, _: Version) {
        unreachable!("only invalid HTTP/2 header blocks get no response")
    }

    fn panicked(&self) {
        unreachable!("only HTTP/2 streams run in their own task")
    }

    fn limits(&self) -> ClientLimits {
        ClientLimits {
            head: HeadLimits {
                bytes: 4096,
                fields: 20,
                keeps_case: false,
                is_tolerant: false,
            },
            requests: u32::MAX,
            header_timeout: Duration::from_millis(300),
            keep_alive: Duration::from_millis(300),
            body_timeout: Duration::from_millis(300),
        }
    }

    async fn upgraded(
        &self,
        _: impl UpgradedClient,
        _: BytesMut,
        tunnel: Infallible,
    ) -> io::Result<()> {
        match tunnel {}
    }
}

fn refusal(status: StatusCode, error: &dyn std::error::Error) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::from(Bytes::from(format!("{error}\n"))));
    *response.status_mut() = status;
    response
}

/// Sends `input` in pieces, then reads until the server closes the connection.
async fn talk(echo: Rc<Echo>, input: &[&str]) -> String {
    let drain = Drain::default();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let deadlines = Deadlines::new();
    let server = async {
        let (stream, _) = listener.accept().await.unwrap();
        tokio::select! {
            _ = serve(ClientStream::Plain(stream), &*echo, &deadlines, drain.watch()) => {}
            () = deadlines.run(|| None) => {}
        }
    };
    let client = async {
        let mut stream = TcpStream::connect(address).await.unwrap();
        for piece in input {
            stream.write_all(piece.as_bytes()).await.unwrap();
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        answer
    };
    tokio::join!(server, client).1
}

fn statuses(answer: &str) -> Vec<&str> {
    answer
        .split("HTTP/1.1 ")
        .skip(1)
        .filter_map(|part| part.get(..3))
        .collect()
}

#[tokio::test]
async fn serves_pipelined_requests_in_order() {
    let echo = Rc::new(Echo::default());
    let answer = talk(
        echo.clone(),
        &[
            "POST /1 HTTP/1.1\r\nHost: a\r\nContent-Length: 3\r\n\r\noneGET /2 HTTP/1.1\r\nHost: a\r\n\r\n",
            "POST /3 HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nth",
            "r\r\n2\r\nee\r\n0\r\n\r\nGET /4 HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n",
        ],
    )
    .await;
    assert_eq!(statuses(&answer), ["200"; 4], "{answer}");
    for text in ["POST /1 [one]", "GET /2 []", "POST /3 [three]", "GET /4 []"] {
        assert!(answer.contains(text), "{text} in {answer}");
    }
    assert_eq!(answer.matches("connection: close").count(), 1);
}

#[tokio::test]
async fn skips_unread_bodies() {
    let echo = Rc::new(Echo {
        early: true,
        ..Echo::default()
    });
    let smuggled = "GET /smuggled HTTP/1.1\r\nHost: a\r\n\r\n";
    let request = format!(
        "POST /1 HTTP/1.1\r\nHost: a\r\nContent-Length: {}\r\n\r\n",
        smuggled.len()
    );
    let next = "GET /2 HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n";
    let answer = talk(echo.clone(), &[&request, smuggled, next]).await;
    assert_eq!(statuses(&answer), ["200", "200"], "{answer}");
    assert_eq!(*echo.seen.borrow(), ["POST /1", "GET /2"]);
}

#[tokio::test]
async fn a_long_chunked_body_does_not_cost_the_next_request() {
    let echo = Rc::new(Echo {
        early: true,
        ..Echo::default()
    });
    let head = "POST /1 HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n";
    let body = format!("80000\r\n{}\r\n0\r\n\r\n", "a".repeat(0x80000));
    let next = "GET /2 HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n";
    let answer = talk(echo, &[head, &body, next]).await;
    assert_eq!(statuses(&answer), ["200", "200"], "{answer}");
}

#[tokio::test]
async fn a_kept_body_cannot_read_the_next_request() {
    let echo = Rc::new(Echo {
        early: true,
        keeping: true,
        ..Echo::default()
    });
    let first = "POST /1 HTTP/1.1\r\nHost: a\r\nContent-Length: 4\r\n\r\n";
    let next = "POST /2 HTTP/1.1\r\nHost: a\r\nConnection: close\r\nContent-Length: 6\r\n\r\n";
    let answer = talk(echo, &[first, "rest", next, "secret"]).await;
    assert_eq!(statuses(&answer), ["200", "200"], "{answer}");
    assert!(
        answer.ends_with("the client closed the connection before the end of the request body"),
        "{answer}"
    );
}

#[tokio::test]
async fn sends_100_continue_only_if_the_body_is_read() {
    let head = "POST / HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nConnection: close\r\nContent-Length: 2\r\n\r\n";
    let answer = talk(Rc::default(), &[head, "hi"]).await;
    assert_eq!(statuses(&answer), ["100", "200"], "{answer}");

    let echo = Rc::new(Echo {
        early: true,
        ..Echo::default()
    });
    let answer = talk(echo, &[head]).await;
    assert_eq!(statuses(&answer), ["200"], "{answer}");
    assert!(answer.contains("connection: close"));
}

#[tokio::test]
async fn rejected_upload_gets_short_queue_under_pressure() {
    let echo = Echo {
        early: true,
        ..Echo::default()
    };
    let drain = Drain::default();
    let deadlines = Deadlines::new();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let mut client = TcpStream::connect(address).await.unwrap();
    let (stream, _) = listener.accept().await.unwrap();
    let socket = SockRef::from(&stream).try_clone().unwrap();
    buffers::set_sizes(usize::MAX, true);

    // Like many clients, this one sends the whole body before it reads.
    let upload = async {
        let body = vec![0; 16 << 20];
        let length = body.len();
        let head = format!("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: {length}\r\n\r\n");
        client.write_all(head.as_bytes()).await.unwrap();
        client.write_all(&body).await.unwrap();
        let mut answer = String::new();
        client.read_to_string(&mut answer).await.unwrap();
        answer
    };
    let answer = tokio::select! {
        answer = upload => answer,
        _ = serve(ClientStream::Plain(stream), &echo, &deadlines, drain.watch()) => {
            panic!("the server closed the connection before the client did")
        }
    };

    assert_eq!(statuses(&answer), ["200"], "{answer}");
    let queue = socket.recv_buffer_size().unwrap();
    assert!(queue <= 128 << 10, "{queue}");
}

#[tokio::test]
async fn closes_the_connection_after_invalid_requests() {
    for input in [
        "GET / HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\nG",
        "POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\nxx\r\n",
        "GET / HTTP/1.1\r\nHost: a\nX: y\r\n\r\n",
    ] {
        let echo = Rc::new(Echo::default());
        let answer = talk(
            echo.clone(),
            &[input, "GET /next HTTP/1.1\r\nHost: a\r\n\r\n"],
        )
        .await;
        assert_eq!(statuses(&answer), ["400"], "{input:?}: {answer}");
        assert!(!echo.seen.borrow().iter().any(|line| line.contains("next")));
    }
}

#[tokio::test]
async fn closes_slow_and_idle_connections() {
    // `talk` returns only when the server closes the connection.
    assert_eq!(talk(Rc::default(), &[]).await, "");
    assert_eq!(talk(Rc::default(), &["GET / HT"]).await, "");
    let idle = talk(Rc::default(), &["GET / HTTP/1.1\r\nHost: a\r\n\r\n"]).await;
    assert_eq!(statuses(&idle), ["200"]);
    let slow = talk(
        Rc::default(),
        &["POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\nx"],
    )
    .await;
    assert_eq!(statuses(&slow), ["400"], "{slow}");
}

#[tokio::test]
async fn http_1_0_has_no_chunks_and_no_keep_alive() {
    let answer = talk(
        Rc::default(),
        &["GET /old HTTP/1.0\r\n\r\nGET /next HTTP/1.0\r\n\r\n"],
    )
    .await;
    assert_eq!(statuses(&answer), ["200"]);
    assert!(answer.ends_with("GET /old []"), "{answer}");
}
