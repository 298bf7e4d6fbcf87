//! SETTINGS frames (RFC 9113, section 6.5).

use super::config::{Config, DEFAULT_WINDOW};
use super::frame::{self, ErrorCode, FrameHeader, Violation};
use super::state::Http2State;

const HEADER_TABLE_SIZE: u16 = 1;
const ENABLE_PUSH: u16 = 2;
const MAX_CONCURRENT_STREAMS: u16 = 3;
const INITIAL_WINDOW_SIZE: u16 = 4;
const MAX_FRAME_SIZE: u16 = 5;
const MAX_HEADER_LIST_SIZE: u16 = 6;
const ENABLE_CONNECT_PROTOCOL: u16 = 8;
/// RFC 9218, section 2.1.
const NO_RFC7540_PRIORITIES: u16 = 9;

/// Sends the settings of the server.
pub fn announce(config: &Config, state: &mut Http2State) {
    let settings = [
        (MAX_CONCURRENT_STREAMS, config.limits.streams),
        (INITIAL_WINDOW_SIZE, config.windows.initial),
        (MAX_HEADER_LIST_SIZE, config.limits.header_bytes),
        (NO_RFC7540_PRIORITIES, 1),
    ];
    let mut payload = Vec::new();
    let extended_connect = config.extended_connect.then_some((ENABLE_CONNECT_PROTOCOL, 1));
    for (setting, value) in settings.into_iter().chain(extended_connect) {
        payload.extend(setting.to_be_bytes());
        payload.extend(value.to_be_bytes());
    }
    state.output.frame(frame::SETTINGS, 0, 0, &payload);
    if let Some(growth @ 1..) = config.connection_window().checked_sub(DEFAULT_WINDOW) {
        state.output.frame(frame::WINDOW_UPDATE, 0, 0, &growth.to_be_bytes());
    }
}

/// Applies and acknowledges the settings of the client.
pub fn apply(head: FrameHeader, payload: &[u8], state: &mut Http2State) -> Result<(), Violation> {
    if head.stream != 0 {
        return Err(Violation::protocol("SETTINGS with a stream ID"));
    }
    if head.has(frame::ACK) {
        state.path.answered();
        return if payload.is_empty() {
            Ok(())
        } else {
            Err(Violation::size("SETTINGS acknowledgement with a payload"))
        };
    }
    let (settings, []) = payload.as_chunks::<6>() else {
        return Err(Violation::size("invalid length of SETTINGS"));
    };
    for [a, b, value @ ..] in settings {
        let value = u32::from_be_bytes(*value);
        match u16::from_be_bytes([*a, *b]) {
            HEADER_TABLE_SIZE => state.encoder.set_limit(value),
            ENABLE_PUSH if value > 1 => {
                return Err(Violation::protocol("SETTINGS_ENABLE_PUSH must be 0 or 1"));
            }
            ENABLE_CONNECT_PROTOCOL if value > 1 => {
                return Err(Violation::protocol("SETTINGS_ENABLE_CONNECT_PROTOCOL must be 0 or 1"));
            }
            INITIAL_WINDOW_SIZE if value > u32::MAX >> 1 => {
                let what = "SETTINGS_INITIAL_WINDOW_SIZE is too large";
                return Err(Violation::new(ErrorCode::FLOW_CONTROL_ERROR, what));
            }
            INITIAL_WINDOW_SIZE => state.change_window(value)?,
            MAX_FRAME_SIZE if !(1 << 14..1 << 24).contains(&value) => {
                return Err(Violation::protocol("SETTINGS_MAX_FRAME_SIZE is out of range"));
            }
            NO_RFC7540_PRIORITIES if value > 1 => {
                return Err(Violation::protocol("SETTINGS_NO_RFC7540_PRIORITIES must be 0 or 1"));
            }
            // The server does not use the others.
            _ => {}
        }
    }
    state.output.frame(frame::SETTINGS, frame::ACK, 0, &[]);
    Ok(())
}
