//! Finds the frames that change a flow-control window or a limit in one direction of an HTTP/2 connection. The h2 crate
//! validates them.

const DATA: u8 = 0;
const SETTINGS: u8 = 4;
const WINDOW_UPDATE: u8 = 8;
const ACK: u8 = 1;
const INITIAL_WINDOW_SIZE: [u8; 2] = [0, 4];
const MAX_HEADER_LIST_SIZE: [u8; 2] = [0, 6];

const CLIENT_PREFACE: usize = 24;
const FRAME_HEAD: usize = 9;
const INCREMENT: usize = 4;
const SETTING: usize = 6;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FlowEvent {
    Data { stream: u32, length: u32 },
    WindowUpdate { stream: u32, increment: u32 },
    InitialWindow(u32),
    MaxHeaderList(u32),
    SettingsAcknowledged,
}

#[derive(Default)]
pub struct FrameScanner {
    /// Bytes before `field`.
    skip: usize,
    field: Field,
    bytes: [u8; FRAME_HEAD],
    filled: usize,
}

#[derive(Clone, Copy, Default)]
enum Field {
    #[default]
    Head,
    Increment {
        stream: u32,
    },
    /// `left` is the rest of the frame, with this setting.
    Setting {
        left: usize,
    },
}

impl FrameScanner {
    pub fn of_client() -> Self {
        Self { skip: CLIENT_PREFACE, ..Self::default() }
    }

    pub fn scan(&mut self, mut input: &[u8], mut report: impl FnMut(FlowEvent)) {
        while let Some(rest) = input.get(self.skip..) {
            self.skip = 0;
            let size = match self.field {
                Field::Head => FRAME_HEAD,
                Field::Increment { .. } => INCREMENT,
                Field::Setting { .. } => SETTING,
            };
            let (part, rest) = rest.split_at(rest.len().min(size - self.filled));
            self.bytes[self.filled..][..part.len()].copy_from_slice(part);
            self.filled += part.len();
            if self.filled < size {
                return;
            }
            (input, self.filled) = (rest, 0);
            self.field = self.read_field(&mut report);
        }
        self.skip -= input.len();
    }

    /// Returns the next field.
    fn read_field(&mut self, report: &mut impl FnMut(FlowEvent)) -> Field {
        let bytes = self.bytes;
        let word = |at: usize| u32::from_be_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]]);
        let without_reserved_bit = |at| word(at) & (u32::MAX >> 1);
        match self.field {
            Field::Head => {
                let (length, kind, stream) = (word(0) >> 8, bytes[3], without_reserved_bit(5));
                match (kind, length as usize) {
                    (WINDOW_UPDATE, INCREMENT) => return Field::Increment { stream },
                    (SETTINGS, left @ 1..) if left % SETTING == 0 => return Field::Setting { left },
                    (SETTINGS, 0) if bytes[4] & ACK != 0 => report(FlowEvent::SettingsAcknowledged),
                    (DATA, 1..) => report(FlowEvent::Data { stream, length }),
                    _ => {}
                }
                self.skip = length as usize;
            }
            Field::Increment { stream } => {
                report(FlowEvent::WindowUpdate { stream, increment: without_reserved_bit(0) });
            }
            Field::Setting { left } => {
                if bytes.starts_with(&INITIAL_WINDOW_SIZE) {
                    report(FlowEvent::InitialWindow(word(2)));
                } else if bytes.starts_with(&MAX_HEADER_LIST_SIZE) {
                    report(FlowEvent::MaxHeaderList(word(2)));
                }
                if left > SETTING {
                    return Field::Setting { left: left - SETTING };
                }
            }
        }
        Field::Head
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::frames::{HEADERS, PREFACE, frame};

    #[test]
    fn finds_the_same_events_however_the_input_is_split() {
        let input = [
            PREFACE.to_vec(),
            frame(SETTINGS, 0, 0, &[0, 3, 0, 0, 0, 9, 0, 4, 0, 1, 0, 0, 0, 5, 0, 0, 64, 0]),
            frame(SETTINGS, 1, 0, &[]),
            frame(HEADERS, 4, 1, &frame(DATA, 0, 1, b"no frame")),
            frame(DATA, 0, 1, &[8; 300]),
            frame(DATA, 1, 1, &[]),
            frame(WINDOW_UPDATE, 0, 0, &[1; 5]),
            frame(SETTINGS, 0, 0, &[0, 4, 0, 0, 0, 0, 0]),
            frame(WINDOW_UPDATE, 0, 3 | 1 << 31, &[128, 0, 1, 0]),
        ]
        .concat();
        let expected = [
            FlowEvent::InitialWindow(65_536),
            FlowEvent::SettingsAcknowledged,
            FlowEvent::Data { stream: 1, length: 300 },
            FlowEvent::WindowUpdate { stream: 3, increment: 256 },
        ];
        for size in 1..=input.len() {
            let (mut scanner, mut events) = (FrameScanner::of_client(), Vec::new());
            input.chunks(size).for_each(|chunk| scanner.scan(chunk, |event| events.push(event)));
            assert_eq!(events, expected, "{size}");
        }
    }
}
