//! Session affinity: selects a request's endpoint and sets the session cookie.

pub mod nginx;

use std::cell::Cell;
use std::fmt::{Display, Write};
use std::time::{Duration, SystemTime};

use http::HeaderValue;
use http::header::USER_AGENT;
use portcullis_base::clock;
use portcullis_base::fields::Fields;
use portcullis_snapshot::backends::affinity::{
    Affinity, AffinityMode, AffinityToken, SameSite, SessionCookie, SessionHeader,
};
use portcullis_snapshot::backends::clusters::Cluster;
use portcullis_snapshot::backends::split::WeightedShare;

use self::nginx::NginxSession;
use crate::pipeline::cookies;
use crate::upstream::choice::Preference;

/// The number of attempts to find a session key that maps to a wanted endpoint, as a multiple of
/// the expected number.
const DRAWS: usize = 20;
const MAX_DRAWS: usize = 1000;

/// The affinity of one request: the token that the client sent, and the endpoint that it leads to.
pub struct AffinitySession {
    mode: AffinityMode,
    change_on_failure: bool,
    /// The token in the client's cookie or header.
    client_token: Option<AffinityToken>,
    /// The value of the session header, as the client sent it.
    client_header: Option<HeaderValue>,
    /// Whether the cookie must identify the backend, because the route has a canary or weighted
    /// backends and sessions must stay with one.
    split: bool,
    /// Set for one of several weighted backends.
    share: Option<WeightedShare>,
    key: Cell<u64>,
    /// The ID of the endpoint that was chosen last.
    chosen: Cell<u64>,
    secure: bool,
    same_site: Option<SameSite>,
    /// If set, this selects the endpoint and the cookie's value instead.
    nginx: Option<NginxSession>,
}

impl AffinitySession {
    /// Reads the client's session, or starts one. `https` is set if the client used TLS, and
    /// `split` if the route has a canary that sessions stick to.
    pub fn new(headers: &Fields, affinity: &Affinity, https: bool, split: bool) -> Self {
        let cookie = &affinity.cookie;
        let client_token = cookies::session(headers, affinity);
        let new_key = || draw_key(affinity.share);
        let is_incompatible =
            || cookie.conditional_same_site_none && !knows_same_site_none(headers);

        Self {
            mode: affinity.mode,
            change_on_failure: affinity.change_on_failure,
            client_token,
            client_header: affinity
                .header
                .as_ref()
                .and_then(|name| Some(headers.get(name)?.owned())),
            split: split || affinity.share.is_some(),
            share: affinity.share,
            key: Cell::new(client_token.map_or_else(new_key, |client_token| client_token.key)),
            chosen: Cell::default(),
            secure: cookie.secure.unwrap_or(https),
            same_site: cookie
                .same_site
                .filter(|same_site| *same_site != SameSite::None || !is_incompatible()),
            nginx: None,
        }
    }

    /// Works like [`Self::new`], with ingress-nginx's cookie format. A client that already has a
    /// [`AffinityToken`] keeps it.
    pub fn nginx_compatible(
        headers: &Fields,
        affinity: &Affinity,
        https: bool,
        split: bool,
    ) -> Self {
        let session = Self::new(headers, affinity, https, split);
        let nginx = session
            .client_token
            .is_none()
            .then(|| NginxSession::new(headers, affinity));
        Self {
            nginx,
            secure: session.secure || https,
            ..session
        }
    }

    /// Returns the position of the endpoint to try next. Endpoints that were `tried` are used only
    /// if there are no others.
    pub fn choose(&self, cluster: &Cluster, tried: impl Fn(usize) -> bool) -> Option<usize> {
        if let Some(nginx) = &self.nginx {
            return nginx.choose(cluster, tried);
        }

        let failed = (0..cluster.endpoints.len()).any(&tried);
        if (failed || self.ranks_terminating_first(cluster, self.key.get()))
            && self.may_move(cluster)
        {
            self.redraw_key(cluster, &tried);
        }

        // A persistent key is the ID of an endpoint. Any other key ranks all endpoints.
        let home = match self.mode {
            AffinityMode::Balanced => None,
            AffinityMode::Persistent => {
                cluster.position_of(self.key.get()).filter(|at| !tried(*at))
            }
        };
        let at = home
            .or_else(|| cluster.first_for(self.key.get(), |at| !tried(at)))
            .or_else(|| cluster.first_for(self.key.get(), |_| true))?;
        self.chosen.set(*cluster.ids().get(at)?);
        Some(at)
    }

    /// Returns the endpoint that the client's session belongs to.
    pub fn home(&self, cluster: &Cluster) -> Option<usize> {
        if let Some(nginx) = &self.nginx {
            return nginx.pinned_endpoint(cluster);
        }

        let key = self.client_token?.key;
        match self.mode {
            AffinityMode::Balanced => cluster.first_for(key, |_| true),
            AffinityMode::Persistent => cluster.position_of(key),
        }
    }

    /// Whether a balanced session with `key` would send its next request to a terminating endpoint.
    fn ranks_terminating_first(&self, cluster: &Cluster, key: u64) -> bool {
        self.mode == AffinityMode::Balanced
            && cluster.is_terminating_session(|all| all.first_for(key, |_| true))
    }

    /// Changes the session key, so that the next request does not try a failed or terminating
    /// endpoint first.
    fn redraw_key(&self, cluster: &Cluster, tried: impl Fn(usize) -> bool) {
        let all = cluster.endpoints.len();
        let untried = (0..all).filter(|at| !tried(*at)).count();
        let ranked = cluster.with_terminating.as_deref().unwrap_or(cluster);
        let draws = (DRAWS * ranked.endpoints.len())
            .checked_div(untried)
            .unwrap_or(0);

        for _ in 0..draws.min(MAX_DRAWS) {
            let key = draw_key(self.share);
            let first = cluster.first_for(key, |_| true);
            if first.is_some_and(|at| !tried(at)) && !self.ranks_terminating_first(cluster, key) {
                self.key.set(key);
                return;
            }
        }
    }

    /// Whether the session may change to another endpoint after a failure.
    fn may_move(&self, cluster: &Cluster) -> bool {
        self.change_on_failure || !self.is_pinned(cluster)
    }

    /// Returns the cookie or header to set after the last chosen endpoint has responded, or `None`
    /// if the client's token is up to date.
    pub fn field_value(
        &self,
        cluster: &Cluster,
        affinity: &Affinity,
        path: &str,
    ) -> Option<HeaderValue> {
        // In nginx mode, the cookie has ingress-nginx's format, and changes only if the session got
        // a new key.
        if let Some(nginx) = &self.nginx {
            let value = nginx.cookie_value(cluster)?;
            return self.write(value, &affinity.cookie, path, SystemTime::now());
        }

        // `key` comes from the session, and `chosen` names the endpoint that responded. A balanced
        // session hashes its key for each request, so the key never changes.
        let key = match self.mode {
            AffinityMode::Balanced => self.key.get(),
            // A persistent session follows the endpoint that responded, unless it must stay with
            // its own after a failure.
            AffinityMode::Persistent if self.may_move(cluster) => self.chosen.get(),
            AffinityMode::Persistent => self.key.get(),
        };

        // Weighted backends with the same Service and port still need different tags.
        let repetition = self.share.map_or(0, |share| share.repetition);
        let token = AffinityToken {
            key,
            tag: cluster.tag().wrapping_add(repetition),
        };

        // The tag names the backend, which matters only if the route splits traffic between
        // several.
        let is_current = self.client_token.is_some_and(|client_token| {
            client_token.key == key && (!self.split || client_token.tag == token.tag)
        });
        if is_current {
            return None;
        }

        let value = affinity.write(token, clock::now());

        // A Gateway API route can keep the session in a header field, which has no cookie
        // attributes.
        match affinity.header {
            Some(_) => HeaderValue::from_bytes(value.as_bytes()).ok(),
            None => self.write(value, &affinity.cookie, path, SystemTime::now()),
        }
    }

    /// Returns the session header for a response that has a `new_token`, or the backend's own value
    /// for that header. The client gets both in one value.
    pub fn header_value(
        &self,
        new_token: Option<&[u8]>,
        of_backend: Option<&[u8]>,
    ) -> Option<HeaderValue> {
        if new_token.is_none() && of_backend.is_none() {
            return None;
        }

        let sent = self.client_header.as_ref();
        let sent = sent.map_or_else(SessionHeader::default, |sent| {
            SessionHeader::parse(sent.as_bytes())
        });
        let header = SessionHeader {
            token: new_token.or(sent.token),
            of_backend: of_backend.or(sent.of_backend),
        };
        header.value()
    }

    /// Builds the `Set-Cookie` line, with the attributes in the same order as ingress-nginx.
    fn write(
        &self,
        token: impl Display,
        cookie: &SessionCookie,
        path: &str,
        now: SystemTime,
    ) -> Option<HeaderValue> {
        let mut line = format!("{}={token}", cookie.name);

        if let Some(seconds) = cookie.expires {
            let end = now + Duration::from_secs(seconds.into());
            let _ = write!(line, "; Expires={}", httpdate::fmt_http_date(end));
        }
        if let Some(seconds) = cookie.max_age {
            let _ = write!(line, "; Max-Age={seconds}");
        }
        if let Some(domain) = &cookie.domain {
            let _ = write!(line, "; Domain={domain}");
        }
        let path = cookie.path.as_deref().unwrap_or_else(|| cookie_path(path));
        let _ = write!(line, "; Path={path}");

        if self.secure {
            line.push_str("; Secure");
        }
        line.push_str("; HttpOnly");
        if let Some(same_site) = self.same_site {
            let _ = write!(line, "; SameSite={}", same_site.as_str());
        }
        HeaderValue::from_bytes(line.as_bytes()).ok()
    }
}

impl Preference for AffinitySession {
    fn choose(&self, cluster: &Cluster, tried: &dyn Fn(usize) -> bool) -> Option<usize> {
        self.choose(cluster, tried)
    }

    /// Whether the client's cookie determines an endpoint of `cluster`.
    fn is_pinned(&self, cluster: &Cluster) -> bool {
        if let Some(nginx) = &self.nginx {
            return nginx.pinned_endpoint(cluster).is_some();
        }
        self.client_token
            .is_some_and(|client_token| match self.mode {
                AffinityMode::Balanced => true,
                AffinityMode::Persistent => cluster.position_of(client_token.key).is_some(),
            })
    }
}

fn draw_key(share: Option<WeightedShare>) -> u64 {
    share.map_or_else(|| fastrand::u64(..), |share| share.draw_key())
}

/// Returns a cookie path that covers all requests of the route: a cookie for `/x/` would not be
/// sent to `/x`. The path is cut at characters that are not allowed in the attribute.
fn cookie_path(path: &str) -> &str {
    let illegal = path
        .bytes()
        .position(|byte| byte == b';' || !byte.is_ascii_graphic());
    let whole = match illegal {
        Some(illegal) => path
            .get(..illegal)
            .and_then(|fits| Some(fits.rsplit_once('/')?.0))
            .unwrap_or(""),
        None => path,
    };

    match whole.trim_end_matches('/') {
        "" => "/",
        path => path,
    }
}

/// Whether the browser handles `SameSite=None` correctly, by the same list of exceptions as
/// ingress-nginx.
fn knows_same_site_none(headers: &Fields) -> bool {
    let agent = headers
        .get(USER_AGENT)
        .and_then(|agent| agent.to_str().ok())
        .unwrap_or("");
    let has = |part: &str| agent.contains(part);
    let version = agent.split_once("Chrome/").map_or("", |(_, rest)| rest);
    let version = version
        .split(|letter: char| !letter.is_ascii_digit())
        .next()
        .unwrap_or("");

    let old_chrome = matches!(version.parse(), Ok(40_u32..70));
    let old_ios = has("CPU iPhone OS 12") || has("iPad; CPU OS 12");
    let old_safari =
        has("Macintosh") && has("Intel Mac OS X 10_14") && has("Safari") && !has("Chrome");
    !(old_chrome || old_ios || old_safari)
}

#[cfg(test)]
mod tests;
