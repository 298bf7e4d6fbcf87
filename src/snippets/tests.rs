use http::{HeaderMap, HeaderName, HeaderValue, Method};
use proptest::prelude::*;

use super::header_rules::ResponseRule;
use super::locations::{CompetingRoute, find};
use super::request_text::{Assigned, RequestText, RequestValues};
use super::script::{Run, ScriptOutcome};
use super::*;

fn read(text: &str) -> Result<Snippet, SnippetError> {
    Snippet::parse(text, Context::Route, &[], |_| false)
}

fn server(text: &str) -> Snippet {
    Snippet::parse(text, Context::Server, &[], |_| false).unwrap()
}

fn text(text: &str) -> RequestText {
    RequestText::parse(text).unwrap()
}

/// The outcome and the final target of a request for `/old/a?b=c`.
fn outcome(snippet: &str) -> (String, Option<String>) {
    let mut headers = HeaderMap::new();
    headers.insert("x-market", HeaderValue::from_static("us"));
    let request = RequestValues {
        https: true,
        host: "www.shop.test",
        http_host: "www.shop.test",
        method: &Method::GET,
        target: "/old/a?b=c",
        path: "/old/a",
        client: [192, 0, 2, 7].into(),
        headers: &headers,
        has_underscores: false,
        assigned: None,
    };
    let (mut assigned, mut fields) = (Assigned::default(), Vec::new());
    let mut run = Run { request, path: "/old/a", assigned: &mut assigned, fields: &mut fields };
    let outcome = match run.run(&read(snippet).unwrap().statements) {
        ScriptOutcome::Continue { stays } => if stays { "stays" } else { "continues" }.to_owned(),
        ScriptOutcome::Reply { status, text } => format!("{} {}", status.as_u16(), text.unwrap_or_default()),
    };
    (outcome, assigned.target)
}

#[test]
fn directives_about_fields_become_rules() {
    let snippet = read(
        r#"
        # Clickjacking
        more_set_headers "X-Frame-Options: DENY" 'X-Robots-Tag: none';
        add_header Content-Security-Policy "default-src 'self'; img-src *" always;
        more_clear_headers "X-Debug-*" Server;
        proxy_hide_header X-Powered-By;
        proxy_set_header X-Tenant $host;
        proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection "upgrade";
        "#,
    );
    let name = |name: &'static str| HeaderName::from_static(name);
    let policy = text("default-src 'self'; img-src *");
    let headers = HeaderRules {
        input: Vec::new(),
        login_variables: Vec::new(),
        replacements: Vec::new(),
        request: vec![(name("x-tenant"), text("$host"))],
        added: vec![],
        response: vec![
            ResponseRule::Remove(name("x-powered-by")),
            ResponseRule::Set(name("x-frame-options"), text("DENY")),
            ResponseRule::Set(name("x-robots-tag"), text("none")),
            ResponseRule::Add { name: name("content-security-policy"), value: policy, always: true },
            ResponseRule::RemovePrefix("x-debug-".into()),
            ResponseRule::Remove(name("server")),
        ],
    };
    assert_eq!(snippet, Ok(Snippet { headers, ..Snippet::default() }));
}

#[test]
fn scripts_run_as_in_nginx() {
    for (snippet, expected, target) in [
        ("return 301 https://new.test$request_uri;", "301 https://new.test/old/a?b=c", None),
        ("return https://new.test/;", "302 https://new.test/", None),
        ("return 200 'ok\\n';", "200 ok\n", None),
        ("rewrite ^ https://new.test/ permanent;", "301 https://new.test/?b=c", None),
        ("rewrite ^ https://new.test$request_uri permanent;", "301 https://new.test/old/a?b=c", None),
        ("rewrite ^/old/(.*)$ /new/$1? redirect;", "302 /new/a", None),
        ("rewrite ^/old/(.*)$ /new/$1 last;", "continues", Some("/new/a?b=c")),
        ("rewrite ^/old/(.*)$ /new/$1?x=1 break; return 403;", "stays", Some("/new/a?x=1&b=c")),
        ("rewrite ^/other$ /new last; return 403;", "403 ", None),
        ("rewrite ^/old/(.+)$ /b/$1; rewrite ^/b/a$ /c;", "continues", Some("/c?b=c")),
        ("if ($host ~ ^www\\.(.+)$) { return 301 $scheme://$1$uri; }", "301 https://shop.test/old/a", None),
        ("if ($http_x_market != \"us\") { return 403; }", "continues", None),
        ("if ($http_x_market = us) { return 403; }", "403 ", None),
        ("if ($arg_b !~* ^C$) { return 403; } break; return 404;", "stays", None),
        ("set $a 0; if ($http_x_market) { set $a \"${a}1\"; } if ($a = '01') { return 204; }", "204 ", None),
        ("if ($http_none) { return 403; }", "continues", None),
        ("if ($http_none = '') { return 403; }", "403 ", None),
    ] {
        assert_eq!(outcome(snippet), (expected.into(), target.map(str::to_owned)), "{snippet}");
    }
}

#[test]
fn the_first_access_rule_that_matches_decides() {
    let admits = |snippet: &str| {
        let rules = read(snippet).unwrap().access;
        ["10.1.2.3", "::ffff:10.1.2.3", "192.0.2.1"].map(|client| rules.admit(client.parse().unwrap()))
    };
    assert_eq!(admits("deny all;"), [false; 3]);
    assert_eq!(admits("allow 10.0.0.0/8; deny all;"), [true, true, false]);
    assert_eq!(admits("deny 10.1.2.3; allow 10.0.0.0/8;"), [false, false, true]);
}

#[test]
fn locations_are_chosen_as_in_nginx() {
    let snippet = server(
        "location = /a { return 200; } location /a/ { return 201; } location ~* \\.PHP$ { return 202; } \
         location ^~ /static/ { return 203; }",
    );
    let chosen = |path, rival| {
        let location = find(&snippet.locations, path, rival)?;
        match location.snippet.statements[0] {
            script::Statement::Return(ref reply) => Some(reply.status.as_u16()),
            _ => None,
        }
    };
    let route = |path| Some(CompetingRoute { path, is_pattern: false });
    for (path, rival, status) in [
        ("/a", route("/a"), Some(200)),
        ("/a/b", route("/"), Some(201)),
        ("/a/b", route("/a/b"), None),
        ("/a/b", Some(CompetingRoute { path: "/a", is_pattern: true }), None),
        ("/a/b.php", route("/a/b.php"), Some(202)),
        ("/static/b.php", route("/"), Some(203)),
        ("/b", None, None),
    ] {
        assert_eq!(chosen(path, rival), status, "{path}");
    }
}

#[test]
fn a_field_of_the_authentication_service_is_passed_on() {
    let snippet = read(
        "auth_request_set $token $upstream_http_authorization; proxy_set_header Authorization $token; \
         auth_request_set $cookie $upstream_http_set_cookie; add_header Set-Cookie $cookie;",
    );
    let field = HeaderName::from_static("authorization");
    let headers = snippet.unwrap().headers;
    assert_eq!((&headers.login_variables[0].1, &headers.request[0].0), (&field, &field));
}

#[test]
fn errors_name_the_unsupported_directive() {
    for (snippet, directive) in [
        ("auth_basic off;", "auth_basic"),
        ("add_header X y; if (-f $request_filename) { return 403; }", "if"),
        ("if ($host = a) { proxy_set_header X y; }", "proxy_set_header"),
        ("location /x { deny all; }", "location"),
        ("return 301;", "return"),
        ("rewrite ^/(?!a) /b permanent;", "rewrite"),
        ("more_set_headers -s 404 'X: y';", "more_set_headers"),
        ("add_header X $no_such_variable;", "add_header"),
        ("deny everybody;", "deny"),
        ("proxy_pass http://a;", "proxy_pass"),
    ] {
        match read(snippet) {
            Err(SnippetError::Directive { name, .. }) => assert_eq!(&*name, directive, "{snippet}"),
            other => panic!("{snippet}: {other:?}"),
        }
    }
    for malformed in ["add_header X y", "add_header 'X y;", "}", "\"a\"b;", "if ($a) { return 403;", "{}"] {
        assert_eq!(read(malformed), Err(SnippetError::Malformed), "{malformed}");
    }
}

proptest! {
    #[test]
    fn no_text_panics(
        text in "(add_header|if|\\(|\\)|return|rewrite|set|location|[a-z]| |\"|'|;|\\{|\\}|#|\\\\|\n|\\$|\\PC){0,30}",
    ) {
        let _ = read(&text);
        let _ = Snippet::parse(&text, Context::Server, &[], |_| true);
    }
}

#[test]
fn a_lua_block_is_reported_by_its_directive() {
    let error = read("access_by_lua_block { ngx.exit(403) }").unwrap_err().to_string();
    assert!(error.contains("access_by_lua_block") && error.contains("no code is run"), "{error}");
}
