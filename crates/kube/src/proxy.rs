//! The proxy between the client and the API server. Its URL can contain a password, so errors do
//! not quote it.

use std::task::{Context, Poll};

use data_encoding::BASE64;
use futures_util::TryFutureExt;
use http::{HeaderValue, Uri};
use hyper_rustls::{HttpsConnector, MaybeHttpsStream};
use hyper_util::client::legacy::connect::proxy::{SocksV5, Tunnel};
use hyper_util::rt::TokioIo;
use percent_encoding::percent_decode_str;
use portcullis_base::names::http_url::HttpUrl;
use portcullis_base::outgoing;
use tokio::net::TcpStream;
use tower_service::Service;

use super::{ApiError, BoxError, BoxFuture};

/// `proxy-url` always applies. The proxy variables apply unless `NO_PROXY` covers the server.
pub(super) fn choose(proxy_url: Option<&str>, server: &Uri) -> Result<Option<Uri>, ApiError> {
    if let Some(text) = proxy_url {
        return parse(text, "proxy-url").map(Some);
    }

    let scheme = server.scheme_str().unwrap_or_default();
    let authority = server
        .authority()
        .map_or("", |authority| authority.as_str());
    let address = authority.rsplit('@').next().unwrap_or_default();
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
    match format!("{default_scheme}{text}").parse::<Uri>() {
        Ok(url) if matches!(url.scheme_str(), Some("http" | "https" | "socks5")) => Ok(url),
        _ => Err(ApiError::Unreachable(format!(
            "`{source}` is not an http, https or socks5 URL"
        ))),
    }
}

/// Opens a byte stream to the API server, on top of the TCP connector `C`.
#[derive(Clone)]
pub(super) enum Dialer<C> {
    Direct(C),
    Socks(SocksV5<C>),
    Tunnel(Tunnel<HttpsConnector<C>>),
}

impl<C> Dialer<C> {
    pub fn socks(proxy: &Uri, tcp: C) -> Self {
        let socks = SocksV5::new(proxy.clone(), tcp);
        Self::Socks(match user_and_password(proxy) {
            Some((user, password)) => socks.with_auth(user, password),
            None => socks,
        })
    }

    pub fn tunnel(proxy: &Uri, connector: HttpsConnector<C>) -> Self {
        let mut tunnel = Tunnel::new(proxy.clone(), connector);
        if let Some((user, password)) = user_and_password(proxy) {
            let encoded = BASE64.encode(format!("{user}:{password}").as_bytes());
            if let Ok(header) = HeaderValue::try_from(format!("Basic {encoded}")) {
                tunnel = tunnel.with_auth(header);
            }
        }
        Self::Tunnel(tunnel)
    }
}

fn user_and_password(proxy: &Uri) -> Option<(String, String)> {
    let (userinfo, _) = proxy.authority()?.as_str().rsplit_once('@')?;
    let (user, password) = userinfo.split_once(':').unwrap_or((userinfo, ""));
    let decode = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
    Some((decode(user), decode(password)))
}

impl<C> Service<Uri> for Dialer<C>
where
    C: Service<Uri, Response = TokioIo<TcpStream>> + Clone + Send + 'static,
    C::Future: Send + 'static,
    C::Error: std::error::Error + Send + Sync + 'static,
{
    type Response = MaybeHttpsStream<TokioIo<TcpStream>>;
    type Error = BoxError;
    type Future = BoxFuture<Self::Response>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        match self {
            Self::Direct(tcp) => tcp.poll_ready(context).map_err(Into::into),
            Self::Socks(socks) => socks.poll_ready(context).map_err(Into::into),
            Self::Tunnel(tunnel) => tunnel.poll_ready(context).map_err(Into::into),
        }
    }

    fn call(&mut self, server: Uri) -> Self::Future {
        match self {
            Self::Direct(tcp) => {
                Box::pin(tcp.call(server).map_ok(MaybeHttpsStream::Http).err_into())
            }
            Self::Socks(socks) => {
                Box::pin(socks.call(server).map_ok(MaybeHttpsStream::Http).err_into())
            }
            Self::Tunnel(tunnel) => Box::pin(tunnel.call(server).err_into()),
        }
    }
}
