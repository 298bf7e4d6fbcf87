//! A connection to a Valkey or Redis server, which has a sorted set of clients for each namespace.

use std::io;
use std::time::{Duration, Instant};

use portcullis_base::outgoing::connect_directly;
use portcullis_snapshot::limit_server::LimitServer;
use portcullis_tls::client::{Alpn, ClientTlsError};
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, FromRedisValue, Pipeline, RedisConnectionInfo, RedisError};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::JoinSet;

use crate::exchange::limiter::Limiter;
use crate::exchange::limiter::pending::{Batch, Digest};

/// Sent with each call, so that it never matters which scripts the server has cached.
const ADD: &str = include_str!("add.lua");
const NAMESPACES: &str = "portcullis:limits";
/// What a new connection reads of the clients that are furthest from idle. Namespaces get equal shares.
const MAX_LOADED_NAMESPACES: usize = 1024;
const MAX_LOADED_CLIENTS: usize = 65_536;

const LACKS_RIGHT: &str = "it denies a command or key: give the user the rights in docs/rate-limits.md";
const IS_CLUSTER: &str = "it runs in cluster mode, which is not supported: name a single server";
/// Phrases in the errors of a server, and what they mean.
const KNOWN_ERRORS: [(&str, &str); 12] = [
    ("DB index", "it has no database with the number in rate-limit-server"),
    ("unknown command", "it lacks a command, such as EVAL: use a server with scripts enabled"),
    ("without any password", "it has no password: set one, or remove it from rate-limit-server-secret"),
    ("cluster mode", IS_CLUSTER),
    ("CROSSSLOT", IS_CLUSTER),
    ("CLUSTERDOWN", IS_CLUSTER),
    ("MOVED ", IS_CLUSTER),
    ("NOPERM", LACKS_RIGHT),
    ("ACL failure", LACKS_RIGHT),
    ("executing the script can't", LACKS_RIGHT),
    ("READONLY", "it is a read-only replica: name the primary in rate-limit-server"),
    ("OOM ", "it is out of memory: raise its maxmemory"),
];

/// Messages contain no text of the server, which can repeat the arguments of a command.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    #[error("no response within rate-limit-server-timeout")]
    Timeout,
    #[error("cannot connect: {0}")]
    Connect(#[from] io::Error),
    #[error("TLS failed: {0}")]
    Tls(#[from] ClientTlsError),
    #[error("it requires another password or user name in rate-limit-server-secret")]
    Password,
    #[error("{0}")]
    Known(&'static str),
    #[error("it responds with the error {0}")]
    Rejected(String),
    #[error("the connection was closed; check whether the server requires TLS or a client certificate")]
    Closed,
    #[error("its response is not that of Valkey or Redis")]
    Response,
}

impl From<RedisError> for ServerError {
    fn from(error: RedisError) -> Self {
        let text = format!("{} {}", error.code().unwrap_or_default(), error.detail().unwrap_or_default());
        if let Some((_, meaning)) = KNOWN_ERRORS.iter().find(|(phrase, _)| text.contains(phrase)) {
            return Self::Known(meaning);
        }
        match error.code() {
            Some("NOAUTH" | "WRONGPASS") => Self::Password,
            Some(code) => {
                Self::Rejected(code.chars().take_while(char::is_ascii_uppercase).take(20).collect())
            }
            None if error.is_io_error() => Self::Closed,
            None => Self::Response,
        }
    }
}

pub struct Connection {
    commands: MultiplexedConnection,
    /// Reads and writes the socket until it is dropped.
    _driver: JoinSet<()>,
}

impl Connection {
    /// Also passes the counts of the server to `limiter`, so that a new replica grants no new burst.
    pub async fn open(server: &LimitServer, limiter: &Limiter) -> Result<Self, ServerError> {
        let url = &server.url;
        let tcp = connect_directly((url.host.as_str(), url.port)).await?;
        tcp.set_nodelay(true)?;
        let peer = tcp.peer_addr()?.ip();
        let mut connection = match &server.tls {
            Some(tls) => Self::over(tls.connect(tcp, &url.host, peer, Alpn::None).await?).await?,
            None => Self::over(tcp).await?,
        };
        let mut setup = Pipeline::new();
        if let Some(account) = &server.account {
            setup
                .cmd("AUTH")
                .arg(account.username.as_ref().map(|name| name.as_slice()))
                .arg(account.password.as_slice());
        }
        if url.database != 0 {
            setup.cmd("SELECT").arg(url.database);
        }
        connection.call::<()>(&setup).await?;
        connection.load(limiter).await?;
        Ok(connection)
    }

    async fn over(stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) -> Result<Self, RedisError> {
        let info = RedisConnectionInfo::default().set_skip_set_lib_name();
        let config = AsyncConnectionConfig::new().set_response_timeout(None);
        let (commands, driver) = MultiplexedConnection::new_with_config(&info, stream, config).await?;
        Ok(Self { commands, _driver: JoinSet::from_iter([driver]) })
    }

    async fn load(&mut self, limiter: &Limiter) -> Result<(), ServerError> {
        let mut list = Pipeline::new();
        list.cmd("ZREVRANGE").arg(NAMESPACES).arg(0).arg(MAX_LOADED_NAMESPACES - 1);
        let namespaces = self.call::<Vec<String>>(&list).await?.concat();
        let [(seconds, microseconds)] = self.call::<(u32, u32)>(Pipeline::new().cmd("TIME")).await?[..]
        else {
            return Err(ServerError::Response);
        };
        let server_time = Duration::from_secs(seconds.into()) + Duration::from_micros(microseconds.into());
        let (now, mut read) = (Instant::now(), Pipeline::new());
        for namespace in &namespaces {
            let last = (MAX_LOADED_CLIENTS / namespaces.len()).saturating_sub(1);
            read.cmd("ZREVRANGE").arg(clients_of(namespace)).arg(0).arg(last).arg("WITHSCORES");
        }
        for (namespace, clients) in namespaces.iter().zip(self.call::<Vec<(Vec<u8>, f64)>>(&read).await?) {
            for (digest, arrival) in clients {
                let Ok(digest) = digest.try_into().map(Digest) else { continue };
                limiter.merge(
                    namespace,
                    digest,
                    Duration::from_micros(arrival as u64).saturating_sub(server_time),
                    now,
                );
            }
        }
        Ok(())
    }

    /// Adds `batch` to the counts of the server, and passes the results to `limiter`.
    pub async fn add(&mut self, batch: &Batch, limiter: &Limiter) -> Result<(), ServerError> {
        let (mut calls, now) = (Pipeline::new(), Instant::now());
        for (namespace, clients) in &batch.namespaces {
            call_script(&mut calls, namespace);
            for (Digest(digest), usage) in clients {
                let age = now.saturating_duration_since(usage.first).as_micros();
                calls
                    .arg(digest.as_slice())
                    .arg(usage.cost.as_nanos().div_ceil(1000).to_string())
                    .arg(age.to_string());
            }
        }
        if batch.namespaces.is_empty() {
            // Unlike PING, this fails if the server is read-only, full or denies scripts.
            call_script(&mut calls, "");
        }
        let (results, now) = (self.call::<Vec<u64>>(&calls).await?, Instant::now());
        for ((namespace, clients), times) in batch.namespaces.iter().zip(results) {
            for ((digest, _), ahead) in clients.iter().zip(times) {
                limiter.merge(namespace, *digest, Duration::from_micros(ahead), now);
            }
        }
        Ok(())
    }

    /// Returns the result of each command, or the first error.
    async fn call<T: FromRedisValue>(&mut self, commands: &Pipeline) -> Result<Vec<T>, ServerError> {
        if commands.is_empty() {
            return Ok(Vec::new());
        }
        let values = self.commands.send_packed_commands(commands, 0, commands.len()).await?;
        let convert = |value: redis::Value| {
            T::from_redis_value(value.extract_error()?).map_err(|_| ServerError::Response)
        };
        values.into_iter().map(convert).collect()
    }
}

fn call_script(calls: &mut Pipeline, namespace: &str) {
    let clients = clients_of(namespace);
    let keys = [&clients, NAMESPACES, &format!("{clients}:clock")];
    calls.cmd("EVAL").arg(ADD).arg(keys.len()).arg(&keys).arg(namespace);
}

fn clients_of(namespace: &str) -> String {
    format!("{NAMESPACES}:{namespace}")
}
