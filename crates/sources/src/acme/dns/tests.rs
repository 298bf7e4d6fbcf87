use std::net::IpAddr;
use std::sync::{Arc, Mutex};

use portcullis_base::causes::with_causes;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::message::{Response, Type, write_record, write_sized};
use super::*;

type Records = Vec<(&'static str, Type, Vec<u8>)>;

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

fn wire(text: &str) -> Vec<u8> {
    let mut out = Vec::new();
    name(text).write(&mut out);
    out
}

/// A server on loopback that calls `records` for each query, and answers with those that match it exactly.
async fn serve(mut records: impl FnMut() -> Records + Send + 'static) -> Server {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = listener.local_addr().unwrap().into();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut message = vec![0; stream.read_u16().await.unwrap().into()];
            stream.read_exact(&mut message).await.unwrap();
            let question = message[12..].to_vec();
            message[2] |= 0x84;
            for (owner, kind, data) in records() {
                if question == message::query(&name(owner), kind)[12..] {
                    message[7] += 1;
                    write_record(&mut message, &name(owner), kind, 1, 0, &data);
                }
            }
            assert!(Response::parse(&message).is_some());
            let mut framed = Vec::new();
            write_sized(&mut framed, &message);
            stream.write_all(&framed).await.unwrap();
        }
    });
    server
}

/// Closes each connection.
async fn broken() -> Server {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = listener.local_addr().unwrap().into();
    tokio::spawn(async move { while listener.accept().await.is_ok() {} });
    server
}

async fn resolver(records: Records) -> Resolver {
    Resolver::new(&[broken().await, serve(move || records.clone()).await]).await
}

#[tokio::test]
async fn delegations_are_followed_but_not_wildcards_or_loops() {
    let alias = |owner, target| (owner, Type::CNAME, wire(target));
    let resolver = resolver(vec![
        alias("_acme-challenge.a.example", "b.example"),
        alias("b.example", "c.acme.example"),
        alias("_acme-challenge.wild.example", "balancer.example"),
        alias("_wildcard.wild.example", "balancer.example"),
        alias("loop.example", "loop.example"),
    ])
    .await;
    let canonical = async |start: &str| resolver.canonical(name(start)).await.map(|name| name.to_string());
    assert_eq!(canonical("_acme-challenge.a.example").await.unwrap(), "c.acme.example");
    assert_eq!(canonical("_acme-challenge.wild.example").await.unwrap(), "_acme-challenge.wild.example");
    assert!(canonical("loop.example").await.unwrap_err().to_string().contains("check for a loop"));
}

#[tokio::test]
async fn the_servers_of_the_closest_zone_are_found() {
    let [v4, v6]: [IpAddr; 2] = ["127.0.0.1", "::1"].map(|address| address.parse().unwrap());
    let resolver = resolver(vec![
        ("example", Type::SOA, Vec::new()),
        ("a.example", Type::SOA, Vec::new()),
        ("a.example", Type::NS, wire("one.example")),
        ("a.example", Type::NS, wire("two.example")),
        ("one.example", Type::A, vec![127, 0, 0, 1]),
        ("two.example", Type::AAAA, 1u128.to_be_bytes().into()),
    ])
    .await;
    let zone = resolver.zone(&name("_acme-challenge.www.a.example")).await.unwrap();
    assert_eq!(resolver.authoritative(&zone).await.unwrap(), [v4.into(), v6.into()]);
}

#[tokio::test]
async fn the_wait_ends_when_all_servers_that_answer_have_the_value() {
    let text = |value: &[u8]| ("a.example", Type::TXT, [&[value.len() as u8], value].concat());
    let queries = Arc::new(Mutex::new(0));
    let counted = queries.clone();
    let lagging = serve(move || {
        let mut count = counted.lock().unwrap();
        *count += 1;
        vec![text(if *count > 2 { b"new" } else { b"old" })]
    });
    let servers = [broken().await, serve(move || vec![text(b"old"), text(b"new")]).await, lagging.await];
    let wait = async |servers: &[Server], seconds| {
        propagation::wait(servers, &name("a.example"), "new", Duration::from_secs(seconds)).await
    };
    let error = wait(&servers, 0).await.unwrap_err().to_string();
    assert!(error.starts_with(&format!("DNS server {} does not have", servers[2])), "{error}");
    wait(&servers, 60).await.unwrap();
    assert_eq!(*queries.lock().unwrap(), 3);
    assert!(wait(&servers[..1], 0).await.unwrap_err().to_string().starts_with("no name server"));
    wait(&[], 0).await.unwrap();
}

#[test]
fn the_longest_domain_decides_which_namespaces_may_use_it() {
    let providers = DnsProviders::parse(
        "[{domains: [Example.com, '*.example.com'], namespaces: ['*'], hook: {url: 'http://localhost'}},
          {domains: [pay.example.com], namespaces: [pay], hook: {url: 'http://localhost'}}]",
    )
    .unwrap();
    let permits =
        |host, namespace| providers.of(&HostName::new(host).unwrap()).map(|it| it.permits(namespace));
    assert_eq!(permits("example.com", "shop"), Some(true));
    assert_eq!(permits("a.pay.example.com", "shop"), Some(false));
    assert_eq!(permits("a.pay.example.com", "pay"), Some(true));
    assert_eq!(permits("notexample.com", "pay"), None);
}

#[test]
fn invalid_providers_are_explained() {
    let valid = "{domains: [a.example], namespaces: [a], hook: {url: 'http://localhost'}}";
    for (yaml, expected) in [
        (valid.replace("[a]", "[]"), "provider 1: namespaces: list those"),
        (valid.replace("namespaces: [a], ", ""), "missing field `namespaces`"),
        (valid.replace(", hook: {url: 'http://localhost'}", ""), "provider 1: set either rfc2136 or hook"),
        (valid.replace("[a],", "[a], delay: 3601,"), "at most 3600 seconds"),
        (valid.replace("[a],", "[a], resolvers: ['a:b'],"), "expected a DNS server"),
        (format!("{valid}, {valid}"), "provider 2: domains: a.example already has a provider"),
    ] {
        let error = with_causes(&DnsProviders::parse(&format!("[{yaml}]")).err().unwrap());
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn servers_have_port_53_by_default() {
    for (text, expected) in [
        ("NS.example", "ns.example:53"),
        ("127.0.0.1:5353", "127.0.0.1:5353"),
        ("::1", "[::1]:53"),
        ("[::1]", "[::1]:53"),
        ("[::1]:54", "[::1]:54"),
    ] {
        assert_eq!(Server::try_from(text.to_owned()).unwrap().to_string(), expected);
    }
}
