//! No client can make a backend close a connection that carries another client's request.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use portcullis_testing::eventually;
use portcullis_testing::frames::{
    ACK, DATA, END_HEADERS, END_STREAM, FrameClient, GOAWAY, HEADERS, PING, PREFACE, RST_STREAM,
    SETTINGS, block, frame,
};

use super::{Builder, GRPC, answer, backend};
use crate::fixtures::gateway::Gateway;

const GET: &str = "GET / HTTP/1.1\r\nHost: a.example\r\n\r\n";
const HEAD: &str = "HEAD / HTTP/1.1\r\nHost: a.example\r\n\r\n";
const CHUNKED: &str =
    "POST / HTTP/1.1\r\nHost: a.example\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx\r\n";

/// A stream as the backend sees it.
#[derive(Clone)]
struct Stream {
    id: u32,
    /// The connection's index, starting at 0.
    connection: usize,
    socket: Arc<TcpStream>,
}

impl Stream {
    fn send(&self, kind: u8, flags: u8, payload: &[u8]) {
        (&*self.socket)
            .write_all(&frame(kind, flags, self.id, payload))
            .unwrap();
    }

    fn respond(&self, status: &str, flags: u8) {
        self.send(HEADERS, END_HEADERS | flags, &block(&[(":status", status)]));
    }
}

/// A backend that records the type and the stream of each frame. The test sends the responses.
#[derive(Clone, Default)]
struct Recorder(Arc<Mutex<Vec<(u8, Stream)>>>);

impl Recorder {
    /// Starts the backend. Like Tomcat, it sends `greeting` once the gateway has acknowledged its
    /// SETTINGS.
    fn start(greeting: Vec<u8>) -> (Self, Gateway) {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let gateway = Gateway::in_front_of(listener.local_addr().unwrap(), &[GRPC], &[]);
        let recorder = Self::default();
        let shared = recorder.clone();
        thread::spawn(move || {
            for (connection, socket) in listener.incoming().flatten().enumerate() {
                let recorder = shared.clone();
                let greeting = greeting.clone();
                thread::spawn(move || recorder.serve(connection, &Arc::new(socket), &greeting));
            }
        });
        (recorder, gateway)
    }

    fn like_tomcat() -> (Self, Gateway) {
        Self::start(frame(PING, 0, 0, &1u64.to_be_bytes()))
    }

    fn serve(&self, connection: usize, socket: &Arc<TcpStream>, greeting: &[u8]) -> io::Result<()> {
        let mut tcp = &**socket;
        tcp.set_nodelay(true)?;
        tcp.write_all(&frame(SETTINGS, 0, 0, &[0, 3, 0, 0, 0, 100]))?;
        tcp.read_exact(&mut [0; PREFACE.len()])?;
        loop {
            let mut head = [0; 9];
            tcp.read_exact(&mut head)?;
            let [_, high, low, kind, flags, id @ ..] = head;
            let mut payload = vec![0; u16::from_be_bytes([high, low]).into()];
            tcp.read_exact(&mut payload)?;

            match (kind, flags) {
                (SETTINGS, ACK) => tcp.write_all(greeting)?,
                (PING, 0) => tcp.write_all(&frame(PING, ACK, 0, &payload))?,
                _ => {}
            }
            let stream = Stream {
                id: u32::from_be_bytes(id),
                connection,
                socket: socket.clone(),
            };
            self.0.lock().unwrap().push((kind, stream));
        }
    }

    fn received(&self, wanted: u8) -> Vec<Stream> {
        let frames = self.0.lock().unwrap();
        frames
            .iter()
            .filter(|(kind, _)| *kind == wanted)
            .map(|(_, stream)| stream.clone())
            .collect()
    }

    /// Waits for the frame of this type with this index.
    fn nth(&self, kind: u8, index: usize) -> Stream {
        eventually("a frame", || self.received(kind).len() > index);
        self.received(kind).swap_remove(index)
    }

    /// Answers `request` with a head that has `flags`, and waits until the client receives it.
    fn exchange(&self, gateway: &Gateway, request: &str, status: &str, flags: u8) -> Stream {
        let index = self.received(HEADERS).len();
        let mut client = TcpStream::connect(gateway.http).unwrap();
        client.write_all(request.as_bytes()).unwrap();
        let stream = self.nth(HEADERS, index);
        stream.respond(status, flags);

        let mut start = [0; 12];
        client.read_exact(&mut start).unwrap();
        assert!(start.ends_with(status.as_bytes()));
        stream
    }

    /// Returns the connection on which the next request arrives.
    fn next_connection(&self, gateway: &Gateway) -> usize {
        self.exchange(gateway, GET, "200", END_STREAM).connection
    }
}

#[test]
fn all_cancellations_arrive_but_no_connection_gets_too_many() {
    let (backend, gateway) = Recorder::start(Vec::new());
    let mut patient = gateway.client();
    patient.send(GET);
    let order = backend.nth(HEADERS, 0);

    for round in 1..=2 {
        let mut clients = [(); 70].map(|()| gateway.client());
        for client in &mut clients {
            client.send(GET);
        }
        backend.nth(HEADERS, 70 * round);
        drop(clients);
        backend.nth(RST_STREAM, 70 * round - 1);
    }
    let resets = backend.received(RST_STREAM);
    assert_eq!(
        resets.iter().filter(|reset| reset.connection == 0).count(),
        119
    );
    assert_eq!(backend.next_connection(&gateway), 1);

    order.respond("200", END_STREAM);
    assert_eq!(patient.response().status, 200);
    assert_eq!(backend.nth(GOAWAY, 0).connection, 0);
}

#[test]
fn requests_to_tomcat_never_share_a_connection() {
    let (backend, gateway) = Recorder::like_tomcat();
    let mut client = FrameClient::connect(gateway.https, "a.example", &[]);
    for id in [1, 3, 5] {
        client.get(id, "a.example", "/");
    }
    assert_eq!(
        [0, 1, 2].map(|index| backend.nth(HEADERS, index).id),
        [1; 3]
    );
}

#[test]
fn tomcat_connection_is_reused_until_it_carries_overhead() {
    let (backend, gateway) = Recorder::like_tomcat();
    assert_eq!(backend.next_connection(&gateway), 0);
    assert_eq!(backend.next_connection(&gateway), 0);

    backend.exchange(&gateway, GET, "200", 0);
    backend.nth(RST_STREAM, 0);
    assert_eq!(backend.next_connection(&gateway), 1, "after a reset");

    let mut client = gateway.client();
    client.send(CHUNKED);
    backend.nth(DATA, 0);
    client.send("0\r\n\r\n");
    backend.nth(DATA, 1).respond("200", END_STREAM);
    assert_eq!(client.response().status, 200);
    assert_eq!(backend.next_connection(&gateway), 2, "after small DATA");
}

#[test]
fn a_complete_response_is_reset_only_if_its_end_never_arrives() {
    let (backend, gateway) = Recorder::start(Vec::new());
    let mut client = gateway.client();
    client.send(GET);
    let sized = backend.nth(HEADERS, 0);
    sized.send(
        HEADERS,
        END_HEADERS,
        &block(&[(":status", "200"), ("content-length", "2")]),
    );
    sized.send(DATA, 0, b"ok");
    assert_eq!(client.response().text(), "ok");
    drop(client);

    let mut previous = sized;
    for (request, status) in [(HEAD, "200"), (GET, "204"), (GET, "304"), (HEAD, "200")] {
        let next = backend.exchange(&gateway, request, status, 0);
        previous.send(DATA, END_STREAM, &[]);
        previous = next;
    }
    assert_eq!(backend.nth(RST_STREAM, 0).id, previous.id);
}

#[test]
fn responses_without_an_end_hold_few_connections() {
    let (backend, gateway) = Recorder::like_tomcat();
    for _ in 0..30 {
        backend.exchange(&gateway, HEAD, "200", 0);
    }
    // 16 stay open, and the backend may not have read the latest frames.
    let closed = backend.received(GOAWAY).len();
    assert!(closed >= 10, "{closed}");
}

#[test]
fn large_fields_stay_off_a_shared_connection() {
    let (backend, gateway) = Recorder::start(Vec::new());
    assert_eq!(backend.next_connection(&gateway), 0);
    for (length, connection) in [(8000, 0), (8200, 1)] {
        let request = GET.replace("Host", &format!("{}: 1\r\nHost", "x".repeat(length)));
        assert_eq!(
            backend
                .exchange(&gateway, &request, "200", END_STREAM)
                .connection,
            connection
        );
    }
}

#[test]
fn trailers_stay_off_a_shared_connection() {
    let (backend, gateway) = Recorder::start(Vec::new());
    let unannounced = format!("{CHUNKED}0\r\nX-Sum: 1\r\n\r\n");
    let mut first = gateway.client();
    first.send(unannounced.replace("Host", "Trailer: X-Sum\r\nHost"));
    assert_eq!(backend.nth(HEADERS, 1).connection, 0);

    backend.exchange(&gateway, &unannounced, "200", END_STREAM);
    backend.next_connection(&gateway);

    let mut last = gateway.client();
    last.send(unannounced.replace("Host", "Trailer: X-Sum\r\nHost"));
    backend.nth(HEADERS, 5);
    let blocks = backend.received(HEADERS);
    let streams: Vec<_> = blocks
        .iter()
        .map(|stream| (stream.connection, stream.id))
        .collect();
    assert_eq!(streams, [(0, 1), (0, 1), (1, 1), (1, 3), (2, 1), (2, 1)]);
}

#[test]
fn empty_trailers_do_not_reach_the_client() {
    let (backend, gateway) = Recorder::start(Vec::new());
    let mut client = FrameClient::connect(gateway.https, "a.example", &[]);
    client.get(1, "a.example", "/");
    let stream = backend.nth(HEADERS, 0);
    stream.respond("200", 0);
    stream.send(DATA, 0, b"ok");
    stream.send(HEADERS, END_HEADERS | END_STREAM, &[]);

    let last = client.find(|frame| frame.stream == 1 && frame.flags & END_STREAM != 0);
    assert_eq!(last.unwrap().kind, DATA);
}

/// The `h2` crate closes a connection that has about 130 unread frames of one byte.
#[test]
fn tiny_chunks_that_arrive_together_are_joined() {
    let (address, _) = backend(&Builder::new(), |mut request, mut respond| async move {
        let mut body = Vec::new();
        while let Some(data) = request.body_mut().data().await {
            body.extend(data.unwrap());
        }
        assert_eq!(body, format!("x{}", "abc".repeat(2000)).as_bytes());
        answer(&mut respond, "ok");
    });
    let gateway = Gateway::in_front_of(address, &[GRPC], &[]);
    let chunks = "1\r\na\r\n2\r\nbc\r\n".repeat(2000);
    let mut client = gateway.client();
    client.send(format!("{CHUNKED}{chunks}0\r\n\r\n"));
    assert_eq!(client.response().text(), "ok");
}
