//! The request that `explain` describes.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::header::{AUTHORIZATION, HOST, USER_AGENT};
use http::{HeaderName, HeaderValue, Request, StatusCode};
use percent_encoding::percent_decode_str;
use portcullis_base::names::domains::is_within;
use portcullis_base::names::{HostName, HostPattern};
use portcullis_settings::Settings;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::routing::gateways::SiteKey;
use url::{Position, Url};

use crate::api::query::{ApiRejection, Query};

/// An address from a documentation range (RFC 5737), so that it is on no allowlist.
const REMOTE_CLIENT: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);

/// A request and its client, built from the `url`, `client`, `method` and `header` parameters.
pub struct ExplainRequest {
    /// The URL, with a scheme and without credentials.
    pub url: String,
    pub is_tls: bool,
    pub host: HostName,
    pub port: u16,
    pub client: IpAddr,
    pub request: Request<()>,
}

impl ExplainRequest {
    /// Builds the request from the query. It looks like a browser's unless the query overrides
    /// that.
    pub fn new(query: &Query, settings: &Settings) -> Result<Self, ApiRejection> {
        let url = query.required("url")?;
        let mut question = Self::from_url(url.trim())
            .ok_or_else(|| invalid("url", "a URL such as https://shop.example.com/cart"))?;
        question.client = query
            .parse("client", "an IP address")?
            .unwrap_or_else(|| question.likely_client(settings));
        *question.request.method_mut() = query
            .parse("method", "a method such as POST")?
            .unwrap_or_default();

        // As in curl, an `Authorization` header replaces the credentials in the URL.
        let from_url = question.request.headers_mut().remove(AUTHORIZATION);
        for line in query.all("header") {
            let invalid = || invalid("header", "NAME: VALUE");
            let (name, value) = header(line).ok_or_else(invalid)?;
            if name == HOST {
                question.replace_host(value).ok_or_else(invalid)?;
            } else {
                question.request.headers_mut().append(name, value);
            }
        }

        let headers = question.request.headers_mut();
        if let Some(credentials) = from_url {
            headers.entry(AUTHORIZATION).or_insert(credentials);
        }
        headers
            .entry(USER_AGENT)
            .or_insert(HeaderValue::from_static("Mozilla/5.0"));
        Ok(question)
    }

    /// As in curl, the header replaces the URL's host in the request, but not in the handshake.
    fn replace_host(&mut self, value: HeaderValue) -> Option<()> {
        if !self.is_tls {
            self.host = HostName::new(value.to_str().ok()?).ok()?;
        }
        self.request.headers_mut().insert(HOST, value);
        Some(())
    }

    /// Returns a client on this machine if no other can send the request, and else a remote one.
    fn likely_client(&self, settings: &Settings) -> IpAddr {
        // A proxy on this machine reports the addresses of its own clients.
        if settings.use_forwarded_headers || settings.use_proxy_protocol {
            return REMOTE_CLIENT.into();
        }

        let bound = &settings.bind_address;
        let is_local = is_within(self.host.as_str(), "localhost")
            || (!bound.is_empty() && bound.iter().all(IpAddr::is_loopback));
        match self.host.address() {
            Some(address) if address.is_loopback() => address,
            _ if is_local => Ipv4Addr::LOCALHOST.into(),
            _ => REMOTE_CLIENT.into(),
        }
    }

    /// Builds a GET request for a URL as a user would type it into a browser. The default scheme is
    /// HTTPS.
    fn from_url(url: &str) -> Option<Self> {
        // A `://` in the path, query or fragment does not end a scheme.
        let has_scheme = url
            .split_once("://")
            .is_some_and(|(scheme, _)| !scheme.contains(['/', '?', '#']));
        let scheme = if has_scheme { "" } else { "https://" };

        // `Url` would take the first segment of a bare path for the host.
        if url.starts_with('/') {
            return None;
        }

        // `Url` would turn a backslash into a slash. curl sends it, and the gateway treats it
        // like `%5C`.
        let url = Url::parse(&format!("{scheme}{}", url.replace('\\', "%5C"))).ok()?;
        if !matches!(url.scheme(), "http" | "https") {
            return None;
        }

        let authority = &url[Position::BeforeHost..Position::AfterPort];
        let target = &url[Position::BeforePath..Position::AfterQuery];
        let mut request = Request::get(target).header(HOST, authority);

        // Credentials move to their header, because the response repeats the URL.
        if !url.username().is_empty() || url.password().is_some() {
            let credentials = format!("{}:{}", url.username(), url.password().unwrap_or_default());
            let encoded = STANDARD.encode(Vec::from_iter(percent_decode_str(&credentials)));
            request = request.header(AUTHORIZATION, format!("Basic {encoded}"));
        }

        Some(Self {
            url: format!("{}://{authority}{target}", url.scheme()),
            is_tls: url.scheme() == "https",
            host: HostName::new(authority).ok()?,
            port: url.port_or_known_default()?,
            client: REMOTE_CLIENT.into(),
            request: request.body(()).ok()?,
        })
    }

    /// Returns this client's next request, if `location` is an HTTPS URL on the same host.
    pub fn redirected(&self, status: StatusCode, location: &HeaderValue) -> Option<Self> {
        let location = location.to_str().ok()?;
        let mut next = Self::from_url(location)?;
        if !location.starts_with("https://") || next.host != self.host {
            return None;
        }

        next.client = self.client;
        for (name, value) in self.request.headers() {
            if name != HOST {
                next.request.headers_mut().append(name, value.clone());
            }
        }
        // After other statuses, browsers send GET (RFC 9110, section 15.4).
        if matches!(
            status,
            StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT
        ) {
            *next.request.method_mut() = self.request.method().clone();
        }
        Some(next)
    }

    /// Whether the URL uses the shared port of the other scheme, and no Gateway listens there with
    /// this scheme.
    pub fn has_wrong_scheme(&self, snapshot: &Snapshot, site: SiteKey) -> bool {
        let other = if self.is_tls {
            snapshot.settings.http_port
        } else {
            snapshot.settings.https_port
        };
        self.port == other && site.has_ingresses()
    }

    /// Guesses the site at which the request arrives. For a real client DNS decides that; here it
    /// is the address with the most specific host. Returns `None` if that address does not have the
    /// port.
    pub fn site(&self, snapshot: &Snapshot) -> Option<SiteKey> {
        let gateways = &snapshot.gateways;
        let own = gateways.0.keys().filter(|site| !site.has_ingresses());
        let nearest = own
            .copied()
            .chain([SiteKey::Http, SiteKey::Https])
            .min_by_key(|site| {
                let fit = self.fit(snapshot, *site);

                // Sites that know the name come first, then sites with the port, and then the
                // closest match.
                (
                    fit >= SiteMatch::AnyHost,
                    !self.has_port(snapshot, *site),
                    fit,
                )
            })?;

        if self.has_port(snapshot, nearest) {
            Some(nearest)
        } else {
            self.site_beside(snapshot, nearest)
        }
    }

    /// Returns the site that has the URL's port, at the same address as `other`.
    pub fn site_beside(&self, snapshot: &Snapshot, other: SiteKey) -> Option<SiteKey> {
        // This returns the shared site for any port that no Gateway has, even a closed one.
        let site = snapshot
            .gateways
            .site_beside(other, self.is_tls, self.port)?;
        let is_open = self.has_port(snapshot, site)
            || self.has_wrong_scheme(snapshot, site)
            || self.is_for_redirect_port(snapshot);
        is_open.then_some(site)
    }

    /// Whether the URL uses `redirect-port`, a plain HTTP port that only redirects to HTTPS.
    pub fn is_for_redirect_port(&self, snapshot: &Snapshot) -> bool {
        !self.is_tls && snapshot.settings.redirect_port == Some(self.port)
    }

    /// Returns the port on which the gateway receives the request.
    pub fn local_port(&self, snapshot: &Snapshot, site: SiteKey) -> u16 {
        match (site, self.port) {
            (SiteKey::Own(local), _) => local.port(),
            (SiteKey::Https, 443) => snapshot.settings.https_port,
            (SiteKey::Http, 80) => snapshot.settings.http_port,
            (_, port) => port,
        }
    }

    /// Whether the URL has the site's scheme, and its public or local port.
    fn has_port(&self, snapshot: &Snapshot, site: SiteKey) -> bool {
        let (is_tls, ports) = match (site, snapshot.gateways.site(site)) {
            (SiteKey::Own(local), Some(own)) => (own.is_tls, [own.port, local.port()]),
            (SiteKey::Https, _) => (true, [443, snapshot.settings.https_port]),
            _ => (false, [80, snapshot.settings.http_port]),
        };
        is_tls == self.is_tls && ports.contains(&self.port)
    }

    fn fit(&self, snapshot: &Snapshot, site: SiteKey) -> SiteMatch {
        let name = self.host.as_str();
        let path = self.request.uri().path();
        let listener = |name| snapshot.gateways.listener(site, name).map(Arc::as_ptr);
        match (site, snapshot.host_pattern(site, Some(name))) {
            (SiteKey::Own(local), _) if name.trim_matches(['[', ']']).parse() == Ok(local.ip()) => {
                SiteMatch::Address
            }
            (_, Some(HostPattern::Exact(_))) => SiteMatch::ExactHost,
            _ if snapshot.solver(site, name, path).is_some() => SiteMatch::Solver,
            (_, Some(HostPattern::Wildcard(_))) => SiteMatch::WildcardHost,
            _ if listener(Some(name)) != listener(None) => SiteMatch::ListenerHostname,
            (_, Some(HostPattern::Any)) => SiteMatch::AnyHost,
            _ if site.has_ingresses() => SiteMatch::SharedPort,
            _ => SiteMatch::Nothing,
        }
    }
}

/// How specifically a site matches the name in a URL, most specific first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum SiteMatch {
    Address,
    ExactHost,
    Solver,
    WildcardHost,
    /// The site has a listener for the name, but no route.
    ListenerHostname,
    AnyHost,
    SharedPort,
    Nothing,
}

/// Rejects a parameter without quoting its value, which can contain credentials.
fn invalid(name: &str, expected: &str) -> ApiRejection {
    ApiRejection::bad_request(format!("invalid {name}: expected {expected}"))
}

fn header(line: &str) -> Option<(HeaderName, HeaderValue)> {
    let (name, value) = line.split_once(':')?;
    Some((name.parse().ok()?, value.trim().as_bytes().try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn urls_are_read_as_browsers_read_them() {
        for (pasted, url) in [
            ("shop.example", Some("https://shop.example/")),
            (
                "shop.example/a b?to=http://c#top",
                Some("https://shop.example/a%20b?to=http://c"),
            ),
            (
                "HTTP://user:password@shop.example:8080?a",
                Some("http://shop.example:8080/?a"),
            ),
            (
                "shop.example:443?to=a@b.example",
                Some("https://shop.example/?to=a@b.example"),
            ),
            ("shop.example/a/../b", Some("https://shop.example/b")),
            ("ftp://shop.example", None),
            ("/cart", None),
        ] {
            assert_eq!(
                ExplainRequest::from_url(pasted)
                    .map(|question| question.url)
                    .as_deref(),
                url
            );
        }
    }

    proptest! {
        #[test]
        fn the_reported_url_round_trips(pasted in "(https?://)?[a-z.:@]{1,8}[/?#].{0,12}") {
            if let Some(ExplainRequest { url, .. }) = ExplainRequest::from_url(&pasted) {
                prop_assert_eq!(ExplainRequest::from_url(&url).map(|again| again.url), Some(url));
            }
        }
    }
}
