//! Providers that are modelled on their documentation, and the messages that a locked-out user
//! sees.

use super::*;

/// Starts a gateway for a provider whose issuer is `path` below its server, and whose discovery
/// document names the issuer at `published`.
fn below(site: &Site, path: &str, published: &str, rules: &str) -> (Gateway, Browser) {
    let server = site.provider.issuer();
    site.provider.state.lock().unwrap().metadata = json!({"issuer": format!("{server}{published}"), "authorization_response_iss_parameter_supported": null});
    site.serve(&[site
        .protected("shop", "/", rules)
        .annotate("oidc-issuer", format!("{server}{path}"))])
}

/// Returns the page's status after a login with `claims`, or the callback's status.
fn status_after_login(site: &Site, browser: &Browser, claims: &Value) -> (u16, String) {
    let mut browser = browser.clone();
    let callback = browser.authorize(&site.provider, "/", claims);
    let response = browser.open(callback.split("&iss=").next().unwrap());
    let response = if response.status == 302 {
        browser.open("/")
    } else {
        response
    };
    (response.status, response.text())
}

#[test]
fn entra_admits_only_the_named_tenants() {
    let site = Site::new();
    let (_gateway, browser) = below(
        &site,
        "/organizations/v2.0",
        "/{tenantid}/v2.0",
        "tid = t1 or t2",
    );
    for (of_issuer, tid, status) in [("t2", "t2", 200), ("t3", "t3", 403), ("t3", "t2", 502)] {
        let claims =
            json!({"iss": format!("{}/{of_issuer}/v2.0", site.provider.issuer()), "tid": tid});
        assert_eq!(
            status_after_login(&site, &browser, &claims).0,
            status,
            "{claims}"
        );
    }
}

#[test]
fn a_user_flow_of_b2c_issues_tokens_of_its_tenant() {
    let site = Site::new();
    let (_gateway, browser) = below(
        &site,
        "/shop.onmicrosoft.com/B2C_1_signin/v2.0",
        "/t1/v2.0/",
        "sub",
    );
    for (tenant, status) in [("t1", 200), ("t2", 502)] {
        let claims = json!({"iss": format!("{}/{tenant}/v2.0/", site.provider.issuer())});
        assert_eq!(
            status_after_login(&site, &browser, &claims).0,
            status,
            "{claims}"
        );
    }
}

#[test]
fn each_user_flow_of_a_tenant_has_its_own_rules_for_tokens() {
    let site = Site::new();
    let server = site.provider.issuer();
    site.provider.state.lock().unwrap().metadata = json!({"issuer": format!("{server}/t1/v2.0/")});
    let entry = |flow| json!({"issuer": format!("{server}/t/{flow}/v2.0"), "audiences": "*", "required-claims": format!("tfp = {flow}")});
    let issuers = json!([entry("B2C_1_in"), entry("B2C_1_edit")])
        .to_string()
        .replace('"', "'");
    let route = crate::fixtures::manifests::Ingress::new("api", "api.test")
        .path("Prefix", "/", "web")
        .own_annotation("jwt-issuers", &issuers);
    let gateway = crate::fixtures::gateway::Setup::new()
        .service("web", &[site.backend.address()])
        .ingress(&route)
        .start();
    let status = |flow| {
        let claims = json!({"iss": format!("{server}/t1/v2.0/"), "tfp": flow, "exp": portcullis_base::clock::now() + 600});
        let token = site.provider.state.lock().unwrap().signer.sign(&claims);
        gateway
            .client()
            .ask(format!(
                "GET / HTTP/1.1\r\nHost: api.test\r\nAuthorization: Bearer {token}\r\n\r\n"
            ))
            .status
    };
    assert_eq!(
        ["B2C_1_in", "B2C_1_edit", "B2C_1_other"].map(status),
        [200, 200, 403]
    );
}

#[test]
fn callback_sent_twice_by_navigation_preload_logs_in_once() {
    let site = Site::new();
    let (_gateway, mut browser) = site.start();
    let callback = browser.authorize(&site.provider, "/", &ann());
    for mut copy in [browser.clone(), browser.clone()] {
        assert_eq!(
            [copy.open(&callback).status, copy.open("/").status],
            [302, 200]
        );
    }
    assert_eq!(site.provider.requests_for("/token").len(), 1);
}

#[test]
fn client_secret_post_is_supported() {
    let site = Site::new();
    site.provider.state.lock().unwrap().refuses_basic = true;
    let (_gateway, mut browser) = site.start();
    browser.log_in(&site.provider, "/", &ann());
}

#[test]
fn denial_names_the_claim_but_not_the_allowed_values() {
    let (site, zitadel) = (Site::new(), "urn:zitadel:iam:org:project:roles");
    let rules = format!("email_domain = shop.test, groups = staff, {zitadel} = editor");
    let (_gateway, browser) = below(&site, "", "", &rules);
    let user = merged(ann(), &json!({zitadel: {"editor": {"1": "shop.test"}}}));
    for (change, status, text) in [
        (json!({}), 200, ""),
        (json!({"email_verified": null, "xms_edov": true}), 200, ""),
        (
            json!({"email_verified": false}),
            403,
            "has not verified its e-mail address",
        ),
        (
            json!({"email": "ann@blog.test"}),
            403,
            "the domain of its claim email",
        ),
        (
            json!({"groups": ["chess"]}),
            403,
            "its claim groups does not give access",
        ),
        (json!({"groups": null}), 403, "sent no claim groups"),
        (
            json!({"groups": null, "_claim_names": {"groups": "src1"}}),
            403,
            "so many groups",
        ),
    ] {
        let (got, page) = status_after_login(&site, &browser, &merged(user.clone(), &change));
        assert!(
            got == status && page.contains(text) && !page.contains("staff"),
            "{change}: {got} {page}"
        );
    }
}

#[test]
fn parameters_reach_provider_and_logout_ends_on_its_page() {
    let (site, page) = (Site::new(), "https://www.shop.test/bye");
    let mut route = site.protected("shop", "/", "sub");
    route.annotate(
        "oidc-parameters",
        "audience=orders&prompt=select_account%20login",
    );
    let (_gateway, mut browser) = site.serve(&[route.annotate("oidc-logout-redirect", page)]);
    let sent = parameters(browser.open("/").field("location").unwrap());
    assert_eq!(
        [&sent["audience"], &sent["prompt"]],
        ["orders", "select_account login"]
    );
    browser.log_in(&site.provider, "/", &ann());
    let sent = parameters(browser.open(LOGOUT).field("location").unwrap());
    assert_eq!(
        [&sent["post_logout_redirect_uri"], &sent["logout_uri"]],
        [page, page]
    );
    assert!(
        browser.cookies.keys().all(|name| name.contains("flow")),
        "{:?}",
        browser.cookies
    );
}

#[test]
fn a_rule_that_admits_no_user_is_reported() {
    let site = Site::new();
    let (gateway, _) = site.serve(&[&site.protected("shop", "/", "email_domain = @shop.test")]);
    assert_logged(&gateway, "No user has the email_domain");
}

#[test]
fn the_callback_behind_a_proxy_is_on_the_host_of_the_route() {
    let site = Site::new();
    let setup = site
        .setup(&[&site.protected("shop", "/", "sub")])
        .setting("use-forwarded-headers: true");
    let (_gateway, mut browser) = visit(
        setup
            .setting("proxy-real-ip-cidr: 127.0.0.0/8")
            .setting("controller-class: k8s.io/ingress-nginx"),
    );
    let response = browser.send(
        "GET",
        "/",
        "Accept: text/html\r\nX-Forwarded-Host: other.test\r\n",
    );
    let sent = parameters(response.field("location").unwrap());
    assert_eq!(
        sent["redirect_uri"],
        "https://shop.test/.portcullis/callback"
    );
}

#[test]
fn first_entry_for_an_issuer_decides() {
    let site = Site::new();
    let server = site.provider.issuer();
    let tenant = format!("{server}/t1/v2.0/");
    site.provider.state.lock().unwrap().metadata = json!({"issuer": tenant});
    let issuers = format!(
        "[{{issuer: '{tenant}', audiences: '*', required-claims: 'role = admin'}}, \
         {{issuer: '{server}/t/B2C_1_in/v2.0', audiences: '*', required-claims: 'tfp = B2C_1_in'}}]"
    );
    let route = crate::fixtures::manifests::Ingress::new("api", "api.test")
        .path("Prefix", "/", "web")
        .own_annotation("jwt-issuers", &issuers);
    let gateway = crate::fixtures::gateway::Setup::new()
        .service("web", &[site.backend.address()])
        .ingress(&route)
        .start();

    let status = |role| {
        let expiry = portcullis_base::clock::now() + 600;
        let claims = json!({"iss": tenant, "tfp": "B2C_1_in", "role": role, "exp": expiry});
        let token = site.provider.state.lock().unwrap().signer.sign(&claims);
        let request =
            format!("GET / HTTP/1.1\r\nHost: api.test\r\nAuthorization: Bearer {token}\r\n\r\n");
        gateway.client().ask(request).status
    };
    assert_eq!(["admin", "user"].map(status), [200, 403]);
}
