//! Variables in snippets and in other annotations.

use portcullis::testing::backend::{After, Backend};
use portcullis::testing::eventually;

use super::{answer, ingress, serve};
use crate::gateway::Setup;

const CHECK: &str = "http://login.default.svc/check";

#[test]
fn an_assigned_variable_selects_the_endpoint_and_is_logged() {
    let (one, two) = (Backend::echo(), Backend::echo());
    let hashed = ingress("a", "configuration-snippet", "set $visitor $http_x_visitor;");
    let gateway = Setup::new()
        .service("web", &[one.address(), two.address()])
        .ingress(&hashed.annotation("upstream-hash-by", "v$visitor"))
        .setting("access-log: true")
        .setting("log-format-upstream: 'visitor=$visitor;$location_path;'")
        .start();
    for visitor in (0..40).flat_map(|visitor| [visitor; 2]) {
        answer(&gateway, "a.example", "/", &format!("X-Visitor: {visitor}\r\n"));
    }
    for requests in [one.requests(), two.requests()] {
        let is_pair = |pair: &[_]| matches!(pair, [a, b] if a == b);
        let visitors: Vec<_> = requests.iter().map(|it| it.field("x-visitor")).collect();
        assert!(!visitors.is_empty() && visitors.chunks(2).all(is_pair), "{visitors:?}");
    }
    eventually("the variable is logged", || gateway.log().contains("visitor=39;/;"));
}

#[test]
fn the_request_and_the_response_have_the_same_id() {
    let backend = Backend::echo();
    let snippet =
        "add_header X-Ids '$req_id $request_id'; add_header X-Endpoint '$upstream_addr $location_path';";
    let gateway = serve(&backend, ingress("a", "configuration-snippet", snippet)).start();
    let response = gateway.client().get("a.example", "/");
    let id = backend.only_request().field("x-request-id").unwrap().to_owned();
    assert_eq!(response.field("x-ids"), Some(&*format!("{id} {id}")));
    assert_eq!(response.field("x-endpoint"), Some(&*format!("{} /", backend.address())));
}

#[test]
fn a_client_does_not_choose_the_path_of_the_login_service() {
    let (backend, login) = (Backend::echo(), Backend::echo());
    let gateway = serve(&backend, ingress("a", "auth-url", &format!("{CHECK}/$http_x_team?id=$http_x_id")))
        .service("login", &[login.address()])
        .start();
    for team in ["../health", "%2e%2e/health", "a/.."] {
        assert_eq!(answer(&gateway, "a.example", "/", &format!("X-Team: {team}\r\n")).0, 500, "{team}");
    }
    assert_eq!(answer(&gateway, "a.example", "/", "X-Team: a?b c\r\nX-Id: #1\r\n").0, 200);
    assert_eq!(login.only_request().target, "/check/a%3Fb%20c?id=%231");
}

#[test]
fn the_login_page_gets_a_field_of_the_service() {
    let backend = Backend::echo();
    let login =
        Backend::answering("HTTP/1.1 401 No\r\nX-Tries: 2\r\nContent-Length: 0\r\n\r\n", After::KeepAlive);
    let protected = ingress("a", "auth-snippet", "auth_request_set $tries $upstream_http_x_tries;")
        .annotation("auth-url", CHECK)
        .annotation("auth-signin", "https://login.example/?rd=a&tries=$tries");
    let gateway = serve(&backend, protected).service("login", &[login.address()]).start();
    assert_eq!(answer(&gateway, "a.example", "/", ""), (302, "https://login.example/?rd=a&tries=2".into()));
}
