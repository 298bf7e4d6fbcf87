//! Runs clients in measurement windows. One line on standard input starts a window, and the next
//! one ends it.
//!
//! No operation is in flight between windows, so the server's CPU time belongs exactly to the
//! counted operations.

use std::cell::{Cell, RefCell};
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::task::{JoinSet, coop};
use tokio::time::{sleep, timeout};

use crate::certificates::hostname;
use crate::client::Client;
use crate::client::grpc::Grpc;
use crate::client::grpc_web::GrpcWeb;
use crate::client::http1::{Handshakes, KeepAlive, NewTokens, Request};
use crate::client::http2::Http2;
use crate::client::http3::Http3;
use crate::client::tls::{Connector, KeyExchange};
use crate::client::websocket::WebSocket;
use crate::credentials::{Issuer, PASSWORD, WRONG_PASSWORD};
use crate::schedule::Schedule;
use crate::tally::Tally;

const TIMEOUT: Duration = Duration::from_secs(10);
const GRPC_METHOD: &str = "/bench.Echo/Echo";

#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Options {
    port: u16,
    /// The client certificate and its key, which also signs tokens.
    identity: PathBuf,
    operation: Operation,
    key_exchange: KeyExchange,
    connections: usize,
    /// The number of concurrent streams per connection.
    streams: usize,
    /// The number of messages per gRPC call.
    messages: usize,
    /// Number of hosts that handshakes and browsers choose from.
    hosts: usize,
    /// Operations per second. Default: each client continues as soon as it has a response.
    rate: Option<f64>,
    /// Additional connections that stay open after one request.
    idle: u32,
}

#[derive(serde::Deserialize)]
#[serde(rename_all = "lowercase")]
enum Operation {
    #[serde(rename = "browser-http1")]
    BrowserHttp1,
    #[serde(rename = "browser-http2")]
    BrowserHttp2,
    Handshake,
    Http1,
    Download,
    #[serde(rename = "small-file")]
    SmallFile,
    #[serde(rename = "large-file")]
    LargeFile,
    Upload,
    WebSocket,
    Http2,
    Grpc,
    #[serde(rename = "grpc-web")]
    GrpcWeb,
    Http3,
    Password,
    Token,
    #[serde(rename = "new-tokens")]
    NewTokens,
    Gzip,
    Brotli,
}

pub async fn run(options: Options) -> Result<()> {
    let host = &hostname(0);
    let connector = |alpn| Connector::new(options.port, alpn, options.key_exchange);
    let buffered = |alpn| {
        connector(alpn).map(|connector| Connector {
            read_buffer: 64 << 10,
            ..connector
        })
    };
    let http1 = |request| Ok(vec![KeepAlive::new(buffered("http/1.1")?, request)]);
    let any_host = || hostname(fastrand::usize(..options.hosts));
    let expect_refusal = async |wrong: &str| {
        let mut client = KeepAlive::new(connector("http/1.1")?, Request::authorized(host, wrong));
        let result = timeout(TIMEOUT, client.exchange()).await?;
        ensure!(
            result.is_err_and(|error| error.to_string() == "status 401"),
            "wrong credentials do not get 401"
        );
        Ok(())
    };
    let issuer = || Issuer::load(&options.identity);
    match options.operation {
        Operation::BrowserHttp1 => {
            drive(&options, async || http1(Request::of_browser(&any_host()))).await
        }
        Operation::BrowserHttp2 => {
            drive(&options, async || {
                Ok(vec![
                    Http2::of_browser(&buffered("h2")?, &any_host()).await?;
                    options.streams
                ])
            })
            .await
        }
        Operation::Handshake => {
            drive(&options, async || {
                Ok(vec![Handshakes::new(
                    connector("http/1.1")?.with_certificate(&options.identity)?,
                    options.hosts,
                    options.key_exchange,
                )])
            })
            .await
        }
        Operation::Http1 => drive(&options, async || http1(Request::small(host))).await,
        Operation::Download => drive(&options, async || http1(Request::download(host))).await,
        Operation::SmallFile => drive(&options, async || http1(Request::small_file(host))).await,
        Operation::LargeFile => drive(&options, async || http1(Request::large_file(host))).await,
        Operation::Upload => drive(&options, async || http1(Request::upload(host))).await,
        Operation::Password => {
            expect_refusal(WRONG_PASSWORD).await?;
            drive(&options, async || {
                http1(Request::authorized(host, PASSWORD))
            })
            .await
        }
        Operation::Token => {
            expect_refusal(&Issuer::forger()?.token()?).await?;
            drive(&options, async || {
                http1(Request::authorized(host, &issuer()?.token()?))
            })
            .await
        }
        Operation::NewTokens => {
            drive(&options, async || {
                let client = KeepAlive::new(buffered("http/1.1")?, Request::small(host));
                Ok(vec![NewTokens(client, issuer()?)])
            })
            .await
        }
        Operation::Gzip => drive(&options, async || http1(Request::compressed(host, "gzip"))).await,
        Operation::Brotli => drive(&options, async || http1(Request::compressed(host, "br"))).await,
        Operation::WebSocket => {
            drive(&options, async || {
                Ok(vec![
                    WebSocket::connect(&connector("http/1.1")?, host).await?,
                ])
            })
            .await
        }
        Operation::Http2 => {
            drive(&options, async || {
                Ok(vec![
                    Http2::connect(&buffered("h2")?, host, "/small").await?;
                    options.streams
                ])
            })
            .await
        }
        Operation::Grpc => {
            drive(&options, async || {
                let connection = Http2::connect(&buffered("h2")?, host, GRPC_METHOD).await?;
                Ok((0..options.streams)
                    .map(|_| Grpc::new(connection.clone(), options.messages))
                    .collect())
            })
            .await
        }
        Operation::GrpcWeb => {
            drive(&options, async || {
                let connection = Http2::of_script(&buffered("h2")?, host, GRPC_METHOD).await?;
                Ok(vec![GrpcWeb(connection); options.streams])
            })
            .await
        }
        Operation::Http3 => {
            drive(&options, async || {
                Ok(vec![
                    Http3::connect(&connector("h3")?, host).await?;
                    options.streams
                ])
            })
            .await
        }
    }
}

/// Runs the load. `connect` returns the clients that share one connection.
async fn drive<C: Client>(
    options: &Options,
    connect: impl AsyncFn() -> Result<Vec<C>>,
) -> Result<()> {
    let mut idle = open_idle(options)
        .await
        .context("opening idle connections")?;
    let mut clients = Vec::new();
    for _ in 0..options.connections {
        clients.extend(timeout(TIMEOUT, connect()).await.context("connecting")??);
    }
    println!("ready");

    let mut commands = BufReader::new(tokio::io::stdin()).lines();
    while commands.next_line().await?.is_some() {
        let schedule = options.rate.map(Schedule::new).transpose()?;
        let window = Rc::new(Window {
            schedule,
            ..Window::default()
        });
        let mut tasks = JoinSet::new();
        for client in clients {
            tasks.spawn_local(window.clone().repeat(client));
        }
        commands.next_line().await?;
        window.end.set(Some(Instant::now()));
        let finished = timeout(TIMEOUT, tasks.join_all())
            .await
            .context("waiting for the last responses")?;
        clients = finished.into_iter().collect::<Result<_>>()?;

        let mut tally = window.tally.take();
        // Once the task's cooperative budget is used up, Tokio would report a closed socket as
        // pending.
        let closed =
            coop::unconstrained(async { idle.extract_if(.., |client| !client.is_open()).count() })
                .await;
        (0..closed).for_each(|_| tally.fail("idle connection closed"));
        println!("{}", tally.summary());
    }
    // This gives the connection tasks time to send CONNECTION_CLOSE, which the kernel doesn't do
    // for QUIC.
    drop(clients);
    sleep(Duration::from_millis(5)).await;
    Ok(())
}

async fn open_idle(options: &Options) -> Result<Vec<KeepAlive>> {
    let connector = Connector::new(options.port, "http/1.1", options.key_exchange)?;
    let open = async |index: u32| {
        // One source address has too few ports.
        let source = Some(Ipv4Addr::from_bits(
            Ipv4Addr::new(127, 2, 0, 1).to_bits() + index / 1000,
        ));
        let mut client = KeepAlive::new(
            Connector {
                source,
                ..connector.clone()
            },
            Request::small(&hostname(0)),
        );
        timeout(TIMEOUT, client.exchange()).await??;
        Ok(client)
    };
    stream::iter(0..options.idle)
        .map(open)
        .buffer_unordered(32)
        .try_collect()
        .await
}

#[derive(Default)]
struct Window {
    schedule: Option<Schedule>,
    end: Cell<Option<Instant>>,
    tally: RefCell<Tally>,
}

impl Window {
    async fn repeat<C: Client>(self: Rc<Self>, mut client: C) -> Result<C> {
        loop {
            let start = match &self.schedule {
                Some(schedule) => schedule.next().await?,
                None => Instant::now(),
            };
            if self.end.get().is_some_and(|end| start >= end) {
                return Ok(client);
            }
            match client.exchange().await {
                Ok(()) => self
                    .tally
                    .borrow_mut()
                    .succeed(start.elapsed(), client.quantity()),
                Err(error) => {
                    self.tally.borrow_mut().fail(&error.to_string());
                    // A broken connection fails without yielding.
                    sleep(Duration::from_millis(5)).await;
                }
            }
        }
    }
}
