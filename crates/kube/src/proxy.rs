//! The proxy between the client and the API server. Its URL can contain a password, so errors
//! quote only its host and port.

use std::error::Error;

use data_encoding::BASE64;
use http::{HeaderValue, Uri};
use hyper_rustls::MaybeHttpsStream;
use hyper_util::client::legacy::connect::proxy::{SocksV5, Tunnel};
use kube::Config;
use percent_encoding::percent_decode_str;
use portcullis_base::names::http_url::HttpUrl;
use portcullis_base::outgoing;
use tower::ServiceExt;

use super::dialer::{Dialer, tcp};
use super::redaction::with_causes;
use super::{ApiError, BoxError, tls};

const SETTING: &str = "`proxy-url` of the kubeconfig, or else HTTPS_PROXY";

/// Selects the proxy for `server`. `proxy-url` always applies. The proxy variables apply unless
/// `NO_PROXY` covers the server.
pub(super) fn choose(proxy_url: Option<&str>, server: &Uri) -> Result<Option<Uri>, ApiError> {
    if let Some(text) = proxy_url {
        return parse(text, "proxy-url").map(Some);
    }

    let scheme = server.scheme_str().unwrap_or_default();
    let address = host_and_port(server);
    let origin = HttpUrl::parse_trusted(&format!("{scheme}://{address}"));
    if origin.is_ok_and(|origin| outgoing::is_direct(&origin)) {
        return Ok(None);
    }

    let variable = format!("{scheme}_proxy");
    for name in [variable.to_uppercase(), variable] {
        if let Ok(text) = std::env::var(&name)
            && !text.trim().is_empty()
        {
            return parse(text.trim(), &name).map(Some);
        }
    }
    Ok(None)
}

fn parse(text: &str, source: &str) -> Result<Uri, ApiError> {
    let default_scheme = if text.contains("://") { "" } else { "http://" };
    let url = match format!("{default_scheme}{text}").parse::<Uri>() {
        Ok(url) if matches!(url.scheme_str(), Some("http" | "https" | "socks5")) => url,
        _ => {
            return Err(ApiError::Unreachable(format!(
                "`{source}` is not an http, https or socks5 URL"
            )));
        }
    };

    // The parser has ended the authority inside the credentials. Part of the password would then
    // count as the host and port, which errors quote.
    if text.matches('@').count() != authority(&url).matches('@').count() {
        return Err(ApiError::Unreachable(format!(
            "the user or password in `{source}` contains /, ? or #: write %2F, %3F or %23"
        )));
    }
    Ok(url)
}

fn authority(url: &Uri) -> &str {
    url.authority().map_or("", |authority| authority.as_str())
}

/// Returns the authority without user and password.
fn host_and_port(url: &Uri) -> &str {
    authority(url).rsplit('@').next().unwrap_or_default()
}

/// The details of a proxy that are safe to quote in errors.
#[derive(Clone)]
pub(super) struct RedactedProxy {
    address: String,
    has_credentials: bool,
}

impl RedactedProxy {
    pub fn new(url: &Uri) -> Self {
        Self {
            address: host_and_port(url).to_owned(),
            has_credentials: user_and_password(url).is_some(),
        }
    }

    pub fn timeout_message(&self) -> String {
        format!(
            "timed out while connecting through the proxy {}: check that it runs, and can reach \
             the API server",
            self.address
        )
    }

    /// Turns an error from `Tunnel` or `SocksV5` into a message that says what to check. hyper-util
    /// does not export their error types, so only the text tells them apart. That text is fixed,
    /// and quotes no input.
    fn explain(&self, error: &dyn Error) -> BoxError {
        let text = error.to_string();
        let (_, kind) = text.split_once(": ").unwrap_or_default();
        let proxy = &self.address;

        let is_about_credentials = matches!(
            kind,
            "proxy authorization required"
                | "credentials not accepted"
                | "server does not support user/pass authentication"
        );
        let message = match kind {
            _ if is_about_credentials && self.has_credentials => format!(
                "the proxy {proxy} rejected the credentials: check the user and password in \
                 {SETTING}"
            ),
            _ if is_about_credentials => format!(
                "the proxy {proxy} requires credentials: add a user and password to {SETTING}"
            ),
            "failed to create underlying connection" => {
                // `SocksV5` hides the cause.
                let cause = error
                    .source()
                    .map_or(String::new(), |cause| format!(" ({})", with_causes(cause)));
                format!("cannot connect to the proxy {proxy}{cause}: check {SETTING}")
            }
            // These texts stand for any status other than 200 and 407, and for SOCKS reply 2 (RFC
            // 1928, section 6).
            "unsuccessful" | "connection not allowed" => format!(
                "the proxy {proxy} rejected the tunnel: check that it allows the host and port of \
                 the API server, and can reach them"
            ),
            _ => format!(
                "the proxy {proxy} opened no tunnel ({}): check its log, and the scheme and port \
                 in {SETTING}",
                with_causes(error)
            ),
        };
        ApiError::Unreachable(message).into()
    }
}

/// Returns a dialer that opens tunnels through the proxy at `url`.
pub(super) fn dialer(url: &Uri, config: &Config) -> Result<Dialer, ApiError> {
    let proxy = RedactedProxy::new(url);

    if url.scheme_str() == Some("socks5") {
        let mut socks = SocksV5::new(url.clone(), tcp());
        if let Some((user, password)) = user_and_password(url) {
            socks = socks.with_auth(user, password);
        }
        let socks = socks.map_response(MaybeHttpsStream::Http);
        return Ok(Dialer::new(
            socks.map_err(move |error| proxy.explain(&error)),
        ));
    }

    // kubectl also uses the cluster's TLS settings for the proxy.
    let mut tunnel = Tunnel::new(url.clone(), tls::connector(config, tcp())?);
    if let Some((user, password)) = user_and_password(url) {
        let encoded = BASE64.encode(format!("{user}:{password}").as_bytes());
        if let Ok(header) = HeaderValue::try_from(format!("Basic {encoded}")) {
            tunnel = tunnel.with_auth(header);
        }
    }
    Ok(Dialer::new(
        tunnel.map_err(move |error| proxy.explain(&error)),
    ))
}

fn user_and_password(proxy: &Uri) -> Option<(String, String)> {
    let (userinfo, _) = authority(proxy).rsplit_once('@')?;
    let (user, password) = userinfo.split_once(':').unwrap_or((userinfo, ""));
    let decode = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
    Some((decode(user), decode(password)))
}

#[cfg(test)]
mod tests;
