//! In a site file, adding a `deny` line, a denylist or a header never admits anyone new.
//!
//! Each case is a pair of hosts on one gateway: a random site, and the same with one addition.

use std::collections::BTreeMap;

use fastrand::Rng;
use portcullis_testing::backend::{After, Backend};
use portcullis_testing::client::Client;
use serde_json::{Map, Value, json};

use super::client::USERS;
use super::{Violations, one_in, pick, seeds};
use crate::fixtures::gateway::Setup;

const CASES: usize = 70;
const ROUTE: &str = "configuration-snippet";
const SERVER: &str = "server-snippet";
const DENYLIST: &str = "denylist-source-range";

const ENTRIES: [&str; 3] = ["", "/api", "/api/v1"];
const CLIENTS: [&str; 4] = ["10.0.0.5", "10.0.0.6", "192.0.2.1", "198.51.100.1"];
const REQUESTS: [&str; 8] = [
    "GET /",
    "GET /inner",
    "GET /api",
    "DELETE /api",
    "GET /api/.git",
    "GET /api/inner",
    "DELETE /api/v1",
    "GET /api/v1/.git",
];

/// Consecutive seeds take these in turn.
const SETTINGS: [&str; 4] = [
    "",
    "denylist-source-range: 10.0.0.6",
    "server-snippet: 'deny 192.0.2.1;'",
    "location-snippet: 'deny 10.0.0.6;'\nwhitelist-source-range: 10.0.0.0/8,192.0.2.1",
];

/// An addition goes in place of one `@`.
const SNIPPETS: [&str; 7] = [
    "@ allow 10.0.0.0/8; @ deny all; @",
    "@ deny 192.0.2.0/24; @",
    "@ allow 192.0.2.1; @",
    "@ allow all; @",
    "@ location ~ /[.]git { deny all; } @",
    "@ location ~ /inner { @ proxy_pass http://web.default.svc:80; }",
    "@ if ($request_method = DELETE) { return 302 /login; } @",
];
const ROUTE_SNIPPETS: [&str; 3] = [
    "@ limit_except GET { deny all; } @",
    "@ if ($uri ~ git) { return 403; } @",
    "@ rewrite git /login redirect; @",
];

/// The options of each of [`ENTRIES`].
type Site = [BTreeMap<&'static str, String>; 3];

fn random_site(rng: &mut Rng) -> Site {
    let mut site = Site::default();
    for (depth, options) in (1..).zip(&mut site) {
        // Most additions should meet an inherited snippet, and none on their own path.
        if one_in(rng, depth * depth) && !one_in(rng, 5) {
            let all = [&SNIPPETS[..], &ROUTE_SNIPPETS].concat();
            options.insert(ROUTE, pick(rng, &all).into());
        }
        if one_in(rng, 5) {
            options.insert(SERVER, pick(rng, &SNIPPETS).into());
        }
        if one_in(rng, 5) {
            let allowed = pick(rng, &["10.0.0.0/8", "10.0.0.5,192.0.2.1"]);
            options.insert("allowlist-source-range", allowed.into());
        }
        if one_in(rng, 5) {
            options.insert(DENYLIST, pick(rng, &CLIENTS).into());
        }
        if one_in(rng, 10) {
            options.insert("auth-secret", "users.htpasswd".into());
            options.insert("satisfy", pick(rng, &["any", "all"]).into());
        }
    }
    site
}

/// Makes one addition, and returns its description.
fn add_to(site: &mut Site, rng: &mut Rng) -> String {
    let options = &mut site[rng.usize(..ENTRIES.len())];
    let client = pick(rng, &CLIENTS);
    if one_in(rng, 4) {
        let list = options.entry(DENYLIST).or_default();
        *list = format!("{client} {list}");
        return "a denylist".into();
    }

    let deny = format!("deny {client};");
    let (kind, line) = pick(rng, &[("deny", &*deny), ("header", "add_header X-A 1;")]);
    let option = pick(rng, &[ROUTE, ROUTE, ROUTE, SERVER]);
    let snippet = options.entry(option).or_insert_with(|| "@".into());
    let places = Vec::from_iter(snippet.match_indices('@').map(|(place, _)| place));
    snippet.insert_str(pick(rng, &places), line);
    format!("a {kind} in {option}")
}

fn entries(host: &str, site: &Site, port: u16) -> Map<String, Value> {
    let mut entries = Map::new();
    for (path, options) in ENTRIES.iter().zip(site) {
        let mut entry = json!({"to": format!("127.0.0.1:{port}")});
        for (name, text) in options {
            entry[name] = text.replace('@', "").trim().into();
        }
        entries.insert(format!("{host}{path}"), entry);
    }
    entries
}

fn status(client: &mut Client, host: &str, request: &str, address: &str) -> u16 {
    let head = format!("{request} HTTP/1.1\r\nHost: {host}\r\nX-Forwarded-For: {address}\r\n\r\n");
    client.ask(head).status
}

#[test]
fn an_addition_to_a_site_admits_no_new_client() {
    let web = Backend::answering("HTTP/1.1 204 No Content\r\n\r\n", After::KeepAlive);
    let port = web.address().port();
    let mut violations = Violations::default();

    for seed in seeds(4) {
        let mut rng = Rng::with_seed(seed);
        let settings = SETTINGS[seed as usize % SETTINGS.len()];
        let mut all = Map::new();
        let mut cases = Vec::new();
        for number in 0..CASES {
            let hosts = ["before", "after"].map(|name| format!("{name}{number}.test"));
            let mut site = random_site(&mut rng);
            let mut pair = entries(&hosts[0], &site, port);
            let addition = add_to(&mut site, &mut rng);
            pair.extend(entries(&hosts[1], &site, port));
            cases.push((hosts, addition, format!("{settings}\n{:#}", json!(pair))));
            all.extend(pair);
        }

        let gateway = Setup::new()
            .setting("ssl-redirect: false\nuse-forwarded-headers: true")
            .setting("proxy-real-ip-cidr: 127.0.0.1\ndisable-access-log: true")
            .setting(settings)
            .service("web", &[web.address()])
            .named("users.htpasswd", USERS)
            .manifest(format!("kind: Sites\nsites: {}\n", json!(all)))
            .start();

        let mut client = gateway.client();
        let mut served = 0;
        for ([before, after], addition, case) in &cases {
            for request in REQUESTS {
                for address in CLIENTS {
                    let new = status(&mut client, after, request, address);
                    assert!(new < 500, "{request} gets {new} with {case}");
                    if new != 204 {
                        continue;
                    }

                    served += 1;
                    let old = status(&mut client, before, request, address);
                    if old != 204 {
                        let case = format!("{request} from {address}, with {case}");
                        violations.add(format!("{addition} lifts a {old}"), seed, case);
                    }
                }
            }
        }
        assert!(served > CASES, "too few requests reach the backend");
    }
    violations.assert_none();
}
