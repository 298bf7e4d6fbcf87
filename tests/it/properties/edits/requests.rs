//! A gateway with its servers, and a request of each kind, which can wait until an edit is live.

use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;

use http::HeaderValue;
use portcullis_testing::backend::{After, Backend};
use portcullis_testing::certificates::Authority;
use portcullis_testing::client::Client;
use portcullis_testing::grpc::{Grpc, message_of};
use portcullis_testing::http2::post;
use portcullis_testing::message::Response;
use portcullis_testing::{TEST_TIMEOUT, eventually, ports};

use super::manifests::{marker, services};
use crate::fixtures::gateway::{Gateway, Setup};

#[derive(Clone, Copy, Debug)]
pub enum Kind {
    /// Waits for this host's authentication service.
    Guarded(&'static str),
    /// Waits for its body, which the gateway buffers.
    Upload(&'static str),
    /// Waits for its backend's 404, which the default backend replaces.
    ErrorPage,
    Grpc,
    Tls,
    Tcp,
    Udp,
}

pub const KINDS: [Kind; 11] = [
    Kind::Guarded("ingress.test"),
    Kind::Guarded("outer.test"),
    Kind::Guarded("route.test"),
    Kind::Guarded("listener.test"),
    Kind::Upload("ingress.test"),
    Kind::Upload("route.test"),
    Kind::ErrorPage,
    Kind::Grpc,
    Kind::Tls,
    Kind::Tcp,
    Kind::Udp,
];

/// Blocks clients and servers during an edit.
#[derive(Default)]
pub struct Pause {
    is_on: AtomicBool,
    waiting: AtomicUsize,
}

impl Pause {
    pub fn start(&self) {
        self.waiting.store(0, Ordering::SeqCst);
        self.is_on.store(true, Ordering::SeqCst);
    }

    pub fn end(&self) {
        self.is_on.store(false, Ordering::SeqCst);
    }

    pub fn is_over(&self) -> bool {
        !self.is_on.load(Ordering::SeqCst)
    }

    pub fn waiting(&self) -> usize {
        self.waiting.load(Ordering::SeqCst)
    }

    fn wait(&self) {
        self.waiting.fetch_add(1, Ordering::SeqCst);
        eventually("the end of the edit", || self.is_over());
    }
}

pub struct Site {
    gateway: Gateway,
    /// The port of the TCPRoute and the UDPRoute.
    relayed: SocketAddr,
    pause: Arc<Pause>,
    mirror: Backend,
    _others: [Backend; 4],
}

/// Returns a server that responds with its name, and with 404 for `/missing`. It waits first if
/// `X-Wait` names it.
fn server(name: &'static str, pause: &Arc<Pause>) -> Backend {
    let pause = pause.clone();
    Backend::on_request(move |request, wire| {
        if request.field("x-wait") == Some(name) {
            pause.wait();
        }

        let is_missing = name == "web" && request.target == "/missing";
        let status = if is_missing { 404 } else { 200 };
        let length = name.len();
        let response = format!("HTTP/1.1 {status} \r\nContent-Length: {length}\r\n\r\n{name}");
        wire.send(response)
            .map_or(After::Close, |()| After::KeepAlive)
    })
}

fn udp_echo() -> SocketAddr {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    let address = socket.local_addr().unwrap();
    thread::spawn(move || {
        while let Ok((_, client)) = socket.recv_from(&mut [0]) {
            let _ = socket.send_to(&[1], client);
        }
    });
    address
}

fn expect(response: Option<Response>, text: &str) -> Result<(), String> {
    let response = response.ok_or("the connection was closed")?;
    if response.text() != text {
        return Err(format!("{}: {}", response.status, response.text()));
    }
    Ok(())
}

impl Site {
    pub fn start(routes: &str, pause: &Arc<Pause>) -> Self {
        let pair = Authority::new("test")
            .leaf(&["grpc.test", "tls.test"])
            .issue();
        let [web, auth, mirror, pages] =
            ["web", "auth", "mirror", "pages"].map(|name| server(name, pause));
        let secured = Backend::secured_echo(&pair);

        let mut yaml = services("udp", udp_echo(), "UDP");
        for (endpoint, roles) in [
            (
                web.address(),
                "marker ingress canary outer inner http filtered tcp",
            ),
            (
                auth.address(),
                "ingress-auth inner-auth listener-auth http-auth grpc-auth",
            ),
            (mirror.address(), "ingress-mirror inner-mirror http-mirror"),
            (pages.address(), "pages"),
            (secured.address(), "tls"),
            (Grpc::plain().address(), "grpc"),
        ] {
            yaml.extend(roles.split(' ').map(|role| services(role, endpoint, "TCP")));
        }

        let [relayed] = ports::free_addresses();
        let gateway = Setup::new()
            .workers(2)
            .setting("log-level: warn\naccess-log: false")
            .setting(&format!(
                "gateway-ports: '53:{0}, 53:{0}/udp'",
                relayed.port()
            ))
            .secret("edge", &pair)
            .manifest(yaml)
            .named("routes.yaml", routes)
            .start();

        Self {
            gateway,
            relayed,
            pause: pause.clone(),
            mirror,
            _others: [web, auth, pages, secured],
        }
    }

    /// Replaces the routes, and waits until the new ones are live.
    pub fn apply(&self, routes: &str, edit: usize) {
        self.gateway.write("routes.yaml", routes);
        eventually("the edit", || {
            self.gateway.client().get(&marker(edit), "/").status == 200
        });
    }

    pub fn send(&self, kind: Kind) -> Result<(), String> {
        self.exchange(kind, "/", None)
    }

    /// Sends a request that waits for the end of the pause.
    pub fn send_slowly(&self, kind: Kind, edit: usize) -> Result<(), String> {
        self.exchange(kind, &slow_path(kind, edit), Some(&self.pause))
    }

    /// Waits until the mirrors have all requests that have waited during `edit`.
    pub fn wait_for_mirrors(&self, edit: usize) {
        let mirrored = KINDS.into_iter().filter(|kind| match kind {
            Kind::Guarded(host) | Kind::Upload(host) => *host != "listener.test",
            _ => false,
        });
        for path in mirrored.map(|kind| slow_path(kind, edit)) {
            eventually(&format!("the mirror request for {path}"), || {
                self.mirror.lines().iter().any(|line| line.ends_with(&path))
            });
        }
    }

    fn exchange(&self, kind: Kind, path: &str, pause: Option<&Pause>) -> Result<(), String> {
        let slow = |server| if pause.is_some() { server } else { "none" };
        let wait = || {
            if let Some(pause) = pause {
                pause.wait();
            }
        };

        match kind {
            Kind::Guarded(host) => expect(
                get(&mut self.gateway.client(), host, path, slow("auth")),
                "web",
            ),
            Kind::Upload(host) => self.upload(host, path, wait),
            Kind::ErrorPage => {
                let client = &mut self.gateway.client();
                expect(
                    get(client, "ingress.test", "/missing", slow("web")),
                    "pages",
                )
            }
            Kind::Grpc => self.call(slow("auth")),
            Kind::Tls => {
                let client = Client::try_tls(self.gateway.https, Some("tls.test"), &[]);
                relay(client.map_err(|error| error.to_string())?, "GET /", wait)
            }
            Kind::Tcp => relay(Client::plain(self.relayed), "web", wait),
            Kind::Udp => self.send_datagrams(wait),
        }
    }

    fn upload(&self, host: &str, path: &str, wait: impl Fn()) -> Result<(), String> {
        let mut client = self.gateway.client();
        client.send(format!(
            "POST {path} HTTP/1.1\r\nHost: {host}\r\nContent-Length: 4\r\nExpect: 100-continue\r\n\r\n"
        ));
        // `100 Continue` shows that the request has its route.
        expect(client.next_response(), "")?;

        wait();
        client.send("body");
        expect(client.next_response(), "web")
    }

    fn call(&self, slow: &'static str) -> Result<(), String> {
        let mut request = post("grpc.test", "/test.Echo/Say");
        for (name, value) in [("content-type", "application/grpc"), ("x-wait", slow)] {
            request
                .headers_mut()
                .insert(name, HeaderValue::from_static(value));
        }

        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        let response = runtime.block_on(async {
            let mut client = self.gateway.http2("grpc.test").await;
            client.ask(request, message_of(b"hello"), None).await
        });
        match response {
            Ok(response) if response.trailers.get("grpc-status") == Some("0") => Ok(()),
            other => Err(format!("{other:?}")),
        }
    }

    fn send_datagrams(&self, wait: impl Fn()) -> Result<(), String> {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        socket.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        let ask = || {
            socket.send_to(&[0], self.relayed).unwrap();
            socket
                .recv(&mut [0])
                .map(drop)
                .map_err(|error| error.to_string())
        };

        ask()?;
        wait();
        ask()
    }
}

fn slow_path(kind: Kind, edit: usize) -> String {
    format!("/{edit}/{kind:?}").replace(['(', '"', ')'], "-")
}

/// `slow` is the name of the server that waits.
fn get(client: &mut Client, host: &str, path: &str, slow: &str) -> Option<Response> {
    client.send(format!(
        "GET {path} HTTP/1.1\r\nHost: {host}\r\nX-Wait: {slow}\r\n\r\n"
    ));
    client.next_response()
}

/// Uses a relayed connection before and after the wait.
fn relay(mut client: Client, text: &str, wait: impl Fn()) -> Result<(), String> {
    expect(get(&mut client, "a", "/", "none"), text)?;
    wait();
    expect(get(&mut client, "a", "/", "none"), text)
}
