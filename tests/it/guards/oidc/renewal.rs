//! Renewal by refresh token, and the information that a login passes on.

use std::thread;

use portcullis_testing::client::Client;
use portcullis_testing::open_files;

use super::*;

/// Sets up sessions that are due for renewal after one second, and that admit no request without
/// the provider after two.
fn renewing(site: &Site) -> Setup {
    let mut route = site.protected("shop", "/", "groups = staff");
    route
        .annotate("oidc-renew-interval", "2s")
        .annotate("oidc-access-token-header", "Authorization");
    site.setup(&[&route]).workers(2)
}

fn renewals(site: &Site) -> usize {
    let all = site.provider.requests_for("/token");
    all.iter()
        .filter(|it| it.body.starts_with(b"grant_type=refresh_token"))
        .count()
}

pub(super) fn until_renewed(browser: &mut Browser) {
    let before = browser.cookies.clone();
    eventually("a renewal", || {
        let response = browser.send("POST", "/", "");
        assert_eq!(response.status, 200, "{}", response.text());
        assert!(browser.cookies == before || response.field("cache-control") == Some("no-store"));
        browser.cookies != before
    });
}

#[test]
fn an_active_user_keeps_access_and_a_disabled_one_loses_it() {
    let site = Site::new();
    site.provider.state.lock().unwrap().metadata =
        json!({"scopes_supported": ["openid", "offline_access"]});
    let (gateway, mut browser) = visit(renewing(&site));
    let scope = parameters(browser.open("/").field("location").unwrap())
        .remove("scope")
        .unwrap();
    assert_eq!(scope, "email openid profile offline_access");
    browser.log_in(&site.provider, "/", &ann());
    until_renewed(&mut browser);
    gateway.restart();
    until_renewed(&mut browser);
    assert_eq!(
        browser
            .send("GET", "/", "Authorization: Bearer forged\r\n")
            .status,
        200
    );
    assert_eq!(
        Vec::from_iter(site.last_request().fields.all("authorization")),
        ["Bearer access-token"]
    );

    site.provider.state.lock().unwrap().refresh_tokens.clear();
    eventually("the end of the session", || {
        browser.send("POST", "/", "").status == 401
    });
    assert_eq!(browser.open("/").status, 302);
    assert!(
        !gateway.full_log().contains("refresh-token")
            && !gateway.full_log().contains("access-token")
    );
}

#[test]
fn a_renewal_brings_the_current_claims_of_the_same_user() {
    for (change, status) in [
        (json!({"groups": ["chess"]}), 403),
        (json!({"sub": "u2"}), 401),
        (json!({"aud": "other"}), 401),
    ] {
        let site = Site::new();
        let (_gateway, mut browser) = visit(renewing(&site));
        browser.log_in(&site.provider, "/", &ann());
        for claims in site
            .provider
            .state
            .lock()
            .unwrap()
            .refresh_tokens
            .values_mut()
        {
            *claims = merged(claims.clone(), &change);
        }
        eventually("the change", || {
            browser.send("POST", "/", "").status == status
        });
    }
}

#[test]
fn without_an_id_token_a_renewal_reads_the_userinfo() {
    let site = Site::new();
    let (_gateway, mut browser) = visit(renewing(&site));
    site.provider.state.lock().unwrap().renews_id_token = false;
    let mut by_id_token = browser.clone();
    by_id_token.log_in(&site.provider, "/", &ann());
    site.provider.state.lock().unwrap().userinfo["groups"] = json!(["staff"]);
    browser.log_in(&site.provider, "/", &json!({"sub": "u1"}));
    until_renewed(&mut browser);
    site.provider.state.lock().unwrap().userinfo = json!({"sub": "u1"});
    eventually("the change", || browser.send("POST", "/", "").status == 403);
    until_renewed(&mut by_id_token);
}

#[test]
fn a_cookie_from_before_a_renewal_does_not_undo_a_logout() {
    let site = Site::new();
    let (_gateway, mut browser) = visit(renewing(&site));
    browser.log_in(&site.provider, "/", &ann());
    let mut late = browser.clone();
    until_renewed(&mut browser);
    assert_eq!(browser.open(LOGOUT).status, 303);
    assert_eq!(late.send("POST", "/", "").status, 401);
}

#[test]
fn tabs_share_a_renewal_and_a_late_one_catches_up() {
    let site = Site::new();
    let (_gateway, mut browser) = visit(renewing(&site));
    browser.log_in(&site.provider, "/", &ann());
    let mut late = browser.clone();
    thread::scope(|scope| {
        for mut tab in vec![browser; 8] {
            scope.spawn(move || (0..2).for_each(|_| until_renewed(&mut tab)));
        }
    });
    until_renewed(&mut late);
    let sent: Vec<_> = site
        .provider
        .requests_for("/token")
        .into_iter()
        .map(|it| it.body)
        .collect();
    assert_eq!(
        std::collections::BTreeSet::from_iter(&sent).len(),
        sent.len(),
        "a token was used twice"
    );
}

#[test]
fn an_unreachable_provider_ends_no_session() {
    let site = Site::new();
    let (gateway, mut browser) = visit(renewing(&site));
    browser.log_in(&site.provider, "/", &ann());
    site.provider.state.lock().unwrap().is_down = true;
    let overdue = portcullis_base::clock::now() + 3;
    eventually("the end of the interval", || {
        assert_eq!(browser.open("/").status, 200);
        portcullis_base::clock::now() > overdue && renewals(&site) > 0
    });
    assert_logged(&gateway, "cannot renew a session");
    site.provider.state.lock().unwrap().is_down = false;
    gateway.restart();
    until_renewed(&mut browser);
}

#[test]
fn code_is_not_reused_and_logout_ends_a_stolen_session() {
    let site = Site::new();
    let (_gateway, mut browser) = visit(renewing(&site));
    let callback = browser.authorize(&site.provider, "/", &ann());
    assert_eq!([(); 2].map(|()| browser.open(&callback).status), [302, 302]);
    assert_eq!(site.provider.requests_for("/token").len(), 1);
    let mut stolen = browser.clone();
    assert_eq!(browser.open(LOGOUT).status, 303);
    eventually("the end of the copy", || {
        stolen.send("POST", "/", "").status == 401
    });
}

#[test]
fn auth_url_learns_the_user_and_caches_for_each() {
    let site = Site::new();
    let service = Backend::on_request(|request, wire| {
        let status = if request.field("x-auth-request-user") == Some("u1") {
            200
        } else {
            403
        };
        _ = wire.send(format!("HTTP/1.1 {status} \r\nContent-Length: 0\r\n\r\n"));
        After::KeepAlive
    });
    let mut route = site.protected("shop", "/", "sub");
    route
        .annotate("auth-url", format!("http://{}/", service.address()))
        .annotate("auth-cache-key", "$host");
    let (_gateway, mut browser) = site.serve(&[&route]);
    let mut other = browser.clone();
    browser.log_in(&site.provider, "/", &ann());
    other.log_in(&site.provider, "/", &merged(ann(), &json!({"sub": "u2"})));
    assert!(service.requests().is_empty());
    let forged = "X-Auth-Request-User: u1\r\n";
    assert_eq!(
        [
            browser.open("/").status,
            other.send("GET", "/", forged).status
        ],
        [200, 403]
    );
}

fn until_overdue() {
    let overdue = portcullis_base::clock::now() + 2;
    eventually("the end of the interval", || {
        portcullis_base::clock::now() >= overdue
    });
}

#[test]
fn replica_losing_a_renewal_race_has_the_browser_retry() {
    let site = Site::new();
    let ((_winner, mut browser), loser) = (visit(renewing(&site)), renewing(&site).start());
    browser.log_in(&site.provider, "/", &ann());
    let mut tab = Browser::new(loser.https, HOST);
    tab.cookies = browser.cookies.clone();
    until_overdue();
    until_renewed(&mut browser);
    let fetch = |tab: &mut Browser| tab.send("POST", "//a?b", "Sec-Fetch-Mode: cors\r\n");
    let response = fetch(&mut tab);
    let location = response.field("location").unwrap_or_default();
    assert_eq!(response.status, 307);
    assert!(
        location.starts_with(&format!("https://{HOST}")) && location.ends_with("/a?b"),
        "{location}"
    );
    // A user whom the provider has disabled is not redirected again.
    assert_eq!(fetch(&mut tab).status, 401);
    tab.cookies = browser.cookies.clone();
    assert_eq!(fetch(&mut tab).status, 200);
}

#[test]
fn waiting_renewals_are_limited_per_namespace() {
    const LIMIT: usize = 256;
    let _files = open_files::reserve_hundreds();
    let site = Site::new();

    // The gateway responds itself. With a backend, each request would need a third socket, and at
    // the usual limit of open files some would be refused for that reason.
    let mut route = site.protected("shop", "/", "groups = staff");
    route
        .annotate("oidc-renew-interval", "2s")
        .annotate("fixed-response-status", "200");
    let (_gateway, browser) = visit(site.setup(&[&route]).workers(1));

    let mut browsers = vec![browser; LIMIT + 4];
    browsers
        .iter_mut()
        .for_each(|it| it.log_in(&site.provider, "/", &ann()));
    until_overdue();

    // On a busy machine, these handshakes take longer than a renewal waits, so they come first.
    let mut connections: Vec<_> = browsers
        .iter()
        .map(|browser| Client::tls(browser.address, Some(browser.host)))
        .collect();

    let _silence = site.provider.state.lock().unwrap();
    for (browser, connection) in browsers.iter().zip(&mut connections) {
        connection.send(browser.request("POST", "/", ""));
    }
    let statuses: Vec<_> = connections
        .iter_mut()
        .map(|connection| connection.response().status)
        .collect();
    assert_eq!(
        [200, 503].map(|status| statuses.iter().filter(|it| **it == status).count()),
        [LIMIT, 4]
    );
}
