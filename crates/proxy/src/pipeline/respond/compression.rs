//! Compresses response bodies (RFC 9110, section 8.4), like the gzip and brotli modules of nginx.

pub mod accepted;
pub mod encoder;

use std::borrow::Cow;

use http::header::{ACCEPT_RANGES, CONTENT_ENCODING, CONTENT_LENGTH, ETAG, USER_AGENT, VARY};
use http::{HeaderValue, StatusCode, Version};
use portcullis_base::fields::{Fields, Known};
use portcullis_base::message::{Request, Response};
use portcullis_settings::Settings;
use portcullis_settings::user_agents::UserAgents;
use portcullis_snippets::body_rules::BodyRules;

use self::encoder::BodyEncoder;
use crate::exchange::budgets::EncoderFallback;
use crate::exchange::budgets::shares::PoolShare;

/// The media type that is always compressed, as in nginx.
const ALWAYS: &str = "text/html";

/// A content coding that the gateway can produce.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Coding {
    Zstd,
    Brotli,
    Gzip,
}

impl Coding {
    /// All codings, in order of preference.
    const ALL: [Self; 3] = [Self::Zstd, Self::Brotli, Self::Gzip];

    pub fn name(self) -> &'static str {
        match self {
            Self::Zstd => "zstd",
            Self::Brotli => "br",
            Self::Gzip => "gzip",
        }
    }
}

/// The best coding for a client, and whether gzip can replace it. It fits into one byte, because
/// every request moves it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CodingChoice {
    Only(Coding),
    ZstdOrGzip,
    BrotliOrGzip,
}

impl CodingChoice {
    fn best(self) -> Coding {
        match self {
            Self::Only(coding) => coding,
            Self::ZstdOrGzip => Coding::Zstd,
            Self::BrotliOrGzip => Coding::Brotli,
        }
    }

    fn fallback(self) -> Option<Coding> {
        match self {
            Self::Only(_) => None,
            Self::ZstdOrGzip | Self::BrotliOrGzip => Some(Coding::Gzip),
        }
    }
}

/// The enabled codings in order of preference, with the responses that each applies to.
pub struct Compression {
    codings: Vec<EnabledCoding>,
    without_gzip: Option<UserAgents>,
}

struct EnabledCoding {
    coding: Coding,
    level: u32,
    min_length: u64,
    types: Vec<String>,
}

impl EnabledCoding {
    /// The defaults for `gzip on` in a snippet if the settings do not enable gzip.
    const NGINX_GZIP: Self = Self {
        coding: Coding::Gzip,
        level: 1,
        min_length: 20,
        types: Vec::new(),
    };

    fn new(coding: Coding, settings: &Settings) -> Option<Self> {
        let level = match coding {
            Coding::Zstd if settings.enable_zstd => settings.zstd_level,
            Coding::Brotli if settings.enable_brotli => settings.brotli_level,
            Coding::Gzip if settings.use_gzip => settings.gzip_level,
            _ => return None,
        };
        let (min_length, types) = match coding {
            Coding::Brotli => (settings.brotli_min_length, &settings.brotli_types),
            Coding::Zstd | Coding::Gzip => (settings.gzip_min_length, &settings.gzip_types),
        };

        Some(Self {
            coding,
            level,
            min_length,
            types: types.clone(),
        })
    }
}

impl Compression {
    /// Returns `None` if no coding is enabled.
    pub fn new(settings: &Settings) -> Option<Self> {
        let codings: Vec<_> = Coding::ALL
            .into_iter()
            .filter_map(|coding| EnabledCoding::new(coding, settings))
            .collect();
        (!codings.is_empty()).then_some(Self {
            codings,
            without_gzip: settings.gzip_disable.clone(),
        })
    }

    /// Applies the `gzip` directives in `blocks`, which are ordered outermost first. Returns `None`
    /// if there are none.
    pub fn from_snippets<'a>(
        settings: &Settings,
        blocks: impl Iterator<Item = &'a BodyRules> + Clone,
    ) -> Option<Self> {
        // Each directive is inherited separately, so the innermost block that has it counts.
        let is_on = blocks.clone().filter_map(|block| block.gzip).last();
        let types = blocks
            .clone()
            .filter_map(|block| block.gzip_types.as_deref())
            .last();
        let min_length = blocks
            .clone()
            .filter_map(|block| block.gzip_min_length)
            .last();
        let level = blocks.filter_map(|block| block.gzip_level).last();
        if (is_on, types, min_length, level) == (None, None, None, None) {
            return None;
        }

        let mut codings = Self::new(settings).map_or_else(Vec::new, |all| all.codings);

        // The directives change only gzip, which is the last coding. The others stay as the
        // settings have them.
        let usual = codings
            .pop_if(|enabled| enabled.coding == Coding::Gzip)
            .unwrap_or(EnabledCoding::NGINX_GZIP);
        if is_on.unwrap_or(settings.use_gzip) {
            codings.push(EnabledCoding {
                coding: Coding::Gzip,
                level: level.unwrap_or(usual.level),
                min_length: min_length.unwrap_or(usual.min_length),
                types: types.map_or(usual.types, <[String]>::to_vec),
            });
        }

        Some(Self {
            codings,
            without_gzip: settings.gzip_disable.clone(),
        })
    }

    /// Returns the best coding that the client accepts.
    pub fn choose<B>(&self, request: &Request<B>) -> Option<CodingChoice> {
        // HTTP/1.0 clients may not support chunked responses.
        if request.version() < Version::HTTP_11 {
            return None;
        }

        let agent = || request.headers().get(USER_AGENT);
        let is_gzip_disabled = self.without_gzip.as_ref().is_some_and(|excluded| {
            agent().is_some_and(|agent| excluded.include(agent.as_bytes()))
        });
        let codings = self.codings.iter().map(|enabled| enabled.coding);
        let offered = codings.filter(|coding| !is_gzip_disabled || *coding != Coding::Gzip);
        let best = accepted::best(request.headers(), offered)?;

        let accepts_gzip =
            || !is_gzip_disabled && accepted::weight(request.headers(), Coding::Gzip) > 0;
        Some(match best {
            Coding::Zstd if accepts_gzip() => CodingChoice::ZstdOrGzip,
            Coding::Brotli if accepts_gzip() => CodingChoice::BrotliOrGzip,
            _ => CodingChoice::Only(best),
        })
    }

    /// Updates the response headers and returns the encoder for the body, whose `length` may be
    /// known. Sets `Vary` on any response that could be compressed for another client. `reserve`
    /// reserves the encoder's memory; if that fails, the response stays uncompressed.
    pub fn apply<B>(
        &self,
        response: &mut Response<B>,
        choice: Option<CodingChoice>,
        length: Option<u64>,
        reserve: impl Fn(usize, EncoderFallback) -> Option<PoolShare>,
    ) -> Option<Box<BodyEncoder>> {
        // nginx compresses responses with these statuses only.
        if !matches!(
            response.status(),
            StatusCode::OK | StatusCode::FORBIDDEN | StatusCode::NOT_FOUND
        ) {
            return None;
        }

        let headers = response.headers_mut();

        // A body that is already encoded gains nothing, and `Cache-Control: no-transform` forbids
        // the change.
        let must_stay = headers.contains(Known::ContentEncoding) || is_no_transform(headers);
        let media_type = media_type(headers)?;

        // A body of unknown length may be large, so it counts as long enough.
        let suits = |enabled: &&EnabledCoding| {
            length.is_none_or(|length| length >= enabled.min_length)
                && covers(&enabled.types, &media_type)
        };
        if must_stay || !self.codings.iter().any(|enabled| suits(&enabled)) {
            return None;
        }
        add_vary(headers);

        // Without a choice, this client accepts none of the codings.
        let choice = choice?;
        let find = |coding| {
            self.codings
                .iter()
                .filter(suits)
                .find(|enabled| enabled.coding == coding)
        };
        let start = |enabled: &EnabledCoding, fallback| {
            let size = BodyEncoder::size(enabled.coding, enabled.level, length);
            BodyEncoder::new(enabled.coding, enabled.level, reserve(size, fallback)?)
        };

        // If there is no memory for the best coding, gzip needs less. With `EncoderFallback::Gzip`,
        // `reserve` leaves room for that fallback, and does not count a failure as load shedding.
        let best = find(choice.best())?;
        let encoder = match choice.fallback().and_then(find) {
            Some(gzip) => start(best, EncoderFallback::Gzip)
                .or_else(|| start(gzip, EncoderFallback::Uncompressed))?,
            None => start(best, EncoderFallback::Uncompressed)?,
        };

        // The length, ranges and a strong ETag refer to the uncompressed bytes.
        headers.remove(CONTENT_LENGTH);
        headers.remove(ACCEPT_RANGES);
        weaken_tag(headers);
        headers.insert(
            CONTENT_ENCODING,
            HeaderValue::from_static(encoder.coding().name()),
        );
        Some(Box::new(encoder))
    }
}

pub(super) fn covers(types: &[String], media_type: &str) -> bool {
    media_type == ALWAYS
        || types
            .iter()
            .any(|listed| listed == "*" || listed == media_type)
}

/// Returns the media type, in lower case and without parameters.
pub(super) fn media_type(headers: &Fields) -> Option<Cow<'static, str>> {
    let value = headers.get(Known::ContentType)?.to_str().ok()?;
    let media_type = value.split(';').next().unwrap_or_default().trim();
    if media_type.eq_ignore_ascii_case(ALWAYS) {
        return Some(ALWAYS.into());
    }
    Some(media_type.to_ascii_lowercase().into())
}

/// Whether the response forbids changes to its content (RFC 9111, section 5.2.2.6).
fn is_no_transform(headers: &Fields) -> bool {
    let directives = headers
        .get_all(Known::CacheControl)
        .filter_map(|value| value.to_str().ok());
    directives
        .flat_map(|value| value.split(','))
        .any(|directive| directive.trim().eq_ignore_ascii_case("no-transform"))
}

fn add_vary(headers: &mut Fields) {
    let values = headers
        .get_all(VARY)
        .filter_map(|value| value.to_str().ok());
    let is_listed = values
        .flat_map(|value| value.split(','))
        .map(str::trim)
        .any(|name| name == "*" || name.eq_ignore_ascii_case("accept-encoding"));
    if !is_listed {
        headers.append(VARY, HeaderValue::from_static("Accept-Encoding"));
    }
}

/// Makes the `ETag` weak, because a strong one would identify the uncompressed body (RFC 9110,
/// section 8.8.1).
pub(super) fn weaken_tag(headers: &mut Fields) {
    if let Some(tag) = headers.get(ETAG)
        && tag.as_bytes().starts_with(b"\"")
        && let Ok(weak) = HeaderValue::from_bytes(&[b"W/", tag.as_bytes()].concat())
    {
        headers.insert(ETAG, weak);
    }
}

#[cfg(test)]
mod tests {
    use http::header::ACCEPT_ENCODING;
    use portcullis_http::testing::fields::name;

    use super::*;
    use crate::exchange::budgets::shares::NamespacePool;

    fn compression(change: impl FnOnce(&mut Settings)) -> Compression {
        let mut settings = Settings {
            use_gzip: true,
            enable_brotli: true,
            ..Settings::default()
        };
        change(&mut settings);
        Compression::new(&settings).unwrap()
    }

    /// Returns the headers after compression with gzip, and whether the response is compressed.
    fn applied(fields: &[(&'static str, &'static str)], length: Option<u64>) -> (Fields, bool) {
        let mut response = Response::new(());
        for (name, value) in fields {
            response.headers_mut().append(
                http::HeaderName::from_static(name),
                HeaderValue::from_static(value),
            );
        }
        let reserve = |size, _| NamespacePool::default().take(&"default".into(), size, usize::MAX);
        let encoder = compression(|_| {}).apply(
            &mut response,
            Some(CodingChoice::Only(Coding::Gzip)),
            length,
            reserve,
        );
        (response.into_parts().0.headers, encoder.is_some())
    }

    #[test]
    fn nothing_is_enabled_by_default() {
        assert!(Compression::new(&Settings::default()).is_none());
    }

    #[test]
    fn updates_the_headers() {
        let fields = [
            ("content-type", "Text/HTML; charset=utf-8"),
            ("content-length", "5000"),
            ("accept-ranges", "bytes"),
            ("etag", "\"abc\""),
            ("vary", "Origin"),
        ];
        let (headers, compressed) = applied(&fields, Some(5000));
        assert!(compressed);
        assert_eq!(headers.get(name("content-encoding")).unwrap(), "gzip");
        assert_eq!(headers.get(name("etag")).unwrap(), "W/\"abc\"");
        assert_eq!(
            headers.get_all(name("vary")).collect::<Vec<_>>(),
            ["Origin", "Accept-Encoding"]
        );
        assert!(
            !headers.contains(name("content-length")) && !headers.contains(name("accept-ranges"))
        );
    }

    #[test]
    fn skips_unsuitable_responses() {
        let html = ("content-type", "text/html");
        for (fields, length) in [
            (vec![], Some(5000)),
            (vec![("content-type", "image/png")], Some(5000)),
            (vec![("content-type", "application/grpc")], None),
            (vec![html, ("content-encoding", "br")], Some(5000)),
            (
                vec![html, ("cache-control", "public, No-Transform")],
                Some(5000),
            ),
            (vec![html], Some(10)),
        ] {
            let (headers, compressed) = applied(&fields, length);
            assert!(!compressed && !headers.contains(name("vary")), "{fields:?}");
            assert_eq!(headers.len(), fields.len());
        }
    }

    #[test]
    fn selects_a_coding_that_the_client_accepts() {
        let compression = compression(|_| {});
        let chosen = |version, accepted: &'static str| {
            let mut request = Request::new(());
            *request.version_mut() = version;
            request
                .headers_mut()
                .insert(ACCEPT_ENCODING, HeaderValue::from_static(accepted));
            compression.choose(&request)
        };
        assert_eq!(
            chosen(Version::HTTP_2, "gzip, deflate, br, zstd"),
            Some(CodingChoice::BrotliOrGzip)
        );
        assert_eq!(
            chosen(Version::HTTP_2, "gzip;q=0, br"),
            Some(CodingChoice::Only(Coding::Brotli))
        );
        assert_eq!(
            chosen(Version::HTTP_11, "gzip"),
            Some(CodingChoice::Only(Coding::Gzip))
        );
        assert_eq!(chosen(Version::HTTP_10, "gzip"), None);
        assert_eq!(compression.choose(&Request::new(())), None);
    }
}
