//! Flow-control windows for request bodies.

use super::*;

fn update(stream: u32, growth: u32) -> Frame {
    Frame { kind: WINDOW_UPDATE, flags: 0, stream, payload: growth.to_be_bytes().to_vec() }
}

/// Sends DATA in frames of 10,000 bytes.
fn upload(server: &mut Server, stream: u32, frames: usize, flags: u8) -> Poll<End> {
    let piece = |flags| frame(DATA, flags, stream, &[b'x'; 10_000]);
    server.send([piece(0).repeat(frames - 1), piece(flags)].concat())
}

/// Opens a stream whose first 50,000 bytes are read, and returns the credit for them.
fn start_reading(server: &mut Server, stream: u32) -> (Request, Vec<Frame>) {
    let mut request = server.request(stream, &post(), 0);
    let _ = upload(server, stream, 5, 0);
    assert_eq!(received(request.body.as_mut().unwrap()).len(), 50_000);
    (request, server.frames())
}

#[test]
fn a_client_cannot_exceed_the_window_of_a_stream() {
    let mut server = Server::new(&[]);
    let _request = server.request(1, &post(), 0);
    let _ = upload(&mut server, 1, 10, 0);
    assert_eq!(server.frames(), []);
    let _ = server.send(frame(DATA, 0, 1, b"x"));
    assert_eq!(server.frames(), [reset(1, ErrorCode::FLOW_CONTROL_ERROR)]);
}

#[test]
fn streams_that_are_read_share_the_spare_window() {
    let mut server = Server::new(&[]);
    let (first, credit) = start_reading(&mut server, 1);
    assert_eq!(credit, [update(1, 250_000)]);
    let others = [3, 5].map(|stream| start_reading(&mut server, stream));
    assert_eq!([&others[0].1, &others[1].1], [&[update(3, 100_000)], &[update(5, 50_000)]]);
    drop(first);
    assert_eq!(start_reading(&mut server, 7).1, [reset(1, ErrorCode::CANCEL), update(7, 250_000)]);
}

#[test]
fn the_window_of_the_connection_covers_all_streams_and_no_more() {
    let mut server = Server::new(&[]);
    let mut fill = |stream| {
        let mut request = server.request(stream, &post(), 0);
        // A stream that has ended no longer counts as concurrent.
        request.response.send_head(StatusCode::OK, &Fields::new(), true).unwrap();
        (upload(&mut server, stream, 10, END_STREAM), request)
    };
    let held: Vec<_> = (0..105).map(|number| fill(2 * number + 1)).collect();
    assert!(held.iter().all(|(end, _)| end.is_pending()));
    let (end, _) = fill(211);
    assert!(matches!(
        end,
        Poll::Ready(End::Violation(Violation { code: ErrorCode::FLOW_CONTROL_ERROR, .. }))
    ));
}

#[test]
fn the_window_of_unread_data_is_released_with_its_stream() {
    let mut server = Server::new(&[]);
    let requests = [1, 3, 5].map(|stream| server.request(stream, &post(), 0));
    for stream in [1, 3, 5] {
        let _ = upload(&mut server, stream, 10, END_STREAM);
    }
    drop(requests);
    assert!(server.frames().contains(&update(0, 300_000)));
}
