//! Error codes for protocol violations (RFC 9000, 9001, 9114 and 9204). They include the cases of
//! h3spec, except the one that requires 0-RTT.

use portcullis_testing::backend::Backend;

use super::client::*;
use super::packets::{HANDSHAKE, INITIAL, ONE_RTT, Packets, crypto, parameters};
use super::{HOST, connect, start};

const FLOW_CONTROL_ERROR: u64 = 3;
const STREAM_LIMIT_ERROR: u64 = 4;
const STREAM_STATE_ERROR: u64 = 5;
const FRAME_ENCODING_ERROR: u64 = 7;
const TRANSPORT_PARAMETER_ERROR: u64 = 8;
const PROTOCOL_VIOLATION: u64 = 10;
const UNEXPECTED_MESSAGE: u64 = 0x100 + 10;
const ILLEGAL_PARAMETER: u64 = 0x100 + 47;
const MISSING_EXTENSION: u64 = 0x100 + 109;
const NO_APPLICATION_PROTOCOL: u64 = 0x100 + 120;

const STREAM_CREATION_ERROR: u32 = 0x103;
const CLOSED_CRITICAL_STREAM: u32 = 0x104;
const FRAME_UNEXPECTED: u32 = 0x105;
const FRAME_ERROR: u32 = 0x106;
const ID_ERROR: u32 = 0x108;
const SETTINGS_ERROR: u32 = 0x109;
const MISSING_SETTINGS: u32 = 0x10a;
const DECOMPRESSION_FAILED: u32 = 0x200;
const ENCODER_STREAM_ERROR: u32 = 0x201;
const DECODER_STREAM_ERROR: u32 = 0x202;

fn integers(values: &[u64]) -> Vec<u8> {
    values.iter().copied().flat_map(integer).collect()
}

#[test]
fn invalid_packets() {
    let backend = Backend::echo();
    let gateway = start(&backend, &[]);
    let new_id = |retire, length: u8| {
        [
            vec![0x18, 1, retire, length],
            vec![7; usize::from(length) + 16],
        ]
        .concat()
    };
    let key_update = crypto(0, &[24, 0, 0, 1, 0]);
    let cases = [
        (
            "data beyond the window",
            ONE_RTT,
            0,
            integers(&[0xe, 0, 1 << 30, 1, 0]),
            FLOW_CONTROL_ERROR,
        ),
        (
            "stream beyond the limit",
            ONE_RTT,
            0,
            integers(&[0xa, 4 * 128, 1, 0]),
            STREAM_LIMIT_ERROR,
        ),
        (
            "unknown frame",
            ONE_RTT,
            0,
            vec![0x3f],
            FRAME_ENCODING_ERROR,
        ),
        ("no frames", ONE_RTT, 0, vec![], PROTOCOL_VIOLATION),
        (
            "reserved bits, long header",
            HANDSHAKE,
            0x0c,
            vec![1],
            PROTOCOL_VIOLATION,
        ),
        (
            "reserved bits, short header",
            ONE_RTT,
            0x18,
            vec![1],
            PROTOCOL_VIOLATION,
        ),
        (
            "early PATH_CHALLENGE",
            HANDSHAKE,
            0,
            vec![0x1a; 9],
            PROTOCOL_VIOLATION,
        ),
        (
            "RESET_STREAM, send-only",
            ONE_RTT,
            0,
            vec![4, 3, 0, 0],
            STREAM_STATE_ERROR,
        ),
        (
            "STOP_SENDING, unopened",
            ONE_RTT,
            0,
            vec![5, 41, 0],
            STREAM_STATE_ERROR,
        ),
        ("NEW_TOKEN", ONE_RTT, 0, vec![7, 1, 9], PROTOCOL_VIOLATION),
        (
            "STREAM, unopened",
            ONE_RTT,
            0,
            vec![0xa, 41, 1, 0],
            STREAM_STATE_ERROR,
        ),
        (
            "STREAM, send-only",
            ONE_RTT,
            0,
            vec![0xa, 3, 1, 0],
            STREAM_STATE_ERROR,
        ),
        (
            "MAX_STREAM_DATA, unopened",
            ONE_RTT,
            0,
            vec![0x11, 41, 9],
            STREAM_STATE_ERROR,
        ),
        (
            "MAX_STREAM_DATA, receive-only",
            ONE_RTT,
            0,
            vec![0x11, 2, 9],
            STREAM_STATE_ERROR,
        ),
        (
            "MAX_STREAMS too large",
            ONE_RTT,
            0,
            integers(&[0x12, 1 << 61]),
            FRAME_ENCODING_ERROR,
        ),
        (
            "STREAMS_BLOCKED too large",
            ONE_RTT,
            0,
            integers(&[0x16, 1 << 61]),
            FRAME_ENCODING_ERROR,
        ),
        (
            "ID that retires itself",
            ONE_RTT,
            0,
            new_id(2, 8),
            FRAME_ENCODING_ERROR,
        ),
        ("empty ID", ONE_RTT, 0, new_id(0, 0), FRAME_ENCODING_ERROR),
        ("HANDSHAKE_DONE", ONE_RTT, 0, vec![0x1e], PROTOCOL_VIOLATION),
        (
            "early KeyUpdate",
            HANDSHAKE,
            0,
            key_update.clone(),
            UNEXPECTED_MESSAGE,
        ),
        ("KeyUpdate", ONE_RTT, 0, key_update, UNEXPECTED_MESSAGE),
        (
            "EndOfEarlyData",
            HANDSHAKE,
            0,
            crypto(0, &[5, 0, 0, 0]),
            UNEXPECTED_MESSAGE,
        ),
    ];
    let wrong = cases
        .into_iter()
        .filter_map(|(name, space, flipped, frames, code)| {
            let mut client = Packets::ready_for(gateway.https, space);
            client.send(space, flipped, &frames);
            Some((name, client.closed())).filter(|(_, found)| *found != Some(code))
        });
    assert_eq!(wrong.collect::<Vec<_>>(), []);
}

#[test]
fn invalid_transport_parameters() {
    let backend = Backend::echo();
    let gateway = start(&backend, &[]);
    let with = |id, value: &[u8]| [parameters(), frame(id, value)].concat();
    for (name, parameters) in [
        ("initial_source_connection_id", frame(9, &[3])),
        ("original_destination_connection_id", with(0, &[1; 8])),
        (
            "preferred_address",
            with(
                0xd,
                &[&[127, 0, 0, 1, 0, 1], &[0; 18][..], &[8; 25]].concat(),
            ),
        ),
        ("retry_source_connection_id", with(0x10, &[1; 8])),
        ("stateless_reset_token", with(2, &[1; 16])),
        ("max_udp_payload_size", with(3, &integer(1199))),
        ("ack_delay_exponent", with(0xa, &[21])),
        ("max_ack_delay", with(0xb, &integer(1 << 14))),
    ] {
        let code = Packets::new(gateway.https, "h3", parameters)
            .with_message_sent(INITIAL)
            .closed();
        assert_eq!(code, Some(TRANSPORT_PARAMETER_ERROR), "{name}");
    }
}

#[test]
fn invalid_client_hellos() {
    let backend = Backend::echo();
    let gateway = start(&backend, &[]);
    let code = |protocol, change: &dyn Fn(&mut Vec<u8>)| {
        let mut client = Packets::new(gateway.https, protocol, parameters());
        change(&mut client.message);
        client.with_message_sent(INITIAL).closed()
    };
    assert_eq!(code("h2", &|_| {}), Some(NO_APPLICATION_PROTOCOL));
    assert_eq!(code("h3", &|hello| hello[0] = 2), Some(UNEXPECTED_MESSAGE));
    assert_eq!(
        code("h3", &|hello| hello[1] = 1),
        Some(ILLEGAL_PARAMETER),
        "longer than 64 KiB"
    );
    // The parameters are sent in an extension of an unknown type, and in the one from the QUIC
    // drafts.
    for extension in [[0x7a, 0x7a], [0xff, 0xa5]] {
        let rename = |hello: &mut Vec<u8>| {
            let start = memchr::memmem::find(hello, &parameters()).unwrap();
            hello[start - 4..start - 2].copy_from_slice(&extension);
        };
        assert_eq!(
            code("h3", &rename),
            Some(MISSING_EXTENSION),
            "{extension:x?}"
        );
    }
}

#[tokio::test]
async fn invalid_unidirectional_streams() {
    let backend = Backend::echo();
    let gateway = start(&backend, &[]);
    let first = |kind, payload: &[u8]| vec![[vec![0], frame(kind, payload)].concat()];
    let later = |kind, payload: &[u8]| vec![control(&frame(kind, payload))];
    for (name, streams, code) in [
        ("no SETTINGS", first(GOAWAY, &[0]), MISSING_SETTINGS),
        (
            "setting of HTTP/2",
            first(SETTINGS, &[2, 0]),
            SETTINGS_ERROR,
        ),
        (
            "repeated setting",
            first(SETTINGS, &[6, 9, 6, 9]),
            SETTINGS_ERROR,
        ),
        ("setting without value", first(SETTINGS, &[6]), FRAME_ERROR),
        ("second SETTINGS", later(SETTINGS, &[]), FRAME_UNEXPECTED),
        ("DATA", later(DATA, b"a"), FRAME_UNEXPECTED),
        ("HEADERS", later(HEADERS, &[0, 0]), FRAME_UNEXPECTED),
        ("CANCEL_PUSH", later(3, &[0]), ID_ERROR),
        (
            "priority of a unidirectional stream",
            later(PRIORITY_UPDATE, b"\x02u=1"),
            ID_ERROR,
        ),
        (
            "priority of a push",
            later(PRIORITY_UPDATE + 1, b"\x00u=1"),
            ID_ERROR,
        ),
        (
            "empty PRIORITY_UPDATE",
            later(PRIORITY_UPDATE, &[]),
            FRAME_ERROR,
        ),
        ("empty GOAWAY", later(GOAWAY, &[]), FRAME_ERROR),
        (
            "rising GOAWAY",
            vec![control(&[7, 1, 0, 7, 1, 4])],
            ID_ERROR,
        ),
        (
            "falling MAX_PUSH_ID",
            vec![control(&[0xd, 1, 4, 0xd, 1, 0])],
            ID_ERROR,
        ),
        (
            "second control stream",
            vec![control(&[]); 2],
            STREAM_CREATION_ERROR,
        ),
        ("push stream", vec![vec![1]], STREAM_CREATION_ERROR),
        ("table capacity", vec![vec![2, 0x21]], ENCODER_STREAM_ERROR),
        (
            "Insert Count Increment",
            vec![vec![3, 0]],
            DECODER_STREAM_ERROR,
        ),
    ] {
        let mut client = Http3::handshake(gateway.https, HOST, config(None))
            .await
            .unwrap();
        for bytes in streams {
            client.open_uni(&bytes).await;
        }
        assert_eq!(client.closed().await, code, "{name}");
    }
    for bytes in [control(&[]), vec![2], vec![3]] {
        let mut client = Http3::handshake(gateway.https, HOST, config(None))
            .await
            .unwrap();
        client.open_uni(&bytes).await.finish().unwrap();
        assert_eq!(client.closed().await, CLOSED_CRITICAL_STREAM);
    }
    let client = connect(&gateway).await;
    client
        .quic
        .accept_uni()
        .await
        .unwrap()
        .stop(NO_ERROR.into())
        .unwrap();
    assert_eq!(client.closed().await, CLOSED_CRITICAL_STREAM);
}

#[tokio::test]
async fn valid_instructions_and_unknown_extensions_are_ignored() {
    let backend = Backend::echo();
    let gateway = start(&backend, &[]);
    let mut client = Http3::handshake(gateway.https, HOST, config(None))
        .await
        .unwrap();
    let settings = frame(SETTINGS, &integers(&[1, 4096, RESERVED, 2, 1 << 40, 0]));
    client
        .open_uni(
            &[
                vec![0],
                settings,
                frame(0xf0700, b"\0u=1"),
                frame(0xd, &[9]),
            ]
            .concat(),
        )
        .await;
    client.open_uni(&[2, 0x20]).await;
    client.open_uni(&[3, 0x44, 0x7f, 0x81, 1]).await;
    for _ in 0..20 {
        client.open_uni(&integer(RESERVED)).await.finish().unwrap();
    }
    assert_eq!(client.get(HOST, "/").await.status, 200);
}

#[tokio::test]
async fn invalid_request_streams() {
    let backend = Backend::echo();
    let gateway = start(&backend, &[]);
    let post = |rest: &[Vec<u8>]| [head("POST", HOST, "/", &[]), rest.concat()].concat();
    for (name, request, code) in [
        ("DATA first", frame(DATA, b"a"), FRAME_UNEXPECTED),
        ("CANCEL_PUSH", frame(3, &[0]), FRAME_UNEXPECTED),
        ("SETTINGS", post(&[frame(SETTINGS, &[])]), FRAME_UNEXPECTED),
        ("PING of HTTP/2", post(&[frame(6, &[])]), FRAME_UNEXPECTED),
        (
            "DATA after trailers",
            post(&[block(&[]), frame(DATA, b"a")]),
            FRAME_UNEXPECTED,
        ),
        ("truncated frame", post(&[vec![0, 5, 1]]), FRAME_ERROR),
        (
            "static index 99",
            frame(HEADERS, &[0, 0, 0xff, 36]),
            DECOMPRESSION_FAILED,
        ),
        (
            "dynamic index",
            frame(HEADERS, &[0, 0, 0x80]),
            DECOMPRESSION_FAILED,
        ),
        (
            "Required Insert Count",
            frame(HEADERS, &[1, 0]),
            DECOMPRESSION_FAILED,
        ),
    ] {
        let client = connect(&gateway).await;
        assert!(client.ask(&request).await.is_err(), "{name}");
        assert_eq!(client.closed().await, code, "{name}");
    }
    assert!(backend.lines().is_empty());
}

#[tokio::test]
async fn malformed_requests_end_only_their_stream_unforwarded() {
    let backend = Backend::echo();
    let gateway = start(&backend, &[]);
    let client = connect(&gateway).await;
    let with = |name, value| head("POST", HOST, "/", &[(name, value)]);
    let (method, scheme, path) = ((":method", "GET"), (":scheme", "https"), (":path", "/"));
    for (name, request) in [
        ("repeated pseudo-header", with(":method", "GET")),
        ("missing pseudo-header", block(&[method, scheme])),
        ("pseudo-header of responses", with(":status", "200")),
        (
            "late pseudo-header",
            block(&[method, scheme, ("host", HOST), path]),
        ),
        ("upper case", with("Accept", "a")),
        ("line break", with("a", "b\r\nc: d")),
        ("Transfer-Encoding", with("transfer-encoding", "chunked")),
        ("missing body", with("content-length", "2")),
        (
            "short body",
            [with("content-length", "2"), frame(DATA, b"a")].concat(),
        ),
        (
            "long body",
            [with("content-length", "2"), frame(DATA, b"abc")].concat(),
        ),
        (
            "unannounced body",
            [with("content-length", "0"), frame(DATA, b"a")].concat(),
        ),
        (
            "pseudo-header in trailers",
            [with("a", "b"), block(&[path])].concat(),
        ),
    ] {
        assert_eq!(
            client.ask(&request).await.err(),
            Some(reset(MESSAGE_ERROR)),
            "{name}"
        );
    }
    for request in [
        block(&[method, scheme, path]),
        with("host", "b.example"),
        head("GET", HOST, "/#", &[]),
    ] {
        assert_eq!(client.ask(&request).await.unwrap().status, 400);
    }
    assert_eq!(
        client
            .ask(&block(&[(":method", "CONNECT"), (":authority", HOST)]))
            .await
            .unwrap()
            .status,
        405
    );
    assert!(backend.lines().is_empty());
}
