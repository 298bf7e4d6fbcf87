//! Signing certificate requests, and Secrets for many ServiceAccounts.

use std::hint::black_box;
use std::time::Duration;

use criterion::{BatchSize, Criterion, Throughput, criterion_group, criterion_main};
use portcullis_ca::accounts::{AccountOptions, reconcile_all};
use portcullis_ca::csr;
use portcullis_ca::csr::CertifiableKey;
use portcullis_ca::identity::WorkloadNames;
use portcullis_ca::key::{CaPrivateKey, KeyAlgorithm};
use portcullis_ca::ownership::NamespaceOwners;
use portcullis_ca::roots::{RootOptions, load_or_create};
use portcullis_ca::store::ServiceAccount;
use portcullis_ca::store::directory::DirectoryStore;
use portcullis_ca::store::memory::MemoryStore;
use portcullis_store::objects::ObjectName;
use portcullis_tls::spiffe::SpiffeId;
use time::OffsetDateTime;

fn sign(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("ca");
    group.throughput(Throughput::Elements(1));
    for algorithm in [KeyAlgorithm::EcdsaP256, KeyAlgorithm::Rsa2048] {
        let folder = tempfile::tempdir().unwrap();
        let store = DirectoryStore::new(folder.path(), Vec::new());
        let options = RootOptions {
            key: algorithm,
            ..RootOptions::default()
        };
        let runtime = tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap();
        let now = OffsetDateTime::now_utc();
        let authority = runtime
            .block_on(load_or_create(&store, &options, now))
            .unwrap()
            .authority;
        let names = WorkloadNames::of(SpiffeId::new("cluster.local", "shop", "web").unwrap());
        let csr = csr::create(&CaPrivateKey::generate(KeyAlgorithm::EcdsaP256).unwrap()).unwrap();
        group.bench_function(format!("sign with {algorithm}"), |bencher| {
            bencher.iter(|| {
                let key = CertifiableKey::from_csr(black_box(csr.as_bytes())).unwrap();
                let issued = authority
                    .issue(&key, &names, Duration::from_secs(3600), now)
                    .unwrap();
                black_box(authority.csr_response(&issued.leaf))
            });
        });
    }
    group.finish();
}

/// Creates the Secrets of 10,000 ServiceAccounts in 100 namespaces, then checks them without changes.
fn accounts(criterion: &mut Criterion) {
    let store = MemoryStore::default();
    store.contents().accounts = (0..10_000)
        .map(|number| ServiceAccount {
            name: ObjectName::new(format!("shop{}", number / 100), format!("a{number}")),
            uid: String::new(),
            services: Default::default(),
        })
        .collect();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .unwrap();
    let now = OffsetDateTime::now_utc();
    let root = runtime
        .block_on(load_or_create(&store, &RootOptions::default(), now))
        .unwrap();
    let (options, claims) = (AccountOptions::default(), NamespaceOwners::default());
    let pass = || {
        runtime
            .block_on(reconcile_all(
                &store,
                &root.authority,
                &options,
                &claims,
                now,
            ))
            .unwrap()
    };
    let mut group = criterion.benchmark_group("10,000 accounts");
    group.sample_size(10);
    group.bench_function("all Secrets made", |bencher| {
        bencher.iter_batched(
            || {
                store
                    .contents()
                    .secrets
                    .retain(|name, _| !name.namespace.starts_with("shop"))
            },
            |()| assert_eq!(pass().created, 10_000),
            BatchSize::PerIteration,
        );
    });
    group.bench_function("nothing to do", |bencher| {
        pass();
        bencher.iter(|| assert!(pass().is_unchanged()));
    });
    group.finish();
}

criterion_group!(benches, sign, accounts);
criterion_main!(benches);
