//! Files with the names and encodings that tools and editors give them.

use std::fs;

use portcullis_store::Event;
use portcullis_store::objects::{Kind, Object};

use super::reading::{names, read};
use super::{config_map, pem};

fn utf16(text: &str) -> Vec<u8> {
    [0xfeff]
        .into_iter()
        .chain(text.encode_utf16())
        .flat_map(u16::to_le_bytes)
        .collect()
}

/// Returns each Secret's name and serial number.
fn pairs(events: &[Event]) -> Vec<(String, String)> {
    let pair = |event: &Event| match event {
        Event::Apply(Object::Secret(secret)) => (
            secret.metadata.name.name.to_string(),
            secret.pair.clone().unwrap().unwrap().serial.to_string(),
        ),
        other => panic!("{other:?}"),
    };
    let mut pairs: Vec<_> = events.iter().map(pair).collect();
    pairs.sort();
    pairs
}

#[test]
fn extensions_are_case_insensitive_and_utf_16_is_supported() {
    let (events, diagnostics) = read(|folder| {
        fs::write(folder.join("a.YAML"), config_map("a", "1")).unwrap();
        fs::write(folder.join("b.Yml"), config_map("b", "1")).unwrap();
        fs::write(
            folder.join("c.yaml"),
            utf16(&config_map("c", "1").replace('\n', "\r\n")),
        )
        .unwrap();
    });
    assert_eq!(names(&events), ["a", "b", "c"], "{diagnostics:?}");
}

#[test]
fn latin_1_in_a_manifest_is_an_error_with_its_line() {
    let map = b"apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\n";
    for last_line in [&b"# caf\xe9"[..], b"data: {a: 'no #1 caf\xe9'}"] {
        let content = [map, last_line].concat();
        let (events, diagnostics) =
            read(|folder| fs::write(folder.join("a.yaml"), &content).unwrap());
        let [error] = &diagnostics[..] else {
            panic!("{diagnostics:?}")
        };
        assert!(events.is_empty());
        assert_eq!(error.reason.as_str(), "NotUtf8");
        assert!(error.message().starts_with("line 4: "), "{error}");
    }
}

#[test]
fn latin_1_in_a_password_file_is_reported_for_the_name_of_a_user() {
    let hash = b":{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=\n";
    let content = [&b"# caf\xe9: staff\nann"[..], hash, b"j\xfcrgen", hash].concat();
    let (events, diagnostics) =
        read(|folder| fs::write(folder.join("users.htpasswd"), &content).unwrap());
    let [warning] = &diagnostics[..] else {
        panic!("{diagnostics:?}")
    };
    assert_eq!(events.len(), 1);
    assert_eq!(warning.reason.as_str(), "NotUtf8");
    assert!(warning.message().starts_with("line 3: "), "{warning}");
}

#[test]
fn pem_files_of_common_tools_are_found() {
    let (events, diagnostics) = read(|folder| {
        let write = |certificate: &str, key: &str, serial| {
            let pem = pem(serial);
            fs::create_dir_all(folder.join(certificate).parent().unwrap()).unwrap();
            fs::write(folder.join(certificate), &pem.certificate).unwrap();
            fs::write(folder.join(key), &pem.key).unwrap();
        };
        write("app.test.pem", "app.test-key.pem", 1);
        write("localhost+2.pem", "localhost+2-key.pem", 2);
        write("shop/cert.pem", "shop/key.pem", 3);
        write("windows/TLS.CRT", "windows/TLS.KEY", 4);
        let both = pem(5);
        fs::write(
            folder.join("both.pem"),
            both.key.clone() + &both.certificate,
        )
        .unwrap();
        let wide = pem(6);
        fs::write(
            folder.join("wide.pem"),
            utf16(&(wide.certificate + &wide.key)),
        )
        .unwrap();
        // certbot's folder has one pair, whose parts are repeated in other files.
        write("live/fullchain.pem", "live/privkey.pem", 7);
        fs::write(folder.join("live/cert.pem"), &pem(8).certificate).unwrap();
        fs::write(folder.join("live/chain.pem"), &pem(9).certificate).unwrap();
        fs::write(folder.join("roots.pem"), &pem(10).certificate).unwrap();
    });
    let expected = [
        ("TLS", "04"),
        ("app.test", "01"),
        ("both", "05"),
        ("live", "07"),
        ("localhost-2", "02"),
        ("shop", "03"),
        ("wide", "06"),
    ];
    let expected = expected.map(|(name, serial)| (name.to_lowercase(), serial.to_owned()));
    let mut expected = expected.to_vec();
    expected.sort();
    assert_eq!(pairs(&events), expected);
    let [unused] = &diagnostics[..] else {
        panic!("{diagnostics:?}")
    };
    assert!(
        unused
            .to_string()
            .contains("roots.pem: not served, because it has no private key"),
        "{unused}"
    );
}

#[test]
fn endpoints_are_converted_to_endpoint_slices() {
    let text = "apiVersion: v1\nkind: Endpoints\nmetadata: {name: web, namespace: shop}\nsubsets:\n\
                - addresses: [{ip: 10.0.0.1}, {ip: 10.0.0.2}]\n  notReadyAddresses: [{ip: 10.0.0.3}]\n  \
                ports: [{name: http, port: 8080, protocol: TCP}]\n- addresses: [{ip: 10.0.0.4}]\n  \
                ports: [{name: http, port: 8081}]\n";
    let (events, diagnostics) = read(|folder| fs::write(folder.join("web.yaml"), text).unwrap());
    assert!(diagnostics.is_empty(), "{diagnostics:?}");
    let slices: Vec<_> = events
        .iter()
        .map(|event| match event {
            Event::Apply(Object::EndpointSlice(slice)) => slice,
            other => panic!("{other:?}"),
        })
        .collect();
    assert!(
        slices
            .iter()
            .all(|slice| slice.service.as_deref() == Some("web"))
    );
    assert!(
        slices
            .iter()
            .all(|slice| &*slice.metadata.name.namespace == "shop")
    );
    let endpoints = |at: usize| {
        let slice = slices[at];
        let ready: Vec<_> = slice
            .endpoints
            .iter()
            .map(|it| (it.addresses[0].to_string(), it.ready))
            .collect();
        (slice.ports[0].port, ready)
    };
    let ready = |address: &str, ready| (address.to_owned(), ready);
    let first = vec![
        ready("10.0.0.1", true),
        ready("10.0.0.2", true),
        ready("10.0.0.3", false),
    ];
    assert_eq!(endpoints(0), (Some(8080), first));
    assert_eq!(endpoints(1), (Some(8081), vec![ready("10.0.0.4", true)]));
    assert_eq!(
        Object::EndpointSlice(slices[0].clone()).kind(),
        Kind::EndpointSlice
    );
}
