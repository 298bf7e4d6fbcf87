use std::cell::Cell;

use portcullis_base::clock::Timestamp;
use tokio::time::{Instant, sleep};

use super::*;

const SECOND: Duration = Duration::from_secs(1);

/// A DNS server with one record, whose answers take `delay`.
#[derive(Default)]
struct Server {
    /// Empty if the name does not exist, `None` if the server fails.
    addresses: RefCell<Option<Vec<SocketAddr>>>,
    delay: Cell<Duration>,
    queries: Cell<usize>,
}

impl Server {
    fn set(&self, addresses: &str) {
        let parse = |text: &str| SocketAddr::new(text.parse().unwrap(), 80);
        self.addresses
            .replace(Some(addresses.split_whitespace().map(parse).collect()));
    }

    async fn answer(self: Rc<Self>) -> Result<DnsAnswer, LookupError> {
        self.queries.update(|count| count + 1);
        sleep(self.delay.get()).await;
        match self.addresses.borrow().clone() {
            None => Err(LookupError::Failed("SERVFAIL".into())),
            Some(none) if none.is_empty() => {
                Err(LookupError::Absent(io::ErrorKind::NotFound.into()))
            }
            Some(addresses) => Ok(DnsAnswer {
                addresses,
                ttl: 10 * SECOND,
                outage: None,
            }),
        }
    }
}

fn setup(addresses: &str) -> (Rc<Server>, NameResolver, Cluster) {
    let server = Rc::new(Server {
        delay: Cell::new(SECOND / 10),
        ..Server::default()
    });
    server.set(addresses);
    let source = server.clone();
    let resolver = NameResolver {
        source: Rc::new(move |_, _, _| Box::pin(source.clone().answer())),
        ..NameResolver::default()
    };
    let cluster = named(&resolver, "shop", "db.example");
    (server, resolver, cluster)
}

fn named(resolver: &NameResolver, namespace: &str, host: &str) -> Cluster {
    let owner = ObjectName::new(namespace, "web");
    resolver.backend_of(
        &owner,
        &Endpoint::Name {
            host: host.into(),
            port: 80,
        },
        FailingEndpoints::Eject,
    )
}

/// Returns the addresses that a request gets, and whether it had to wait. Time is virtual.
async fn request(resolver: &NameResolver, cluster: &Cluster) -> (String, bool) {
    let start = Instant::now();
    let outcome = match resolver.current(cluster) {
        Some(current) => Ok(current),
        None => resolver.resolve(cluster).await,
    };
    let describe = |endpoint: &Arc<Endpoint>| {
        Vec::from_iter(endpoint.addresses().map(|it| it.ip().to_string())).join("|")
    };
    let text = outcome.map(|it| Vec::from_iter(it.endpoints.iter().map(describe)).join(" "));
    (
        text.unwrap_or_else(|error| error.name().into()),
        !start.elapsed().is_zero(),
    )
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn steady_requests_follow_a_change_without_waiting() {
    let (server, resolver, cluster) = setup("192.0.2.1");
    assert_eq!(
        request(&resolver, &cluster).await,
        ("192.0.2.1".into(), true)
    );
    server.set("192.0.2.3 192.0.2.2");
    for second in 1..=25 {
        sleep(SECOND).await;
        let expected = if second <= 10 {
            "192.0.2.1"
        } else {
            "192.0.2.2 192.0.2.3"
        };
        assert_eq!(
            request(&resolver, &cluster).await,
            (expected.into(), false),
            "second {second}"
        );
    }
    assert_eq!(server.queries.get(), 3);
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn after_a_pause_no_request_gets_an_old_address() {
    let (server, resolver, cluster) = setup("192.0.2.1");
    request(&resolver, &cluster).await;
    server.set("192.0.2.2");
    sleep(3600 * SECOND).await;
    assert_eq!(server.queries.get(), 1);
    assert_eq!(
        request(&resolver, &cluster).await,
        ("192.0.2.2".into(), true)
    );
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn addresses_survive_dns_failure_but_not_nxdomain() {
    for delay in [SECOND / 10, 20 * SECOND, 1000 * SECOND] {
        let (server, resolver, cluster) = setup("192.0.2.1");
        request(&resolver, &cluster).await;
        server.addresses.take();
        server.delay.set(delay);
        for pause in [60, 1, 1, 1, 100, 1] {
            sleep(pause * SECOND).await;
            let served = timeout(2 * MAX_WAIT, request(&resolver, &cluster)).await;
            assert_eq!(served.unwrap().0, "192.0.2.1");
        }
        let (host, port, _) = cluster.name().unwrap();
        assert!(resolver.last.outage(host, port, clock::now()).is_some());
        server.set("");
        server.delay.set(SECOND / 10);
        sleep(60 * SECOND).await;
        assert_eq!(
            request(&resolver, &cluster).await.0,
            "upstream_name_not_found"
        );
    }
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn unreachable_addresses_expire_early_and_keep_their_health() {
    let (server, resolver, cluster) = setup("192.0.2.1 192.0.2.2");
    let first = resolver.resolve(&cluster).await.unwrap();
    server.set("192.0.2.2 192.0.2.3");
    for at in 0..2 {
        sleep(2 * SECOND).await;
        assert_eq!(request(&resolver, &cluster).await.0, "192.0.2.1 192.0.2.2");
        first.health(at).unwrap().check_failed(Timestamp::EPOCH);
    }
    let second = resolver.resolve(&cluster).await.unwrap();
    assert_eq!(
        Vec::from_iter(second.failing().map(|(it, _)| it.to_string())),
        ["192.0.2.2:80"]
    );
    assert_eq!(second.endpoints.len(), 2);
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn the_other_family_is_a_fallback() {
    let (_, resolver, cluster) = setup("192.0.2.1 2001:db8::1 192.0.2.2");
    assert_eq!(
        request(&resolver, &cluster).await.0,
        "192.0.2.1|2001:db8::1 192.0.2.2|2001:db8::1"
    );
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn slow_lookups_of_one_namespace_delay_no_other() {
    let (server, resolver, _) = setup("192.0.2.1");
    let resolve = async |namespace, number: usize| {
        resolver
            .resolve(&named(&resolver, namespace, &format!("{number}.example")))
            .await
            .is_ok()
    };
    let same = futures_util::future::join_all((0..200).map(|_| resolve("slow", 0))).await;
    assert_eq!((same, server.queries.get()), (vec![true; 200], 1));
    let different = futures_util::future::join_all((1..200).map(|number| resolve("slow", number)));
    let other = async {
        let is_found = resolve("other", 1);
        let running = async {
            sleep(server.delay.get() / 2).await;
            server.queries.get() - 1
        };
        tokio::join!(is_found, running)
    };
    let (different, other) = tokio::join!(different, other);
    assert_eq!(other, (true, 64 + 1));
    assert_eq!(different, [true; 199], "the others wait for their turn");
}

/// Opens no connection.
#[tokio::test(flavor = "local")]
async fn the_address_rule_checks_each_answer() {
    let (server, mut resolver, cluster) = setup("127.0.0.1 198.51.100.3");
    resolver.api_server = Some(Arc::new(ApiServerAddresses {
        configured: vec![("198.51.100.1".into(), 80)],
        listed: Arc::new(vec![
            ([198, 51, 100, 2], 80).into(),
            ([198, 51, 100, 3], 6443).into(),
        ])
        .into(),
        ..ApiServerAddresses::default()
    }));
    server.delay.set(Duration::ZERO);
    assert_eq!(request(&resolver, &cluster).await.0, "198.51.100.3");
    let own = interfaces::addresses()
        .unwrap()
        .into_iter()
        .map(|address| address.to_string());
    for refused in own.chain(["198.51.100.1", "198.51.100.2"].map(String::from)) {
        server.set(&refused);
        let (.., resolution) = cluster.name().unwrap();
        let expired = ResolvedAnswer {
            expires: Moment(0),
            ..(*resolution.answer.load_full().unwrap()).clone()
        };
        resolution.answer.store(Some(expired.into()));
        assert_eq!(
            resolver.resolve(&cluster).await.unwrap_err().name(),
            "upstream_address_refused",
            "{refused}"
        );
    }
}

#[test]
fn the_api_server_stays_known_while_its_name_does_not_resolve() {
    let api_server = ApiServerAddresses {
        configured: vec![("api.example".into(), 443)],
        ..ApiServerAddresses::default()
    };
    let old = [SocketAddr::from(([198, 51, 100, 1], 443))];
    let new = [SocketAddr::from(([198, 51, 100, 2], 443))];
    let fails = |_: &str, _| Err(io::ErrorKind::TimedOut.into());

    assert_eq!(api_server.to_compare(&old, fails), []);
    assert_eq!(api_server.to_compare(&old, |_, _| Ok(old.into())), old);
    assert_eq!(api_server.to_compare(&old, fails), old);
    assert_eq!(api_server.to_compare(&old, |_, _| Ok(new.into())), new);
}
