//! In a site file, refusals add up. Ingresses keep nginx's rules.

use std::fs;

use portcullis_testing::backend::Backend;

use super::defaults::listed;
use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;

const CLIENTS: [&str; 3] = ["10.0.0.5", "10.0.0.6", "192.0.2.1"];
const OFFICE: &str = "allow 10.0.0.0/8; deny all;";
const FORWARD: &str = "proxy_pass http://web.default.svc:80;";

fn setup(web: &Backend, settings: &str) -> Setup {
    Setup::new()
        .setting("ssl-redirect: false\nuse-forwarded-headers: true\nproxy-real-ip-cidr: 127.0.0.1")
        .setting(settings)
        .service("web", &[web.address()])
}

/// Returns the status of `DELETE /api` for each of [`CLIENTS`].
fn statuses(gateway: &Gateway, host: &str) -> [u16; 3] {
    CLIENTS.map(|client| {
        let head =
            format!("DELETE /api HTTP/1.1\r\nHost: {host}\r\nX-Forwarded-For: {client}\r\n\r\n");
        gateway.client().ask(head).status
    })
}

fn snippet(text: &str) -> String {
    format!("configuration-snippet: '{text}'")
}

/// Each case has the options of a host, those of its path `/api`, and the expected statuses.
fn assert_sites(settings: &str, cases: &[(&str, &str, [u16; 3])]) {
    let web = Backend::echo();
    let mut sites = String::from("kind: Sites\nsites:\n");
    for (number, (host, path, _)) in cases.iter().enumerate() {
        sites += &format!("  h{number}.test: {{to: '{}', {host}}}\n", web.address());
        sites += &format!("  h{number}.test/api: {{{path}}}\n");
    }

    let gateway = setup(&web, settings).manifest(sites).start();
    for (number, (host, path, expected)) in cases.iter().enumerate() {
        let found = statuses(&gateway, &format!("h{number}.test"));
        assert_eq!(found, *expected, "{{{host}}} above {{{path}}}");
    }
}

#[test]
fn the_lines_of_a_path_run_before_the_inherited_ones() {
    let server = format!("server-snippet: '{OFFICE}'");
    let with_location = snippet(&format!("{OFFICE} location /other {{ return 404; }}"));
    for host in [snippet(OFFICE), server, with_location] {
        assert_sites(
            "",
            &[
                (&host, &snippet("deny 10.0.0.5;"), [403, 200, 403]),
                (&host, &snippet("allow 192.0.2.1;"), [200, 200, 200]),
            ],
        );
    }
}

#[test]
fn the_lines_of_a_location_run_before_the_enclosing_ones() {
    let allowlist = "allowlist-source-range: 10.0.0.0/8";
    let denying = format!("location ~ /api {{ deny 10.0.0.5; {FORWARD} }}");
    let public = format!("location /api {{ allow all; {FORWARD} }}");
    assert_sites(
        "",
        &[
            (allowlist, &snippet(&denying), [403, 200, 403]),
            (&snippet(OFFICE), &snippet(&denying), [403, 200, 403]),
            (
                &format!("server-snippet: '{OFFICE} {denying}'"),
                "",
                [403, 200, 403],
            ),
            (allowlist, &snippet(&public), [200, 200, 200]),
        ],
    );
}

#[test]
fn an_empty_value_and_allow_all_lift_inherited_refusals() {
    let read_only = snippet("limit_except GET { deny all; }");
    let server = format!("server-snippet: '{OFFICE}'");
    assert_sites(
        "",
        &[
            (&read_only, &snippet("allow 10.0.0.5;"), [403, 403, 403]),
            (&read_only, &snippet(""), [200, 200, 200]),
            (
                &read_only,
                &snippet("deny 10.0.0.5; allow all;"),
                [403, 200, 200],
            ),
            (&snippet(OFFICE), &snippet("allow all;"), [200, 200, 200]),
            (&server, &snippet("allow all;"), [200, 200, 200]),
            (
                "denylist-source-range: 10.0.0.5",
                "denylist-source-range: ''",
                [200, 200, 200],
            ),
        ],
    );
}

#[test]
fn an_inherited_break_or_location_does_not_skip_the_return_of_a_path() {
    let host = snippet("rewrite ^/old /new permanent; rewrite ^/(.*) /v1/$1 break;");
    let own = snippet("if ($remote_addr = 10.0.0.5) { return 403; }");
    let forwarding = snippet(&format!("location /api {{ {FORWARD} }}"));
    assert_sites(
        "",
        &[
            (&host, &own, [403, 200, 200]),
            (&forwarding, &own, [403, 200, 200]),
        ],
    );
}

#[test]
fn an_allowlist_replaces_only_the_inherited_allowlist() {
    let own = "allowlist-source-range: [10.0.0.5, 192.0.2.1]";
    assert_sites(
        "",
        &[
            ("allowlist-source-range: 10.0.0.0/8", own, [200, 403, 200]),
            ("denylist-source-range: 10.0.0.5", own, [403, 403, 200]),
            (&snippet(OFFICE), own, [200, 403, 403]),
            (&format!("server-snippet: '{OFFICE}'"), own, [200, 403, 403]),
        ],
    );
}

#[test]
fn a_denylist_lifts_nothing() {
    let own = "denylist-source-range: 10.0.0.5";
    assert_sites(
        "",
        &[
            ("denylist-source-range: 192.0.2.1", own, [403, 200, 403]),
            (
                &format!("server-snippet: '{OFFICE}', {own}"),
                "",
                [403, 200, 403],
            ),
        ],
    );
    for settings in [
        "denylist-source-range: 192.0.2.1",
        "server-snippet: 'deny 192.0.2.1;'",
    ] {
        assert_sites(settings, &[(own, "", [403, 200, 403])]);
    }
}

#[test]
fn the_rules_of_an_ingress_replace_those_around_it() {
    let web = Backend::echo();
    let ingress = |name: &str, option: &str, value: &str| {
        Ingress::new(name, &format!("{name}.test"))
            .path("Prefix", "/", "web")
            .own_annotation("server-snippet", OFFICE)
            .own_annotation(option, value)
    };
    let gateway = setup(&web, "denylist-source-range: 10.0.0.6")
        .ingress(&ingress("line", "configuration-snippet", "deny 10.0.0.5;"))
        .ingress(&ingress("list", "denylist-source-range", "10.0.0.5"))
        .start();
    assert_eq!(statuses(&gateway, "line.test"), [403, 403, 200]);
    assert_eq!(statuses(&gateway, "list.test"), [403, 200, 200]);
}

#[test]
fn check_lists_the_sites_whose_refusals_add_up_after_an_upgrade() {
    let sites = "kind: Sites
sites:
  lines.test: {to: 3000, configuration-snippet: 'deny 10.0.0.6;'}
  lines.test/own: {configuration-snippet: 'deny 10.0.0.5;'}
  lines.test/same: 4000
  lists.test: {to: 3000, denylist-source-range: 10.0.0.6}
  lists.test/own: {denylist-source-range: 10.0.0.5}
  lists.test/same: 4000
  location.test: {to: 3000, configuration-snippet: 'location /a { deny all; }'}
  location.test/own: {configuration-snippet: 'add_header A b;'}
  open.test: {to: 3000, configuration-snippet: 'add_header A b;'}
  open.test/own: {configuration-snippet: 'deny all;'}
  server.test: {to: 3000, server-snippet: 'deny 10.0.0.6;'}
  server.test/own: {allowlist-source-range: 10.0.0.0/8}
";
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("sites.yaml"), sites).unwrap();

    let mut found = listed(folder.path(), &["--upgrade"]);
    found.retain(|message| message.contains("no longer replace"));
    let parts = found.iter().flat_map(|message| message.split(": "));
    let mut routes = Vec::from_iter(parts.filter(|part| part.contains(".test/")));
    routes.sort_unstable();
    let expected = ["lines", "lists", "location", "server"].map(|it| format!("{it}.test/own"));
    assert_eq!(routes, expected, "{found:#?}");
}
