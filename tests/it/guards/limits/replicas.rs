//! Limits that replicas share through a server.

use std::time::{Duration, Instant};

use portcullis_testing::backend::Backend;
use portcullis_testing::certificates::Authority;
use portcullis_testing::eventually;
use serde_json::{Value, json};

use super::ingress;
use super::redis::Redis;
use crate::fixtures::gateway::{Gateway, Setup};

/// The number of requests that each limit allows.
const BURST: usize = 5;
/// A timeout that is longer than any test, so that a slow machine loses no batch.
const PATIENT: &str = "1h";
const UP: &str = "portcullis_rate_limit_server_up";
const COUNTED: &str = "portcullis_shared_limit_requests_total";

fn setup(backend: &Backend, server: &str) -> Setup {
    let global = |name, window| {
        let key = ("global-rate-limit-key", "$http_x_client");
        ingress(
            name,
            &[
                ("global-rate-limit", "5"),
                ("global-rate-limit-window", window),
                key,
            ],
        )
    };
    let shared = [
        ("limit-rpm", "1"),
        ("limit-burst-multiplier", "4"),
        ("limit-shared", "true"),
    ];
    let ingresses = [
        global("fast", "1s"),
        global("daily", "24h"),
        ingress("rpm", &shared),
    ];
    let setup = Setup::new()
        .service("web", &[backend.address()])
        .setting("limit-req-status-code: 429");
    ingresses
        .iter()
        .fold(setup, Setup::ingress)
        .setting(&format!("rate-limit-server: {server}"))
}

fn replica(backend: &Backend, redis: &Redis) -> Gateway {
    let setup = setup(backend, &format!("redis://{}", redis.address));
    connected(
        setup
            .setting(&format!("rate-limit-server-timeout: {PATIENT}"))
            .start(),
    )
}

fn connected(gateway: Gateway) -> Gateway {
    eventually("the connection to the server", || gateway.metric(UP) == 1.0);
    gateway
}

/// Sends a burst, and returns how many of its requests are allowed.
fn burst(gateway: &Gateway, name: &str, client: &str) -> usize {
    let request = format!("GET / HTTP/1.1\r\nHost: {name}.example\r\nX-Client: {client}\r\n\r\n");
    let mut connection = gateway.client();
    let statuses = (0..BURST).map(|_| connection.ask(&request).status);
    statuses
        .inspect(|status| assert!([200, 429].contains(status), "{status}"))
        .filter(|it| *it == 200)
        .count()
}

/// Sends a burst to each gateway, and waits until the server has counted the allowed requests.
fn round(gateways: &[Gateway], name: &str, client: &str) -> usize {
    let before: Vec<_> = gateways
        .iter()
        .map(|gateway| gateway.metric(COUNTED))
        .collect();
    let allowed: Vec<_> = gateways
        .iter()
        .map(|gateway| burst(gateway, name, client))
        .collect();
    for ((gateway, before), allowed) in gateways.iter().zip(before).zip(&allowed) {
        eventually("the batch", || {
            gateway.metric(COUNTED) == before + *allowed as f64
        });
    }
    allowed.iter().sum()
}

fn until_reported(gateway: &Gateway, text: &str) {
    eventually(text, || gateway.admin("/api/v1/diagnostics").contains(text));
}

/// Returns the Redis user from the manual, with the password `sesame`.
fn documented_user() -> String {
    let mut lines = include_str!("../../../../docs/rate-limits.md").lines();
    lines
        .find(|line| line.starts_with("user portcullis "))
        .unwrap()
        .replace("PASSWORD", "sesame")
}

/// Starts two replicas that log in as [`documented_user`].
fn pair(backend: &Backend, server: &str) -> [Gateway; 2] {
    let secret = "{apiVersion: v1, kind: Secret, metadata: {name: valkey}, \
                  stringData: {username: portcullis, password: sesame}}";
    let setup = || {
        setup(backend, server)
            .manifest(secret)
            .setting("rate-limit-server-secret: default/valkey")
    };
    [(); 2].map(|()| connected(setup().setting("rate-limit-server-timeout: 20s").start()))
}

/// Waits until the second replica knows of a client whose burst the first one has allowed.
fn until_shared([first, second]: &[Gateway; 2], stage: &str) {
    let mut clients = (0..).map(|number| format!("{stage}-{number}"));
    eventually(stage, || {
        let (client, before) = (clients.next().unwrap(), first.metric(COUNTED));
        assert_eq!(burst(first, "daily", &client), BURST);
        eventually("the batch", || {
            first.metric(COUNTED) >= before + BURST as f64
        });
        second.restart();
        eventually("the connection", || second.metric(UP) == 1.0);
        burst(second, "daily", &client) == 0
    });
}

fn explained(gateway: &Gateway) -> String {
    gateway.api("explain?url=http://daily.example/").to_string()
}

#[test]
#[ignore = "requires redis-server: cargo xtask test it"]
fn replicas_allow_the_rate_plus_one_burst_across_restarts() {
    let (backend, redis) = (Backend::echo(), Redis::start());
    let mut gateways = [(); 3].map(|()| replica(&backend, &redis));
    let assert_within_rate = |allowed: usize, since: Instant| {
        let most = BURST as f64 * since.elapsed().as_secs_f64() + (3 * BURST) as f64;
        assert!(
            allowed as f64 <= most,
            "{allowed} requests in {:?}",
            since.elapsed()
        );
    };
    let (since, mut allowed) = (Instant::now(), 0);
    // This is long enough to pay back the bursts. On their own, the replicas would allow twice the
    // bound.
    while since.elapsed() < Duration::from_secs(3) {
        allowed += round(&gateways, "fast", "ann");
        assert_within_rate(allowed, since);
    }
    assert_eq!(round(&gateways[..1], "daily", "ann"), BURST);
    let (counted_at, allowed_in_minute) = (Instant::now(), round(&gateways, "rpm", ""));

    gateways[1].restart();
    eventually("the new generation to connect", || {
        gateways[1].metric(UP) == 1.0
    });
    gateways[2] = replica(&backend, &redis);
    // The replicas have never seen this client.
    assert_eq!(round(&gateways, "daily", "ann"), 0);
    assert!(allowed_in_minute >= BURST);
    assert!(round(&gateways[2..], "rpm", "") as u64 <= counted_at.elapsed().as_secs() / 30);
    assert_eq!(round(&gateways[2..], "daily", "ben"), BURST);
    allowed += round(&gateways, "fast", "ann");
    assert_within_rate(allowed, since);
    eventually("the client to be allowed again", || {
        burst(&gateways[0], "fast", "ann") > 0
    });
    let text = "global-rate-limit allows 5 requests in 86400 s for each value of $http_x_client. All instances count";
    assert!(
        explained(&gateways[0]).contains(text),
        "{}",
        explained(&gateways[0])
    );
}

#[test]
#[ignore = "requires redis-server: cargo xtask test it"]
fn a_namespace_has_a_bounded_set_of_digests_that_expires() {
    let (backend, redis) = (Backend::echo(), Redis::start());
    let gateway = [replica(&backend, &redis)];
    let call = |arguments: &str| redis.eval(&format!("return redis.call({arguments})"));
    let soon = "(redis.call('TIME')[1] + 3600) .. '000000'";
    redis.eval(&format!(
        "local t = {soon} for n = 1, 70000 do redis.call('ZADD', 'portcullis:limits:default', t, n) end"
    ));
    call(&format!("'ZADD', 'portcullis:limits:other', {soon}, 'a'"));

    assert_eq!(round(&gateway, "daily", &"secret".repeat(500)), BURST);
    assert_eq!(call("'ZCARD', 'portcullis:limits:default'"), "65536");
    assert_eq!(call("'ZCARD', 'portcullis:limits:other'"), "1");
    assert_eq!(
        redis.eval("return #redis.call('ZREVRANGE', 'portcullis:limits:default', 0, 0)[1]"),
        "16"
    );
    for key in [
        "portcullis:limits",
        "portcullis:limits:default",
        "portcullis:limits:default:clock",
    ] {
        let seconds: u32 = call(&format!("'TTL', '{key}'")).parse().unwrap();
        assert!((80_000..86_500).contains(&seconds), "{key}: {seconds}");
    }
}

#[test]
#[ignore = "requires redis-server: cargo xtask test it"]
fn a_clock_that_is_set_back_locks_no_client_out() {
    let (backend, redis) = (Backend::echo(), Redis::start());
    let gateway = [replica(&backend, &redis)];
    assert_eq!(round(&gateway, "daily", "ann"), BURST);
    // This simulates a clock that was an hour ahead.
    redis.eval("return redis.call('ZINCRBY', 'portcullis:limits:default:clock', 3600e6, 'last')");
    for (client, known) in [("ben", "1"), ("cid", "2")] {
        assert_eq!(round(&gateway, "daily", client), BURST);
        assert_eq!(
            redis.eval("return redis.call('ZCARD', 'portcullis:limits:default')"),
            known
        );
    }
}

#[test]
#[ignore = "requires redis-server: cargo xtask test it"]
fn an_unusable_server_is_reported_without_any_request() {
    let backend = Backend::echo();
    for (settings, text) in [
        ("maxmemory 1", "it is out of memory"),
        (
            "user default on nopass ~* +@all -zadd",
            "it denies a command",
        ),
        (
            "cluster-enabled yes\ncluster-port BUS",
            "the cluster is down",
        ),
    ] {
        let [bus] = portcullis_testing::ports::free_addresses();
        let redis = Redis::with(
            &format!(
                "port PORT\n{}",
                settings.replace("BUS", &bus.port().to_string())
            ),
            &[],
        );
        let gateway = setup(&backend, &format!("redis://{}", redis.address)).start();
        until_reported(&gateway, text);
        assert_eq!(gateway.metric(UP), 0.0);
    }
}

#[test]
#[ignore = "requires redis-server: cargo xtask test it"]
fn unavailable_server_fails_no_request_and_is_reported() {
    let (backend, mut redis) = (Backend::echo(), Redis::start());
    let patient = replica(&backend, &redis);
    let hasty = setup(&backend, &format!("redis://{}", redis.address))
        .setting("rate-limit-server-timeout: 200ms")
        .start();
    let limits_alone = |client| {
        for gateway in [&patient, &hasty] {
            assert_eq!(
                [(); 2].map(|()| burst(gateway, "daily", client)),
                [BURST, 0]
            );
        }
    };
    redis.freeze();
    until_reported(&hasty, "no response within rate-limit-server-timeout");
    limits_alone("ann");

    redis.stop();
    until_reported(&patient, "cannot connect");
    limits_alone("ben");
    assert_eq!(patient.metric(UP), 0.0);
    eventually("the problem of the host", || {
        patient
            .api("problems")
            .to_string()
            .contains("Limit not shared")
    });
    let text = explained(&patient);
    assert!(
        text.contains("$http_x_client. Each instance counts alone")
            && text.contains("is unavailable"),
        "{text}"
    );
    eventually("the log", || {
        patient.log().contains("Each instance counts alone")
    });
    eventually("the lost counts", || {
        patient
            .admin("/metrics")
            .contains(&format!("{COUNTED}{{result=\"failed\"}} 10"))
    });

    redis.start_again();
    let patient = [connected(patient)];
    eventually("the end of the problem", || {
        !patient[0]
            .api("problems")
            .to_string()
            .contains("LimitServerUnavailable")
    });
    assert_eq!(round(&patient, "daily", "cid"), BURST);
    assert!(
        patient[0]
            .admin("/metrics")
            .contains(&format!("{COUNTED}{{result=\"shared\"}} 5"))
    );
}

#[test]
#[ignore = "requires redis-server: cargo xtask test it"]
fn tls_and_the_password_follow_the_secret() {
    let (backend, root) = (Backend::echo(), Authority::new("root"));
    let (server, client) = (
        root.leaf(&["localhost"]).issue(),
        root.leaf(&[]).common_name("gateway").for_clients().issue(),
    );
    let user = documented_user();
    let redis = Redis::with(
        &format!(
            "port 0\ntls-port PORT\ntls-cert-file crt\ntls-key-file key\ntls-ca-cert-file ca\nuser default off\n{user}"
        ),
        &[
            ("crt", &server.certificates_pem()),
            ("key", &server.key_pem),
            ("ca", &root.pem()),
        ],
    );
    let secret = |password: &str, ca: &Authority| -> Value {
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "valkey"}, "stringData": {
            "username": "portcullis", "password": password, "ca.crt": ca.pem(),
            "tls.crt": client.certificates_pem(), "tls.key": client.key_pem,
        }})
    };
    let start = |scheme: &str| {
        setup(
            &backend,
            &format!("{scheme}://localhost:{}/2", redis.address.port()),
        )
        .setting("rate-limit-server-secret: default/valkey")
        .setting(&format!("rate-limit-server-timeout: {PATIENT}"))
    };
    let gateway = start("rediss").start();
    until_reported(
        &gateway,
        "Secret default/valkey of rate-limit-server-secret does not exist",
    );
    for (secret, problem) in [
        (secret("sesame", &Authority::new("other")), "TLS failed"),
        (secret("simsim", &root), "it requires another password"),
    ] {
        gateway.write("secret.yaml", &secret.to_string());
        until_reported(&gateway, problem);
    }
    let correct = secret("sesame\n", &root).to_string();
    gateway.write("secret.yaml", &correct);
    let gateway = [connected(gateway)];
    assert_eq!(round(&gateway, "daily", "ann"), BURST);
    assert_eq!(
        burst(
            &connected(start("rediss").manifest(&correct).start()),
            "daily",
            "ann"
        ),
        0
    );
    let shown = gateway[0].log() + &gateway[0].admin("/api/v1/problems");
    assert!(
        !shown.contains("sesame") && !shown.contains("simsim"),
        "{shown}"
    );

    until_reported(
        &start("redis").manifest(&correct).start(),
        "start it with rediss://",
    );
}

#[test]
#[ignore = "requires redis-server: cargo xtask test it"]
fn redis_cluster_counts_on_the_node_with_the_slot() {
    let (backend, buses) = (Backend::echo(), portcullis_testing::ports::free::<2>());
    let nodes = buses.map(|bus| {
        Redis::with(
            &format!(
                "port PORT\ncluster-enabled yes\ncluster-port {bus}\n{}",
                documented_user()
            ),
            &[],
        )
    });
    let [seed, other] = &nodes;
    other.call(&["CLUSTER", "ADDSLOTSRANGE", "0", "16383"]);
    seed.call(&[
        "CLUSTER",
        "MEET",
        "127.0.0.1",
        &other.address.port().to_string(),
        &buses[1].to_string(),
    ]);
    eventually("the cluster", || {
        nodes
            .iter()
            .all(|it| it.call(&["CLUSTER", "INFO"]).contains("cluster_state:ok"))
    });
    let gateways = pair(&backend, &format!("redis://127.0.0.1:1,{}", seed.address));
    until_shared(&gateways, "before");

    let (slot, id) = (
        seed.call(&["CLUSTER", "KEYSLOT", "{all}"]),
        seed.call(&["CLUSTER", "MYID"]),
    );
    seed.call(&[
        "CLUSTER",
        "SETSLOT",
        &slot,
        "IMPORTING",
        &other.call(&["CLUSTER", "MYID"]),
    ]);
    assert_eq!(seed.call(&["CLUSTER", "SETSLOT", &slot, "NODE", &id]), "OK");
    eventually("the move", || {
        other.call(&["EXISTS", "{all}"]).starts_with("MOVED")
    });
    until_shared(&gateways, "after");
    assert_ne!(seed.call(&["DBSIZE"]), "0");
}

#[test]
#[ignore = "requires redis-server: cargo xtask test it"]
fn redis_cluster_survives_losing_the_node_in_its_url() {
    let (backend, buses) = (Backend::echo(), portcullis_testing::ports::free::<2>());
    let [mut seed, other] = buses.map(|bus| {
        let cluster =
            format!("cluster-enabled yes\ncluster-port {bus}\ncluster-require-full-coverage no");
        Redis::with(
            &format!(
                "port PORT\ncluster-node-timeout 600000\n{cluster}\n{}",
                documented_user()
            ),
            &[],
        )
    });
    other.call(&["CLUSTER", "ADDSLOTSRANGE", "0", "16383"]);
    seed.call(&[
        "CLUSTER",
        "MEET",
        "127.0.0.1",
        &other.address.port().to_string(),
        &buses[1].to_string(),
    ]);
    eventually("the cluster", || {
        [&seed, &other].iter().all(|it| {
            it.call(&["CLUSTER", "INFO"])
                .contains("cluster_slots_ok:16384")
        }) && other
            .call(&["CLUSTER", "INFO"])
            .contains("cluster_state:ok")
    });
    let gateways = pair(&backend, &format!("redis://{}", seed.address));
    until_shared(&gateways, "before");
    seed.stop();
    other.call(&["ACL", "SETUSER", "portcullis", "-eval"]);
    gateways
        .iter()
        .for_each(|it| until_reported(it, "is unavailable"));
    other.call(&["ACL", "SETUSER", "portcullis", "+eval"]);
    eventually("the connections", || {
        gateways.iter().all(|it| it.metric(UP) == 1.0)
    });
}

#[test]
#[ignore = "requires redis-server: cargo xtask test it"]
fn replicas_follow_the_primary_that_a_sentinel_names() {
    let (backend, user) = (Backend::echo(), documented_user());
    let mut primary = Redis::with(
        &format!("port PORT\nrepl-diskless-sync-delay 0\n{user}"),
        &[],
    );
    let address = format!("127.0.0.1 {}", primary.address.port());
    let standby = Redis::with(&format!("port PORT\nreplicaof {address}\n{user}"), &[]);
    eventually("the replication", || {
        standby
            .call(&["INFO", "replication"])
            .contains("master_link_status:up")
    });
    let watch = format!(
        "port PORT\nsentinel monitor main {address} 1\nsentinel down-after-milliseconds main 1000"
    );
    let sentinel = Redis::with(&watch, &[]);
    let gateways = pair(
        &backend,
        &format!("redis+sentinel://127.0.0.1:1,{}/main", sentinel.address),
    );
    until_shared(&gateways, "before");

    eventually("the standby is known", || {
        sentinel
            .call(&["SENTINEL", "REPLICAS", "main"])
            .contains("ok")
    });
    primary.stop();
    eventually("the failover", || {
        standby.call(&["ROLE"]).starts_with("master")
    });
    until_shared(&gateways, "after");
    let misnamed = setup(
        &backend,
        &format!("redis+sentinel://{}/other", sentinel.address),
    )
    .start();
    until_reported(&misnamed, "know no primary of this name");
}
