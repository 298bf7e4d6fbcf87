//! Variables in snippets and in other annotations.

use portcullis_testing::backend::{After, Backend};
use portcullis_testing::eventually;

use super::{answer, ingress, serve};
use crate::fixtures::gateway::Setup;
use crate::fixtures::manifests::Ingress;

const CHECK: &str = "http://login.default.svc/check";

#[test]
fn an_assigned_variable_selects_the_endpoint_and_is_logged() {
    let (one, two) = (Backend::echo(), Backend::echo());
    let hashed = ingress(
        "a",
        "configuration-snippet",
        "set $visitor $http_x_visitor;",
    );
    let gateway = Setup::new()
        .service("web", &[one.address(), two.address()])
        .ingress(&hashed.annotation("upstream-hash-by", "v$visitor"))
        .setting("access-log: true")
        .setting("log-format-upstream: 'visitor=$visitor;$location_path;'")
        .start();
    for visitor in (0..40).flat_map(|visitor| [visitor; 2]) {
        answer(
            &gateway,
            "a.example",
            "/",
            &format!("X-Visitor: {visitor}\r\n"),
        );
    }
    for requests in [one.requests(), two.requests()] {
        let is_pair = |pair: &[_]| matches!(pair, [a, b] if a == b);
        let visitors: Vec<_> = requests.iter().map(|it| it.field("x-visitor")).collect();
        assert!(
            !visitors.is_empty() && visitors.chunks(2).all(is_pair),
            "{visitors:?}"
        );
    }
    eventually("the variable is logged", || {
        gateway.log().contains("visitor=39;/;")
    });
}

#[test]
fn the_request_and_the_response_have_the_same_id() {
    let backend = Backend::echo();
    let snippet = "add_header X-Ids '$req_id $request_id'; add_header X-Endpoint '$upstream_addr $location_path';";
    let gateway = serve(&backend, ingress("a", "configuration-snippet", snippet)).start();
    let response = gateway.client().get("a.example", "/");
    let id = backend
        .only_request()
        .field("x-request-id")
        .unwrap()
        .to_owned();
    assert_eq!(response.field("x-ids"), Some(&*format!("{id} {id}")));
    assert_eq!(
        response.field("x-endpoint"),
        Some(&*format!("{} /", backend.address()))
    );
}

#[test]
fn a_client_does_not_choose_the_path_of_the_login_service() {
    let (backend, login) = (Backend::echo(), Backend::echo());
    let gateway = serve(
        &backend,
        ingress(
            "a",
            "auth-url",
            &format!("{CHECK}/$http_x_team?id=$http_x_id"),
        ),
    )
    .service("login", &[login.address()])
    .start();
    for team in ["../health", "%2e%2e/health", "a/.."] {
        assert_eq!(
            answer(&gateway, "a.example", "/", &format!("X-Team: {team}\r\n")).0,
            500,
            "{team}"
        );
    }
    assert_eq!(
        answer(&gateway, "a.example", "/", "X-Team: a?b c\r\nX-Id: #1\r\n").0,
        200
    );
    assert_eq!(login.only_request().target, "/check/a%3Fb%20c?id=%231");
}

#[test]
fn the_login_page_gets_a_field_of_the_service() {
    let backend = Backend::echo();
    let login = Backend::answering(
        "HTTP/1.1 401 No\r\nX-Tries: 2\r\nContent-Length: 0\r\n\r\n",
        After::KeepAlive,
    );
    let protected = ingress(
        "a",
        "auth-snippet",
        "auth_request_set $tries $upstream_http_x_tries;",
    )
    .annotation("auth-url", CHECK)
    .annotation("auth-signin", "https://login.example/?rd=a&tries=$tries");
    let gateway = serve(&backend, protected)
        .service("login", &[login.address()])
        .start();
    assert_eq!(
        answer(&gateway, "a.example", "/", ""),
        (302, "https://login.example/?rd=a&tries=2".into())
    );
}

fn page(status: u16, fields: &str, body: &str) -> Backend {
    let head = format!(
        "HTTP/1.1 {status} X\r\nContent-Type: text/html\r\n{fields}Content-Length: {}",
        body.len()
    );
    Backend::answering(format!("{head}\r\n\r\n{body}"), After::KeepAlive)
}

#[test]
fn replacements_read_the_response() {
    let backend = page(
        201,
        "X-Old: old\r\nX-Nonce: 7\r\nLocation: http://inner/a\r\n",
        "old nonce",
    );
    let snippet = "proxy_hide_header X-Nonce; add_header X-Added 8; sub_filter $upstream_http_x_old new; \
                   sub_filter nonce $host/$status/$upstream_http_x_nonce/$sent_http_x_added; \
                   proxy_redirect http://inner/ https://a.example/$upstream_http_x_nonce/$upstream_status/;";
    let gateway = serve(&backend, ingress("a", "configuration-snippet", snippet)).start();
    let response = gateway.client().get("a.example", "/");
    assert_eq!(response.text(), "new a.example/201/7/8");
    assert_eq!(
        response.field("location"),
        Some("https://a.example/7/201/a")
    );
}

#[test]
fn the_log_reads_the_response() {
    let backend = page(
        200,
        "X-Inner: 1\r\nX-Inner: \"\r\nSet-Cookie: a=2; Path=/\r\n",
        &"a".repeat(2000),
    );
    let format = "<$uri $upstream_http_x_inner|$upstream_cookie_a|$sent_http_x_inner|$sent_http_content_encoding|\
                  $sent_http_content_length>";
    let gateway = serve(
        &backend,
        Ingress::new("a", "a.example").path("Prefix", "/a", "web"),
    )
    .ingress(&ingress("b", "configuration-snippet", "return 200 four;"))
    .setting("access-log: true")
    .setting("use-gzip: true")
    .setting("hide-headers: X-Inner")
    .setting(&format!("log-format-upstream: '{format}'"))
    .start();
    answer(&gateway, "a.example", "/a/plain", "");
    gateway
        .client()
        .ask("GET /a/gzip HTTP/1.1\r\nHost: a.example\r\nAccept-Encoding: gzip\r\n\r\n");
    answer(&gateway, "b.example", "/own", "");
    for line in [
        "</a/plain 1, \\x22|2|-|-|2000>",
        "</a/gzip 1, \\x22|2|-|gzip|->",
        "</own -|-|-|-|4>",
    ] {
        eventually(line, || gateway.log().contains(line));
    }
}

#[test]
fn the_log_lists_each_backend() {
    let (backend, pages) = (page(404, "", "lost"), page(200, "", "page"));
    let silent = Backend::on_request(|_, _| After::Close);
    let to = |name: &str, service| {
        Ingress::new(name, &format!("{name}.example")).path("Prefix", "/", service)
    };
    let with_pages = |it: Ingress| {
        it.annotation("custom-http-errors", "404,502")
            .annotation("default-backend", "pages")
    };
    let gateway = serve(&backend, with_pages(to("replaced", "web")))
        .ingress(&to("failed", "silent"))
        .ingress(&with_pages(to("both", "silent")))
        .ingress(&to("idle", "idle"))
        .service("silent", &[silent.address()])
        .service("pages", &[pages.address()])
        .service("idle", &[])
        .setting("access-log: true")
        .setting("log-format-upstream: '<$ingress_name $upstream_status|$upstream_response_length|$upstream_addr>'")
        .start();
    let [backend, pages, silent] = [&backend, &pages, &silent].map(Backend::address);
    let thrice = format!("{silent}, {silent}, {silent}");
    for (name, expected) in [
        ("replaced", format!("404 : 200|0 : 4|{backend} : {pages}")),
        ("failed", format!("502, 502, 502|0, 0, 0|{thrice}")),
        (
            "both",
            format!("502, 502, 502 : 200|0, 0, 0 : 4|{thrice} : {pages}"),
        ),
        ("idle", "-|-|-".into()),
    ] {
        answer(&gateway, &format!("{name}.example"), "/", "");
        let line = format!("<{name} {expected}>");
        eventually(&line, || gateway.log().contains(&line));
    }
}

#[test]
fn only_the_nginx_class_completes_a_location() {
    let backend = page(302, "Location: http://inner/a\r\n", "");
    let replacing = || {
        serve(
            &backend,
            ingress(
                "a",
                "configuration-snippet",
                "proxy_redirect http://inner/ /app/;",
            ),
        )
    };
    assert_eq!(
        answer(&replacing().start(), "a.example", "/", "").1,
        "/app/a"
    );
    let gateway = replacing()
        .setting("controller-class: k8s.io/ingress-nginx")
        .start();
    assert_eq!(
        answer(&gateway, "a.example:8080", "/", "").1,
        "http://a.example:8080/app/a"
    );
}

#[test]
fn redirect_target_reads_the_response_and_variables() {
    let files = page(200, "X-Own: second\r\n", "file");
    let app = Backend::on_request(|request, wire| {
        let fields = format!(
            "X-Accel-Redirect: {}\r\nX-Own: first\r\nX-Accel-Key: k",
            request.field("x-to").unwrap()
        );
        let response = format!(
            "HTTP/1.1 201 X\r\n{fields}\r\nContent-Type: text/app\r\nContent-Length: 0\r\n\r\n"
        );
        wire.send(response)
            .map_or(After::Close, |()| After::KeepAlive)
    });
    let locations = "location /pass { internal; \
         set $a $upstream_http_x_own/$status/$upstream_status/$sent_http_content_type/$upstream_http_x_accel_key; \
         proxy_set_header X-Set $a/$mine; proxy_set_header X-Direct $upstream_http_x_own; \
         add_header X-Late $upstream_http_x_own/$upstream_status; proxy_pass http://files.default.svc; } \
         location /reply { internal; add_header X-Late $upstream_http_x_own/$upstream_status/$status; \
         return 200 $upstream_http_x_own; }";
    let guest = Ingress::new("guest", "a.example").path("Prefix", "/guest", "web");
    let guest = guest.annotation(
        "configuration-snippet",
        "return 200 <$upstream_http_x_own$mine>; set $mine 1;",
    );
    let owner = ingress("a", "server-snippet", locations)
        .annotation("configuration-snippet", "set $mine kept;");
    let gateway = serve(&app, owner)
        .service("files", &[files.address()])
        .manifest(
            guest
                .yaml()
                .replace("namespace: default", "namespace: other"),
        )
        .setting("controller-class: k8s.io/ingress-nginx")
        .setting("access-log: true")
        .setting("log-format-upstream: '<$uri $upstream_http_x_own $upstream_status>'")
        .start();
    let ask = |to| {
        gateway.client().ask(format!(
            "GET / HTTP/1.1\r\nHost: a.example\r\nX-To: {to}\r\n\r\n"
        ))
    };

    assert_eq!(ask("/pass").field("x-late"), Some("second/201 : 200"));
    let request = files.only_request();
    assert_eq!(
        (request.field("x-set"), request.field("x-direct")),
        (Some("first/000/201/text/app/k/kept"), None)
    );
    eventually("both lines", || {
        ["</ first 201>", "</pass second 201 : 200>"]
            .iter()
            .all(|it| gateway.log().contains(it))
    });

    let response = ask("/reply");
    assert_eq!(
        (response.field("x-late"), &*response.text()),
        (Some("first/201/200"), "first")
    );
    eventually("the line of the reply", || {
        gateway.log().contains("</reply first 201>")
    });
    assert_eq!(
        ask("/guest").text(),
        "<>",
        "another namespace reads nothing"
    );
}

#[test]
fn annotations_read_global_and_host_variables() {
    let (backend, login) = (Backend::echo(), Backend::echo());
    let reader = Ingress::new("reader", "a.example").path("Prefix", "/reader", "web");
    let reader = reader.annotation(
        "auth-url",
        &format!("{CHECK}/$of_host/$of_server/$of_location"),
    );
    let gateway = serve(
        &backend,
        ingress("a", "server-snippet", "set $of_host $http_x_a;"),
    )
    .ingress(&reader)
    .service("login", &[login.address()])
    .setting("server-snippet: 'set $of_server 2;'")
    .setting("location-snippet: 'set $of_location 3;'")
    .start();
    assert_eq!(
        answer(&gateway, "a.example", "/reader", "X-A: 1\r\n").0,
        200
    );
    assert_eq!(login.only_request().target, "/check/1/2/3");
}

#[test]
fn auth_snippet_checks_each_value_of_a_cookie() {
    let (backend, login) = (Backend::echo(), Backend::echo());
    let snippet = "if ($cookie_role = banned) { return 403; }";
    let protected = ingress("a", "auth-snippet", snippet).annotation("auth-url", CHECK);
    let gateway = serve(&backend, protected)
        .service("login", &[login.address()])
        .start();

    for (cookies, status) in [
        ("role=user; role=guest", 200),
        ("role=banned; role=user", 403),
        ("role=user; role=banned", 403),
    ] {
        let fields = format!("Cookie: {cookies}\r\n");
        let (found, _) = answer(&gateway, "a.example", "/", &fields);
        assert_eq!(found, status, "{cookies}");
    }
}
