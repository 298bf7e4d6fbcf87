//! HTTPS transport for `instant_acme` on the gateway's TLS stack, limited in time and size.

use std::path::Path;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, SystemTime};

use anyhow::{anyhow, ensure};
use bytes::Bytes;
use http::header::{DATE, LINK, RETRY_AFTER};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use instant_acme::{BodyWrapper, BytesResponse, Error, HttpClient, Problem};
use portcullis_base::http_exchange::ExchangeError;
use portcullis_base::names::http_url::HttpUrl;
use portcullis_base::outgoing::Reach;
use portcullis_certs::fetch::{Call, Deadline, Fetch, FetchError};
use portcullis_tls::client::ClientTls;
use serde_json::Value;

use super::endpoint::client_tls;
use super::lenient;

/// In bytes. The largest responses are certificate chains.
const MAX_BODY: usize = 256 * 1024;
const TIMEOUT: Duration = Duration::from_secs(30);
/// In seconds: the longest window of a known rate limit.
const MAX_RETRY_AFTER: u64 = 7 * 24 * 3600;

/// Stops all requests to a CA while it is closed.
#[derive(Default)]
pub struct Gate(Arc<AtomicBool>);

impl Gate {
    pub fn set_closed(&self, is_closed: bool) {
        self.0.store(is_closed, Ordering::Relaxed);
    }

    pub fn line(&self) -> Line {
        Line {
            is_closed: self.0.clone(),
            last: Arc::default(),
            origin: Arc::default(),
        }
    }
}

/// Carries what the library drops from the transport to the session that uses it.
#[derive(Clone)]
pub struct Line {
    is_closed: Arc<AtomicBool>,
    last: Arc<Mutex<Exchange>>,
    /// Of the server that issued the first nonce.
    origin: Arc<OnceLock<String>>,
}

#[derive(Clone, Default)]
pub struct Exchange {
    /// `None` without a response.
    pub status: Option<StatusCode>,
    /// In seconds.
    pub retry_after: Option<i64>,
    /// There is no response because of this URL, while the CA may serve all others.
    pub is_bad_url: bool,
    pub is_for_nonce: bool,
    /// The clock of the CA.
    pub date: Option<i64>,
    /// The links with the relation `alternate`.
    pub alternates: Vec<String>,
    pub body: Bytes,
}

impl Line {
    pub fn last(&self) -> Exchange {
        self.last
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    fn record(&self, exchange: Exchange) {
        *self.last.lock().unwrap_or_else(PoisonError::into_inner) = exchange;
    }

    /// An order keeps its URLs when the CA moves, or when its operator corrects the address.
    fn is_elsewhere(&self, url: &str) -> bool {
        self.origin.get().is_some_and(|own| origin(url) != *own)
    }
}

pub struct Transport(ClientTls, Line);

impl Transport {
    pub fn new(roots: Option<&Path>, line: Line) -> anyhow::Result<Self> {
        Ok(Self(client_tls(roots)?, line))
    }
}

impl HttpClient for Transport {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, Error>> + Send>> {
        let tls = self.0.clone();
        let line = self.1.clone();
        Box::pin(async move {
            let url = request.uri().to_string();
            let is_for_nonce = request.method() == Method::HEAD;
            let failed = |error| Error::Other(format!("{url}: {error}").into());
            line.record(Exchange::default());
            if line.is_closed.load(Ordering::Relaxed) {
                return Err(failed(anyhow!("the CA is unavailable")));
            }
            let mut response = send(&tls, request).await.map_err(|error| {
                let is_too_large = matches!(
                    error.downcast_ref(),
                    Some(FetchError::Exchange(ExchangeError::TooLarge(_)))
                );
                let is_bad_url = is_too_large || line.is_elsewhere(&url);
                line.record(Exchange {
                    is_bad_url,
                    ..Exchange::default()
                });
                failed(error)
            })?;
            if is_for_nonce {
                line.origin.get_or_init(|| origin(&url));
            }
            if let Some(json) = lenient::normalize(response.body()) {
                *response.body_mut() = json.into();
            }
            let status = response.status();
            line.record(Exchange {
                status: Some(status),
                retry_after: retry_after(response.headers()),
                is_bad_url: false,
                is_for_nonce,
                date: date(response.headers()),
                alternates: alternates(response.headers()),
                body: response.body().clone(),
            });
            // The library requires the field for renewal information, and panics on large values.
            response
                .headers_mut()
                .insert(RETRY_AFTER, HeaderValue::from(0));
            if !status.is_success() {
                // The library would report the error page of a proxy, or an error of the directory, as invalid JSON.
                let problem = serde_json::from_slice::<Problem>(response.body()).ok();
                let problem = problem.filter(|it| it.r#type.is_some() || it.detail.is_some());
                let mut problem = problem.ok_or_else(|| failed(anyhow!("HTTP status {status}")))?;
                // The page for `userActionRequired` (RFC 8555, section 7.3.3).
                let json = serde_json::from_slice::<Value>(response.body()).unwrap_or_default();
                if let (Some(detail), Some(url)) = (&mut problem.detail, json["instance"].as_str())
                {
                    *detail = format!("{detail} (see {url})");
                }
                if problem.r#type.as_deref() != Some("urn:ietf:params:acme:error:badNonce") {
                    return Err(problem.into());
                }
            }
            Ok(response.map(Full::new).into())
        })
    }
}

/// Empty for an invalid URL.
fn origin(url: &str) -> String {
    HttpUrl::parse_trusted(url)
        .map(|url| url.origin())
        .unwrap_or_default()
}

/// RFC 8288, section 3. A field may have several links, and a link several relations.
fn alternates(headers: &HeaderMap) -> Vec<String> {
    let is_alternate = |parameter: &str| {
        parameter.split_once('=').is_some_and(|(name, relations)| {
            name.trim().eq_ignore_ascii_case("rel")
                && relations
                    .split(['"', ' ', ','])
                    .any(|it| it.eq_ignore_ascii_case("alternate"))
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

fn date(headers: &HeaderMap) -> Option<i64> {
    let time = httpdate::parse_http_date(headers.get(DATE)?.to_str().ok()?).ok()?;
    time.duration_since(SystemTime::UNIX_EPOCH)
        .ok()?
        .as_secs()
        .try_into()
        .ok()
}

/// In seconds, plus one, because times are rounded down. A date counts from that of the response, not from our clock.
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
    let deadline = Deadline::Total(TIMEOUT);
    Ok(Fetch {
        reach: Reach::OPERATOR,
        roots: tls,
        deadline,
        max_body: MAX_BODY,
    }
    .send(call)
    .await?)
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
