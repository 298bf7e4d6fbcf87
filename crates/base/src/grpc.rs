//! The content types and status codes of gRPC and gRPC-Web.

use std::time::Duration;

use http::StatusCode;
use http::header::ACCESS_CONTROL_REQUEST_HEADERS;

use crate::fields::{Fields, Known};

/// The protocol that a content type announces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GrpcDialect {
    Native,
    /// gRPC-Web, which has its trailers in the body.
    Web,
    /// gRPC-Web in base64.
    WebText,
}

impl GrpcDialect {
    /// Returns the dialect of a request or a response, or `None` if it is not gRPC.
    #[inline]
    pub fn of(headers: &Fields) -> Option<Self> {
        let content_type = headers.get(Known::ContentType)?;
        Some(Self::split(content_type.as_bytes())?.0)
    }

    /// Splits a content type into its dialect and the rest: a message format such as `+proto`, and
    /// parameters.
    pub fn split(content_type: &[u8]) -> Option<(Self, &[u8])> {
        let shortest = Self::Native.media_type();
        if !content_type
            .get(..shortest.len())?
            .eq_ignore_ascii_case(shortest.as_bytes())
        {
            return None;
        }

        let end = content_type.iter().position(|byte| b"+; \t".contains(byte));
        let (media_type, rest) = content_type.split_at(end.unwrap_or(content_type.len()));
        let dialect = [Self::Native, Self::Web, Self::WebText]
            .into_iter()
            .find(|dialect| media_type.eq_ignore_ascii_case(dialect.media_type().as_bytes()))?;
        Some((dialect, rest))
    }

    pub fn media_type(self) -> &'static str {
        match self {
            Self::Native => "application/grpc",
            Self::Web => "application/grpc-web",
            Self::WebText => "application/grpc-web-text",
        }
    }
}

/// Whether these are the fields of a CORS preflight request for a gRPC-Web call.
pub fn is_web_preflight(headers: &Fields) -> bool {
    headers
        .get_all(ACCESS_CONTROL_REQUEST_HEADERS)
        .flat_map(|line| line.as_bytes().split(|byte| *byte == b','))
        .any(|name| name.trim_ascii().eq_ignore_ascii_case(b"x-grpc-web"))
}

/// Reads the value of `grpc-timeout`: a number and a unit.
pub fn parse_timeout(value: &[u8]) -> Option<Duration> {
    let (unit, digits) = value.split_last()?;
    let unit = match unit {
        b'H' => Duration::from_hours(1),
        b'M' => Duration::from_mins(1),
        b'S' => Duration::from_secs(1),
        b'm' => Duration::from_millis(1),
        b'u' => Duration::from_micros(1),
        b'n' => Duration::from_nanos(1),
        _ => return None,
    };
    unit.checked_mul(str::from_utf8(digits).ok()?.parse().ok()?)
}

/// The value of `grpc-status`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GrpcStatus(u8);

impl GrpcStatus {
    pub const OK: Self = Self(0);
    pub const CANCELLED: Self = Self(1);
    pub const UNKNOWN: Self = Self(2);
    pub const DEADLINE_EXCEEDED: Self = Self(4);
    pub const PERMISSION_DENIED: Self = Self(7);
    pub const RESOURCE_EXHAUSTED: Self = Self(8);
    pub const UNIMPLEMENTED: Self = Self(12);
    pub const INTERNAL: Self = Self(13);
    pub const UNAVAILABLE: Self = Self(14);
    pub const DATA_LOSS: Self = Self(15);
    pub const UNAUTHENTICATED: Self = Self(16);

    /// The number of codes, which start at 0.
    pub const COUNT: usize = 17;

    /// Reads a field value. Like a client, it takes anything else than a known code as UNKNOWN.
    pub fn parse(value: &[u8]) -> Self {
        match str::from_utf8(value).map(str::parse::<u8>) {
            Ok(Ok(code)) if usize::from(code) < Self::COUNT => Self(code),
            _ => Self::UNKNOWN,
        }
    }

    /// Returns the code that comes closest to one of the gateway's own errors.
    pub fn for_error(status: StatusCode) -> Self {
        match status {
            StatusCode::REQUEST_TIMEOUT | StatusCode::GATEWAY_TIMEOUT => Self::DEADLINE_EXCEEDED,
            StatusCode::UNAUTHORIZED => Self::UNAUTHENTICATED,
            StatusCode::FORBIDDEN => Self::PERMISSION_DENIED,
            StatusCode::PAYLOAD_TOO_LARGE | StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE => {
                Self::RESOURCE_EXHAUSTED
            }
            StatusCode::NOT_FOUND => Self::UNIMPLEMENTED,
            StatusCode::BAD_REQUEST | StatusCode::METHOD_NOT_ALLOWED => Self::INTERNAL,
            _ => Self::UNAVAILABLE,
        }
    }

    pub fn code(self) -> u8 {
        self.0
    }

    /// Returns the 5xx status that `google.rpc.Code` gives to a server's fault. The other codes,
    /// such as NOT_FOUND, are answers of a server that works.
    pub fn server_error(self) -> Option<StatusCode> {
        match self {
            Self::UNKNOWN | Self::INTERNAL | Self::DATA_LOSS => {
                Some(StatusCode::INTERNAL_SERVER_ERROR)
            }
            Self::UNIMPLEMENTED => Some(StatusCode::NOT_IMPLEMENTED),
            Self::UNAVAILABLE => Some(StatusCode::SERVICE_UNAVAILABLE),
            Self::DEADLINE_EXCEEDED => Some(StatusCode::GATEWAY_TIMEOUT),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_content_type_names_its_dialect() {
        use GrpcDialect::{Native, Web, WebText};
        for (content_type, expected) in [
            ("application/grpc", Some((Native, ""))),
            ("application/grpc+proto", Some((Native, "+proto"))),
            ("Application/gRPC; a=b", Some((Native, "; a=b"))),
            ("application/grpc-web+json", Some((Web, "+json"))),
            ("application/grpc-web-text", Some((WebText, ""))),
            ("application/grpcx", None),
            ("application/grpc-webby", None),
            ("application/grp", None),
            ("text/plain", None),
            ("", None),
        ] {
            let expected = expected.map(|(dialect, rest)| (dialect, rest.as_bytes()));
            assert_eq!(GrpcDialect::split(content_type.as_bytes()), expected);
        }
    }

    #[test]
    fn a_timeout_has_a_unit() {
        for same in ["2M", "120S", "120000m", "120000000u"] {
            assert_eq!(parse_timeout(same.as_bytes()), Some(Duration::from_mins(2)));
        }
        for invalid in ["", "5", "S", "-1S", "1s", "99999999999H"] {
            assert_eq!(parse_timeout(invalid.as_bytes()), None, "{invalid}");
        }
    }

    #[test]
    fn only_six_codes_are_faults_of_the_server() {
        let is_fault = |code: &u8| {
            let status = GrpcStatus::parse(code.to_string().as_bytes());
            status.server_error().is_some()
        };
        let faults: Vec<u8> = (0..=16).filter(is_fault).collect();
        assert_eq!(faults, [2, 4, 12, 13, 14, 15]);

        for other in ["17", "256", "-1", "OK", ""] {
            assert_eq!(GrpcStatus::parse(other.as_bytes()), GrpcStatus::UNKNOWN);
        }
    }
}
