//! Common field names, and those that the gateway looks up. A message refers to them by number, so
//! they need no allocation, and one bit says whether it has such a field.

use http::HeaderName;

macro_rules! names {
    ($($variant:ident = $text:literal,)*) => {
        /// A field name that has a number.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[repr(u8)]
        pub enum Known {
            $($variant),*
        }

        const ALL: &[Known] = &[$(Known::$variant),*];
        static TEXTS: [&str; ALL.len()] = [$($text),*];
        static LINE_STARTS: [&str; ALL.len()] = [$(concat!($text, ": ")),*];
        static HEADER_NAMES: [HeaderName; ALL.len()] = [$(HeaderName::from_static($text)),*];
    };
}

names! {
    Accept = "accept",
    AcceptEncoding = "accept-encoding",
    AcceptLanguage = "accept-language",
    AcceptRanges = "accept-ranges",
    AccessControlAllowCredentials = "access-control-allow-credentials",
    AccessControlAllowOrigin = "access-control-allow-origin",
    AccessControlExposeHeaders = "access-control-expose-headers",
    Age = "age",
    AltSvc = "alt-svc",
    Authorization = "authorization",
    Baggage = "baggage",
    CacheControl = "cache-control",
    ClientCert = "client-cert",
    ClientCertChain = "client-cert-chain",
    Connection = "connection",
    ContentDisposition = "content-disposition",
    ContentEncoding = "content-encoding",
    ContentLanguage = "content-language",
    ContentLength = "content-length",
    ContentRange = "content-range",
    ContentSecurityPolicy = "content-security-policy",
    ContentType = "content-type",
    Cookie = "cookie",
    CrossOriginOpenerPolicy = "cross-origin-opener-policy",
    CrossOriginResourcePolicy = "cross-origin-resource-policy",
    Date = "date",
    Dnt = "dnt",
    Etag = "etag",
    Expect = "expect",
    Expires = "expires",
    Forwarded = "forwarded",
    GrpcAcceptEncoding = "grpc-accept-encoding",
    GrpcEncoding = "grpc-encoding",
    GrpcMessage = "grpc-message",
    GrpcStatus = "grpc-status",
    GrpcTimeout = "grpc-timeout",
    Host = "host",
    Http2Settings = "http2-settings",
    IfModifiedSince = "if-modified-since",
    IfNoneMatch = "if-none-match",
    KeepAlive = "keep-alive",
    LastModified = "last-modified",
    Link = "link",
    Location = "location",
    MaxForwards = "max-forwards",
    Origin = "origin",
    PermissionsPolicy = "permissions-policy",
    Pragma = "pragma",
    Priority = "priority",
    Proxy = "proxy",
    ProxyAuthorization = "proxy-authorization",
    ProxyConnection = "proxy-connection",
    Range = "range",
    Referer = "referer",
    ReferrerPolicy = "referrer-policy",
    SecChUa = "sec-ch-ua",
    SecChUaMobile = "sec-ch-ua-mobile",
    SecChUaPlatform = "sec-ch-ua-platform",
    SecFetchDest = "sec-fetch-dest",
    SecFetchMode = "sec-fetch-mode",
    SecFetchSite = "sec-fetch-site",
    SecFetchUser = "sec-fetch-user",
    SecGpc = "sec-gpc",
    SecWebsocketAccept = "sec-websocket-accept",
    SecWebsocketKey = "sec-websocket-key",
    SecWebsocketVersion = "sec-websocket-version",
    Server = "server",
    SetCookie = "set-cookie",
    SslClientCert = "ssl-client-cert",
    SslClientIssuerDn = "ssl-client-issuer-dn",
    SslClientSubjectDn = "ssl-client-subject-dn",
    SslClientVerify = "ssl-client-verify",
    StrictTransportSecurity = "strict-transport-security",
    Te = "te",
    Traceparent = "traceparent",
    Tracestate = "tracestate",
    Trailer = "trailer",
    TransferEncoding = "transfer-encoding",
    Upgrade = "upgrade",
    UpgradeInsecureRequests = "upgrade-insecure-requests",
    UserAgent = "user-agent",
    Vary = "vary",
    Via = "via",
    XAccelRedirect = "x-accel-redirect",
    XContentTypeOptions = "x-content-type-options",
    XForwardedClientCert = "x-forwarded-client-cert",
    XForwardedFor = "x-forwarded-for",
    XForwardedHost = "x-forwarded-host",
    XForwardedPort = "x-forwarded-port",
    XForwardedPrefix = "x-forwarded-prefix",
    XForwardedProto = "x-forwarded-proto",
    XForwardedScheme = "x-forwarded-scheme",
    XForwardedSsl = "x-forwarded-ssl",
    XForwardedUri = "x-forwarded-uri",
    XFrameOptions = "x-frame-options",
    XOriginalForwardedFor = "x-original-forwarded-for",
    XOriginalForwardedHost = "x-original-forwarded-host",
    XPoweredBy = "x-powered-by",
    XRealIp = "x-real-ip",
    XRequestId = "x-request-id",
    XRequestedWith = "x-requested-with",
    XScheme = "x-scheme",
    XXssProtection = "x-xss-protection",
}

impl Known {
    #[inline]
    pub fn header_name(self) -> &'static HeaderName {
        &HEADER_NAMES[self as usize]
    }

    /// Returns the name followed by the HTTP/1 separator.
    #[inline]
    pub fn line_start(self) -> &'static str {
        LINE_STARTS[self as usize]
    }

    #[inline]
    pub fn as_str(self) -> &'static str {
        TEXTS[self as usize]
    }

    /// Looks up `token`, ignoring case. It must not contain control characters, which would compare
    /// equal to digits and `-`.
    #[inline]
    pub(super) fn find(token: &[u8], hash: u16) -> Option<Self> {
        let known = (*BY_HASH.get(usize::from(hash))?)?;
        let text = known.as_str().as_bytes();
        let is_same = token.len() == text.len()
            && match token.len() {
                ..4 => chunks_match::<1>(token, text),
                4..8 => ends_match::<4>(token, text),
                8..=16 => ends_match::<8>(token, text),
                17.. => chunks_match::<8>(token, text),
            };
        is_same.then_some(known)
    }
}

/// A set of [`Known`] names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KnownSet([u64; 2]);

const _: () = assert!(ALL.len() <= 128, "a KnownSet needs a bit for each name");

impl KnownSet {
    #[inline]
    pub const fn of(names: &[Known]) -> Self {
        let mut set = Self([0; 2]);
        let mut place = 0;
        while place < names.len() {
            set.insert(names[place]);
            place += 1;
        }
        set
    }

    #[inline]
    pub const fn contains(self, name: Known) -> bool {
        self.0[name as usize / 64] & 1 << (name as usize % 64) != 0
    }

    #[inline]
    pub const fn insert(&mut self, name: Known) {
        self.0[name as usize / 64] |= 1 << (name as usize % 64);
    }

    #[inline]
    pub const fn overlaps(self, other: Self) -> bool {
        (self.0[0] & other.0[0]) | (self.0[1] & other.0[1]) != 0
    }

    #[inline]
    #[must_use]
    pub const fn without(self, other: Self) -> Self {
        Self([self.0[0] & !other.0[0], self.0[1] & !other.0[1]])
    }
}

const HASH_BITS: u32 = 10;
/// Any odd number that gives each of the names its own hash.
const FACTOR: u32 = 0x07d4_bedd;

/// A perfect hash table.
static BY_HASH: [Option<Known>; 1 << HASH_BITS] = {
    let mut names = [None; 1 << HASH_BITS];
    let mut number = 0;
    while number < ALL.len() {
        let place = hash(TEXTS[number].as_bytes()) as usize;
        assert!(
            names[place].is_none(),
            "two names have the same hash: choose another FACTOR"
        );
        names[place] = Some(ALL[number]);
        number += 1;
    }
    names
};

/// Hashes a name, ignoring case.
#[inline]
pub(super) const fn hash(name: &[u8]) -> u16 {
    let (Some(first), Some(last)) = (name.first(), name.last()) else {
        return 0;
    };
    let sample = [
        *first,
        name[name.len() / 2],
        name[name.len().saturating_sub(2)],
        *last,
    ];
    // Setting the 0x20 bit lowercases an ASCII letter.
    let key = (u32::from_le_bytes(sample) | 0x2020_2020).wrapping_add(name.len() as u32);
    (key.wrapping_mul(FACTOR) >> (32 - HASH_BITS)) as u16
}

/// Compares `N` bytes at a time, ignoring case. The last chunk can overlap the previous one.
#[inline]
fn chunks_match<const N: usize>(token: &[u8], known: &[u8]) -> bool {
    let mut pairs = token.as_chunks::<N>().0.iter().zip(known.as_chunks().0);
    pairs.all(chunk_matches)
        && token
            .last_chunk::<N>()
            .zip(known.last_chunk())
            .is_some_and(chunk_matches)
}

/// Compares the first and the last `N` bytes.
#[inline]
fn ends_match<const N: usize>(token: &[u8], known: &[u8]) -> bool {
    let first = token.first_chunk::<N>().zip(known.first_chunk());
    let last = token.last_chunk::<N>().zip(known.last_chunk());
    first.is_some_and(chunk_matches) && last.is_some_and(chunk_matches)
}

#[inline]
fn chunk_matches<const N: usize>((token, known): (&[u8; N], &[u8; N])) -> bool {
    word(token) | word(&[0x20; N]) == word(known)
}

#[inline]
fn word<const N: usize>(bytes: &[u8; N]) -> u64 {
    let mut word = [0; 8];
    word[..N].copy_from_slice(bytes);
    u64::from_le_bytes(word)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find(token: &[u8]) -> Option<&'static HeaderName> {
        Known::find(token, hash(token)).map(Known::header_name)
    }

    #[test]
    fn lookup_ignores_case_but_no_other_difference() {
        for name in &HEADER_NAMES {
            for (place, byte) in
                (0..name.as_str().len()).flat_map(|at| (b' '..=255).map(move |it| (at, it)))
            {
                let mut token = name.as_str().as_bytes().to_vec();
                token[place] = byte;
                let expected = HEADER_NAMES
                    .iter()
                    .find(|it| token.eq_ignore_ascii_case(it.as_ref()));
                assert_eq!(find(&token), expected, "{}", token.escape_ascii());
            }
        }
        assert_eq!([find(b""), find(b"hosts"), find(b"hos")], [None; 3]);
    }
}
