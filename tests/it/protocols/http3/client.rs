//! HTTP/3 client that writes its own frames, so that they can be invalid.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::Arc;

use portcullis_http::http3::qpack;
use portcullis_testing::TEST_TIMEOUT;
use portcullis_testing::certificates::PemPair;
use portcullis_testing::message::{Fields, Response};
use portcullis_testing::wire::{client_config, mutual_config};
use quinn::crypto::rustls::QuicClientConfig;
use quinn::{ClientConfig, Connection, ConnectionError, Endpoint, ReadError, ReadToEndError};
use quinn::{RecvStream, SendStream, VarInt};
use quinn_proto::coding::Codec;

pub const DATA: u64 = 0;
pub const HEADERS: u64 = 1;
pub const SETTINGS: u64 = 4;
pub const GOAWAY: u64 = 7;
pub const PRIORITY_UPDATE: u64 = 0xf0700;
/// A reserved value with no meaning, for frame types, stream types and settings.
pub const RESERVED: u64 = 0x21;

pub const NO_ERROR: u32 = 0x100;
pub const EXCESSIVE_LOAD: u32 = 0x107;
pub const REQUEST_REJECTED: u32 = 0x10b;
pub const REQUEST_CANCELLED: u32 = 0x10c;
pub const MESSAGE_ERROR: u32 = 0x10e;

pub struct Http3 {
    pub quic: Connection,
    endpoint: Endpoint,
    /// These streams are kept because dropping one would close it.
    own_streams: Vec<SendStream>,
    control: Option<(RecvStream, Vec<u8>)>,
}

/// Returns a client configuration. Its clones share their session tickets.
pub fn config(certificate: Option<&PemPair>) -> ClientConfig {
    let mut tls = match certificate {
        Some(pair) => mutual_config(&pair.certificates_pem(), &pair.key_pem).unwrap(),
        None => client_config(&[]),
    };
    tls.alpn_protocols = vec![b"h3".to_vec()];
    ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls).unwrap()))
}

impl Http3 {
    pub async fn connect(address: SocketAddr, sni: &str) -> Self {
        Self::with(address, sni, config(None)).await
    }

    pub async fn with(address: SocketAddr, sni: &str, config: ClientConfig) -> Self {
        let mut client = Self::handshake(address, sni, config)
            .await
            .expect("a handshake");
        client.open_uni(&control(&[])).await;
        client
    }

    /// Completes the handshake without opening a control stream.
    pub async fn handshake(
        address: SocketAddr,
        sni: &str,
        config: ClientConfig,
    ) -> Result<Self, ConnectionError> {
        Self::handshake_from(Ipv4Addr::LOCALHOST, address, sni, config).await
    }

    pub async fn handshake_from(
        source: Ipv4Addr,
        address: SocketAddr,
        sni: &str,
        config: ClientConfig,
    ) -> Result<Self, ConnectionError> {
        let endpoint = Endpoint::client((source, 0).into()).unwrap();
        let quic = soon(endpoint.connect_with(config, address, sni).unwrap()).await?;
        Ok(Self {
            quic,
            endpoint,
            own_streams: Vec::new(),
            control: None,
        })
    }

    pub async fn open_uni(&mut self, bytes: &[u8]) -> &mut SendStream {
        let mut stream = soon(self.quic.open_uni()).await.unwrap();
        let _ = soon(stream.write_all(bytes)).await;
        self.own_streams.push(stream);
        self.own_streams.last_mut().unwrap()
    }

    /// Continues from a new port of this loopback address.
    pub fn move_to(&self, ip: &str) {
        self.endpoint
            .rebind(UdpSocket::bind((ip, 0)).unwrap())
            .unwrap();
    }

    /// Sends `bytes` and leaves the stream open. The gateway may stop the stream before all bytes
    /// are sent.
    pub async fn begin(&self, bytes: &[u8]) -> (SendStream, RecvStream) {
        let (mut request, response) = soon(self.quic.open_bi()).await.unwrap();
        let _ = soon(request.write_all(bytes)).await;
        (request, response)
    }

    pub async fn ask(&self, bytes: &[u8]) -> Result<Response, ReadError> {
        let (request, response) = self.begin(bytes).await;
        drop(request);
        receive(response).await
    }

    pub async fn get(&self, host: &str, path: &str) -> Response {
        self.ask(&head("GET", host, path, &[]))
            .await
            .expect("a response")
    }

    /// Waits for GOAWAY frame number `index`, and returns its stream ID. Cancel-safe.
    pub async fn goaway(&mut self, index: usize) -> u64 {
        take_integer(&mut &self.control_frame(GOAWAY, index).await[..]).unwrap()
    }

    pub async fn setting(&mut self, id: u64) -> Option<u64> {
        let mut payload = &self.control_frame(SETTINGS, 0).await[..];
        let mut settings =
            std::iter::from_fn(|| take_integer(&mut payload).zip(take_integer(&mut payload)));
        settings
            .find(|(known, _)| *known == id)
            .map(|(_, value)| value)
    }

    async fn control_frame(&mut self, wanted: u64, index: usize) -> Vec<u8> {
        if self.control.is_none() {
            self.control = Some((soon(self.quic.accept_uni()).await.unwrap(), Vec::new()));
        }
        let (stream, received) = self.control.as_mut().unwrap();
        loop {
            let all = frames(received.get(1..).unwrap_or_default());
            if let Some((_, payload)) = all.filter(|(kind, _)| *kind == wanted).nth(index) {
                return payload.to_vec();
            }
            received.extend(
                soon(stream.read_chunk(100, true))
                    .await
                    .unwrap()
                    .unwrap()
                    .bytes,
            );
        }
    }

    /// Waits until the gateway closes the connection, and returns the error code.
    pub async fn closed(&self) -> u32 {
        match tokio::time::timeout(2 * TEST_TIMEOUT, self.quic.closed()).await {
            Ok(ConnectionError::ApplicationClosed(close)) => close.error_code.into_inner() as u32,
            other => panic!("{other:?}"),
        }
    }
}

impl Drop for Http3 {
    fn drop(&mut self) {
        self.quic.close(NO_ERROR.into(), b"");
    }
}

pub async fn soon<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(TEST_TIMEOUT, future)
        .await
        .expect("no timeout")
}

pub fn reset(code: u32) -> ReadError {
    ReadError::Reset(code.into())
}

pub fn integer(value: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    VarInt::from_u64(value).unwrap().encode(&mut bytes);
    bytes
}

pub fn take_integer(bytes: &mut &[u8]) -> Option<u64> {
    VarInt::decode(bytes).ok().map(VarInt::into_inner)
}

pub fn frame(kind: u64, payload: &[u8]) -> Vec<u8> {
    [&integer(kind), &integer(payload.len() as u64), payload].concat()
}

/// Returns the bytes of a control stream that continues with `more`.
pub fn control(more: &[u8]) -> Vec<u8> {
    [&[0], &frame(SETTINGS, &[])[..], more].concat()
}

pub fn block(fields: &[(&str, &str)]) -> Vec<u8> {
    let mut block = vec![0, 0];
    fields.iter().for_each(|(name, value)| {
        qpack::encode_field(name, value.as_bytes(), qpack::Indexing::Allowed, &mut block)
    });
    frame(HEADERS, &block)
}

pub fn head(method: &str, host: &str, path: &str, fields: &[(&str, &str)]) -> Vec<u8> {
    block(
        &[
            &[
                (":method", method),
                (":scheme", "https"),
                (":authority", host),
                (":path", path),
            ],
            fields,
        ]
        .concat(),
    )
}

/// Returns the complete frames at the start of `bytes`.
pub fn frames(mut bytes: &[u8]) -> impl Iterator<Item = (u64, &[u8])> {
    std::iter::from_fn(move || {
        let (kind, length) = (take_integer(&mut bytes)?, take_integer(&mut bytes)?);
        Some((kind, bytes.split_off(..length as usize)?))
    })
}

pub async fn receive(mut stream: RecvStream) -> Result<Response, ReadError> {
    match soon(stream.read_to_end(usize::MAX)).await {
        Ok(bytes) => Ok(parse(&bytes)),
        Err(ReadToEndError::Read(error)) => Err(error),
        Err(error) => panic!("{error}"),
    }
}

pub fn parse(bytes: &[u8]) -> Response {
    let mut response = Response::default();
    for (kind, payload) in frames(bytes) {
        match (kind, response.status) {
            (HEADERS, ..200) => {
                response.fields = decode(payload);
                response.status = response.fields.0.remove(0).1.parse().unwrap();
            }
            (HEADERS, _) => response.trailers = decode(payload),
            (DATA, 200..) => response.body.extend(payload),
            other => panic!("frame type and status {other:?}"),
        }
    }
    response
}

fn decode(block: &[u8]) -> Fields {
    let (mut decoder, text) = (qpack::QpackDecoder::new(block).unwrap(), |it: &[u8]| {
        String::from_utf8_lossy(it).into()
    });
    let next = || {
        decoder
            .next_field()
            .unwrap()
            .map(|(name, value)| (text(name), text(value)))
    };
    Fields(std::iter::from_fn(next).collect())
}
