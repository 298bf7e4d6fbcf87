//! No path of a host forwards a client's copy of an identity header. Only the service that fills
//! the header sees that copy.

use std::fs;

use portcullis_testing::backend::{After, Backend};
use portcullis_testing::message::Request;
use serde_json::{Map, Value, json};

use super::defaults::listed;
use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::{Ingress, service};
use crate::properties::client::{PASSWORD, USERS};

type Options<'a> = &'a [(&'a str, &'a str)];

const ROUTE: &str = "configuration-snippet";
const LOGIN: (&str, &str) = ("auth-url", "http://auth.default.svc/");
const USER: (&str, &str) = ("auth-secret", "users");
const SEND: &str = "proxy_set_header Remote-User $remote_user;";
const FROM_SERVICE: &str =
    "auth_request_set $id $upstream_http_x_tenant; proxy_set_header X-Tenant $id;";

const GATEWAYS: &str = "---
{apiVersion: gateway.networking.k8s.io/v1, kind: GatewayClass, metadata: {name: portcullis},
  spec: {controllerName: portcullis.dev/gateway-controller}}
---
{apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: edge},
  spec: {gatewayClassName: portcullis, listeners: [{name: http, port: 80, protocol: HTTP, hostname: '*.route.test'}]}}
---
{apiVersion: gateway.networking.k8s.io/v1, kind: Gateway,
  metadata: {name: staff, annotations: {portcullis.dev/apply-to-routes: 'true', portcullis.dev/auth-secret: users}},
  spec: {gatewayClassName: portcullis, listeners: [{name: http, port: 80, protocol: HTTP, hostname: staff.test}]}}
";

/// A gateway's backends. The service returns the tenant that the client names, in upper case.
struct Servers {
    web: Backend,
    auth: Backend,
}

impl Servers {
    fn start() -> Self {
        let auth = Backend::on_request(|request, wire| {
            let tenant = request.field("x-tenant").unwrap_or("none").to_uppercase();
            let _ = wire.send(format!(
                "HTTP/1.1 204 No Content\r\nX-Tenant: {tenant}\r\n\r\n"
            ));
            After::KeepAlive
        });
        Self {
            web: Backend::echo(),
            auth,
        }
    }

    fn setup(&self) -> Setup {
        let users = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "users"}, "stringData": {"auth": USERS}});
        Setup::new()
            .setting("ssl-redirect: false")
            .service("web", &[self.web.address()])
            .service("auth", &[self.auth.address()])
            .manifest(users.to_string())
    }

    /// Sends a request, and returns it as the backend gets it.
    fn forwarded(&self, gateway: &Gateway, host: &str, path: &str, fields: &str) -> Request {
        let head = format!("GET {path} HTTP/1.1\r\nHost: {host}\r\n{fields}\r\n");
        assert_eq!(gateway.client().ask(head).status, 200, "{host}{path}");
        self.web.requests().pop().unwrap()
    }
}

/// Returns an Ingress with `options` for `/app`, and one without any for `/hooks`.
fn ingresses(host: &str, options: Options<'_>) -> String {
    let mut app = Ingress::new(&format!("app.{host}"), host).path("Prefix", "/app", "web");
    for (name, value) in options {
        let escaped = value.replace('"', "\\\"").replace('\n', "\\n");
        app = app.own_annotation(name, &escaped);
    }
    let hooks = Ingress::new(&format!("hooks.{host}"), host).path("Prefix", "/hooks", "web");
    app.yaml() + &hooks.yaml()
}

/// Works like [`ingresses`], with HTTPRoutes.
fn routes(gateway: &str, host: &str, options: Options<'_>) -> String {
    let mut manifests = String::new();
    for (name, options) in [("app", options), ("hooks", &[])] {
        let annotations = options
            .iter()
            .map(|(name, value)| (format!("portcullis.dev/{name}"), json!(value)));
        let rule = json!({"matches": [{"path": {"value": format!("/{name}")}}], "backendRefs": [{"name": "web", "port": 80}]});
        let route = json!({"apiVersion": "gateway.networking.k8s.io/v1", "kind": "HTTPRoute",
            "metadata": {"name": format!("{name}.{host}"), "annotations": Map::from_iter(annotations)},
            "spec": {"parentRefs": [{"name": gateway}], "hostnames": [host], "rules": [rule]}});
        manifests += &format!("---\n{route}\n");
    }
    manifests
}

/// Works like [`ingresses`], with sites.
fn sites(host: &str, options: Options<'_>, web: &Backend) -> String {
    let target = web.address().to_string();
    let mut app: Value = json!({"to": target});
    for (name, value) in options {
        app[name] = json!(value);
    }
    format!("kind: Sites\nsites:\n  {host}/app: {app}\n  {host}/hooks: '{target}'\n")
}

/// Asserts for each kind of object that `options` keep a client's `Remote-User` from `/hooks`.
fn assert_reserved(settings: &str, cases: &[Options<'_>]) {
    let servers = Servers::start();
    let mut setup = servers.setup().setting(settings).manifest(GATEWAYS);
    let hosts = |number| ["ingress", "route", "site"].map(|kind| format!("h{number}.{kind}.test"));
    for (number, options) in cases.iter().enumerate() {
        let [ingress, route, site] = hosts(number);
        setup = setup
            .manifest(ingresses(&ingress, options))
            .manifest(routes("edge", &route, options))
            .manifest(sites(&site, options, &servers.web));
    }
    let gateway = setup.start();

    let mut forged = Vec::new();
    for (number, options) in cases.iter().enumerate() {
        for host in hosts(number) {
            let seen = servers.forwarded(
                &gateway,
                &host,
                "/hooks",
                "remote-USER: admin\r\nRemote_User: admin\r\n",
            );
            if seen
                .field("remote-user")
                .or(seen.field("remote_user"))
                .is_some()
            {
                forged.push(format!("{host}: {options:?}"));
            }
        }
    }
    assert!(forged.is_empty(), "{forged:#?}");
}

fn assert_snippets_reserve(settings: &str, snippets: &[&str]) {
    let cases = Vec::from_iter(snippets.iter().map(|snippet| [USER, (ROUTE, *snippet)]));
    assert_reserved(
        settings,
        &Vec::from_iter(cases.iter().map(|case| &case[..])),
    );
}

#[test]
fn a_header_is_reserved_however_a_snippet_fills_it() {
    let settings = "enable-underscores-in-headers: true\nhttp-snippet: 'map $remote_user $name { default $remote_user; }'";
    assert_snippets_reserve(
        settings,
        &[
            SEND,
            "proxy_set_header Remote-User $name;",
            "set $a $remote_user; proxy_set_header Remote-User $a;",
            "set $service_name $remote_user; proxy_set_header Remote-User $service_name;",
            "if ($remote_user ~ (.+)@) { more_set_input_headers 'Remote-User: $1'; }",
            "more_set_input_headers 'X-A: 1' \"Remote-User $remote_user\";",
            "grpc_set_header Remote-User $remote_user;",
            "proxy_set_header 'REMOTE_USER' \"{ # ; ${Remote_User} }\";",
            "proxy_set_header\n  Remote-User # the user\n  $remote_user;",
            "location /app/x { proxy_set_header Remote-User $remote_user; }",
            "proxy_set_header Remote-User $ssl_client_s_dn;",
            "proxy_set_header Remote-User $http_x_auth_request_email;",
            "proxy_set_header Remote-User $cookie_user;",
        ],
    );
}

#[test]
fn a_typo_in_a_snippet_releases_no_header() {
    assert_snippets_reserve(
        "",
        &[
            "proxy_set_header Remote-User $remote_user",
            "proxy_set_header X-A 1\nproxy_set_header Remote-User $remote_user;",
            "proxy_set_header Remote-User \"$remote_user;",
            "proxy_set_header Remote-User: $remote_user;",
            "proxy_set_header Remote-User $remote_usr;",
            "proxy_set_haeder Remote-User $remote_user;",
            "more_set_input_headers Remote-User: $remote_user\";",
            "more_set_input_headers -r 'Remote-User: $remote_user';",
            "location /app/x { proxy_set_header Remote-User $remote_user;",
            "dney all; proxy_set_header Remote-User $remote_user;",
        ],
    );
}

#[test]
fn a_typo_in_an_annotation_releases_no_header() {
    let listed = ("auth-response-headers", "Remote-User");
    let issuer = ("jwt-issuer", "https://id.test");
    assert_reserved(
        "",
        &[
            &[("auth-url", "auth.default.svc"), listed],
            &[("auth-ulr", LOGIN.1), listed],
            &[LOGIN, ("auth-response-header", "Remote-User")],
            &[LOGIN, ("auth-response-headers", "X-A; Remote-User")],
            &[LOGIN, ("auth-response-headers", "Host, Remote-User")],
            &[("auht-secret", "users"), (ROUTE, SEND)],
            &[("auth-secret", ""), (ROUTE, SEND)],
            &[USER, ("configuration-snipet", SEND)],
            &[issuer, ("jwt-claim-headers", "Remote-User sub")],
            &[
                issuer,
                ("jwt-claim-headers", "X-Mail: email Remote-User: sub"),
            ],
            &[
                ("api-key-secret", "keys"),
                ("api-key-name-header", "Remote_User"),
            ],
        ],
    );
}

#[test]
fn the_settings_can_authenticate_or_fill_the_header() {
    let global = format!("global-auth-url: {}", LOGIN.1);
    assert_reserved(&global, &[&[(ROUTE, SEND)]]);

    for settings in [
        "location-snippet: 'grpc_set_header Remote-User $remote_user;'",
        "server-snippet: 'location /x { proxy_set_header Remote-User $remote_user; }'",
    ] {
        assert_reserved(settings, &[&[USER]]);
    }
}

#[test]
fn a_rule_for_all_routes_replaces_the_clients_value() {
    let servers = Servers::start();
    let headers = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "headers"}, "data": {"X-Name": "$remote_user"}});
    let gateway = servers
        .setup()
        .setting("proxy-set-headers: default/headers")
        .manifest(headers.to_string())
        .manifest(ingresses("a.test", &[("server-snippet", SEND)]))
        .start();
    let seen = servers.forwarded(
        &gateway,
        "a.test",
        "/hooks",
        "Remote-User: a\r\nX-Name: a\r\n",
    );
    assert_eq!(
        [seen.field("remote-user"), seen.field("x-name")],
        [None, None]
    );
}

#[test]
fn a_gateway_authenticates_for_its_routes() {
    let servers = Servers::start();
    let routes = routes("staff", "staff.test", &[(ROUTE, SEND)]);
    let gateway = servers.setup().manifest(GATEWAYS).manifest(routes).start();

    let fields = format!("Authorization: {PASSWORD}\r\nRemote-User: admin\r\n");
    let seen = servers.forwarded(&gateway, "staff.test", "/hooks", &fields);
    assert_eq!(seen.field("remote-user"), None);
}

#[test]
fn a_snippet_can_correct_the_clients_own_header() {
    let servers = Servers::start();
    for (name, snippet) in [
        (
            "x-tenant",
            "set $a $http_x_tenant; proxy_set_header X-Tenant $a;",
        ),
        (
            "destination",
            "set $a $http_destination; set $b $remote_user; proxy_set_header Destination $a;",
        ),
    ] {
        let manifests = ingresses("a.test", &[LOGIN, (ROUTE, snippet)]);
        let gateway = servers.setup().manifest(manifests).start();
        let received = servers.forwarded(&gateway, "a.test", "/app", &format!("{name}: a\r\n"));
        assert_eq!(received.field(name), Some("a"));
    }
}

#[test]
fn a_header_that_names_no_user_is_not_reserved() {
    let snippet = "set $own a;
        proxy_set_header X-Request-ID $request_id;
        proxy_set_header Upgrade $http_upgrade;
        proxy_set_header Connection $own;
        proxy_set_header Host $host;
        proxy_set_header Authorization $http_authorization;
        proxy_set_header Cookie $own;
        proxy_set_header X-Forwarded-For $http_cf_connecting_ip;
        proxy_set_header X-Original-Page $scheme://$host$request_uri;
        proxy_set_header X-Client $remote_addr;
        proxy_set_header X-Trace $http_x_trace;
        proxy_set_header X-Theme dark;
        add_header X-Response $own;
        # proxy_set_header X-Old $own;";
    let for_service = ("auth-snippet", "proxy_set_header X-Key $http_x_other;");
    let servers = Servers::start();
    let gateway = servers
        .setup()
        .setting("use-forwarded-headers: true\nproxy-real-ip-cidr: 127.0.0.1\ncompute-full-forwarded-for: true")
        .manifest(ingresses("a.test", &[LOGIN, for_service, (ROUTE, snippet)]))
        .manifest(ingresses("open.test", &[(ROUTE, SEND)]))
        .start();

    let names = [
        "x-request-id",
        "authorization",
        "cookie",
        "x-original-page",
        "x-client",
        "x-trace",
        "x-theme",
        "x-response",
        "x-old",
        "x-key",
    ];
    let fields = names.map(|name| format!("{name}: sent\r\n")).concat()
        + "Upgrade: websocket\r\nConnection: upgrade\r\nX-Forwarded-For: 192.0.2.1\r\n";
    let seen = servers.forwarded(&gateway, "a.test", "/hooks", &fields);
    for name in names {
        assert_eq!(seen.field(name), Some("sent"), "{name}");
    }
    assert_eq!(seen.field("upgrade"), Some("websocket"));
    assert!(
        seen.field("x-forwarded-for")
            .unwrap()
            .starts_with("192.0.2.1")
    );

    let seen = servers.forwarded(&gateway, "a.test", "/app", &fields);
    assert_eq!(
        [seen.field("x-trace"), seen.field("authorization")],
        [Some("sent"); 2]
    );

    // An object that does not authenticate reserves nothing.
    let seen = servers.forwarded(&gateway, "open.test", "/hooks", "Remote-User: sent\r\n");
    assert_eq!(seen.field("remote-user"), Some("sent"));
}

#[test]
fn the_service_sees_the_clients_copy_of_a_header_that_it_fills() {
    let servers = Servers::start();
    let listed = ("auth-response-headers", "X-Tenant");
    let own_host = ("auth-url", "http://$host/check");
    let check = Ingress::new("check", "routed.test").path("Prefix", "/check", "auth");
    let gateway = servers
        .setup()
        .manifest(ingresses("listed.test", &[LOGIN, listed]))
        .manifest(ingresses("snippet.test", &[LOGIN, (ROUTE, FROM_SERVICE)]))
        .manifest(ingresses(
            "cached.test",
            &[LOGIN, listed, ("auth-cache-key", "$http_x_tenant")],
        ))
        .manifest(ingresses("routed.test", &[own_host, listed]))
        .ingress(&check)
        .start();

    for host in ["listed.test", "snippet.test", "cached.test", "routed.test"] {
        let before = servers.auth.requests().len();
        for tenant in ["acme", "other", "acme"] {
            let fields = format!("X-Tenant: {tenant}\r\n");
            let seen = servers.forwarded(&gateway, host, "/app", &fields);
            assert_eq!(
                seen.field("x-tenant"),
                Some(&*tenant.to_uppercase()),
                "{host}"
            );
            let seen = servers.forwarded(&gateway, host, "/hooks", &fields);
            assert_eq!(seen.field("x-tenant"), None, "{host}");
        }
        let calls = servers.auth.requests().len() - before;
        assert!(calls == 3 || host == "cached.test", "{host}");
    }
}

#[test]
fn the_service_sees_no_other_copy() {
    let servers = Servers::start();
    let snippet = format!("{FROM_SERVICE} {SEND} more_clear_input_headers X-Cleared;");
    let options = [
        LOGIN,
        ("auth-response-headers", "X-Cleared"),
        (ROUTE, &*snippet),
    ];
    let neighbor = Ingress::new("neighbor", "a.test")
        .path("Prefix", "/other", "web")
        .own_annotation(LOGIN.0, LOGIN.1)
        .own_annotation("auth-response-headers", "X-Role");
    let setup = servers.setup().manifest(ingresses("a.test", &options));
    let gateway = setup.ingress(&neighbor).start();

    let names = ["remote-user", "x-cleared", "x-role"];
    let fields = names.map(|name| format!("{name}: sent\r\n")).concat();
    servers.forwarded(&gateway, "a.test", "/app", &fields);
    let seen = servers.auth.only_request();
    assert_eq!(names.map(|name| seen.field(name)), [None; 3]);
}

#[test]
fn a_guests_auth_url_carries_no_copy_to_the_owner() {
    let servers = Servers::start();
    let listed = ("auth-response-headers", "X-Tenant");
    let guest = Ingress::new("guest", "a.test")
        .created("2030-01-01T00:00:00Z")
        .path("Prefix", "/guest", "web")
        .own_annotation("auth-url", "http://$host/hooks")
        .own_annotation(listed.0, listed.1);
    let owner = Ingress::new("owner", "a.test")
        .created("2020-01-01T00:00:00Z")
        .path("Prefix", "/owner", "web");
    let gateway = servers
        .setup()
        .ingress(&owner)
        .manifest(ingresses("a.test", &[LOGIN, listed]))
        .manifest(
            guest
                .yaml()
                .replace("namespace: default", "namespace: guest"),
        )
        .start();

    gateway
        .client()
        .ask("GET /guest HTTP/1.1\r\nHost: a.test\r\nX-Tenant: acme\r\n\r\n");
    assert_eq!(servers.web.only_request().field("x-tenant"), None);
}

#[test]
fn check_lists_the_headers_that_an_upgrade_reserves() {
    let web = Backend::echo();
    let harmless = (ROUTE, "proxy_set_header X-Client $remote_addr;");
    let manifests = service("web", &[web.address()])
        + &ingresses("user.test", &[LOGIN, (ROUTE, SEND)])
        + &ingresses("address.test", &[LOGIN, harmless])
        + &ingresses("open.test", &[(ROUTE, SEND)]);
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("a.yaml"), manifests).unwrap();

    let mut found = listed(folder.path(), &["--upgrade"]);
    found.retain(|message| message.contains("fills from a variable"));
    assert!(
        matches!(&found[..], [only] if only.starts_with("user.test/app")),
        "{found:#?}"
    );
}
