//! Compiling one change and looking up a route. The cost must not grow with the number of hosts.

use std::hint::black_box;
use std::sync::Arc;

use criterion::{BenchmarkId, Criterion, criterion_group, criterion_main};
use portcullis_base::clock::Timestamp;
use portcullis_compile::{Compiled, compile};
use portcullis_settings::Settings;
use portcullis_snapshot::routing::paths::patterns::PathPattern;
use portcullis_snapshot::routing::paths::{PathMap, PathMatch, canonical_path};
use portcullis_snapshot::routing::rewrites::PathTarget;
use portcullis_store::objects::{
    EndpointPort, EndpointSlice, Ingress, IngressBackend, IngressPath, IngressRule, Metadata,
    Object, ObjectName, PathType, PortProtocol, Service, ServiceKind, ServicePort, ServicePortRef,
    SliceEndpoint,
};
use portcullis_store::{Event, Store};
use portcullis_tls::tickets::Tickets;

const SIZES: [usize; 4] = [100, 1_000, 10_000, 100_000];

fn one_change(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("compile");
    for size in SIZES {
        let (mut store, settings, mut compiled) = world(size);
        let mut turn = 0_u8;
        group.bench_function(BenchmarkId::new("one EndpointSlice of", size), |bencher| {
            bencher.iter(|| {
                turn = turn.wrapping_add(1);
                store.apply(Event::Apply(slice(size / 2, turn)));
                let changes = store.take_changes();
                compiled = compile(&store, &changes, &settings, &compiled, Timestamp::EPOCH);
            });
        });
        group.bench_function(BenchmarkId::new("one Ingress of", size), |bencher| {
            bencher.iter(|| {
                turn = turn.wrapping_add(1);
                store.apply(Event::Apply(ingress(size / 2, &format!("/{turn}"))));
                let changes = store.take_changes();
                compiled = compile(&store, &changes, &settings, &compiled, Timestamp::EPOCH);
            });
        });
    }
    group.finish();
}

/// Changes one of a Service's 50 EndpointSlices.
fn large_service(criterion: &mut Criterion) {
    let (mut store, settings, mut compiled) = world(1);
    let part = |number: u8, turn: u8| {
        let addresses = (0..100).map(|at| [10, turn, number, at]);
        Event::Apply(slice_of(0, number.into(), addresses))
    };
    (0..50).for_each(|number| store.apply(part(number, 0)));
    let mut turn = 0_u8;
    criterion.bench_function("compile/a Service with 5000 endpoints", |bencher| {
        bencher.iter(|| {
            turn = turn.wrapping_add(1);
            store.apply(part(0, turn));
            let changes = store.take_changes();
            compiled = compile(&store, &changes, &settings, &compiled, Timestamp::EPOCH);
        });
    });
}

fn lookup(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("lookup");
    for size in SIZES {
        let (_, _, compiled) = world(size);
        let hosts = &compiled.snapshot.ingresses.hosts;
        let mut number = 0;
        group.bench_function(BenchmarkId::new("host and path of", size), |bencher| {
            bencher.iter(|| {
                number = (number + 7_919) % size;
                let path = canonical_path("/api/v1/items/42").expect("a path");
                let host = hosts.find(black_box(&name(number))).expect("a host");
                black_box(host.routes.find(&path).expect("a route"));
            });
        });
    }
    group.finish();
}

/// Matching regular expressions: one, and the last of a hundred, with different and with equal prefixes.
fn patterns(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("pattern");
    let cases = [
        (
            "the only one",
            vec!["/api(/|$)(.*)".to_owned()],
            "/api/v1/items/42",
        ),
        (
            "the last of 100 with different prefixes",
            many(|at| format!("/service-{at:02}(/|$)(.*)")),
            "/service-00/items/42",
        ),
        (
            "the last of 100 with the same prefix",
            many(|at| format!("/api/(v{at:02})/(.*)")),
            "/api/v00/items/42",
        ),
    ];
    for (name, texts, path) in cases {
        let routes = texts
            .iter()
            .map(|text| (PathMatch::Pattern, text.as_str().into(), ()));
        let map = PathMap::with_patterns(routes, |text| PathPattern::new(text).ok().map(Arc::new));
        group.bench_function(name, |bencher| {
            bencher.iter(|| black_box(map.find(black_box(path)).expect("a route")));
        });
    }
    let pattern = PathPattern::new("/api(/|$)(.*)").expect("a pattern");
    let target = PathTarget::parse("/inner/$2").expect("a target");
    group.bench_function("rewrite", |bencher| {
        bencher.iter(|| {
            target
                .fill(&pattern.captures(black_box("/api/v1/items/42")), None)
                .expect("a path")
        });
    });
    group.finish();
}

fn many(text: impl Fn(usize) -> String) -> Vec<String> {
    (0..100).map(text).collect()
}

criterion_group!(benches, one_change, large_service, lookup, patterns);
criterion_main!(benches);

fn world(size: usize) -> (Store, Arc<Settings>, Compiled) {
    let mut store = Store::new();
    for number in 0..size {
        for object in [service(number), slice(number, 1), ingress(number, "/")] {
            store.apply(Event::Apply(object));
        }
    }
    let settings = Arc::new(Settings::default());
    let changes = store.take_changes();
    let tickets = Tickets::new(settings.ssl_session_timeout).expect("random bytes");
    let empty = Compiled::empty(&settings, &tickets, Timestamp::EPOCH).expect("default settings");
    let compiled = compile(&store, &changes, &settings, &empty, Timestamp::EPOCH);
    (store, settings, compiled)
}

fn name(number: usize) -> String {
    format!("host-{number}.example.com")
}

fn metadata(number: usize) -> Metadata {
    Metadata {
        name: ObjectName::new("bench", format!("web-{number}")),
        created: Some(Timestamp::EPOCH),
        labels: Default::default(),
        annotations: Default::default(),
    }
}

fn ingress(number: usize, last_path: &str) -> Object {
    let path = |index, path: &str| IngressPath {
        index,
        path: path.into(),
        kind: PathType::Prefix,
        backend: IngressBackend::Service {
            name: format!("web-{number}"),
            port: ServicePortRef::Number(80),
        },
    };
    let paths = vec![path(0, "/api"), path(1, "/static"), path(2, last_path)];
    Object::Ingress(Ingress {
        metadata: metadata(number),
        class: None,
        default_backend: None,
        tls: Vec::new(),
        rules: vec![IngressRule {
            index: 0,
            host: Some(name(number)),
            paths,
        }],
    })
}

fn service(number: usize) -> Object {
    let port = ServicePort {
        name: None,
        port: 80,
        protocol: PortProtocol::Tcp,
        target: None,
        app_protocol: None,
    };
    Object::Service(Service {
        external: Vec::new(),
        is_node_local: false,
        selects_pods: true,
        has_client_affinity: false,
        metadata: metadata(number),
        kind: ServiceKind::Cluster,
        addresses: Vec::new(),
        ports: vec![port],
    })
}

fn slice(number: usize, last_octet: u8) -> Object {
    slice_of(number, number, [[10, 0, 0, last_octet]].into_iter())
}

fn slice_of(service: usize, number: usize, addresses: impl Iterator<Item = [u8; 4]>) -> Object {
    let endpoint = |address: [u8; 4]| SliceEndpoint {
        addresses: vec![address.into()],
        ready: true,
        serving: true,
        terminating: false,
        zones: Vec::new(),
        pod: None,
        targets_pod: false,
    };
    Object::EndpointSlice(EndpointSlice {
        metadata: metadata(number),
        service: Some(format!("web-{service}")),
        ports: vec![EndpointPort {
            name: None,
            port: Some(8080),
            protocol: PortProtocol::Tcp,
            app_protocol: None,
        }],
        endpoints: addresses.map(endpoint).collect(),
    })
}
