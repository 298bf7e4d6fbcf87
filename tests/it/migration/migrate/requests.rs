//! Verdicts and conversions that example requests decide.

use std::fs;
use std::process::Output;

use portcullis_testing::backend::Backend;
use portcullis_testing::certificates::Authority;
use serde_json::{Value, json};

use crate::fixtures::gateway::Setup;
use crate::fixtures::launcher::portcullis;
use crate::properties::objects::{Namespace, Route, gateway_class, ingress_backend, yaml};

pub(super) const HOST: &str = "app.shop.example";

pub(super) fn team(name: &str, year: u16) -> Namespace {
    Namespace {
        name: name.into(),
        year,
    }
}

pub(super) fn ingress(team: &Namespace, path: &'static str) -> Route {
    let mut route = team.route(&team.name, None, Some(HOST));
    route.path("Prefix", path, "web");
    route
}

fn certificate(team: &Namespace, host: &str) -> Value {
    let pair = Authority::new("test").leaf(&[host]).issue();
    team.secret(
        "tls",
        json!({"tls.crt": pair.certificates_pem(), "tls.key": pair.key_pem}),
    )
}

fn migrate(objects: &[Value], config: &Value, flag: &str) -> Output {
    let folder = tempfile::tempdir().unwrap();
    let values = json!({"controller": {"config": config}});
    fs::write(folder.path().join("objects.yaml"), yaml(objects)).unwrap();
    fs::write(folder.path().join("values.yaml"), values.to_string()).unwrap();
    let arguments = ["migrate", "objects.yaml", "--values=values.yaml", flag];
    portcullis()
        .args(arguments)
        .current_dir(&folder)
        .output()
        .unwrap()
}

/// Returns each refused Ingress, with the reason and field from its first row.
fn refusals(objects: &[Value], config: &Value) -> String {
    let output = migrate(objects, config, "--output=json");
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    let mut words = Vec::new();
    for ingress in report["ingresses"].as_array().unwrap() {
        if ingress["verdict"] == "refused" {
            let row = &ingress["differences"][0];
            words.extend(
                [&ingress["name"], &row["reason"], &row["field"]]
                    .map(|word| word.as_str().unwrap()),
            );
        }
    }
    assert_eq!(output.status.success(), words.is_empty(), "{report}");
    words.join(" ")
}

#[test]
fn a_lost_name_or_redirect_is_refused() {
    for (name, value) in [
        ("server-alias", "blog.example"),
        ("server-snippet", "return 301 https://blog.example/;"),
        ("server-snippet", "rewrite ^/old/(.*) /blog/$1 last;"),
        (
            "server-snippet",
            "location /ws { proxy_pass http://web.blog.svc; }",
        ),
        ("app-root", "/blog"),
    ] {
        let owner = ingress(&team("shop", 2020), "/").object();
        let guest = ingress(&team("blog", 2021), "/blog")
            .annotate(name, value)
            .object();
        let objects = [owner, guest];
        assert_eq!(
            refusals(&objects, &json!({})),
            format!("blog RequestLost {name}")
        );
        assert_eq!(refusals(&objects[1..], &json!({})), "", "{name}");
    }
}

#[test]
fn a_server_without_an_example_is_refused() {
    for (name, value) in [
        ("server-alias", "~^w[0-9]+.example$"),
        ("stream-snippet", "server { listen 53; }"),
    ] {
        let mut route = ingress(&team("shop", 2020), "/");
        let objects = [route.annotate(name, value).object()];
        assert!(refusals(&objects, &json!({})).ends_with(name), "{name}");
    }

    let objects = [ingress(&team("shop", 2020), "/").object()];
    let config = json!({"stream-snippet": "server { listen 53; }"});
    let output = migrate(&objects, &config, "--output=json");
    assert_eq!(output.status.code(), Some(1));
}

#[test]
fn a_path_is_lost_only_if_ingress_nginx_serves_it() {
    let guest = ingress(&team("blog", 2021), "/").object();
    let owner = ingress(&team("shop", 2020), "/").object();
    assert_eq!(refusals(&[owner, guest.clone()], &json!({})), "");

    let mut owner = ingress(&team("shop", 2020), "/cart").object();
    owner["spec"]["defaultBackend"] = ingress_backend("web");
    assert!(refusals(&[owner, guest], &json!({})).starts_with("blog "));
}

#[test]
fn an_allowed_visitor_must_get_past_the_load_balancer() {
    let denied = "shop VisitorDenied proxy-real-ip-cidr";
    for (name, value, expected) in [
        ("whitelist-source-range", "192.0.2.0/24", denied),
        (
            "configuration-snippet",
            "allow 2001:db8::/32; deny all;",
            denied,
        ),
        (
            "configuration-snippet",
            "if ($remote_addr != 192.0.2.7) { return 403; }",
            denied,
        ),
        (
            "configuration-snippet",
            r"if ($remote_addr !~ ^192\.0\.) { return 404; }",
            denied,
        ),
        ("whitelist-source-range", "0.0.0.0/0", ""),
        ("denylist-source-range", "192.0.2.0/24", ""),
    ] {
        let objects = [ingress(&team("shop", 2020), "/")
            .annotate(name, value)
            .object()];
        let mut config = json!({"use-forwarded-headers": "true"});
        assert_eq!(refusals(&objects, &config), expected, "{value}");
        config["proxy-real-ip-cidr"] = "10.0.0.0/8".into();
        assert_eq!(refusals(&objects, &config), "", "{value}");
    }
}

#[test]
fn teams_with_a_certificate_each_are_unchanged() {
    let mut objects = Vec::new();
    for (team, path) in [(team("shop", 2020), "/"), (team("blog", 2021), "/blog")] {
        let mut route = ingress(&team, path);
        route.tls = true;
        objects.extend([route.object(), certificate(&team, HOST)]);
    }
    let output = migrate(&objects, &json!({}), "--output=json");
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    for index in 0..2 {
        assert_eq!(
            report["ingresses"][index]["verdict"], "unchanged",
            "{report}"
        );
    }
}

#[test]
fn the_conversion_keeps_https_and_redirects_without_paths() {
    let shop = team("shop", 2020);
    let backend = Backend::echo();
    let mut common = shop.service("web", &[backend.address()]);
    common.extend([gateway_class(), certificate(&shop, "*.shop.example")]);
    let mut moved = shop
        .route("moved", None, Some("old.example"))
        .annotate("permanent-redirect", "https://new.example/")
        .object();
    moved["spec"]["rules"] = json!([{"host": "old.example"}]);
    let mut wildcard = shop.route("wildcard", None, Some("*.shop.example"));
    wildcard.tls = true;

    let mut objects = common.clone();
    objects.extend([moved, wildcard.path("Prefix", "/", "web").object()]);
    for (name, host) in [
        ("app", Some(HOST)),
        ("wiki", Some("wiki.example")),
        ("rest", None),
    ] {
        // The examples must not use up a limit.
        let mut route = shop.route(name, None, host);
        route
            .annotate("limit-rpm", "1")
            .annotate("limit-burst-multiplier", "1");
        objects.push(route.path("Prefix", "/", "web").object());
    }
    let output = migrate(&objects, &json!({}), "--to=gateway-api");
    assert!(output.status.success(), "{output:?}");

    let converted = String::from_utf8(output.stdout).unwrap();
    let gateway = Setup::new()
        .manifest(yaml(&common))
        .manifest(converted)
        .start();
    let statuses = [HOST, "wiki.example", "other.example", "old.example"]
        .map(|host| gateway.tls_client(host).get(host, "/").status);
    assert_eq!(statuses, [200, 200, 200, 301]);
}

#[test]
fn the_conversion_fails_if_a_request_is_lost() {
    let shop = team("shop", 2020);
    let mut objects = shop.service("web", &[]);
    objects.push(
        ingress(&shop, "/cart")
            .directive("return 301 https://new.example/;")
            .object(),
    );
    let output = migrate(&objects, &json!({}), "--to=gateway-api");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(
        errors.contains("https://app.shop.example/ gets 404"),
        "{errors}"
    );
    assert_eq!(output.status.code(), Some(1));
}

#[test]
fn a_snippet_that_no_longer_covers_the_host_is_refused() {
    for (snippet, reason) in [
        ("location /cart/admin { deny all; }", "ProtectionLost"),
        ("location ~ [.]env$ { return 404; }", "ProtectionLost"),
        (
            "if ($http_user_agent ~ bot) { return 403; }",
            "SnippetSkipped",
        ),
    ] {
        for (year, expected) in [
            (2021, format!("blog {reason} server-snippet")),
            (2019, String::new()),
        ] {
            let mut blog = ingress(&team("blog", year), "/blog");
            blog.annotate("server-snippet", snippet)
                .annotate("whitelist-source-range", "192.0.2.0/24");
            let objects = [
                ingress(&team("shop", 2020), "/cart").object(),
                blog.object(),
            ];
            assert_eq!(refusals(&objects, &json!({})), expected, "{snippet}");
        }
    }
}

/// Returns a host on which the guest `shop` makes all paths regular expressions in ingress-nginx.
/// The owner has the Ingress `admin` for `path`, and `blog` for the rest of the same Service.
fn host_with_guard(
    path: &'static str,
    of_admin: &[(&'static str, &str)],
    of_rest: &[(&'static str, &str)],
) -> Vec<Value> {
    let mut guest = ingress(&team("shop", 2022), "/cart");
    guest.annotate("use-regex", "true");

    let blog = team("blog", 2021);
    let mut admin = blog.route("admin", None, Some(HOST));
    admin.path("ImplementationSpecific", path, "web");
    for (name, value) in of_admin {
        admin.annotate(name, *value);
    }
    let mut rest = ingress(&blog, "/blog");
    for (name, value) in of_rest {
        rest.annotate(name, *value);
    }

    let users = json!({"auth": crate::properties::client::USERS});
    let secrets = ["users", "readers"].map(|name| blog.secret(name, users.clone()));
    let mut objects = vec![guest.object(), admin.object(), rest.object()];
    objects.extend(secrets);
    objects
}

/// Returns the guards that Ingresses lose, each after the name of its Ingress.
fn lost_guards(objects: &[Value], config: &Value) -> String {
    let all = refusals(objects, config);
    let words = Vec::from_iter(all.split(' '));
    let mut lost = Vec::new();
    for row in words.chunks(3) {
        if let [name, "ProtectionLost", guard] = *row {
            lost.extend([name, guard]);
        }
    }
    lost.join(" ")
}

const PATTERN: &str = "/blog/[a-z]+/admin";
const OFFICE: (&str, &str) = ("whitelist-source-range", "192.0.2.0/24");
const BASIC: (&str, &str) = ("auth-type", "basic");
const PASSWORD: [(&str, &str); 2] = [("auth-secret", "users"), BASIC];

#[test]
fn a_guard_that_no_longer_covers_its_path_is_refused() {
    let login = "if ($cookie_session = '') { return 302 /login; }";
    for guard in [
        &PASSWORD[..],
        &[("auth-url", "https://login.example/")],
        &[OFFICE],
        &[("denylist-source-range", "192.0.2.0/24")],
        &[("configuration-snippet", "allow 192.0.2.0/24; deny all;")],
        &[("configuration-snippet", login)],
    ] {
        let refused = |objects: Vec<Value>| lost_guards(&objects, &json!({}));
        let lost = format!("admin {}", guard[0].0);
        assert_eq!(refused(host_with_guard(PATTERN, guard, &[])), lost);

        assert_eq!(refused(host_with_guard(PATTERN, guard, guard)), "");
        let repaired = [guard, &[("use-regex", "true")]].concat();
        assert_eq!(refused(host_with_guard(PATTERN, &repaired, &[])), "");
    }
}

#[test]
fn a_guard_is_lost_only_to_a_weaker_one() {
    let both = [PASSWORD[0], BASIC, OFFICE];
    let either = [PASSWORD[0], BASIC, OFFICE, ("satisfy", "any")];
    let header = ("configuration-snippet", "more_set_headers 'X-A: b';");
    for (of_admin, of_rest, lost) in [
        (
            &PASSWORD[..],
            &[("auth-secret", "readers"), BASIC][..],
            "auth-secret",
        ),
        (&[OFFICE], &[(OFFICE.0, "192.0.0.0/16")], OFFICE.0),
        (&both, &either, "satisfy"),
        (&either, &both, ""),
        (&[OFFICE], &[(OFFICE.0, "192.0.2.0/25")], ""),
        (&[(OFFICE.0, "0.0.0.0/0")], &[], ""),
        (&[header, ("limit-rps", "5")], &[], ""),
    ] {
        let found = lost_guards(&host_with_guard(PATTERN, of_admin, of_rest), &json!({}));
        let found = found.trim_start_matches("admin ");
        assert_eq!(found, lost, "{of_admin:?} {of_rest:?}");
    }

    let exempt = host_with_guard(PATTERN, &[], &[("enable-global-auth", "false")]);
    let config = json!({"global-auth-url": "https://login.example/"});
    assert_eq!(lost_guards(&exempt, &config), "admin global-auth-url");
}

#[test]
fn a_guard_that_no_longer_covers_longer_names_is_refused() {
    let mut objects = host_with_guard("/blog/admin", &[OFFICE], &[]);
    objects[1]["spec"]["rules"][0]["http"]["paths"][0]["pathType"] = "Prefix".into();
    let lost = "admin ProtectionLost whitelist-source-range";
    assert_eq!(refusals(&objects, &json!({})), lost);

    // Without the guest's `use-regex`, the rule never matched `/blog/admin.php`.
    assert_eq!(refusals(&objects[1..], &json!({})), "");
}

#[test]
fn a_client_certificate_that_no_longer_covers_the_host_is_refused() {
    let blog = team("blog", 2021);
    let ca = blog.secret("ca", json!({"ca.crt": Authority::new("ca").pem()}));
    for (scope, verify, expected) in [
        ("paths", "on", "blog auth-tls-secret"),
        ("paths", "optional", ""),
        ("host", "on", ""),
    ] {
        let mut guest = ingress(&blog, "/blog")
            .annotate("auth-tls-secret", "blog/ca")
            .annotate("auth-tls-verify-client", verify)
            .object();
        guest["metadata"]["annotations"]["portcullis.dev/auth-tls-scope"] = scope.into();
        let owner = ingress(&team("shop", 2020), "/");
        let objects = [owner.object(), guest, ca.clone()];
        assert_eq!(lost_guards(&objects, &json!({})), expected, "{scope}");
    }
}

#[test]
fn a_location_takes_a_guard_away_only_if_ingress_nginx_ignores_it() {
    let location = "location /data { proxy_pass http://web.shop.svc; }";
    for (older_snippet, expected) in [
        (Some("add_header X-A b;"), "shop whitelist-source-range"),
        (None, ""),
    ] {
        let mut site = ingress(&team("shop", 2020), "/");
        site.annotate(OFFICE.0, OFFICE.1);
        if let Some(snippet) = older_snippet {
            site.annotate("server-snippet", snippet);
        }
        let mut newer = team("shop", 2021).route("newer", None, Some(HOST));
        newer
            .path("Prefix", "/new", "web")
            .annotate(OFFICE.0, OFFICE.1)
            .annotate("server-snippet", location);
        let objects = [site.object(), newer.object()];
        assert_eq!(lost_guards(&objects, &json!({})), expected);
    }
}

#[test]
fn the_conversion_warns_that_internal_redirects_end() {
    let objects = [ingress(&team("shop", 2020), "/").object()];
    let output = migrate(&objects, &json!({}), "--to=gateway-api");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
    assert!(
        errors.contains("do not follow X-Accel-Redirect"),
        "{errors}"
    );

    // Under its own controller name, the gateway never followed them.
    let flag = "--controller-class=portcullis.dev/ingress-controller";
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("objects.yaml"), yaml(&objects)).unwrap();
    let mut command = portcullis();
    command.args(["migrate", "--to=gateway-api", flag]);
    let output = command.arg(folder.path()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert!(!String::from_utf8_lossy(&output.stderr).contains("X-Accel-Redirect"));
}

#[test]
fn an_expression_that_loses_a_match_is_refused() {
    let lost = "blog RequestLost spec.rules";
    for (pattern, expected) in [
        (r"/my\sdocs", lost),
        ("/static|[.]css$", lost),
        ("/files/.*[.]png", lost),
        ("/a|/b", lost),
        ("/(a|b)", ""),
        ("/a|^/b", ""),
        ("/my docs/.*", ""),
    ] {
        let objects = [
            ingress(&team("shop", 2020), "/files/a").object(),
            ingress(&team("blog", 2021), pattern)
                .annotate("use-regex", "true")
                .object(),
        ];
        assert_eq!(refusals(&objects, &json!({})), expected, "{pattern}");
    }
}

#[test]
fn defaults_of_ingress_nginx_are_unchanged() {
    let snippet = "real_ip_recursive on; port_in_redirect off; underscores_in_headers off;";
    let objects = [ingress(&team("shop", 2020), "/")
        .annotate("server-snippet", snippet)
        .object()];
    for (underscores, verdict) in [(false, "unchanged"), (true, "differs")] {
        let config = json!({"enable-underscores-in-headers": underscores});
        let output = migrate(&objects, &config, "--output=json");
        let report: Value = serde_json::from_slice(&output.stdout).unwrap();
        assert_eq!(report["ingresses"][0]["verdict"], verdict);
    }
}

#[test]
fn a_lost_certificate_is_refused() {
    let shop = team("shop", 2020);
    let mut route = ingress(&shop, "/")
        .annotate("server-alias", "www.shop.example")
        .object();
    route["spec"]["tls"] =
        json!([{"hosts": [HOST], "secretName": "tls"}, {"hosts": ["www.shop.example"]}]);
    let objects = [route, certificate(&shop, "*.shop.example")];
    assert_eq!(
        refusals(&objects, &json!({})),
        "shop CertificateLost spec.tls"
    );
}

#[test]
fn the_conversion_keeps_a_secret_that_may_cover_the_host() {
    let mut route = ingress(&team("shop", 2020), "/")
        .annotate("from-to-www-redirect", "true")
        .object();
    route["spec"]["tls"] = json!([{"hosts": ["shop.example"], "secretName": "wildcard"}]);
    let objects = [route];

    let output = migrate(&objects, &json!({}), "--to=gateway-api");
    assert!(output.status.success(), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stdout).contains("name: wildcard"));
    assert!(!String::from_utf8_lossy(&output.stderr).contains("error:"));

    let config = json!({"default-ssl-certificate": "shop/other"});
    let output = migrate(&objects, &config, "--to=gateway-api");
    assert!(String::from_utf8_lossy(&output.stderr).contains("may have its certificate"));
    assert_eq!(output.status.code(), Some(1));
}

#[test]
fn the_conversion_fails_for_a_loss_without_an_example() {
    for (name, value) in [
        ("server-alias", "~^w[0-9]+.example$"),
        ("custom-http-errors", "404"),
    ] {
        let mut route = ingress(&team("shop", 2020), "/cart");
        route
            .annotate("default-backend", "web")
            .annotate(name, value);
        let output = migrate(&[route.object()], &json!({}), "--to=gateway-api");
        assert!(
            String::from_utf8_lossy(&output.stderr).contains(name),
            "{output:?}"
        );
        assert_eq!(output.status.code(), Some(1));
    }
}

#[test]
fn site_with_a_login_ingress_is_converted_in_any_order() {
    let backend = Backend::echo();
    for (other, needs_grant) in [
        (team("sso", 2021), false),
        (team("sso", 2019), true),
        (team("auth", 2021), true),
        (team("auth", 2019), false),
    ] {
        let shop = team("shop", 2020);
        let mut common = vec![gateway_class()];
        for team in [&shop, &other] {
            common.push(certificate(team, HOST));
            common.extend(team.service("web", &[backend.address()]));
        }
        let mut site = ingress(&shop, "/");
        site.annotate("server-snippet", "location /data { deny all; }");
        site.tls = true;
        let mut login = ingress(&other, "/oauth2");
        login.annotate("affinity", "cookie");
        login.tls = true;
        let convert = |login: &Route| {
            let objects = [common.clone(), vec![site.object(), login.object()]].concat();
            migrate(&objects, &json!({}), "--to=gateway-api")
        };

        let output = convert(&login);
        assert!(output.status.success(), "{output:?}");
        let converted = String::from_utf8(output.stdout).unwrap();
        assert_eq!(converted.contains("ReferenceGrant"), needs_grant);
        let gateway = Setup::new()
            .manifest(yaml(&common))
            .manifest(converted)
            .start();
        let statuses =
            ["/", "/data", "/oauth2"].map(|path| gateway.tls_client(HOST).get(HOST, path).status);
        assert_eq!(statuses, [200, 403, 200]);

        // A grant would let the site's namespace bypass this guard.
        login.annotate("whitelist-source-range", "192.0.2.0/24");
        assert_eq!(convert(&login).status.success(), !needs_grant);
    }
}

#[test]
fn conversion_omits_host_if_guest_would_get_owner_requests() {
    let login = ingress(&team("sso", 2019), "/login");
    for snippet in [
        "location ~ /token$ { proxy_pass http://web.shop.svc; }",
        "if ($request_method = POST) { rewrite ^/login /mine last; }",
    ] {
        let mut site = ingress(&team("shop", 2020), "/");
        site.annotate("server-snippet", snippet);
        let objects = [site.object(), login.object()];

        let output = migrate(&objects, &json!({}), "--to=gateway-api");
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains("is not converted"));
        assert!(!String::from_utf8_lossy(&output.stdout).contains(HOST));
    }
}

#[test]
fn forwarded_header_setting_affects_each_ingress() {
    let objects = [ingress(&team("shop", 2020), "/").object()];
    for (key, networks, verdict) in [
        ("use-forwarded-headers", "10.0.0.0/8", "differs"),
        ("use-proxy-protocol", "10.0.0.0/8", "differs"),
        ("use-proxy-protocol", "0.0.0.0/0", "unchanged"),
    ] {
        let config = json!({key: "true", "proxy-real-ip-cidr": networks});
        let output = migrate(&objects, &config, "--output=json");
        let report: Value = serde_json::from_slice(&output.stdout).unwrap();
        assert_eq!(report["ingresses"][0]["verdict"], verdict, "{config}");
    }
}

#[test]
fn second_conversion_replaces_only_its_own_hosts() {
    let convert = |host, mut objects: Vec<Value>| -> Vec<Value> {
        let mut route = team("shop", 2020).route("web", None, Some(host));
        objects.push(route.path("Prefix", "/", "web").object());
        let output = migrate(&objects, &json!({}), "--to=gateway-api");
        assert!(output.status.success(), "{output:?}");
        serde_saphyr::from_multiple(&String::from_utf8(output.stdout).unwrap()).unwrap()
    };
    let mut first = convert(HOST, Vec::new());
    assert_eq!(convert(HOST, first.clone()), first);

    let second = convert("other.example", first.clone());
    let names: Vec<_> = second
        .iter()
        .map(|object| &object["metadata"]["name"])
        .collect();
    assert_eq!(names, ["portcullis", "default-certificate-2", "web-2"]);

    first[0]["spec"]["listeners"][0]["name"] = "web".into();
    first.push(ingress(&team("shop", 2020), "/").object());
    let output = migrate(&first, &json!({}), "--to=gateway-api");
    assert!(String::from_utf8_lossy(&output.stderr).contains("would replace Gateway"));
}

#[test]
fn the_conversion_keeps_weights_within_the_limit_of_the_api() {
    let shop = team("shop", 2020);
    for (total, fits) in [("1000000", true), ("1000001", false)] {
        let mut canary = shop.route("canary", None, Some(HOST));
        canary
            .path("Prefix", "/", "next")
            .annotate("canary", "true")
            .annotate("canary-weight", "1")
            .annotate("canary-weight-total", total);
        let objects = [ingress(&shop, "/").object(), canary.object()];
        let output = migrate(&objects, &json!({}), "--to=gateway-api");
        let errors = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.success(), fits, "{errors}");
        assert_eq!(errors.contains("is above 1000000"), !fits, "{errors}");
    }
}
