//! The bodies of gRPC-Web (`PROTOCOL-WEB.md` in the gRPC repository). They have the messages of
//! gRPC, in the text dialect as base64, and a response ends with its trailers as one more message.

use bytes::{BufMut, Bytes};
use data_encoding::BASE64;
use http::{HeaderName, HeaderValue};
use portcullis_base::grpc::GrpcDialect;

use super::body_error::RequestBodyError;

/// Each message starts with a byte of flags, and its length in four bytes.
const PREFIX: usize = 5;
const COMPRESSED: u8 = 0x01;
const TRAILERS: u8 = 0x80;

const NOT_BASE64: RequestBodyError = RequestBodyError::GrpcWeb("it is not base64");
const NOT_A_MESSAGE: RequestBodyError = RequestBodyError::GrpcWeb("a message has unknown flags");
const TRUNCATED: RequestBodyError = RequestBodyError::GrpcWeb("it ends within a message");

/// Returns the content type of `dialect`, with a message format such as `+proto`.
pub fn content_type_in(dialect: GrpcDialect, format: &[u8]) -> Option<HeaderValue> {
    HeaderValue::try_from([dialect.media_type().as_bytes(), format].concat()).ok()
}

/// Finds the messages in a body that arrives in pieces, without keeping them.
#[derive(Default)]
struct MessageCursor {
    prefix: [u8; PREFIX],
    /// How many bytes of `prefix` have arrived.
    filled: usize,
    /// The bytes that the current message still lacks.
    left: usize,
}

impl MessageCursor {
    /// Advances `data` past the next prefix, and returns its flags and length. Returns `None` if
    /// `data` ends first.
    fn next_prefix(&mut self, data: &mut &[u8]) -> Option<(u8, u32)> {
        let skipped = self.left.min(data.len());
        self.left -= skipped;
        *data = &data[skipped..];

        while self.filled < PREFIX {
            self.prefix[self.filled] = *data.split_off_first()?;
            self.filled += 1;
        }

        let [flags, length @ ..] = self.prefix;
        let length = u32::from_be_bytes(length);
        self.filled = 0;
        self.left = length as usize;
        Some((flags, length))
    }

    fn is_between_messages(&self) -> bool {
        self.filled == 0 && self.left == 0
    }
}

/// Turns a gRPC-Web request body into that of gRPC, piece by piece.
pub struct RequestDecoder {
    /// For the text dialect, the base64 characters that do not fill a group of four yet.
    text: Option<Vec<u8>>,
    cursor: MessageCursor,
    max_message: u64,
}

impl RequestDecoder {
    /// `max_body` is the route's limit. A longer message is refused at its prefix.
    pub fn new(dialect: GrpcDialect, max_body: Option<u64>) -> Self {
        Self {
            text: (dialect == GrpcDialect::WebText).then(Vec::new),
            cursor: MessageCursor::default(),
            max_message: max_body.unwrap_or(u64::MAX),
        }
    }

    pub fn changes_length(&self) -> bool {
        self.text.is_some()
    }

    /// Returns the bytes for the backend, which can be none.
    pub fn decode(&mut self, piece: Bytes) -> Result<Bytes, RequestBodyError> {
        let data = match &mut self.text {
            Some(pending) => decode_groups(pending, &piece)?,
            None => piece,
        };

        let mut rest = &data[..];
        while let Some((flags, length)) = self.cursor.next_prefix(&mut rest) {
            if flags & !COMPRESSED != 0 {
                return Err(NOT_A_MESSAGE);
            }
            if u64::from(length) > self.max_message {
                return Err(RequestBodyError::TooLarge);
            }
        }
        Ok(data)
    }

    /// Checks that the body may end here.
    pub fn finish(&self) -> Result<(), RequestBodyError> {
        if self.text.as_ref().is_some_and(|text| !text.is_empty()) {
            return Err(NOT_BASE64);
        }
        if !self.cursor.is_between_messages() {
            return Err(TRUNCATED);
        }
        Ok(())
    }
}

/// Adds `piece` to `pending`, and takes the complete groups out of it. Padding can end any group,
/// because a client encodes whatever it flushes.
fn decode_groups(pending: &mut Vec<u8>, piece: &[u8]) -> Result<Bytes, RequestBodyError> {
    // Tools such as `base64` break their output into lines.
    for line in piece.split(|byte| b"\r\n".contains(byte)) {
        pending.extend_from_slice(line);
    }

    let complete = pending.len() - pending.len() % 4;
    let data = BASE64.decode(&pending[..complete]);
    pending.drain(..complete);
    data.map(Bytes::from).map_err(|_| NOT_BASE64)
}

/// Turns a gRPC response body into that of gRPC-Web, piece by piece.
pub struct ResponseEncoder {
    dialect: GrpcDialect,
    cursor: MessageCursor,
}

impl ResponseEncoder {
    pub fn new(dialect: GrpcDialect) -> Self {
        Self {
            dialect,
            cursor: MessageCursor::default(),
        }
    }

    /// Encodes a piece of the messages. In text, it is padded, so that nothing waits for the next.
    pub fn data(&mut self, data: Bytes) -> Bytes {
        let mut rest = &data[..];
        while self.cursor.next_prefix(&mut rest).is_some() {}

        match self.dialect {
            GrpcDialect::WebText => BASE64.encode(&data).into(),
            GrpcDialect::Native | GrpcDialect::Web => data,
        }
    }

    /// Encodes the trailers. Returns `None` within a message, where a client would read them as
    /// its content.
    pub fn trailers<'a>(
        &mut self,
        fields: impl IntoIterator<Item = (&'a HeaderName, &'a HeaderValue)>,
    ) -> Option<Bytes> {
        if !self.cursor.is_between_messages() {
            return None;
        }

        let mut message = Vec::with_capacity(64);
        message.put_bytes(TRAILERS, PREFIX);
        for (name, value) in fields {
            for part in [name.as_ref(), &b": "[..], value.as_bytes(), b"\r\n"] {
                message.extend_from_slice(part);
            }
        }

        let length = u32::try_from(message.len() - PREFIX).ok()?;
        message[1..PREFIX].copy_from_slice(&length.to_be_bytes());
        Some(self.data(message.into()))
    }
}

/// Decodes `body` in pieces of `size` bytes.
#[cfg(any(test, feature = "testing"))]
pub fn decode_in_pieces(dialect: GrpcDialect, body: &[u8], size: usize) -> Option<Vec<u8>> {
    let mut decoder = RequestDecoder::new(dialect, Some(1 << 20));
    let mut decoded = Vec::new();
    for piece in body.chunks(size) {
        decoded.extend(decoder.decode(Bytes::copy_from_slice(piece)).ok()?);
    }
    decoder.finish().ok().map(|()| decoded)
}

#[cfg(test)]
mod tests {
    use GrpcDialect::{Web, WebText};
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::testing::grpc::message_of;

    fn bodies() -> impl Strategy<Value = Vec<Bytes>> {
        let message = vec(any::<u8>(), 0..40).prop_map(|content| message_of(&content));
        vec(message, 0..5)
    }

    proptest! {
        #[test]
        fn requests_survive_any_padding_and_any_pieces(
            messages in bodies(),
            flushed in 1..50_usize,
            size in 1..50_usize,
        ) {
            let body = messages.concat();
            let text: String = body.chunks(flushed).map(|part| BASE64.encode(part)).collect();
            prop_assert_eq!(decode_in_pieces(Web, &body, size), Some(body.clone()));
            prop_assert_eq!(decode_in_pieces(WebText, text.as_bytes(), size), Some(body));
        }

        #[test]
        fn a_body_may_end_only_between_messages(messages in bodies(), end in 0..200_usize) {
            let body = messages.concat();
            let part = &body[..end.min(body.len())];
            let is_whole = (0..=messages.len()).any(|count| messages[..count].concat() == part);
            prop_assert_eq!(decode_in_pieces(Web, part, 7).is_some(), is_whole);

            let mut encoder = ResponseEncoder::new(Web);
            encoder.data(Bytes::copy_from_slice(part));
            prop_assert_eq!(encoder.trailers([]).is_some(), is_whole);
        }
    }

    #[test]
    fn a_message_may_be_as_long_as_the_limit() {
        let decode = |length: u8| {
            let prefix = vec![0, 0, 0, 0, length];
            RequestDecoder::new(Web, Some(100)).decode(prefix.into())
        };
        assert!(decode(100).is_ok());
        assert!(matches!(decode(101), Err(RequestBodyError::TooLarge)));
    }

    #[test]
    fn text_can_have_lines_and_nothing_else() {
        let decode = |text: &str| decode_in_pieces(WebText, text.as_bytes(), 3);
        assert_eq!(decode("AAAA\r\nAAJoaQ==\n").unwrap(), b"\0\0\0\0\x02hi");
        for invalid in ["AAAA AAJoaQ==", "AAAAAAJoaQ", "AAAAAAJo!Q==", "gAAAAAA="] {
            assert_eq!(decode(invalid), None, "{invalid}");
        }
    }
}
