//! HTTPS transport for `instant_acme` on the gateway's TLS stack, limited in time and size.

use std::path::Path;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use anyhow::{anyhow, ensure};
use bytes::Bytes;
use http::header::{AGE, DATE, LINK, RETRY_AFTER};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use instant_acme::{BodyWrapper, BytesResponse, Error, HttpClient, Problem};
use parking_lot::Mutex;
use portcullis_base::clock::Timestamp;
use portcullis_base::http_exchange::ExchangeError;
use portcullis_base::names::http_url::HttpUrl;
use portcullis_base::outgoing::AddressPolicy;
use portcullis_certs::fetch::{Call, FetchDeadline, FetchError, FetchPolicy};
use portcullis_tls::client::ClientTls;
use serde_json::Value;

use super::endpoint::client_tls;
use super::lenient;

/// The maximum response size, in bytes. The largest responses are certificate chains.
const MAX_BODY: usize = 256 * 1024;
const TIMEOUT: Duration = Duration::from_secs(30);
/// The longest window of a known rate limit, in seconds.
const MAX_RETRY_AFTER: u64 = 7 * 24 * 3600;

/// Stops all requests to a CA while it is paused.
#[derive(Default)]
pub struct CircuitBreaker(Arc<AtomicBool>);

impl CircuitBreaker {
    pub fn set_paused(&self, is_paused: bool) {
        self.0.store(is_paused, Ordering::Relaxed);
    }

    pub fn new_recorder(&self) -> Recorder {
        Recorder {
            is_paused: self.0.clone(),
            last: Arc::default(),
            origin: Arc::default(),
        }
    }
}

/// Connects a transport with its session. `instant_acme` drops the response status and headers, so
/// the transport records them here.
#[derive(Clone)]
pub struct Recorder {
    is_paused: Arc<AtomicBool>,
    last: Arc<Mutex<CaExchange>>,
    /// The origin of the server that issued the first nonce.
    origin: Arc<OnceLock<String>>,
}

/// The result of one HTTP request to a CA.
#[derive(Clone, Default)]
pub struct CaExchange {
    /// The response status, or `None` without a response.
    pub status: Option<StatusCode>,
    /// The `Retry-After` delay, in seconds.
    pub retry_after: Option<i64>,
    /// The request failed because of its URL, and the CA may still serve all others.
    pub is_bad_url: bool,
    pub is_for_nonce: bool,
    /// The time on the CA's clock.
    pub date: Option<Timestamp>,
    /// The links with the relation `alternate`.
    pub alternates: Vec<String>,
    pub body: Bytes,
}

impl Recorder {
    pub fn last(&self) -> CaExchange {
        self.last.lock().clone()
    }

    fn record(&self, exchange: CaExchange) {
        *self.last.lock() = exchange;
    }

    /// Whether `url` is at another origin than the CA. An order keeps its URLs when the CA moves,
    /// or when the operator corrects its address.
    fn is_elsewhere(&self, url: &str) -> bool {
        self.origin.get().is_some_and(|own| origin(url) != *own)
    }
}

/// The HTTP client of one session.
#[derive(Clone)]
pub struct AcmeTransport {
    tls: ClientTls,
    recorder: Recorder,
}

impl AcmeTransport {
    pub fn new(roots: Option<&Path>, recorder: Recorder) -> anyhow::Result<Self> {
        Ok(Self {
            tls: client_tls(roots)?,
            recorder,
        })
    }

    async fn exchange(self, request: Request<BodyWrapper<Bytes>>) -> Result<BytesResponse, Error> {
        let url = request.uri().to_string();
        let failed = |error| Error::Other(format!("{url}: {error}").into());
        let mut response = self.send_and_record(&url, request).await.map_err(failed)?;

        // `instant_acme` requires this header for renewal information, and panics on large values.
        response
            .headers_mut()
            .insert(RETRY_AFTER, HeaderValue::from(0));

        // `instant_acme` would report a proxy's error page, or a directory error, as invalid JSON.
        // It only gets to see `badNonce`, after which it repeats the request.
        let status = response.status();
        if !status.is_success() {
            let problem = read_problem(response.body())
                .ok_or_else(|| failed(anyhow!("HTTP status {status}")))?;
            if problem.r#type.as_deref() != Some("urn:ietf:params:acme:error:badNonce") {
                return Err(problem.into());
            }
        }
        Ok(response.map(Full::new).into())
    }

    /// Sends a request unless the CA is paused, and records the exchange, which the session uses to
    /// classify errors.
    async fn send_and_record(
        &self,
        url: &str,
        request: Request<BodyWrapper<Bytes>>,
    ) -> anyhow::Result<Response<Bytes>> {
        let Self { tls, recorder } = self;
        // A request that gets no response must not be classified by the previous response.
        recorder.record(CaExchange::default());
        ensure!(
            !recorder.is_paused.load(Ordering::Relaxed),
            "the CA is unavailable"
        );

        // ACME uses HEAD only to request a nonce (RFC 8555, section 7.2).
        let is_for_nonce = request.method() == Method::HEAD;
        let mut response = match send(tls, request).await {
            Ok(response) => response,
            Err(error) => {
                // An oversized response, or an order's outdated URL on another origin than the CA's
                // present one, does not mean that the CA is down.
                recorder.record(CaExchange {
                    is_bad_url: is_too_large(&error) || recorder.is_elsewhere(url),
                    ..CaExchange::default()
                });
                return Err(error);
            }
        };

        // The nonce URL comes from the current directory, so it shows the CA's present origin.
        if is_for_nonce {
            recorder.origin.get_or_init(|| origin(url));
        }

        // CAs send null, empty or missing fields that `instant_acme` would reject.
        if let Some(json) = lenient::normalize(response.body()) {
            *response.body_mut() = json.into();
        }

        recorder.record(CaExchange {
            status: Some(response.status()),
            retry_after: retry_after(response.headers()),
            is_bad_url: false,
            is_for_nonce,
            date: date(response.headers()),
            alternates: alternates(response.headers()),
            body: response.body().clone(),
        });
        Ok(response)
    }
}

impl HttpClient for AcmeTransport {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, Error>> + Send>> {
        Box::pin(self.clone().exchange(request))
    }
}

fn is_too_large(error: &anyhow::Error) -> bool {
    matches!(
        error.downcast_ref(),
        Some(FetchError::Exchange(ExchangeError::TooLarge(_)))
    )
}

/// Parses a problem document (RFC 8555, section 6.7).
fn read_problem(body: &[u8]) -> Option<Problem> {
    let mut problem: Problem = serde_json::from_slice(body).ok()?;
    if problem.r#type.is_none() && problem.detail.is_none() {
        return None;
    }

    // `instance` is the page that the user must visit after `userActionRequired` (section 7.3.3).
    let json = serde_json::from_slice::<Value>(body).unwrap_or_default();
    if let (Some(detail), Some(url)) = (&mut problem.detail, json["instance"].as_str()) {
        *detail = format!("{detail} (see {url})");
    }
    Some(problem)
}

/// Returns the origin of `url`, or an empty string if it is invalid.
fn origin(url: &str) -> String {
    HttpUrl::parse_trusted(url)
        .map(|url| url.origin())
        .unwrap_or_default()
}

/// Returns the `alternate` links (RFC 8288, section 3). A header may have several links, and a link
/// several relations.
fn alternates(headers: &HeaderMap) -> Vec<String> {
    let is_alternate = |parameter: &str| {
        parameter.split_once('=').is_some_and(|(name, relations)| {
            name.trim().eq_ignore_ascii_case("rel")
                && relations
                    .split(['"', ' ', ','])
                    .any(|relation| relation.eq_ignore_ascii_case("alternate"))
        })
    };

    let fields = headers
        .get_all(LINK)
        .iter()
        .filter_map(|field| field.to_str().ok());
    let links = fields
        .flat_map(|field| field.split('<'))
        .filter_map(|link| link.split_once('>'));
    links
        .filter(|(_, parameters)| parameters.split(';').any(is_alternate))
        .map(|(url, _)| url.into())
        .collect()
}

fn date(headers: &HeaderMap) -> Option<Timestamp> {
    // A cached response has the original's date (RFC 9111, section 5.1).
    if headers.get(AGE).is_some_and(|age| age != "0") {
        return None;
    }

    let time = httpdate::parse_http_date(headers.get(DATE)?.to_str().ok()?).ok()?;
    time.duration_since(SystemTime::UNIX_EPOCH)
        .ok()
        .map(Timestamp::after_epoch)
}

/// Reads `Retry-After` as seconds, plus one, because times are rounded down. A date is measured
/// from the response's `Date`, not from our clock.
fn retry_after(headers: &HeaderMap) -> Option<i64> {
    let text = |name| headers.get(name)?.to_str().ok();
    let date = |name| httpdate::parse_http_date(text(name)?).ok();
    let value = text(RETRY_AFTER)?;
    let seconds = if !value.is_empty() && value.bytes().all(|byte| byte.is_ascii_digit()) {
        value.parse().unwrap_or(u64::MAX)
    } else {
        let sent = date(DATE).unwrap_or_else(SystemTime::now);
        date(RETRY_AFTER)?
            .duration_since(sent)
            .unwrap_or_default()
            .as_secs()
    };
    (seconds > 0).then(|| seconds.min(MAX_RETRY_AFTER).cast_signed() + 1)
}

async fn send(
    tls: &ClientTls,
    request: Request<BodyWrapper<Bytes>>,
) -> anyhow::Result<Response<Bytes>> {
    let (head, body) = request.into_parts();
    let call = Call::try_from(Request::from_parts(head, body.collect().await?.to_bytes()))?;
    ensure!(call.url.https, "ACME requires HTTPS");

    let deadline = FetchDeadline::Total(TIMEOUT);
    let fetch = FetchPolicy {
        reach: AddressPolicy::OPERATOR,
        roots: tls,
        deadline,
        max_body: MAX_BODY,
    };
    Ok(fetch.send(call).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alternates_are_read_from_all_links() {
        let fields = [
            r#"<https://ca/dir>;rel="index", <https://ca/1,a;b>;rel="alternate",<https://ca/up>; rel=up"#,
            r#"<https://ca/2>; title="a"; REL = alternate, <https://ca/3>; rel="up Alternate""#,
            r#"<https://ca/4>; title="alternate", ><<;rel=alternate"#,
        ];
        let headers = fields
            .map(|field| (LINK, HeaderValue::from_static(field)))
            .into_iter()
            .collect();
        assert_eq!(
            alternates(&headers),
            ["https://ca/1,a;b", "https://ca/2", "https://ca/3"]
        );
    }

    #[test]
    fn a_cached_response_does_not_tell_the_time() {
        let mut headers = HeaderMap::new();
        headers.insert(
            DATE,
            HeaderValue::from_static("Thu, 01 Jan 1970 00:01:00 GMT"),
        );
        assert_eq!(date(&headers), Some(Timestamp::from_unix(60)));
        headers.insert(AGE, HeaderValue::from(86_400));
        assert_eq!(date(&headers), None);
    }

    #[test]
    fn retry_after_is_a_bounded_delay() {
        for (value, seconds) in [
            ("120", Some(121)),
            ("99999999999999999999999", Some(604_801)),
            ("Sun, 06 Nov 1994 09:49:37 GMT", Some(3601)),
            ("Sun, 06 Nov 1994 07:49:37 GMT", None),
            ("0", None),
            ("-5", None),
            ("", None),
        ] {
            let fields = [
                (DATE, "Sun, 06 Nov 1994 08:49:37 GMT"),
                (RETRY_AFTER, value),
            ];
            let headers = fields.map(|(name, value)| (name, HeaderValue::from_static(value)));
            assert_eq!(
                retry_after(&headers.into_iter().collect()),
                seconds,
                "{value}"
            );
        }
    }
}
