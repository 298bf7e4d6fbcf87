//! Each documented field, for each kind of backend, as text and as JSON.

use std::collections::BTreeSet;
use std::fs;
use std::io::{Read, Write};
use std::net::{IpAddr, Shutdown, SocketAddr, TcpStream, UdpSocket};
use std::time::SystemTime;

use portcullis_testing::backend::{After, Backend, refusing_address};
use portcullis_testing::certificates::Authority;
use portcullis_testing::client::Client;
use portcullis_testing::grpc::{Grpc, message_of};
use portcullis_testing::hbone::NodeProxy;
use portcullis_testing::tcp::TcpBackend;
use portcullis_testing::{TEST_TIMEOUT, eventually, ports};
use serde_json::{Map, Value, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::{Ingress, service};
use crate::istio::mesh::setup::{JOB, Mesh, WEB, authorization};

const FORMATS: [&str; 2] = ["log-format: text", "log-format: json"];

/// Returns a line's fields under their JSON names, or `None` for a line from the gateway's own log.
fn parse(line: &str) -> Option<Map<String, Value>> {
    if line.starts_with('{') {
        return serde_json::from_str(line)
            .ok()
            .filter(|it: &Map<_, _>| it.contains_key("user_agent"));
    }
    let [start, request, rest, agent @ ..] = &line.split('"').collect::<Vec<_>>()[..] else {
        return None;
    };
    let (timestamp, client) = start
        .trim()
        .split_once(' ')
        .filter(|(_, it)| it.parse::<IpAddr>().is_ok())?;
    let [method, url, protocol] = request.split(' ').collect::<Vec<_>>()[..] else {
        panic!("{line}")
    };
    let (scheme, url) = url.split_once("://").unwrap();
    let (host, path) = url.split_at(url.find(['/', '*']).unwrap_or(url.len()));
    let [status, bytes, duration, named @ ..] = &rest.split_whitespace().collect::<Vec<_>>()[..]
    else {
        panic!("{line}")
    };
    let mut fields = json!({
        "timestamp": timestamp, "level": "INFO", "client": client, "method": method, "host": host, "path": path,
        "protocol": protocol, "tls": matches!(scheme, "https" | "tls"), "status": status.parse::<u16>().unwrap(),
        "bytes": bytes.parse::<u64>().unwrap(), "user_agent": agent.concat(),
        "duration": duration.strip_suffix("ms").unwrap().parse::<f64>().unwrap() / 1e3,
    });
    for (name, value) in named.iter().map(|it| it.split_once('=').unwrap()) {
        let name = match name {
            "id" => "request_id",
            "source" => "source_principal",
            "destination" => "destination_principal",
            same => same,
        };
        fields[name] = value.parse::<u8>().map_or(value.into(), Value::from);
    }
    fields.as_object().cloned()
}

fn lines(gateway: &Gateway) -> Vec<Map<String, Value>> {
    gateway
        .log()
        .split_inclusive('\n')
        .filter_map(|line| parse(line.strip_suffix('\n')?))
        .collect()
}

/// Runs `exchange`, which returns the length of the response body, and compares all fields of its
/// log line. `expected` has the fields that differ from a successful [`get`] of `host`; `null`
/// marks a field that the line must not have.
#[track_caller]
fn check(
    gateway: &Gateway,
    host: &str,
    expected: Value,
    exchange: impl FnOnce() -> usize,
) -> Map<String, Value> {
    let (before, started) = (lines(gateway).len(), SystemTime::now());
    let bytes = exchange();
    eventually(&format!("a line for {host}: {expected}"), || {
        lines(gateway).len() > before
    });
    let (line, ended) = (lines(gateway).swap_remove(before), SystemTime::now());
    let time = SystemTime::from(
        OffsetDateTime::parse(line["timestamp"].as_str().unwrap(), &Rfc3339).unwrap(),
    );
    let whole = ended.duration_since(started).unwrap().as_secs_f64();
    assert!(
        (started..=ended).contains(&time) && line["duration"].as_f64().unwrap() < whole,
        "{line:?}"
    );
    assert_eq!(line["request_id"].as_str().unwrap().len(), 32, "{line:?}");
    let mut all = json!({
        "timestamp": line["timestamp"], "duration": line["duration"], "request_id": line["request_id"],
        "level": "INFO", "client": "127.0.0.1", "method": "GET", "host": host, "path": "/p?q",
        "protocol": "HTTP/1.1", "tls": false, "status": 200, "bytes": bytes, "user_agent": "agent 1",
        "ingress": format!("default/{}", host.split('.').next().unwrap()),
        // The tests in `history` check its content.
        "retried": line.get("retried").filter(|_| host == "retried.example"),
    });
    let fields = all.as_object_mut().unwrap();
    fields.extend(expected.as_object().unwrap().clone());
    fields.retain(|_, value| !value.is_null());
    assert_eq!(&line, fields);
    line
}

fn head(host: &str, fields: &str) -> String {
    format!("GET /p?q HTTP/1.1\r\nHost: {host}\r\nUser-Agent: agent 1\r\n{fields}\r\n")
}

fn get(mut client: Client, host: &str) -> usize {
    client.ask(head(host, "")).body.len()
}

/// Returns the expected fields for a connection that is not parsed as HTTP.
fn relayed(protocol: &str, mut more: Value) -> Value {
    let fields = json!({"method": "CONNECT", "path": "", "protocol": protocol, "user_agent": "", "ingress": null});
    for (name, value) in fields.as_object().unwrap() {
        more.as_object_mut()
            .unwrap()
            .entry(name)
            .or_insert(value.clone());
    }
    more
}

fn site(name: &str) -> Ingress {
    let ingress = Ingress::new(name, &format!("{name}.example")).path("Prefix", "/", name);
    ingress.annotation("ssl-redirect", "false")
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap()
        .block_on(future)
}

#[test]
fn fields_for_http_backends_and_local_responses() {
    let pair = Authority::new("test")
        .leaf(&["grpc.example", "tls.example"])
        .issue();
    let (http1, tls, http2, grpcs) = (
        Backend::echo(),
        Backend::secured_echo(&pair),
        Grpc::plain(),
        Grpc::secured(&pair),
    );
    let upgrade = "HTTP/1.1 101 \r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n";
    let (websocket, down) = (
        Backend::answering(upgrade, After::Close),
        refusing_address(),
    );
    let silent = Backend::on_request(|_, _| After::KeepAlive);
    let port = http1.address().port();
    let external = format!(
        "apiVersion: v1\nkind: Service\nmetadata: {{name: name, namespace: default}}\n\
         spec: {{type: ExternalName, externalName: localhost, ports: [{{port: {port}}}]}}\n"
    );
    let by_name = Ingress::new("name", "name.example").path_to(
        "Prefix",
        "/",
        "name",
        &format!("{{number: {port}}}"),
    );
    let speaking = |name, protocol| site(name).annotation("backend-protocol", protocol);
    let to = |address: SocketAddr| json!({"upstream": address});
    for format in FORMATS {
        let mut setup = Setup::new()
            .setting(format)
            .secret("tls", &pair)
            .manifest(&external)
            .ingress(&by_name);
        for (name, ingress, endpoints) in [
            ("http1", site("http1"), &[http1.address()][..]),
            ("tls", speaking("tls", "HTTPS").tls("tls"), &[tls.address()]),
            ("http2", speaking("http2", "GRPC"), &[http2.address()]),
            (
                "grpc",
                speaking("grpc", "GRPCS").tls("tls"),
                &[grpcs.address()],
            ),
            ("websocket", site("websocket"), &[websocket.address()]),
            ("retried", site("retried"), &[down, http1.address()]),
            ("down", site("down"), &[down]),
            ("silent", site("silent"), &[silent.address()]),
            ("empty", site("empty"), &[]),
            (
                "denied",
                site("denied").annotation("denylist-source-range", "127.0.0.1"),
                &[http1.address()],
            ),
        ] {
            setup = setup.service(name, endpoints).ingress(&ingress);
        }
        let gateway = &setup.start();
        for (host, expected) in [
            ("http1.example", to(http1.address())),
            ("http2.example", to(http2.address())),
            ("tls.example", to(tls.address())),
            (
                "name.example",
                json!({"upstream": format!("localhost:{port}")}),
            ),
            // One of the two requests starts at the endpoint that is down.
            ("retried.example", to(http1.address())),
            ("retried.example", to(http1.address())),
            (
                "down.example",
                json!({"status": 502, "upstream": down, "reason": "upstream_connect_refused"}),
            ),
            (
                "empty.example",
                json!({"status": 503, "reason": "upstream_no_endpoint"}),
            ),
            (
                "denied.example",
                json!({"status": 403, "reason": "source_denied"}),
            ),
            (
                "unknown.example",
                json!({"status": 404, "reason": "no_route", "ingress": null}),
            ),
        ] {
            check(gateway, host, expected, || get(gateway.client(), host));
        }

        let line = check(
            gateway,
            "tls.example",
            json!({"tls": true, "upstream": tls.address()}),
            || get(gateway.tls_client("tls.example"), "tls.example"),
        );
        assert_eq!(
            line["request_id"].as_str(),
            tls.requests().pop().unwrap().field("x-request-id")
        );

        let expected = json!({
            "tls": true, "upstream": grpcs.address(), "method": "POST", "protocol": "HTTP/2.0", "grpc_status": 0,
        });
        check(gateway, "grpc.example", expected, || {
            let call =
                http::Request::post("https://grpc.example/p?q").header("user-agent", "agent 1");
            let call = call
                .header("content-type", "application/grpc")
                .header("te", "trailers")
                .body(())
                .unwrap();
            block_on(async {
                let mut client = gateway.http2("grpc.example").await;
                client
                    .ask(call, message_of(b"hello"), None)
                    .await
                    .unwrap()
                    .body
                    .len()
            })
        });

        check(
            gateway,
            "websocket.example",
            json!({"status": 101, "upstream": websocket.address()}),
            || {
                let upgrade = head(
                    "websocket.example",
                    "Connection: upgrade\r\nUpgrade: websocket\r\n",
                );
                gateway.client().ask(upgrade).body.len()
            },
        );

        check(
            gateway,
            "silent.example",
            json!({"status": 499, "upstream": silent.address()}),
            || {
                let (mut client, before) = (gateway.client(), silent.requests().len());
                client.send(head("silent.example", ""));
                eventually("the request", || silent.requests().len() > before);
                rustix::net::sockopt::set_socket_linger(
                    client.wire.tcp(),
                    Some(Default::default()),
                )
                .unwrap();
                0
            },
        );

        let expected = json!({
            "method": "-", "path": "*", "status": 400, "reason": "malformed_head", "user_agent": "", "ingress": null,
        });
        check(gateway, "", expected, || {
            gateway
                .client()
                .ask("GET / HTTP/1.1\r\nno field\r\n\r\n")
                .body
                .len()
        });
    }
}

#[test]
fn fields_for_relayed_connections() {
    let (tcp, udp) = (TcpBackend::echo(), UdpSocket::bind("127.0.0.1:0").unwrap());
    udp.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    // This alert refuses the ClientHello.
    const ALERT: &[u8] = &[21, 3, 3, 0, 2, 2, 40];
    let tls = TcpBackend::serve(
        std::net::TcpListener::bind("127.0.0.1:0").unwrap(),
        |mut connection| {
            _ = connection
                .write_all(ALERT)
                .and_then(|()| connection.read_to_end(&mut Vec::new()));
        },
    );
    let services = |name: &str, lines: String| {
        format!(
            "apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}, namespace: default}}\ndata: {{{lines}}}\n"
        )
    };
    for format in FORMATS {
        let [open, closed, datagrams] = ports::free_addresses();
        let down = refusing_address();
        let lines = format!(
            "'{}': default/tcp:80, '{}': default/down:80",
            open.port(),
            closed.port()
        );
        let gateway = &Setup::new()
            .setting(format)
            .setting("tcp-services-configmap: default/tcp\nenable-ssl-passthrough: true")
            .manifest(services("tcp", lines))
            .service("tcp", &[tcp.address])
            .service("down", &[down])
            .service("passed", &[tls.address])
            .ingress(&site("passed").annotation("ssl-passthrough", "true"))
            .start();
        for (port, sent, expected) in [
            (open, "hello", json!({"upstream": tcp.address})),
            (
                closed,
                "",
                json!({"upstream": down, "status": 502, "reason": "upstream_connect_refused"}),
            ),
        ] {
            check(
                gateway,
                &format!(":{}", port.port()),
                relayed("TCP", expected),
                || {
                    let mut stream = TcpStream::connect(port).unwrap();
                    stream
                        .write_all(sent.as_bytes())
                        .and_then(|()| stream.shutdown(Shutdown::Write))
                        .unwrap();
                    stream.read_to_end(&mut Vec::new()).unwrap_or(0)
                },
            );
        }
        let expected = json!({"tls": true, "ingress": "default/passed", "upstream": tls.address});
        check(gateway, "passed.example", relayed("TLS", expected), || {
            assert!(Client::try_tls(gateway.https, Some("passed.example"), &[]).is_err());
            ALERT.len()
        });

        let address = udp.local_addr().unwrap();
        let dns = service("dns", &[address])
            .replace("TCP", "UDP")
            .replace("targetPort: web", "protocol: UDP");
        let gateway = &Setup::new()
            .setting(format)
            .setting("udp-services-configmap: default/udp\nproxy-stream-timeout: 2s")
            .manifest(services(
                "udp",
                format!("'{}': default/dns:80", datagrams.port()),
            ))
            .manifest(dns)
            .start();
        check(
            gateway,
            &format!(":{}", datagrams.port()),
            relayed("UDP", json!({"upstream": address})),
            || {
                let client = UdpSocket::bind("127.0.0.1:0").unwrap();
                client.send_to(b"query", datagrams).unwrap();
                udp.send_to(b"an answer", udp.recv_from(&mut [0; 9]).unwrap().1)
                    .unwrap()
            },
        );
    }
}

#[test]
fn fields_for_mesh_traffic() {
    let manual = fs::read_to_string("docs/rules/monitoring.md").unwrap();
    let rows = manual
        .split_once("| JSON | text |")
        .unwrap()
        .1
        .lines()
        .skip(2)
        .take_while(|it| !it.is_empty());
    let listed: BTreeSet<_> = rows
        .flat_map(|row| row.split('|').nth(1).unwrap().split('`').skip(1).step_by(2))
        .collect();
    let backend = Backend::echo();
    let [web_id, job_id] = [WEB, JOB].map(|id| id.strip_prefix("spiffe://").unwrap());
    for format in FORMATS {
        let mesh = Mesh::before(backend.address(), &[format, "skip-access-log-urls: /"]);
        let (gateway, web, job) = (&mesh.gateway, mesh.ca.issue(WEB), mesh.ca.issue(JOB));
        mesh.policy(&authorization("ALLOW", web_id));
        mesh.waits_for("the policy", 403, || mesh.as_(&job));
        let mut allowed = json!({
            "tls": true, "upstream": backend.address(), "source_principal": web_id, "policy": "default/a",
            "destination_principal": "cluster.local/ns/default/sa/web",
        });
        let line = check(gateway, "a.example", allowed.clone(), || {
            get(mesh.as_(&web), "a.example")
        });
        assert_eq!(
            line.keys()
                .map(String::as_str)
                .chain(["reason", "grpc_status", "retried"])
                .collect::<BTreeSet<_>>(),
            listed
        );

        check(
            gateway,
            &backend.address().to_string(),
            relayed("HTTP/2.0", allowed.clone()),
            || {
                block_on(async {
                    let mut proxy = NodeProxy::connect(mesh.hbone, Some(&web)).await.unwrap();
                    let mut tunnel = proxy.tunnel(backend.address()).await;
                    tunnel.send(head("a.example", "").as_bytes()).await;
                    tunnel.finish();
                    tunnel.rest().await.unwrap().len()
                })
            },
        );
        let refused = json!({"tls": true, "source_principal": web_id, "status": 400, "reason": "bad_authority"});
        check(gateway, "no-port", relayed("HTTP/2.0", refused), || {
            block_on(async {
                let mut proxy = NodeProxy::connect(mesh.hbone, Some(&web)).await.unwrap();
                proxy
                    .open("no-port")
                    .await
                    .unwrap()
                    .rest()
                    .await
                    .unwrap()
                    .len()
            })
        });

        let denied = json!({"source_principal": job_id, "policy": null, "status": 403, "reason": "policy_denied"});
        allowed
            .as_object_mut()
            .unwrap()
            .extend(denied.as_object().unwrap().clone());
        check(gateway, "a.example", allowed, || {
            get(mesh.as_(&job), "a.example")
        });

        let own = json!({"tls": true, "source_principal": web_id, "status": 421, "reason": "misdirected", "ingress": null});
        check(gateway, "unknown.example", own, || {
            get(mesh.as_(&web), "unknown.example")
        });
    }
}
