//! UDP services (`udp-services-configmap`).

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::thread;
use std::time::Duration;

use portcullis_net::udp::dropped;
use portcullis_testing::process::freeze;
use portcullis_testing::{TEST_TIMEOUT, eventually, ports};
use rustix::process::{Pid, Signal, kill_process};

use crate::fixtures::gateway::{Gateway, Setup};

const DROPPED: &str = "portcullis_udp_datagrams_dropped_total";

/// Starts a backend that echoes datagrams with their source port.
fn backend() -> SocketAddr {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    let address = socket.local_addr().unwrap();
    thread::spawn(move || {
        let mut buffer = [0; 2048];
        while let Ok((length, from)) = socket.recv_from(&mut buffer) {
            let text = String::from_utf8_lossy(&buffer[..length]);
            let _ = socket.send_to(format!("{text} {}", from.port()).as_bytes(), from);
        }
    });
    address
}

/// Returns the Service `dns`, which also has a TCP port with the same number and no endpoints.
fn service(endpoint: SocketAddr) -> String {
    let (ip, port) = (endpoint.ip(), endpoint.port());
    format!(
        "---\napiVersion: v1\nkind: Service\nmetadata: {{name: dns, namespace: default}}\nspec:\n  ports:\n  \
         - {{name: dns-tcp, port: 53, protocol: TCP}}\n  - {{name: dns, port: 53, protocol: UDP}}\n\
         ---\napiVersion: discovery.k8s.io/v1\nkind: EndpointSlice\n\
         metadata: {{name: dns-1, namespace: default, labels: {{kubernetes.io/service-name: dns}}}}\n\
         addressType: IPv4\nports: [{{name: dns-tcp, port: 9, protocol: TCP}}, {{name: dns, port: {port}, protocol: UDP}}]\n\
         endpoints: [{{addresses: [\"{ip}\"], conditions: {{ready: true}}}}]\n"
    )
}

fn config_map(lines: &[(&str, &str)]) -> String {
    let lines = lines
        .iter()
        .map(|(port, service)| format!("\"{port}\": \"{service}\""));
    let lines = lines.collect::<Vec<_>>().join(", ");
    format!(
        "apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: udp, namespace: default}}\ndata: {{{lines}}}\n"
    )
}

fn setup(lines: &[(&str, &str)]) -> Setup {
    let setup = Setup::new()
        .manifest(service(backend()))
        .named("udp.yaml", &config_map(lines));
    setup.setting("udp-services-configmap: default/udp")
}

fn client(port: &str) -> UdpSocket {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket
        .connect(SocketAddr::from((
            Ipv4Addr::LOCALHOST,
            port.parse().unwrap(),
        )))
        .unwrap();
    socket
}

/// Repeats `text` until there is a response. Skips late responses to the repetitions of an earlier
/// text.
fn ask(client: &UdpSocket, text: &str) -> String {
    let mut buffer = [0; 2048];
    client
        .set_read_timeout(Some(Duration::from_millis(100)))
        .unwrap();
    eventually("an answer", || {
        // The datagram is refused while the port is closed.
        let length = client
            .send(text.as_bytes())
            .and_then(|_| client.recv(&mut buffer))
            .ok()?;
        Some(String::from_utf8_lossy(&buffer[..length]).into_owned())
            .filter(|answer| answer.starts_with(text))
    })
}

/// Returns the source port of the session at the backend.
fn session(gateway_answer: &str) -> &str {
    gateway_answer.rsplit(' ').next().unwrap()
}

#[test]
fn sessions_close_when_idle() {
    let [port] = ports::free::<1>().map(|port| port.to_string());
    let gateway = setup(&[(&port, "default/dns:53"), ("x", "y")])
        .setting("proxy-stream-timeout: 4s")
        .start();
    let (one, two) = (client(&port), client(&port));
    let first = ask(&one, "a");
    assert!(first.starts_with("a "), "{first}");
    assert_eq!(session(&ask(&one, "b")), session(&first));
    assert_ne!(session(&ask(&two, "b")), session(&first));
    assert_eq!(gateway.metric("portcullis_relayed_connections_total"), 2.0);
    eventually("the end of both", || {
        gateway.metric("portcullis_relayed_connections") == 0.0
    });
    let line = format!("\"CONNECT udp://:{port} UDP\" 200 ");
    eventually("their lines", || gateway.log().matches(&line).count() == 2);
    // The kernel can give the new session the same port as the first.
    ask(&one, "c");
    assert_eq!(gateway.metric("portcullis_relayed_connections_total"), 3.0);
    let found = gateway.admin("/api/v1/diagnostics");
    assert!(
        found.contains("InvalidService") && !found.contains("PortUnavailable"),
        "{found}"
    );
}

#[test]
fn ports_follow_the_config_map_and_survive_a_restart() {
    let [first, second] = ports::free::<2>().map(|port| port.to_string());
    let gateway = setup(&[(&first, "default/dns:dns")]).start();
    ask(&client(&first), "a");
    gateway.write("udp.yaml", &config_map(&[(&second, "default/dns:53")]));
    ask(&client(&second), "a");
    let is_free =
        |port: &str| UdpSocket::bind((Ipv4Addr::LOCALHOST, port.parse().unwrap())).is_ok();
    eventually("the end of the first", || is_free(&first));
    gateway.restart();
    ask(&client(&second), "a");
}

#[test]
fn closes_old_sessions_at_the_limit() {
    let [port] = ports::free::<1>().map(|port| port.to_string());
    let gateway = setup(&[(&port, "default/dns:53")])
        .setting("max-connections: 8")
        .start();
    let clients: Vec<_> = (0..40).map(|_| client(&port)).collect();
    for client in &clients {
        ask(client, "a");
    }
    assert!(gateway.metric("portcullis_relayed_connections") <= 8.0);
}

/// A gateway with a UDP service, whose backend is a socket that the test controls.
struct Relay {
    gateway: Gateway,
    port: String,
    backend: UdpSocket,
}

impl Relay {
    fn start(settings: &[&str]) -> Self {
        let [port] = ports::free::<1>().map(|port| port.to_string());
        let backend = UdpSocket::bind("127.0.0.1:0").unwrap();
        backend.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        let setup = Setup::new()
            .workers(1)
            .manifest(service(backend.local_addr().unwrap()));
        let setup = setup.manifest(config_map(&[(&port, "default/dns:53")]));
        let setup = setup.setting("udp-services-configmap: default/udp");
        let gateway = settings
            .iter()
            .fold(setup, |setup, line| setup.setting(line))
            .start();
        eventually("the port", || gateway.log().contains("UDP service opened"));
        Self {
            gateway,
            port,
            backend,
        }
    }

    fn client(&self) -> UdpSocket {
        let client = client(&self.port);
        client.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        client
    }

    /// Suspends the generation during `send`, so that it finds all datagrams at once.
    fn burst(&self, send: impl FnOnce()) {
        let status = self.gateway.api("status");
        let pid = Pid::from_raw(status["pid"].as_i64().unwrap() as i32).unwrap();
        freeze(pid);
        send();
        kill_process(pid, Signal::CONT).unwrap();
    }

    fn dropped(&self, reason: &str) -> u32 {
        let (metrics, name) = (
            self.gateway.admin("/metrics"),
            format!("{DROPPED}{{reason=\"{reason}\"}} "),
        );
        metrics
            .lines()
            .find_map(|line| line.strip_prefix(&name))
            .unwrap()
            .parse()
            .unwrap()
    }
}

#[test]
fn bursts_are_relayed_in_order_in_both_directions() {
    const BURST: u8 = 150;
    let relay = Relay::start(&[]);
    let client = relay.client();
    let receive = |socket: &UdpSocket| {
        let sources = (0..BURST).map(|number| {
            let mut datagram = [0];
            let (_, source) = socket.recv_from(&mut datagram).unwrap();
            assert_eq!(datagram, [number]);
            source
        });
        sources.reduce(|first, _| first).unwrap()
    };
    // The first burst opens the session.
    for _ in 0..2 {
        relay.burst(|| (0..BURST).for_each(|number| _ = client.send(&[number]).unwrap()));
        let session = receive(&relay.backend);
        relay.burst(|| {
            (0..BURST).for_each(|number| _ = relay.backend.send_to(&[number], session).unwrap())
        });
        receive(&client);
    }
    assert_eq!(relay.gateway.metric(DROPPED), 0.0);
}

#[test]
fn every_datagram_of_an_overload_is_relayed_or_counted() {
    const BURST: u32 = 1000;
    const DATAGRAM: &[u8] = &[0; 30_000];
    let relay = Relay::start(&[]);
    let client = relay.client();
    client.send(b"a").unwrap();
    let (_, session) = relay.backend.recv_from(&mut [0]).unwrap();
    for (sender, to, receiver) in [
        (&client, client.peer_addr().unwrap(), &relay.backend),
        (&relay.backend, session, &client),
    ] {
        let (before, by_kernel) = (relay.gateway.metric(DROPPED), relay.dropped("buffer_full"));
        relay.burst(|| (0..BURST).for_each(|_| _ = sender.send_to(DATAGRAM, to).unwrap()));
        receiver.set_nonblocking(true).unwrap();
        let mut received = 0;
        eventually("the sum of relayed and dropped datagrams", || {
            received += std::iter::from_fn(|| receiver.recv(&mut [0]).ok()).count() as u32;
            let relayed = received + dropped(receiver).unwrap();
            f64::from(relayed) + relay.gateway.metric(DROPPED) - before == f64::from(BURST)
        });
        assert!(received > 0 && relay.dropped("buffer_full") > by_kernel);
    }
}

#[test]
fn datagrams_of_a_denied_client_are_counted() {
    let relay = Relay::start(&["block-cidrs: 127.0.0.1/32"]);
    let client = relay.client();
    relay.burst(|| (0..10).for_each(|_| _ = client.send(b"a").unwrap()));
    eventually("the count", || relay.dropped("session_closed") == 10);
}

#[test]
fn datagrams_beyond_the_connection_limit_are_counted() {
    const CLIENTS: u32 = 40;
    let relay = Relay::start(&["max-connections: 8"]);
    let clients: Vec<_> = (0..CLIENTS).map(|_| relay.client()).collect();
    relay.burst(|| {
        clients
            .iter()
            .for_each(|client| _ = client.send(b"a").unwrap())
    });
    relay.backend.set_nonblocking(true).unwrap();
    let mut received = 0;
    eventually("the sum of relayed and dropped datagrams", || {
        received += std::iter::from_fn(|| relay.backend.recv(&mut [0]).ok()).count() as u32;
        f64::from(received) + relay.gateway.metric(DROPPED) == f64::from(CLIENTS)
    });
    assert!(relay.dropped("connection_limit") > 0);
}
