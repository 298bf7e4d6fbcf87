//! Connections for the gateway's own requests: to CAs, OCSP responders, token issuers and collectors
//! (`docs/adr/0055-outgoing-connections.md`). Connections to backends are in `portcullis_net::connect`.
//!
//! The caller sets the timeout; dropping the future closes all sockets.

mod address;
mod happy_eyeballs;
pub mod lookup;
mod proxy;
#[cfg(test)]
mod tests;
pub(crate) mod variables;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, LazyLock};

use futures_util::future::BoxFuture;
use http::header::{HOST, PROXY_AUTHORIZATION, USER_AGENT};
use http::{Method, Request, request};
use ipnet::IpNet;
use tokio::net::TcpStream;

use crate::names::http_url::{HttpUrl, ResponderHost};
pub use address::is_permitted;
use proxy::Proxy;
pub use proxy::ProxyError;
use variables::Variables;

/// Restrictions and route of one connection.
#[derive(Clone, Copy, Debug)]
pub struct Rules<'a> {
    /// For the URL of a tenant: its address must be public or in one of these networks.
    pub public_or: Option<&'a [IpNet]>,
    /// Replaces the proxies of the environment. It resolves host names, so it must check their addresses itself.
    pub proxy: Option<&'a HttpUrl>,
}

impl Rules<'_> {
    /// For a URL of the operator.
    pub const TRUSTED: Self = Self { public_or: None, proxy: None };

    fn permit(&self, address: IpAddr) -> bool {
        self.public_or.is_none_or(|allowed| is_permitted(address, allowed))
    }
}

/// Messages contain neither text of a server nor credentials of a proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConnectError {
    #[error("the host name cannot be resolved")]
    Resolve,
    #[error("the address is not public")]
    AddressRefused,
    #[error("cannot connect: {0}")]
    Connect(io::ErrorKind),
    #[error(transparent)]
    Proxy(#[from] ProxyError),
}

/// A connection for requests to one origin, before TLS.
#[derive(Debug)]
pub struct Connection {
    pub stream: TcpStream,
    /// Address of the server or of the proxy.
    pub peer: IpAddr,
    authority: String,
    /// The proxy that reads the requests, if there is no tunnel.
    forwarder: Option<Proxy>,
}

impl Connection {
    fn new(stream: TcpStream, url: &HttpUrl, forwarder: Option<&Proxy>) -> Result<Self, ConnectError> {
        let peer = stream.peer_addr().map_err(|error| ConnectError::Connect(error.kind()))?.ip();
        Ok(Self { stream, peer, authority: url.authority(), forwarder: forwarder.cloned() })
    }

    /// Starts a request for `path`, in the form that the peer requires (RFC 9112, section 3.2).
    pub fn request(&self, method: Method, path: &str) -> request::Builder {
        let request =
            Request::builder().method(method).header(HOST, &self.authority).header(USER_AGENT, "portcullis");
        let Some(proxy) = &self.forwarder else { return request.uri(path) };
        let request = request.uri(format!("http://{}{path}", self.authority));
        proxy.authorization.iter().fold(request, |request, value| request.header(PROXY_AUTHORIZATION, value))
    }
}

/// Connects to the origin of `url` with the resolver and the proxy variables of the system.
pub async fn connect(url: &HttpUrl, rules: Rules<'_>) -> Result<Connection, ConnectError> {
    Connector::system().connect(url, rules).await
}

/// Like [`connect`], for the URL of a tenant whose `addresses` the caller has resolved and checked.
pub async fn connect_to(url: &HttpUrl, addresses: Vec<SocketAddr>) -> Result<Connection, ConnectError> {
    Connector::system().connect_to(url, addresses).await
}

/// Whether the proxy variables of the system let connections to `url` leave directly.
pub fn is_direct(url: &HttpUrl) -> bool {
    matches!(Connector::system().variables.proxy_for(url), Ok(None))
}

/// For protocols that do not pass through HTTP proxies.
pub async fn connect_directly(target: impl lookup::Destination) -> io::Result<TcpStream> {
    let invalid = || io::Error::new(io::ErrorKind::InvalidInput, "expected HOST:PORT");
    let (host, port) = target.host_and_port().ok_or_else(invalid)?;
    let addresses = lookup::addresses(host, port).await?;
    happy_eyeballs::race(addresses, open).await.unwrap_or_else(|| Err(io::ErrorKind::NotFound.into()))
}

/// Resolves a host name and a port.
pub type Resolve = Arc<dyn Fn(String, u16) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> + Send + Sync>;

#[derive(Clone)]
pub struct Connector {
    resolve: Resolve,
    variables: Arc<Variables>,
}

impl Connector {
    pub fn system() -> &'static Self {
        static SYSTEM: LazyLock<Connector> = LazyLock::new(|| Connector {
            resolve: Arc::new(|host, port| Box::pin(async move { lookup::addresses(&host, port).await })),
            variables: Variables::read(|name| Some(std::env::var_os(name)?.to_string_lossy().into())).into(),
        });
        &SYSTEM
    }

    /// Ignores the environment.
    pub fn with_resolver(resolve: Resolve) -> Self {
        Self { resolve, variables: Arc::default() }
    }

    pub async fn connect(&self, url: &HttpUrl, rules: Rules<'_>) -> Result<Connection, ConnectError> {
        if matches!(url.host, ResponderHost::Address(address) if !rules.permit(address)) {
            return Err(ConnectError::AddressRefused);
        }
        if let Some(proxy) = rules.proxy {
            return self.by_name(&Proxy::without_credentials(proxy), url).await;
        }
        if let Some(proxy) = self.variables.proxy_for(url)?.filter(|_| rules.public_or.is_none()) {
            return self.by_name(proxy, url).await;
        }
        self.connect_to(url, self.addresses(url, rules).await?).await
    }

    async fn connect_to(
        &self,
        url: &HttpUrl,
        addresses: Vec<SocketAddr>,
    ) -> Result<Connection, ConnectError> {
        let stream = match self.variables.proxy_for(url)? {
            None => direct(addresses).await?,
            Some(proxy) => self.by_checked_address(proxy, addresses).await?,
        };
        Connection::new(stream, url, None)
    }

    /// The proxy resolves the name. Plain HTTP needs no tunnel, and many proxies allow none to port 80.
    async fn by_name(&self, proxy: &Proxy, url: &HttpUrl) -> Result<Connection, ConnectError> {
        let mut stream = self.reach(proxy).await?;
        if url.https {
            proxy.tunnel(&mut stream, &url.host_and_port()).await?;
        }
        Connection::new(stream, url, (!url.https).then_some(proxy))
    }

    /// The proxy gets an address, because a second resolution could return one that was not checked. That takes a
    /// tunnel also for plain HTTP: a proxy would replace `Host` by the address.
    async fn by_checked_address(
        &self,
        proxy: &Proxy,
        addresses: Vec<SocketAddr>,
    ) -> Result<TcpStream, ConnectError> {
        let tunnel = |address: SocketAddr| async move {
            let mut stream = self.reach(proxy).await?;
            proxy.tunnel(&mut stream, &address.to_string()).await.map(|()| stream)
        };
        match happy_eyeballs::race(addresses, tunnel).await {
            None => Err(ProxyError::NameUnchecked.into()),
            Some(Err(ProxyError::Status(403 | 405))) => Err(ProxyError::AddressTunnel.into()),
            Some(stream) => Ok(stream?),
        }
    }

    async fn reach(&self, proxy: &Proxy) -> Result<TcpStream, ProxyError> {
        let addresses = self.addresses(&proxy.url, Rules::TRUSTED).await.unwrap_or_default();
        direct(addresses).await.map_err(|error| match error {
            ConnectError::Connect(kind) => ProxyError::Connect(kind),
            _ => ProxyError::Resolve,
        })
    }

    /// The permitted addresses of the host. Empty if its name cannot be resolved.
    async fn addresses(&self, url: &HttpUrl, rules: Rules<'_>) -> Result<Vec<SocketAddr>, ConnectError> {
        let mut addresses = match &url.host {
            ResponderHost::Address(address) => vec![SocketAddr::new(*address, url.port)],
            ResponderHost::Name(name) => (self.resolve)(name.clone(), url.port).await.unwrap_or_default(),
        };
        if addresses.is_empty() {
            return Ok(addresses);
        }
        addresses.retain(|address| rules.permit(address.ip()));
        if addresses.is_empty() { Err(ConnectError::AddressRefused) } else { Ok(addresses) }
    }
}

async fn direct(addresses: Vec<SocketAddr>) -> Result<TcpStream, ConnectError> {
    let stream = happy_eyeballs::race(addresses, open).await.ok_or(ConnectError::Resolve)?;
    stream.map_err(|error| ConnectError::Connect(error.kind()))
}

async fn open(address: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}
