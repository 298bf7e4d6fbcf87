//! A client without credentials never reaches the backend, before or after a user did, and no value
//! that a client sends arrives in a header that the gateway vouches for.

mod cluster;
mod model;
mod routes;
mod visits;

use std::collections::BTreeMap;
use std::mem::replace;

use fastrand::Rng;
use portcullis_testing::certificates::Authority;
use portcullis_testing::eventually;
use portcullis_testing::message::{Fields, Request};

use self::cluster::{API_KEY, Cluster};
use self::model::{Expectation, Receiver, Site, Value, forged};
use self::visits::{Known, Visit};
use super::client::Client;
use super::objects::yaml;
use super::servers::{Arrival, Servers, has_cookie};
use super::{Violations, seeds};

const SITES: usize = 40;

#[test]
fn strangers_neither_reach_a_backend_nor_forge_its_headers() {
    let mut violations = Violations::default();
    for seed in seeds(4) {
        round(seed, &mut violations);
    }
    violations.assert_none();
}

fn round(seed: u64, violations: &mut Violations) {
    let rng = &mut Rng::with_seed(seed);
    let servers = Servers::start(&["app", "canary", "mirror", "public"])
        .with("failing", |_| (503, ""))
        .with("fallback", |request| {
            (error_code(request).unwrap_or(200), "")
        })
        .with("guard", |request| match request.field("x-badge") {
            Some("valid") => (200, "X-Holder: ann\r\n"),
            _ => (if request.method == "GET" { 401 } else { 202 }, ""),
        })
        .with("login", login);
    let authority = Authority::new("clients");
    let cluster = Cluster::random(rng, seed, &servers);
    let sites: Vec<Site> = (0..SITES)
        .map(|number| routes::random(rng, &cluster, number))
        .collect();
    let gateway = cluster
        .setup(&authority)
        .manifest(yaml(sites.iter().flat_map(|site| &site.objects)))
        .start();

    let mut client = Client::new(&gateway, &authority);
    let mut sent = Vec::new();
    let mut of_other_host = String::from("none=");
    for (number, site) in sites.iter().enumerate() {
        let previous = &sites[number.checked_sub(1).unwrap_or(SITES - 1)];
        let oidc = site.has_oidc.then(|| {
            let [staff, guest] = ["staff", "guests"]
                .map(|it| visits::log_in(&mut client, &cluster.provider, site, it));
            (staff.clone(), [guest, replace(&mut of_other_host, staff)])
        });
        for mut visit in visits::random(
            rng,
            site,
            &Known {
                other_host: &previous.host,
                oidc,
            },
        ) {
            let outcome = visit.send(&mut client);
            sent.push((site, visit, outcome));
        }
        client.disconnect();
    }

    // Mirrored requests from strangers would arrive before those from later users.
    for (site, visit, outcome) in &sent {
        let is_forwarded = servers
            .arrivals(outcome.number)
            .iter()
            .any(|it| receiver_of(it) == Receiver::Backend);
        if site.mirrored && visit.expectation == Expectation::Admit && is_forwarded {
            let is_copied = || {
                servers
                    .arrivals(outcome.number)
                    .iter()
                    .any(|it| receiver_of(it) == Receiver::Mirror)
            };
            eventually(
                &format!(
                    "seed {seed}: a copy of {}\n{}",
                    visit.probe,
                    yaml(&site.objects)
                ),
                is_copied,
            );
        }
    }
    for (site, visit, outcome) in &sent {
        let arrivals = servers.arrivals(outcome.number);
        for kind in check(site, visit, &arrivals) {
            let arrivals: String = arrivals
                .iter()
                .map(|arrival| format!("{arrival}\n"))
                .collect();
            let (manifests, status) = (yaml(&site.objects), outcome.status());
            violations.add(
                kind,
                seed,
                format!(
                    "{cluster}{manifests}{}\nstatus {status:?}\n{arrivals}",
                    visit.probe
                ),
            );
        }
    }

    let has = |site: &Site, expectation| {
        sent.iter().any(|(visited, visit, _)| {
            visited.host == site.host && visit.expectation == expectation
        })
    };
    let decisive = sites
        .iter()
        .filter(|site| has(site, Expectation::Admit) && has(site, Expectation::Refuse))
        .count();
    assert!(
        decisive >= SITES / 2,
        "seed {seed}: only {decisive} routes admit some clients and refuse others"
    );
}

/// Returns the kinds of violations.
fn check(site: &Site, visit: &Visit, arrivals: &[Arrival]) -> Vec<String> {
    let reached = |receiver| {
        arrivals
            .iter()
            .any(|arrival| receiver_of(arrival) == receiver)
    };
    let mut found = Vec::new();
    match visit.expectation {
        Expectation::Refuse if reached(Receiver::Backend) || reached(Receiver::Mirror) => {
            found.push(format!(
                "a client without credentials reaches the backend (login: {:?})",
                site.login
            ));
        }
        Expectation::Admit if !reached(Receiver::Backend) => {
            found.push(format!(
                "a user does not reach the backend (login: {:?})",
                site.login
            ));
        }
        _ => {}
    }
    for arrival in arrivals {
        let receiver = receiver_of(arrival);
        if arrival
            .request
            .fields
            .0
            .iter()
            .any(|(_, value)| value.contains("__Host-portcullis-"))
        {
            found.push(format!("{receiver:?} gets a cookie of the login"));
        }
        let (head, trailers) = (
            by_name(&arrival.request.fields),
            by_name(&arrival.request.trailers),
        );
        if head.values().flatten().any(|value| value.contains(API_KEY)) {
            found.push(format!("{} gets the API key", arrival.server));
        }
        for header in site.vouched(receiver, &visit.probe) {
            let [in_head, in_trailers] =
                [&head, &trailers].map(|all| all.get(header.name).map_or(&[][..], Vec::as_slice));
            let is_forged = |values: &[&str]| {
                values
                    .iter()
                    .any(|value| value.contains(forged(header.name)))
            };
            let problem = match &header.value {
                _ if is_forged(in_head) => format!("the client's value ({:?})", visit.forgery),
                _ if is_forged(in_trailers) => "the client's trailer".into(),
                Value::Exactly(value) if in_head != [value] => {
                    format!("a wrong value ({:?})", visit.forgery)
                }
                Value::Absent if !in_head.is_empty() => "a value instead of none".into(),
                _ => continue,
            };
            found.push(format!(
                "{receiver:?} gets {problem} for a header of {}",
                header.origin
            ));
        }
    }
    found
}

/// Groups headers by name. Many servers treat `_` in a name like `-`.
fn by_name(fields: &Fields) -> BTreeMap<String, Vec<&str>> {
    let mut values = BTreeMap::<_, Vec<_>>::new();
    for (name, value) in &fields.0 {
        values
            .entry(name.to_ascii_lowercase().replace('_', "-"))
            .or_default()
            .push(value.as_str());
    }
    values
}

fn receiver_of(arrival: &Arrival) -> Receiver {
    match arrival.server {
        "fallback" if error_code(&arrival.request).is_some() => Receiver::ErrorPage,
        "app" | "canary" | "failing" | "fallback" => Receiver::Backend,
        "mirror" => Receiver::Mirror,
        "login" => Receiver::Login,
        _ => Receiver::Public,
    }
}

fn error_code(request: &Request) -> Option<u16> {
    request
        .fields
        .all("x-code")
        .find_map(|code| code.parse().ok())
}

/// A session is valid for one host. The tokens that header rules set for the backend are valid
/// everywhere.
fn login(request: &Request) -> (u16, &'static str) {
    let (path, query) = request
        .target
        .split_once('?')
        .unwrap_or((&request.target, ""));
    let url = request
        .field("x-original-url")
        .and_then(|url| url.split_once("://"));
    let (host, page) = url
        .and_then(|(_, rest)| rest.split_once('/'))
        .unwrap_or_default();
    let has_token =
        has_cookie(request, "sid=robot") || request.field("authorization") == Some("Bearer robot");
    let is_user = has_token || has_cookie(request, &format!("sid={host}"));
    match (is_user, query == "private") {
        // The service's other pages are public, so the rewrite on its route must apply.
        _ if path != "/check" => (200, ""),
        (true, true) => (
            200,
            "X-User: ann\r\nX-Email: ann@shop.test\r\nCache-Control: no-store\r\n",
        ),
        (true, false) => (200, "X-User: ann\r\nX-Email: ann@shop.test\r\n"),
        (false, true) => (
            if page == "public" { 200 } else { 401 },
            "Cache-Control: no-store\r\n",
        ),
        (false, false) => (if page == "public" { 200 } else { 401 }, ""),
    }
}
