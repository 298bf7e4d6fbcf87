//! Variables and zones of the setting `http-snippet`. `tests/oracle` compares their values with nginx.

use std::thread;

use portcullis::testing::backend::Backend;

use super::{answer, ingress, serve};

#[test]
fn an_unsupported_definition_closes_only_what_uses_it() {
    let backend = Backend::echo();
    let definitions = "map $arg_a $known { x 1; } map $arg_a $listed { include bots.conf; } \
                       map $second $first { default 1; } map $first $second { default 1; }";
    let mut setup = serve(&backend, ingress("zone", "configuration-snippet", "limit_req zone=missing;"));
    for name in ["known", "listed", "first"] {
        setup = setup.ingress(&ingress(
            name,
            "configuration-snippet",
            &format!("if (${name}) {{ return 403; }}"),
        ));
    }
    let gateway = setup
        .setting("server-snippet: 'add_header X-Known $known always;'")
        .setting(&format!("http-snippet: '{definitions}'"))
        .start();
    let status = |name: &str, path| answer(&gateway, &format!("{name}.example"), path, "").0;
    assert_eq!(["/", "/?a=x"].map(|path| status("known", path)), [200, 403]);
    assert_eq!(gateway.client().get("known.example", "/?a=x").field("x-known"), Some("1"));
    assert_eq!(["listed", "first", "zone"].map(|name| status(name, "/")), [503; 3]);
}

#[test]
fn ingresses_share_a_zone_and_a_burst_waits_for_its_turn() {
    let backend = Backend::echo();
    let zones = "limit_req_zone all zone=slow:1m rate=1r/m; limit_req_zone all zone=fast:1m rate=50r/s; \
                 limit_req_status 429;";
    let gateway = serve(&backend, ingress("a", "configuration-snippet", "limit_req zone=slow;"))
        .ingress(&ingress("b", "server-snippet", "limit_req zone=slow;"))
        .ingress(&ingress("c", "configuration-snippet", "limit_req zone=fast burst=20;"))
        .setting(&format!("http-snippet: '{zones}'"))
        .start();
    assert_eq!(["a.example", "b.example"].map(|host| answer(&gateway, host, "/", "").0), [200, 429]);
    thread::scope(|scope| {
        for mut client in (0..20).map(|_| gateway.client()) {
            scope.spawn(move || assert_eq!(client.get("c.example", "/").status, 200));
        }
    });
}

#[test]
fn a_typo_in_a_map_does_not_open_what_it_guards() {
    let backend = Backend::echo();
    let gateway = serve(&backend, ingress("a", "configuration-snippet", "add_header A b;"))
        .setting("location-snippet: 'set $copy $is_bad; if ($copy) { return 403; }'")
        .setting("http-snippet: 'map $arg_a $is_bad { x 1; }'")
        .start();
    assert_eq!(answer(&gateway, "a.example", "/?a=x", "").0, 403);
    gateway.set("location-snippet: 'set $copy $is_bad; if ($copy) { return 403; }'\nhttp-snippet: 'map $arg_a $is_bad { x 1 }'");
    gateway.until("the edit is rejected", |status| status["changes"]["rejected"] == 1);
    assert_eq!(answer(&gateway, "a.example", "/?a=x", "").0, 403);
}

#[test]
fn no_reading_of_a_path_avoids_a_map() {
    let backend = Backend::echo();
    let gateway = serve(&backend, ingress("a", "configuration-snippet", "if ($is_admin) { return 403; }"))
        .setting("http-snippet: 'map $uri $is_admin { /admin 1; }'")
        .start();
    let statuses =
        ["/shop", "/admin", "/%61dmin", "/admin;x"].map(|path| answer(&gateway, "a.example", path, "").0);
    assert_eq!(statuses, [200, 403, 403, 400]);
}
