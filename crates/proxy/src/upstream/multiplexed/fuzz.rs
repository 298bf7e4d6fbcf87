//! The fuzz target for the frames of a backend.

use bytes::{Bytes, BytesMut};
use http::Method;
use portcullis_http::http2::frame::SETTINGS;
use portcullis_http::response_stream::StreamEnd;
use portcullis_net::deadlines::Tick;

use super::receive::Receiver;
use super::state::ClientState;
use super::windows::UploadSize;

/// `bytes` follow the SETTINGS of a backend that has got three requests.
///
/// # Panics
/// If a stream holds more than its window.
pub fn backend_frames(bytes: &[u8]) {
    const WINDOW: u32 = 4096;
    let mut state = ClientState::new(WINDOW);
    let mut receiver = Receiver::new(WINDOW, &mut state);
    for method in [Method::POST, Method::HEAD, Method::CONNECT] {
        let Ok((id, key)) = state.open(&method, false, |_, _| ()) else {
            return;
        };
        state.windows.open(id, UploadSize::Unknown, Tick::default());
        _ = state.send_data(
            key,
            Bytes::from_static(b"data"),
            StreamEnd::More,
            Tick::default(),
        );
    }
    let mut input = BytesMut::from(&[0, 0, 0, SETTINGS, 0, 0, 0, 0, 0][..]);
    for part in bytes.chunks(1000) {
        input.extend_from_slice(part);
        if receiver.read(&mut input, &mut state).is_err() {
            break;
        }
    }
    assert!(
        state
            .streams
            .iter()
            .all(|(_, stream)| stream.data.len() <= WINDOW as usize)
    );
    (0..3).for_each(|key| state.remove(key));
}
