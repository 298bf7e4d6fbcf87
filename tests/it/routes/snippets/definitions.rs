//! Variables and zones in the `http-snippet` setting. `tests/oracle` compares their values with
//! nginx.

use std::thread;

use portcullis_testing::backend::Backend;

use super::{answer, ingress, serve};

#[test]
fn an_unsupported_definition_closes_only_what_uses_it() {
    let backend = Backend::echo();
    let definitions = "map $arg_a $known { x 1; } map $arg_a $listed { include bots.conf; } \
                       map $second $first { default 1; } map $first $second { default 1; }";
    let mut setup = serve(
        &backend,
        ingress("zone", "configuration-snippet", "limit_req zone=missing;"),
    );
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
    assert_eq!(
        gateway
            .client()
            .get("known.example", "/?a=x")
            .field("x-known"),
        Some("1")
    );
    assert_eq!(
        ["listed", "first", "zone"].map(|name| status(name, "/")),
        [503; 3]
    );
}

#[test]
fn ingresses_share_a_zone_and_a_burst_waits_for_its_turn() {
    let backend = Backend::echo();
    let zones = "limit_req_zone all zone=slow:1m rate=1r/m; limit_req_zone all zone=fast:1m rate=50r/s; \
                 limit_req_status 429;";
    let gateway = serve(
        &backend,
        ingress("a", "configuration-snippet", "limit_req zone=slow;"),
    )
    .ingress(&ingress("b", "server-snippet", "limit_req zone=slow;"))
    .ingress(&ingress(
        "c",
        "configuration-snippet",
        "limit_req zone=fast burst=20;",
    ))
    .setting(&format!("http-snippet: '{zones}'"))
    .start();
    assert_eq!(
        ["a.example", "b.example"].map(|host| answer(&gateway, host, "/", "").0),
        [200, 429]
    );
    thread::scope(|scope| {
        for mut client in (0..20).map(|_| gateway.client()) {
            scope.spawn(move || assert_eq!(client.get("c.example", "/").status, 200));
        }
    });
}

#[test]
fn a_typo_in_a_map_does_not_open_what_it_guards() {
    let backend = Backend::echo();
    let gateway = serve(
        &backend,
        ingress("a", "configuration-snippet", "add_header A b;"),
    )
    .setting("location-snippet: 'set $copy $is_bad; if ($copy) { return 403; }'")
    .setting("http-snippet: 'map $arg_a $is_bad { x 1; }'")
    .start();
    assert_eq!(answer(&gateway, "a.example", "/?a=x", "").0, 403);
    gateway.set("location-snippet: 'set $copy $is_bad; if ($copy) { return 403; }'\nhttp-snippet: 'map $arg_a $is_bad { x 1 }'");
    gateway.until("the edit is rejected", |status| {
        status["changes"]["rejected"] == 1
    });
    assert_eq!(answer(&gateway, "a.example", "/?a=x", "").0, 403);
}

#[test]
fn no_reading_of_a_path_avoids_a_map() {
    let backend = Backend::echo();
    let gateway = serve(
        &backend,
        ingress(
            "a",
            "configuration-snippet",
            "if ($is_admin) { return 403; }",
        ),
    )
    .setting("http-snippet: 'map $uri $is_admin { /admin 1; }'")
    .start();
    let statuses = ["/shop", "/admin", "/%61dmin", "/admin;x"]
        .map(|path| answer(&gateway, "a.example", path, "").0);
    assert_eq!(statuses, [200, 403, 403, 400]);
}

#[test]
fn global_snippets_keep_their_definitions_after_a_crash() {
    let backend = Backend::echo();
    let gateway = serve(
        &backend,
        ingress(
            "a",
            "configuration-snippet",
            "error_page 410 = @away; return 410;",
        ),
    )
    .ingress(&ingress(
        "b",
        "configuration-snippet",
        "error_page 410 = @missing;",
    ))
    .setting("http-snippet: 'map $copy $is_bad { x 1; }'")
    .setting(
        "server-snippet: 'set $copy $arg_a; location @away { return 302 https://help.example/; }'",
    )
    .setting("location-snippet: 'error_page 403 = @away; if ($is_bad) { return 403; }'")
    .ingress(&ingress("c", "configuration-snippet", "add_header A b;"))
    .start();
    let requests = [
        ("a.example", "/"),
        ("b.example", "/"),
        ("c.example", "/"),
        ("c.example", "/?a=x"),
    ];
    let statuses = || requests.map(|(host, path)| answer(&gateway, host, path, "").0);
    assert_eq!(statuses(), [302, 503, 200, 302]);
    gateway.crash();
    assert_eq!(statuses(), [302, 503, 200, 302]);
}

#[test]
fn http_block_limit_covers_all_hosts_despite_dry_run() {
    let backend = Backend::echo();
    let gateway = serve(
        &backend,
        ingress("a", "configuration-snippet", "add_header A b;"),
    )
    .ingress(&ingress(
        "b",
        "configuration-snippet",
        "limit_req zone=hosts; limit_req_dry_run on;",
    ))
    .setting("http-snippet: 'limit_req_zone $host zone=hosts:1m rate=1r/m; limit_req zone=hosts;'")
    .start();
    for host in ["a.example", "b.example"] {
        assert_eq!(
            [(); 2].map(|()| answer(&gateway, host, "/", "").0),
            [200, 503]
        );
    }
}

#[test]
fn location_limit_replaces_the_server_limit() {
    let backend = Backend::echo();
    let zones = "limit_req_zone $host zone=strict:1m rate=1r/m; limit_req_zone $host zone=loose:1m rate=1r/m;";
    let snippet = "limit_req zone=strict; location /assets { limit_req zone=loose burst=2 nodelay; \
                   proxy_pass http://web.default.svc; }";
    let gateway = serve(&backend, ingress("a", "server-snippet", snippet))
        .setting(&format!("http-snippet: '{zones}'"))
        .start();
    let paths = ["/", "/", "/assets", "/assets", "/assets", "/assets"];
    assert_eq!(
        paths.map(|path| answer(&gateway, "a.example", path, "").0),
        [200, 503, 200, 200, 200, 503]
    );
}

#[test]
fn the_numbers_of_definitions_and_rules_are_limited() {
    let backend = Backend::echo();
    let maps: String = (1..=128)
        .map(|number| format!("map $arg_a $v{number} {{ x 1; }} "))
        .collect();
    let (rate, page) = (
        "limit_req zone=z burst=9 nodelay; ",
        "error_page 403 https://help.example/; ",
    );
    let cases = [
        ("if ($v127) { return 403; }".into(), 200),
        ("if ($v128) { return 403; }".into(), 503),
        (rate.repeat(8), 200),
        (rate.repeat(9), 503),
        (page.repeat(16), 200),
        (page.repeat(17), 503),
    ];
    let mut setup = serve(
        &backend,
        ingress("a", "configuration-snippet", "add_header A b;"),
    );
    for (number, (snippet, _)) in cases.iter().enumerate() {
        setup = setup.ingress(&ingress(
            &format!("case{number}"),
            "configuration-snippet",
            snippet,
        ));
    }
    let gateway = setup
        .setting(&format!(
            "http-snippet: 'limit_req_zone $host zone=z:1m rate=9r/s; {maps}'"
        ))
        .start();
    for (number, (snippet, status)) in cases.iter().enumerate() {
        assert_eq!(
            answer(&gateway, &format!("case{number}.example"), "/", "").0,
            *status,
            "{snippet}"
        );
    }
}

#[test]
fn definition_reads_variables_that_an_ingress_assigns() {
    let backend = Backend::echo();
    let guard = "if ($is_bad) { return 403; }";
    let gateway = serve(&backend, ingress("own", "configuration-snippet", &format!("set $t $arg_t; {guard}")))
        .ingress(&ingress("typo", "configuration-snippet", &format!("set $tt $arg_t; {guard}")))
        .setting("http-snippet: 'map $copy $is_bad { a 0; } map $t $copy { ~(?<all>.+) $all; } map $copy $is_bad { a 1; }'")
        .start();
    let requests = [
        ("own.example", "/?t=a"),
        ("own.example", "/?t=b"),
        ("typo.example", "/?t=b"),
    ];
    assert_eq!(
        requests.map(|(host, path)| answer(&gateway, host, path, "").0),
        [403, 200, 503]
    );
}

#[test]
fn global_snippet_always_runs_and_sees_ingress_variables() {
    let backend = Backend::echo();
    let guard = "if ($is_bad) { return 403; }";
    for (annotation, settings) in [
        (
            "configuration-snippet",
            format!("server-snippet: 'set $t b;'\nlocation-snippet: '{guard}'"),
        ),
        (
            "server-snippet",
            format!("server-snippet: 'if ($arg_x) {{ set $t b; }} {guard}'"),
        ),
    ] {
        let gateway = serve(
            &backend,
            ingress(
                "a",
                annotation,
                "if ($arg_gone) { return 410; } set $t $arg_t;",
            ),
        )
        .ingress(&ingress("b", annotation, "set $t $arg_t; break;"))
        .ingress(&ingress(
            "c",
            annotation,
            "set $t $arg_t; rewrite ^ /new break;",
        ))
        .setting("controller-class: k8s.io/ingress-nginx")
        .setting("http-snippet: 'map $t $is_bad { a 1; }'")
        .setting(&settings)
        .start();
        for host in ["a.example", "b.example", "c.example"] {
            let statuses = ["/?t=a", "/"].map(|path| answer(&gateway, host, path, "").0);
            assert_eq!(statuses, [403, 200], "{annotation} {host}");
        }
        assert_eq!(answer(&gateway, "a.example", "/?t=a&gone=1", "").0, 410);
    }
}

#[test]
fn error_page_in_the_settings_closes_no_host() {
    let backend = Backend::echo();
    for key in ["http-snippet", "server-snippet", "location-snippet"] {
        let page =
            "if ($arg_a) { return 403; } location @help { return 302 https://help.example/; }";
        let gateway = serve(&backend, ingress("a", "server-snippet", page))
            .ingress(&ingress(
                "b",
                "configuration-snippet",
                "if ($arg_a) { return 403; }",
            ))
            .setting(&format!(
                "{key}: 'error_page 403 = @help; error_page 404 /404.html;'"
            ))
            .start();
        let statuses = |host| ["/", "/?a=1"].map(|path| answer(&gateway, host, path, "").0);
        // The server responds before the location is entered.
        let of_host = if key == "location-snippet" { 403 } else { 302 };
        assert_eq!(
            ["a.example", "b.example"].map(statuses),
            [[200, of_host], [200, 403]],
            "{key}"
        );
    }
}
