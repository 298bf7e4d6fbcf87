//! HBONE tunnels from node proxies.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use http::{Method, Uri};
use portcullis_base::clock::now;
use portcullis_testing::backend::Backend;
use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::client::Client;
use portcullis_testing::hbone::{ConnectResponse, NodeProxy};
use portcullis_testing::tcp::TcpBackend;
use portcullis_testing::{TEST_TIMEOUT, eventually, eventually_async};

use super::setup::{
    Ca, GATEWAY, JOB, Mesh, WEB, authorization, authorization_rule, bundle, peer_authentication,
};
use crate::fixtures::gateway::Setup;

async fn proxy(mesh: &Mesh, pair: &PemPair) -> NodeProxy {
    NodeProxy::connect(mesh.hbone, Some(pair)).await.unwrap()
}

async fn waits_for(mesh: &Mesh, pair: &PemPair, to: SocketAddr, status: u16) -> ConnectResponse {
    eventually_async(&format!("status {status}"), async || {
        Some(proxy(mesh, pair).await.tunnel(to).await).filter(|answer| answer.status == status)
    })
    .await
}

#[tokio::test]
async fn an_extended_connect_opens_no_tunnel() {
    let backend = TcpBackend::echo();
    let mesh = Mesh::before(backend.address, &[]);
    let mut proxy = proxy(&mesh, &mesh.ca.issue(WEB)).await;
    proxy
        .tunnel(backend.address)
        .await
        .echo("plain CONNECT")
        .await
        .unwrap();
    assert!(!proxy.sender.is_extended_connect_protocol_enabled());
    let accepted = backend.accepted();
    let request = http::Request::connect(format!("https://{}/", backend.address));
    let request = request
        .extension(h2::ext::Protocol::from_static("websocket"))
        .body(())
        .unwrap();
    let (response, _stream) = proxy.sender.send_request(request, false).unwrap();
    assert_eq!(
        response.await.unwrap_err().reason(),
        Some(h2::Reason::PROTOCOL_ERROR)
    );
    assert_eq!(backend.accepted(), accepted);
}

#[tokio::test]
async fn a_tunnel_outlives_its_certificate_until_that_is_revoked() {
    let (backend, root) = (TcpBackend::echo(), Authority::new("mesh"));
    for closes in [false, true] {
        let setup = Setup::new()
            .named("roots.yaml", &bundle(&root.pem(), ""))
            .secret("mesh", &root.workload(GATEWAY).issue())
            .setting("hbone-certificate: default/mesh");
        let mesh = Mesh::start(
            setup,
            Ca::new(),
            backend.address,
            &[&format!("mesh-close-at-expiry: {closes}")],
        );
        let (end, mut node, mut tunnel) =
            eventually_async("a tunnel before the certificate expires", async || {
                let end = now() + 2;
                let pair = root.workload(WEB).serial(9).valid(end - 60, end).issue();
                let mut node = NodeProxy::connect(mesh.hbone, Some(&pair)).await.ok()?;
                let tunnel = node
                    .open(&backend.address.to_string())
                    .await
                    .ok()
                    .filter(|it| it.status == 200)?;
                Some((end, node, tunnel))
            })
            .await;
        if !closes {
            eventually_async("the expiry", async || now() > end + 1).await;
            tunnel.echo("still open").await.unwrap();
            let refused = node.open(&backend.address.to_string()).await.err().unwrap();
            assert!(
                refused.is_go_away(),
                "the node must connect again: {refused}"
            );
            mesh.gateway.write(
                "roots.yaml",
                &bundle(&root.pem(), &root.revocation_list(&[9])),
            );
        }
        assert!(tunnel.rest().await.is_err(), "it is cut");
    }
}

#[tokio::test]
async fn tunnels_are_bidirectional() {
    let backend = TcpBackend::echo();
    let mesh = Mesh::before(backend.address, &[]);
    let web = mesh.ca.issue(WEB);
    let mut proxy = proxy(&mesh, &web).await;
    let mut tunnels = Vec::new();
    for n in 0..20 {
        let mut tunnel = proxy.tunnel(backend.address).await;
        assert_eq!(tunnel.status, 200);
        tunnel.echo(&format!("number {n}")).await.unwrap();
        tunnels.push(tunnel);
    }
    for mut tunnel in tunnels {
        tunnel.echo("still there").await.unwrap();
        tunnel.finish();
        assert_eq!(tunnel.rest().await.unwrap(), b"bye");
    }
    let connect = |log: &str| {
        log.lines()
            .find(|line| line.contains("CONNECT"))
            .map(str::to_owned)
    };
    eventually_async("a line in the access log", async || {
        connect(&mesh.gateway.log()).is_some()
    })
    .await;
    let line = connect(&mesh.gateway.log()).unwrap();
    for part in [
        "cluster.local/ns/shop/sa/web",
        "cluster.local/ns/default/sa/web",
        &backend.address.to_string(),
    ] {
        assert!(line.contains(part), "{part}: {line}");
    }
    let metrics = mesh.gateway.admin("/metrics");
    assert!(
        metrics.contains("portcullis_hbone_tunnels_total{result=\"opened\"} 20"),
        "{metrics}"
    );
    eventually("no tunnel is left", || {
        mesh.gateway
            .admin("/metrics")
            .contains("portcullis_hbone_tunnels 0")
    });
}

#[tokio::test]
async fn tunnels_have_backpressure() {
    let (take, told) = mpsc::channel::<()>();
    let told = std::sync::Mutex::new(told);
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let backend = TcpBackend::serve(listener, move |mut connection| {
        told.lock().unwrap().recv().unwrap();
        let mut all = Vec::new();
        connection.read_to_end(&mut all).unwrap();
        connection.write_all(&all).unwrap();
    });
    let mesh = Mesh::before(backend.address, &[]);
    let web = mesh.ca.issue(WEB);
    let mut proxy = proxy(&mesh, &web).await;
    let mut tunnel = proxy.tunnel(backend.address).await;
    let mut sent = 0;
    loop {
        let room = tunnel.room(64 * 1024, Duration::from_millis(300)).await;
        if room == 0 {
            break;
        }
        tunnel.send_now(vec![b'x'; room]);
        sent += room;
        assert!(sent < 64 * 1024 * 1024, "the client gets no backpressure");
    }
    let other = TcpBackend::echo();
    let mut free = proxy.tunnel(other.address).await;
    free.echo("free").await.unwrap();
    take.send(()).unwrap();
    tunnel.send(b"the end").await;
    tunnel.finish();
    // The client reads slowly.
    tokio::time::sleep(Duration::from_millis(200)).await;
    let back = tunnel.rest().await.unwrap();
    assert_eq!(back.len(), sent + 7);
    assert!(back.ends_with(b"xthe end"));
}

#[tokio::test]
async fn accepts_downloads_with_a_small_window() {
    const LENGTH: usize = 64 * 1024 * 1024;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let backend = TcpBackend::serve(listener, |mut connection| {
        let piece = vec![b'x'; 64 * 1024];
        for _ in 0..LENGTH / piece.len() {
            connection.write_all(&piece).unwrap();
        }
    });
    let mesh = Mesh::before(backend.address, &[]);
    let web = mesh.ca.issue(WEB);
    let mut tunnel = proxy(&mesh, &web).await.tunnel(backend.address).await;
    let mut got = 0;
    while got < LENGTH {
        got += tunnel.receive(64 * 1024).await.unwrap().len();
    }
    assert!(tunnel.rest().await.unwrap().is_empty());
}

#[tokio::test]
async fn accepts_only_connect_to_known_workloads() {
    let backend = TcpBackend::echo();
    let mesh = Mesh::before(backend.address, &[]);
    let web = mesh.ca.issue(WEB);
    let mut proxy = proxy(&mesh, &web).await;
    for method in [Method::GET, Method::POST] {
        let uri: Uri = format!("https://{}/", backend.address).parse().unwrap();
        let mut answer = proxy.ask(method, uri).await.unwrap();
        assert_eq!(answer.status, 400);
        assert_eq!(
            answer.rest().await.unwrap(),
            b"only CONNECT is allowed on this port\n"
        );
    }
    let port = backend.address.port();
    for authority in [
        format!("10.255.0.1:{port}"),
        format!("127.0.0.2:{port}"),
        format!("localhost:{port}"),
        "127.0.0.1:15008".into(),
        "127.0.0.1:15001".into(),
        "127.0.0.1:15006".into(),
        format!("127.0.0.1:{}", mesh.hbone.port()),
        mesh.gateway.admin.to_string(),
        mesh.gateway.http.to_string(),
        mesh.port.to_string(),
    ] {
        let answer = proxy.open(&authority).await.unwrap();
        assert_eq!(answer.status, 400, "{authority}");
    }
    assert_eq!(backend.accepted(), 0);
    let [gone] = portcullis_testing::ports::free_addresses();
    assert_eq!(proxy.tunnel(gone).await.status, 503);
    proxy
        .tunnel(backend.address)
        .await
        .echo("fine")
        .await
        .unwrap();
}

#[tokio::test]
async fn tunnels_require_a_client_certificate() {
    let backend = TcpBackend::echo();
    let mesh = Mesh::before(backend.address, &[]);
    let refused = match NodeProxy::connect(mesh.hbone, None).await {
        Err(_) => true,
        Ok(mut proxy) => proxy.open(&backend.address.to_string()).await.is_err(),
    };
    assert!(refused);
    for foreign in [
        Ca::new().issue(WEB),
        mesh.ca.issue("spiffe://partner.example/ns/shop/sa/web"),
    ] {
        let refused = match NodeProxy::connect(mesh.hbone, Some(&foreign)).await {
            Err(_) => true,
            Ok(mut proxy) => proxy.open(&backend.address.to_string()).await.is_err(),
        };
        assert!(refused);
    }
    let mut plain = Client::plain(mesh.hbone);
    plain.send(format!(
        "CONNECT {} HTTP/1.1\r\nHost: a\r\n\r\n",
        backend.address
    ));
    let answer = plain.wire.take_all();
    assert!(
        !answer.starts_with(b"HTTP"),
        "{:?}",
        String::from_utf8_lossy(&answer)
    );
    assert_eq!(backend.accepted(), 0);
}

#[tokio::test]
async fn unauthenticated_tunnels_have_no_identity() {
    let backend = TcpBackend::echo();
    let mesh = Mesh::before(backend.address, &["hbone-client-certificate: false"]);
    let web = mesh.ca.issue(WEB);
    let mut nobody = NodeProxy::connect(mesh.hbone, None).await.unwrap();
    nobody
        .tunnel(backend.address)
        .await
        .echo("PERMISSIVE")
        .await
        .unwrap();
    mesh.policy(&peer_authentication("STRICT"));
    eventually_async("STRICT", async || {
        mesh.gateway
            .admin("/api/v1/policies")
            .contains("istio_converted_static_strict")
    })
    .await;
    assert_eq!(nobody.tunnel(backend.address).await.status, 401);
    assert_eq!(
        proxy(&mesh, &web)
            .await
            .tunnel(backend.address)
            .await
            .status,
        200
    );
    mesh.policy(&authorization("ALLOW", "*"));
    waits_for(&mesh, &web, backend.address, 200)
        .await
        .echo("known")
        .await
        .unwrap();
    assert_eq!(nobody.tunnel(backend.address).await.status, 401);
}

#[tokio::test]
async fn policies_apply_to_the_application_port() {
    let backend = TcpBackend::echo();
    let mesh = Mesh::before(backend.address, &[]);
    let (web, job) = (mesh.ca.issue(WEB), mesh.ca.issue(JOB));
    mesh.policy(&authorization("ALLOW", "cluster.local/ns/shop/sa/web"));
    let mut refused = waits_for(&mesh, &job, backend.address, 401).await;
    let text = String::from_utf8(refused.rest().await.unwrap()).unwrap();
    assert_eq!(text, "access denied: no policy allows this client\n");
    let reason = "tunnel denied: allow policies exist, but none allowed";
    eventually_async("the reason in the log", async || {
        mesh.gateway.log().contains(reason)
    })
    .await;
    // After the echo, the workload has also counted the tunnels from before the policy.
    proxy(&mesh, &web)
        .await
        .tunnel(backend.address)
        .await
        .echo("allowed")
        .await
        .unwrap();
    let before = backend.accepted();
    assert_eq!(
        proxy(&mesh, &job)
            .await
            .tunnel(backend.address)
            .await
            .status,
        401
    );
    assert_eq!(
        backend.accepted(),
        before,
        "nothing reaches the workload that is refused"
    );
    assert_eq!(
        proxy(&mesh, &web)
            .await
            .tunnel(backend.address)
            .await
            .status,
        200
    );
    // The tunnel's port is not one of the workload's ports.
    let ports = |port: u16| {
        authorization_rule(
            "ALLOW",
            &format!("to: [{{operation: {{ports: [\"{port}\"]}}}}]"),
        )
    };
    mesh.policy(&ports(mesh.hbone.port()));
    waits_for(&mesh, &web, backend.address, 401).await;
    mesh.policy(&ports(backend.address.port()));
    waits_for(&mesh, &job, backend.address, 200).await;
}

#[tokio::test]
async fn policy_changes_close_denied_tunnels() {
    let backend = TcpBackend::echo();
    let mesh = Mesh::before(backend.address, &[]);
    let (web, job) = (mesh.ca.issue(WEB), mesh.ca.issue(JOB));
    let (mut of_web, mut of_job) = (proxy(&mesh, &web).await, proxy(&mesh, &job).await);
    let mut stays = of_web.tunnel(backend.address).await;
    let mut denied = of_job.tunnel(backend.address).await;
    let mut twin = of_job.tunnel(backend.address).await;
    mesh.policy(&authorization("DENY", "cluster.local/ns/nowhere/sa/nobody"));
    eventually_async("the policy", async || {
        mesh.gateway.admin("/api/v1/policies").contains("default/a")
    })
    .await;
    // The worker has seen the policy when it answers a later request.
    assert_eq!(of_job.tunnel(backend.address).await.status, 200);
    for tunnel in [&mut stays, &mut denied, &mut twin] {
        tunnel
            .echo("an unrelated policy ends nothing")
            .await
            .unwrap();
    }
    twin.reset();
    mesh.policy(&authorization("DENY", "cluster.local/ns/batch/sa/job"));
    // The tunnel is reset, not closed.
    assert!(denied.rest().await.is_err());
    stays.echo("nobody else is touched").await.unwrap();
    assert_eq!(
        of_job.tunnel(backend.address).await.status,
        401,
        "the connection stays open, but new tunnels are denied"
    );
}

#[tokio::test]
async fn forwards_resets_of_workloads() {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let backend = TcpBackend::serve(listener, |mut connection| {
        let mut byte = [0];
        connection.read_exact(&mut byte).unwrap();
        // Closing a socket with unread data causes a reset.
    });
    let mesh = Mesh::before(backend.address, &[]);
    let web = mesh.ca.issue(WEB);
    let mut tunnel = proxy(&mesh, &web).await.tunnel(backend.address).await;
    tunnel.send(&[b'x'; 1000]).await;
    let error = tunnel.rest().await.unwrap_err();
    assert_eq!(error.reason(), Some(h2::Reason::CONNECT_ERROR));
}

#[tokio::test]
async fn forwards_resets_of_clients() {
    let (ended, told) = mpsc::channel();
    let ended = std::sync::Mutex::new(ended);
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let backend = TcpBackend::serve(listener, move |mut connection| {
        connection.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        let read = connection.read_to_end(&mut Vec::new());
        ended
            .lock()
            .unwrap()
            .send(read.map_err(|error| error.kind()))
            .unwrap();
    });
    let mesh = Mesh::before(backend.address, &[]);
    let web = mesh.ca.issue(WEB);
    let mut proxy = proxy(&mesh, &web).await;
    let mut tunnel = proxy.tunnel(backend.address).await;
    tunnel.send(b"half a").await;
    tunnel.reset();
    let ended = tokio::task::spawn_blocking(move || told.recv_timeout(TEST_TIMEOUT).unwrap())
        .await
        .unwrap();
    assert_eq!(
        ended,
        Err(std::io::ErrorKind::ConnectionReset),
        "a clean close would look like a complete message"
    );
}

#[tokio::test]
async fn resets_the_workload_of_a_tunnel_that_outlasts_a_drain() {
    let (ended, ends) = mpsc::channel();
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let backend = TcpBackend::serve(listener, move |mut connection| {
        let read = connection.read_to_end(&mut Vec::new());
        ended.send(read.map_err(|error| error.kind())).unwrap();
    });
    let mesh = Mesh::before(backend.address, &["worker-shutdown-timeout: 500ms"]);
    let web = mesh.ca.issue(WEB);
    let mut proxy = proxy(&mesh, &web).await;
    let mut tunnel = proxy.tunnel(backend.address).await;
    tunnel.send(b"half a").await;

    mesh.gateway.terminate();
    let end = tokio::task::spawn_blocking(move || ends.recv_timeout(TEST_TIMEOUT).unwrap());
    assert_eq!(end.await.unwrap(), Err(std::io::ErrorKind::ConnectionReset));
}

#[tokio::test]
async fn closes_idle_tunnels_only() {
    let backend = TcpBackend::echo();
    let mesh = Mesh::before(backend.address, &["hbone-idle-timeout: 3s"]);
    let web = mesh.ca.issue(WEB);
    let mut proxy = proxy(&mesh, &web).await;
    let (mut silent, mut used) = (
        proxy.tunnel(backend.address).await,
        proxy.tunnel(backend.address).await,
    );
    for _ in 0..16 {
        used.echo("tick").await.unwrap();
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
    assert!(silent.rest().await.is_err());
    used.echo("tock").await.unwrap();
}

#[tokio::test]
async fn limits_concurrent_tunnels() {
    let backend = TcpBackend::echo();
    let mesh = Mesh::before(backend.address, &["http2-max-concurrent-streams: 2"]);
    let web = mesh.ca.issue(WEB);
    let mut proxy = proxy(&mesh, &web).await;
    let first = proxy.tunnel(backend.address).await;
    let mut second = proxy.tunnel(backend.address).await;
    let to = backend.address.to_string();
    let round_trips = async {
        for _ in 0..50 {
            second.echo("meanwhile").await.unwrap();
        }
    };
    tokio::select! {
        _ = proxy.open(&to) => panic!("a third one has to wait"),
        () = round_trips => {}
    }
    drop(first);
    second.echo("the second is as it was").await.unwrap();
    let mut third = proxy.tunnel(backend.address).await;
    third.echo("the third has its turn").await.unwrap();
}

#[tokio::test]
async fn drains_tunnels() {
    let backend = TcpBackend::echo();
    let mut mesh = Mesh::before(backend.address, &[]);
    let web = mesh.ca.issue(WEB);
    let mut proxy = proxy(&mesh, &web).await;
    let mut tunnel = proxy.tunnel(backend.address).await;
    tunnel.echo("before").await.unwrap();
    mesh.gateway.terminate();
    eventually_async("draining", async || mesh.gateway.log().contains("draining")).await;
    let to = backend.address.to_string();
    // Clients may open tunnels until the GOAWAY arrives.
    eventually_async("the client is refused", async || {
        proxy.open(&to).await.is_err()
    })
    .await;
    tunnel.echo("meanwhile").await.unwrap();
    tunnel.finish();
    assert_eq!(tunnel.rest().await.unwrap(), b"bye");
    let status = tokio::task::spawn_blocking(move || mesh.gateway.wait())
        .await
        .unwrap();
    assert!(status.success());
}

#[tokio::test]
async fn reloads_the_certificate_from_a_folder() {
    let ca = Ca::new();
    let folder = tempfile::tempdir().unwrap();
    let place = |pair: &PemPair| {
        // The files are inconsistent for a moment.
        std::fs::write(
            folder.path().join("cert-chain.pem"),
            pair.certificates_pem(),
        )
        .unwrap();
        std::fs::write(folder.path().join("key.pem"), &pair.key_pem).unwrap();
    };
    place(&ca.issue(GATEWAY));
    std::fs::write(folder.path().join("root-cert.pem"), ca.root()).unwrap();
    let path = folder.path().display();
    let setup = Setup::new()
        .setting(&format!("hbone-certificate: {path}"))
        .setting(&format!("mesh-trust-bundle: {path}"));
    let backend = TcpBackend::echo();
    let mesh = Mesh::start(setup, ca, backend.address, &[]);
    let web = mesh.ca.issue(WEB);
    let shown =
        || Client::try_tls(mesh.hbone, None, &["h2"]).map(|client| client.wire.certificate());
    let first = shown().unwrap();
    let mut open = proxy(&mesh, &web).await.tunnel(backend.address).await;
    place(&mesh.ca.issue(GATEWAY));
    eventually_async("the new certificate", async || {
        shown().is_ok_and(|certificate| certificate != first)
    })
    .await;
    open.echo("what is open stays").await.unwrap();
    assert_eq!(
        proxy(&mesh, &web)
            .await
            .tunnel(backend.address)
            .await
            .status,
        200
    );

    let second = shown().unwrap();
    std::fs::write(folder.path().join("key.pem"), "nothing").unwrap();
    let reported = async || {
        mesh.gateway
            .admin("/api/v1/diagnostics")
            .contains("the last valid one stays in use")
    };
    eventually_async("a diagnostic", reported).await;
    assert_eq!(shown().unwrap(), second);
    assert_eq!(
        proxy(&mesh, &web)
            .await
            .tunnel(backend.address)
            .await
            .status,
        200
    );
}

#[tokio::test]
async fn tunnels_require_roots_and_a_certificate() {
    let backend = TcpBackend::echo();
    let ca = Ca::new();
    let setup = Setup::new().manifest(bundle(&ca.root(), ""));
    let mesh = Mesh::start(setup, ca, backend.address, &[]);
    let web = mesh.ca.issue(WEB);
    assert!(NodeProxy::connect(mesh.hbone, Some(&web)).await.is_err());
    assert!(
        mesh.gateway
            .admin("/api/v1/diagnostics")
            .contains("HboneCertificateMissing")
    );
}

#[test]
fn fast_policy_changes_leave_no_denied_tunnel_open() {
    let backend = TcpBackend::echo();
    let mesh = Mesh::before(backend.address, &[]);
    let job = mesh.ca.issue(JOB);
    let deny = authorization("DENY", "cluster.local/ns/batch/sa/job");
    let (stop, opened) = (
        Arc::new(AtomicBool::new(false)),
        Arc::new(AtomicUsize::new(0)),
    );
    let storms: Vec<_> = (0..3)
        .map(|_| {
            let (stop, opened, job) = (stop.clone(), opened.clone(), job.clone());
            let (address, to) = (mesh.hbone, backend.address);
            thread::spawn(move || {
                let runtime = tokio::runtime::Builder::new_current_thread()
                    .enable_all()
                    .build()
                    .unwrap();
                runtime.block_on(storm(address, &job, to, &stop, &opened));
            })
        })
        .collect();
    eventually("some are admitted", || opened.load(Ordering::SeqCst) > 10);
    mesh.flip(&deny, &job);
    stop.store(true, Ordering::SeqCst);
    for storm in storms {
        storm.join().unwrap();
    }
    eventually("no tunnel is left", || {
        mesh.gateway
            .admin("/metrics")
            .contains("portcullis_hbone_tunnels 0")
    });
}

/// Opens tunnels until the last policy applies. Then all must be closed.
async fn storm(
    address: SocketAddr,
    pair: &PemPair,
    to: SocketAddr,
    stop: &AtomicBool,
    opened: &AtomicUsize,
) {
    let (mut proxies, mut open) = (Vec::new(), Vec::new());
    while !stop.load(Ordering::SeqCst) {
        let mut proxy = NodeProxy::connect(address, Some(pair)).await.unwrap();
        for _ in 0..4 {
            let answer = proxy.tunnel(to).await;
            match answer.status {
                200 => {
                    opened.fetch_add(1, Ordering::SeqCst);
                    open.push(answer);
                }
                401 => {}
                other => panic!("{other}"),
            }
        }
        proxies.push(proxy);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    for mut tunnel in open {
        assert!(
            tunnel.rest().await.is_err(),
            "a tunnel that is denied is reset"
        );
    }
    drop(proxies);
}

#[test]
fn the_http_ports_reject_connect() {
    let backend = Backend::echo();
    let mesh = Mesh::before(backend.address(), &[]);
    let answer = mesh.plain().ask(format!(
        "CONNECT {} HTTP/1.1\r\nHost: a.example\r\n\r\n",
        backend.address()
    ));
    assert_eq!(answer.status, 405);
}
