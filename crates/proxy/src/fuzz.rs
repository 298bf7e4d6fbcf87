//! Fuzz targets for the parsers of this crate (feature `testing`). `fuzz/` calls them.

use bytes::BytesMut;
use portcullis_base::grpc::GrpcDialect;
use portcullis_snapshot::access::passwords::Users;

use crate::client::http1::head::{HeadLimits, take_head};
use crate::exchange::chunked::{ChunkDecoder, DecodedPart};
use crate::exchange::grpc_web::decode_in_pieces;
use crate::pipeline::access::auth_filter::by_grpc;
use crate::pipeline::access::digest::DigestCredentials;
pub use crate::pipeline::access::oidc::fuzz::login_request;

/// Fuzzes the parsing of an authentication service's gRPC response.
pub fn check_response(bytes: &[u8]) {
    by_grpc::check_invariants(bytes);
}

/// Checks that the decoded data is no longer than the input.
pub fn chunked_body(bytes: &[u8]) {
    let (mut decoder, mut input, mut length) =
        (ChunkDecoder::of_request(), BytesMut::from(bytes), 0);
    while let Ok(Some(DecodedPart::Data(data))) = decoder.decode(&mut input) {
        length += data.len();
    }
    assert!(length <= bytes.len());
}

/// Fuzzes the parsers for password files and digest credentials.
pub fn passwords(bytes: &[u8]) {
    Users::of_file(bytes);
    DigestCredentials::parse(&format!("Digest {}", String::from_utf8_lossy(bytes)));
}

/// Checks that the result does not depend on the size of the reads.
pub fn request_head(bytes: &[u8]) {
    for is_tolerant in [false, true] {
        let limits = HeadLimits {
            bytes: 4096,
            fields: 100,
            keeps_case: is_tolerant,
            is_tolerant,
        };
        compare_read_sizes(bytes, limits);
    }
}

fn compare_read_sizes(bytes: &[u8], limits: HeadLimits) {
    let whole = take_head(&mut BytesMut::from(bytes), &mut 0, limits);
    let (mut input, mut scanned) = (BytesMut::new(), 0);
    for byte in bytes {
        input.extend_from_slice(&[*byte]);
        match take_head(&mut input, &mut scanned, limits) {
            Ok(None) => {}
            Ok(Some(head)) => {
                return assert_eq!(head, whole.expect("a head").expect("a whole head"));
            }
            Err(_) => return assert!(whole.is_err(), "rejected only in parts"),
        }
    }
}

/// Fuzzes the handling of frames from an HTTP/2 backend.
pub fn backend_frames(bytes: &[u8]) {
    crate::upstream::multiplexed::fuzz::backend_frames(bytes);
}

/// Checks that the result does not depend on the size of the pieces, and that binary is unchanged.
pub fn grpc_web_body(bytes: &[u8]) {
    for dialect in [GrpcDialect::Web, GrpcDialect::WebText] {
        let whole = decode_in_pieces(dialect, bytes, usize::MAX);
        assert_eq!(whole, decode_in_pieces(dialect, bytes, 1));
        if let Some(decoded) = whole {
            assert_eq!(
                decode_in_pieces(GrpcDialect::Web, &decoded, 3),
                Some(decoded)
            );
        }
    }
}
