//! Extended CONNECT over HTTP/2 and HTTP/3 behind one interface.

use bytes::Bytes;
use h2::client::ResponseFuture;
use h2::ext::Protocol;
use http::Request;
use portcullis_testing::http2::Http2;
use portcullis_testing::message::{Fields, Response};

use super::HOST;
use super::server::{Accepted, Server};
use crate::fixtures::gateway::Gateway;
use crate::protocols::http3::client::{self as http3, Http3, soon};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Version {
    Http2,
    Http3,
}

pub enum Connection {
    Http2(Http2),
    Http3(Http3),
}

pub enum Stream {
    Http2 {
        send: h2::SendStream<Bytes>,
        response: ResponseFuture,
        receive: Option<h2::RecvStream>,
    },
    Http3 {
        send: quinn::SendStream,
        receive: quinn::RecvStream,
        input: Vec<u8>,
    },
}

/// The error code of a reset.
#[derive(Debug, PartialEq, Eq)]
pub enum Ended {
    Cancelled,
    Refused,
}

/// Both ends of an open WebSocket.
pub struct Socket {
    pub client: Stream,
    pub backend: Accepted,
}

impl Connection {
    /// Connects with a flow-control window that one unread stream cannot exhaust.
    pub async fn new(gateway: &Gateway, version: Version) -> Self {
        match version {
            Version::Http2 => Self::Http2(Http2::with_window(gateway.https, HOST, 30_000).await),
            Version::Http3 => Self::Http3(Http3::connect(gateway.https, HOST).await),
        }
    }

    pub async fn connect(
        &mut self,
        protocol: &str,
        host: &str,
        path: &str,
        fields: &[(&str, &str)],
    ) -> Stream {
        let fields = [&[("sec-websocket-version", "13")], fields].concat();
        match self {
            Self::Http2(client) => {
                let request = Request::connect(format!("https://{host}{path}"))
                    .extension(Protocol::from(protocol));
                let request = fields.iter().fold(request, |request, (name, value)| {
                    request.header(*name, *value)
                });
                let (response, send) = soon(client.begin(request.body(()).unwrap(), false))
                    .await
                    .unwrap();
                Stream::Http2 {
                    send,
                    response,
                    receive: None,
                }
            }
            Self::Http3(client) => {
                let fields = [&[(":protocol", protocol)], &fields[..]].concat();
                let (send, receive) = client
                    .begin(&http3::head("CONNECT", host, path, &fields))
                    .await;
                Stream::Http3 {
                    send,
                    receive,
                    input: Vec::new(),
                }
            }
        }
    }

    pub async fn request(&mut self, path: &str, fields: &[(&str, &str)]) -> Stream {
        self.connect("websocket", HOST, path, fields).await
    }

    pub async fn open(&mut self, server: &Server, path: &str) -> Socket {
        let mut client = self.request(path, &[]).await;
        let mut backend = server.accept().await;
        backend.switch("").await;
        assert_eq!(client.status().await, 200);
        Socket { client, backend }
    }

    /// Returns the status of an ordinary request that the gateway answers itself.
    pub async fn trace(&mut self) -> u16 {
        match self {
            Self::Http2(client) => {
                let request = Request::trace(format!("https://{HOST}/")).body(()).unwrap();
                soon(client.ask(request, "", None)).await.unwrap().status
            }
            Self::Http3(client) => {
                client
                    .ask(&http3::head("TRACE", HOST, "/", &[]))
                    .await
                    .unwrap()
                    .status
            }
        }
    }

    pub async fn allows_websockets(&mut self) -> bool {
        // SETTINGS precedes any response.
        self.trace().await;
        match self {
            Self::Http2(client) => client.sender.is_extended_connect_protocol_enabled(),
            Self::Http3(client) => client.setting(8).await == Some(1),
        }
    }

    pub async fn wait_for_goaway(&mut self) {
        match self {
            Self::Http2(client) => {
                let is_going_away = async || {
                    let waker = &mut std::task::Context::from_waker(std::task::Waker::noop());
                    matches!(client.sender.poll_ready(waker), std::task::Poll::Ready(Err(error)) if error.is_go_away())
                };
                portcullis_testing::eventually_async("GOAWAY", is_going_away).await;
            }
            Self::Http3(client) => _ = client.goaway(0).await,
        }
    }
}

impl Stream {
    pub async fn head(&mut self) -> Result<Response, Ended> {
        match self {
            Self::Http2 {
                response, receive, ..
            } => {
                let (head, body) = soon(response).await?.into_parts();
                *receive = Some(body);
                let fields = head
                    .headers
                    .iter()
                    .map(|(name, value)| (name.to_string(), value.to_str().unwrap().into()));
                Ok(Response {
                    status: head.status.as_u16(),
                    fields: Fields(fields.collect()),
                    ..Response::default()
                })
            }
            Self::Http3 { receive, input, .. } => {
                let block = next_frame(receive, input, http3::HEADERS).await?.unwrap();
                Ok(http3::parse(&http3::frame(http3::HEADERS, &block)))
            }
        }
    }

    pub async fn status(&mut self) -> u16 {
        self.head().await.unwrap().status
    }

    pub async fn send(&mut self, data: impl AsRef<[u8]>) {
        match self {
            Self::Http2 { send, .. } => send
                .send_data(Bytes::copy_from_slice(data.as_ref()), false)
                .unwrap(),
            Self::Http3 { send, .. } => {
                soon(send.write_all(&http3::frame(http3::DATA, data.as_ref())))
                    .await
                    .unwrap()
            }
        }
    }

    pub fn finish(&mut self) {
        match self {
            Self::Http2 { send, .. } => send.send_data(Bytes::new(), true).unwrap(),
            Self::Http3 { send, .. } => send.finish().unwrap(),
        }
    }

    pub fn reset(&mut self) {
        match self {
            Self::Http2 { send, .. } => send.send_reset(h2::Reason::CANCEL),
            Self::Http3 { send, .. } => send.reset(http3::REQUEST_CANCELLED.into()).unwrap(),
        }
    }

    async fn next(&mut self) -> Result<Option<Vec<u8>>, Ended> {
        match self {
            Self::Http2 { receive, .. } => {
                let receive = receive.as_mut().unwrap();
                let Some(data) = soon(receive.data()).await.transpose()? else {
                    return Ok(None);
                };
                receive.flow_control().release_capacity(data.len()).unwrap();
                Ok(Some(data.into()))
            }
            Self::Http3 { receive, input, .. } => next_frame(receive, input, http3::DATA).await,
        }
    }

    /// Returns at least `length` bytes.
    pub async fn receive(&mut self, length: usize) -> Vec<u8> {
        let mut data = Vec::new();
        while data.len() < length {
            data.extend(self.next().await.unwrap().unwrap());
        }
        data
    }

    pub async fn rest(&mut self) -> Result<Vec<u8>, Ended> {
        let mut data = Vec::new();
        while let Some(more) = self.next().await? {
            data.extend(more);
        }
        Ok(data)
    }
}

impl Socket {
    /// Checks that both directions work.
    pub async fn exchange(&mut self) {
        self.client.send("ping").await;
        assert_eq!(self.backend.receive(4).await, b"ping");
        self.backend.send("pong").await;
        assert_eq!(self.client.receive(4).await, b"pong");
    }
}

async fn next_frame(
    stream: &mut quinn::RecvStream,
    input: &mut Vec<u8>,
    expected: u64,
) -> Result<Option<Vec<u8>>, Ended> {
    loop {
        let first = http3::frames(input)
            .next()
            .map(|(kind, payload)| (kind, payload.to_vec()));
        if let Some((kind, payload)) = first {
            assert_eq!(kind, expected);
            let mut rest = &input[..];
            for _ in ["type", "length"] {
                http3::take_integer(&mut rest);
            }
            *input = rest[payload.len()..].to_vec();
            return Ok(Some(payload));
        }
        match soon(stream.read_chunk(usize::MAX, true)).await {
            Ok(Some(chunk)) => input.extend_from_slice(&chunk.bytes),
            Ok(None) => return Ok(None),
            Err(error) if error == http3::reset(http3::REQUEST_CANCELLED) => {
                return Err(Ended::Cancelled);
            }
            Err(error) if error == http3::reset(http3::REQUEST_REJECTED) => {
                return Err(Ended::Refused);
            }
            Err(error) => panic!("{error}"),
        }
    }
}

impl From<h2::Error> for Ended {
    fn from(error: h2::Error) -> Self {
        match error.reason() {
            Some(h2::Reason::CANCEL) => Self::Cancelled,
            Some(h2::Reason::REFUSED_STREAM) => Self::Refused,
            _ => panic!("{error}"),
        }
    }
}
