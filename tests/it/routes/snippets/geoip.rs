//! `use-geoip2`. `tests/oracle` compares the values with nginx.

use std::fs;
use std::path::Path;

use portcullis_testing::backend::Backend;
use portcullis_testing::{eventually, geoip};
use serde_json::json;

use super::{answer, ingress, serve};
use crate::fixtures::gateway::Gateway;

fn write(folder: &Path, country: &str) {
    let database = geoip::database(&[(
        [127, 0, 0, 0].into(),
        8,
        json!({"country": {"iso_code": country}}),
    )]);
    fs::write(folder.join("GeoLite2-Country.mmdb"), database).unwrap();
}

fn start(backend: &Backend, folder: &Path) -> Gateway {
    serve(
        backend,
        ingress(
            "guarded",
            "configuration-snippet",
            "if ($is_banned) { return 403; }",
        ),
    )
    .ingress(&ingress(
        "limited",
        "configuration-snippet",
        "limit_req zone=countries burst=1000 nodelay;",
    ))
    .ingress(&ingress(
        "marked",
        "configuration-snippet",
        "add_header X-Country <$geoip2_country_code>;",
    ))
    .setting("use-geoip2: true\nmaxmind-edition-ids: GeoLite2-Country\nmemory-limit: 900m")
    .setting(&format!(
        "geoip2-dir: {0}\nstate-dir: {0}/state",
        folder.display()
    ))
    .setting(
        "http-snippet: 'map $geoip2_country_code $is_banned { AQ 1; } \
                  limit_req_zone $geoip2_country_code zone=countries:1m rate=100r/s;'",
    )
    .start()
}

fn state(gateway: &Gateway) -> ([u16; 2], String) {
    let marked = gateway.client().get("marked.example", "/");
    let statuses =
        ["guarded.example", "limited.example"].map(|host| answer(gateway, host, "/", "").0);
    (statuses, marked.field("x-country").unwrap().into())
}

fn is_reported(gateway: &Gateway) -> bool {
    gateway
        .reasons()
        .contains(&"GeoDatabaseUnusable".to_owned())
}

#[test]
fn a_missing_database_closes_only_what_it_decides() {
    let (backend, folder) = (Backend::echo(), tempfile::tempdir().unwrap());
    let gateway = start(&backend, folder.path());
    assert_eq!(
        (state(&gateway), is_reported(&gateway)),
        (([503, 503], "<>".into()), true)
    );
    write(folder.path(), "CH");
    eventually("the file is read", || !is_reported(&gateway));
    assert_eq!(state(&gateway), ([200, 200], "<CH>".into()));
}

#[test]
fn last_good_database_survives_damage_and_restart() {
    let (backend, folder) = (Backend::echo(), tempfile::tempdir().unwrap());
    write(folder.path(), "AQ");
    let (gateway, banned) = (
        start(&backend, folder.path()),
        ([403, 200], "<AQ>".to_owned()),
    );
    assert_eq!(state(&gateway), banned);
    fs::write(
        folder.path().join("GeoLite2-Country.mmdb"),
        "Invalid license key",
    )
    .unwrap();
    eventually("the damage is reported", || is_reported(&gateway));
    assert_eq!(state(&gateway), banned);
    gateway.crash();
    assert_eq!(state(&gateway), banned);
    assert_eq!(state(&gateway.stop_and_start()), banned);
}

#[test]
fn database_too_large_for_memory_is_not_read() {
    let (backend, folder) = (Backend::echo(), tempfile::tempdir().unwrap());
    fs::File::create(folder.path().join("GeoLite2-Country.mmdb"))
        .unwrap()
        .set_len(301 << 20)
        .unwrap();
    let gateway = start(&backend, folder.path());
    assert!(
        gateway
            .api("diagnostics")
            .to_string()
            .contains("a third of the memory limit")
    );
}

#[test]
fn a_damaged_search_tree_replaces_no_good_database() {
    let (backend, folder) = (Backend::echo(), tempfile::tempdir().unwrap());
    write(folder.path(), "AQ");
    let (gateway, path) = (
        start(&backend, folder.path()),
        folder.path().join("GeoLite2-Country.mmdb"),
    );
    let mut damaged = fs::read(&path).unwrap();
    damaged[..16].fill(0);
    fs::write(path, damaged).unwrap();
    eventually("the damage is reported", || is_reported(&gateway));
    assert_eq!(state(&gateway), ([403, 200], "<AQ>".to_owned()));
}

#[test]
fn typo_in_a_guard_input_fails_closed() {
    let (backend, folder) = (Backend::echo(), tempfile::tempdir().unwrap());
    write(folder.path(), "AQ");
    let file = folder.path().join("GeoLite2-Country.mmdb");
    for (definition, assignment) in [
        (
            "map $c $is_banned { AQ 1; }".to_owned(),
            "set $c $geoip2_contry_code;",
        ),
        (
            format!(
                "geoip2 {} {{ $is_banned defualt=1 country iso_code; }}",
                file.display()
            ),
            "",
        ),
    ] {
        let gateway = serve(
            &backend,
            ingress(
                "guarded",
                "configuration-snippet",
                "if ($is_banned) { return 403; }",
            ),
        )
        .setting(&format!(
            "http-snippet: '{definition}'\nserver-snippet: '{assignment}'"
        ))
        .start();
        assert_eq!(
            answer(&gateway, "guarded.example", "/", "").0,
            503,
            "{definition}"
        );
    }
}
