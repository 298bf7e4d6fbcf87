//! Rules without a backend: fixed responses and redirects, on Ingresses and HTTPRoutes.

use portcullis_testing::backend::Backend;
use portcullis_testing::certificates::Authority;
use portcullis_testing::eventually;

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;
use crate::input::invalid_edits::is_refused;
use crate::routes::gateway_api::GATEWAY;
use crate::tls::certificate_files::check;

const USERS: &str = "{apiVersion: v1, kind: Secret, metadata: {name: users}, \
                     stringData: {auth: 'ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ='}}\n";
const CREDENTIALS: &str = "Authorization: Basic YW5uOnNlY3JldA==\r\n";

const PAGE: [(&str, &str); 2] = [
    ("fixed-response-status", "503"),
    ("fixed-response-body", "<p>Back soon"),
];
const SUCCESS: (&str, &str) = ("fixed-response-body", "private");
const REDIRECT: (&str, &str) = ("temporal-redirect", "https://new.example/");

/// The ways to write a rule. Only those with `Service` have a backend.
#[derive(Clone, Copy, Debug)]
enum Form {
    Ingress,
    IngressWithResource,
    IngressWithService,
    Route,
    RouteWithService,
}

const FORMS: [Form; 5] = [
    Form::Ingress,
    Form::IngressWithResource,
    Form::IngressWithService,
    Form::Route,
    Form::RouteWithService,
];

impl Form {
    fn name(self, case: usize) -> String {
        format!("{self:?}-{case}").to_lowercase()
    }

    /// Returns an object for the host `NAME.example`.
    fn manifest(self, case: usize, annotations: &[(&str, &str)]) -> String {
        let name = self.name(case);
        let line = |(key, value): &(&str, &str)| format!("portcullis.dev/{key}: '{value}', ");
        let annotations: String = annotations.iter().map(line).collect();
        let metadata = format!("metadata: {{name: {name}, annotations: {{{annotations}}}}}");
        let ingress = |backend| {
            format!(
                "---\napiVersion: networking.k8s.io/v1\nkind: Ingress\n{metadata}\n\
                 spec: {{rules: [{{host: {name}.example, http: {{paths: [{{path: /, pathType: Prefix, {backend}}}]}}}}]}}\n"
            )
        };
        let route = |backend| {
            format!(
                "---\napiVersion: gateway.networking.k8s.io/v1\nkind: HTTPRoute\n{metadata}\n\
                 spec: {{hostnames: [{name}.example], parentRefs: [{{name: edge}}], rules: [{{{backend}}}]}}\n"
            )
        };
        match self {
            Self::Ingress => ingress(""),
            Self::IngressWithResource => ingress(
                "backend: {resource: {apiGroup: portcullis.dev, kind: Response, name: none}}",
            ),
            Self::IngressWithService => {
                ingress("backend: {service: {name: web, port: {number: 80}}}")
            }
            Self::Route => route(""),
            Self::RouteWithService => route("backendRefs: [{name: web, port: 80}]"),
        }
    }
}

fn setup(web: &Backend, cases: &[Vec<(&str, &str)>]) -> Setup {
    let pair = Authority::new("test").leaf(&["a.example"]).issue();
    let all = cases
        .iter()
        .enumerate()
        .flat_map(|(case, it)| FORMS.map(|form| form.manifest(case, it)));
    let setup = Setup::new()
        .service("web", &[web.address()])
        .secret("edge-tls", &pair);
    setup
        .manifest(GATEWAY)
        .manifest(USERS.to_owned() + &all.collect::<String>())
}

fn status(gateway: &Gateway, name: &str, fields: &str) -> u16 {
    gateway
        .client()
        .ask(format!(
            "GET / HTTP/1.1\r\nHost: {name}.example\r\n{fields}\r\n"
        ))
        .status
}

#[test]
fn rules_respond_without_a_backend_and_without_a_problem() {
    let web = Backend::echo();
    let json = vec![
        ("fixed-response-body", "{}"),
        ("fixed-response-content-type", "application/json"),
    ];
    let cases = [
        PAGE.into(),
        json,
        vec![("fixed-response-status", "204"), SUCCESS],
        vec![REDIRECT, SUCCESS],
    ];
    let gateway = setup(&web, &cases)
        .setting("custom-http-errors: 503")
        .setting("default-backend-service: default/web");
    let gateway = gateway.start();
    for form in FORMS {
        for (case, expected) in [
            (503, Some("text/html; charset=utf-8"), "<p>Back soon"),
            (200, Some("application/json"), "{}"),
            (204, None, ""),
            (302, None, ""),
        ]
        .into_iter()
        .enumerate()
        {
            let response = gateway
                .client()
                .get(&format!("{}.example", form.name(case)), "/any");
            assert_eq!(
                (
                    response.status,
                    response.field("content-type"),
                    &*response.text()
                ),
                expected,
                "{form:?}"
            );
        }
    }
    assert_eq!(web.connections(), 0);
    // The listener's certificate covers none of the hosts.
    let problems = gateway
        .admin("/api/v1/problems")
        .replace("\"reason\":\"HostMismatch\"", "");
    assert!(!problems.contains("\"reason\""), "{problems}");
    eventually("the access log", || {
        gateway.log().contains("fixed_response")
    });
}

#[test]
fn guards_precede_fixed_responses_and_treat_redirects_alike() {
    let login = [
        ("oidc-issuer", "https://127.0.0.1:1"),
        ("oidc-secret", "missing"),
        ("oidc-allow", "sub"),
    ];
    // Each rule comes with the expected status for the fixed response and for the redirect.
    let rules: [(&[_], u16, u16); 6] = [
        (&[("auth-secret", "users")], 401, 302),
        (&[("allowlist-source-range", "192.0.2.1")], 403, 302),
        (
            &[
                ("jwt-issuer", "https://127.0.0.1:1"),
                ("jwt-audiences", "a"),
            ],
            401,
            302,
        ),
        (&[("allowlist-source-range", "invalid")], 503, 503),
        (&[("auth-secret", "missing")], 503, 503),
        (&login, 503, 503),
    ];
    let cases = rules
        .iter()
        .flat_map(|(rule, ..)| [SUCCESS, REDIRECT].map(|it| [*rule, &[it]].concat()));
    let web = Backend::echo();
    let gateway = setup(&web, &cases.collect::<Vec<_>>()).start();
    for form in FORMS {
        for (at, (rule, fixed, redirect)) in rules.iter().enumerate() {
            let statuses = [2 * at, 2 * at + 1].map(|case| status(&gateway, &form.name(case), ""));
            assert_eq!(statuses, [*fixed, *redirect], "{form:?} {rule:?}");
        }
        assert_eq!(status(&gateway, &form.name(0), CREDENTIALS), 200);
    }
    let explained = gateway.admin("/api/v1/explain?url=http://ingress-0.example/");
    assert!(explained.contains("401 Unauthorized"), "{explained}");
}

#[test]
fn invalid_values_keep_the_backend_hidden() {
    let (longest, too_long) = ("a".repeat(64 << 10), "a".repeat((64 << 10) + 1));
    let cases = [
        ("fixed-response-status", "302"),
        ("fixed-response-status", "101"),
        ("fixed-response-state", "403"),
        ("fixed-response-content-type", "html"),
        ("fixed-response-body", &too_long),
        ("fixed-response-body", &longest),
    ];
    let web = Backend::echo();
    let quoted = Form::IngressWithService.manifest(9, &[("fixed-response-status", "403")]);
    let gateway = setup(&web, &cases.map(|it| vec![it]))
        .named("edited.yaml", &quoted)
        .start();
    for form in FORMS {
        let statuses = [0, 1, 2, 3, 4, 5].map(|case| status(&gateway, &form.name(case), ""));
        assert_eq!(statuses, [503, 503, 503, 503, 503, 200], "{form:?}");
    }

    gateway.write("edited.yaml", &quoted.replace('\'', ""));
    eventually("the refusal of a number", || is_refused(&gateway));
    assert_eq!(status(&gateway, &Form::IngressWithService.name(9), ""), 403);
    assert_eq!(web.connections(), 0);
}

#[test]
fn head_gets_the_length_of_the_body() {
    let gateway = setup(&Backend::echo(), &[vec![SUCCESS]]).start();
    let response = gateway
        .client()
        .ask("HEAD / HTTP/1.1\r\nHost: ingress-0.example\r\n\r\n");
    assert_eq!(
        (response.field("content-length"), response.body.len()),
        (Some("7"), 0)
    );
}

#[test]
fn a_path_without_a_backend_needs_an_annotation() {
    let output = check(&[("a.yaml", &Form::Ingress.manifest(0, &[]))], &["."]);
    assert!(
        output.contains("The path has no backend") && output.contains("1 error"),
        "{output}"
    );
}

#[test]
fn a_fixed_response_approves_no_subrequest() {
    let web = Backend::echo();
    let protected = |name: &str, target: &str| {
        let ingress = Ingress::new(name, &format!("{name}.example")).path("Prefix", "/", "web");
        ingress.annotation("auth-url", &format!("http://{target}.example/check"))
    };
    let gateway = setup(
        &web,
        &[vec![SUCCESS], vec![("fixed-response-status", "403")]],
    )
    .ingress(&protected("a", "ingress-0"))
    .ingress(&protected("b", "route-0"))
    .ingress(&protected("c", "ingress-1"))
    .start();
    assert_eq!(
        ["a", "b", "c"].map(|name| status(&gateway, name, "")),
        [500, 500, 403]
    );
    assert_eq!(
        gateway
            .admin("/api/v1/diagnostics")
            .matches("SubrequestToFixedResponse")
            .count(),
        2
    );
    // This is how a subrequest looks when it returns through a load balancer.
    assert_eq!(
        status(
            &gateway,
            "ingress-0",
            "X-Sent-From: nginx-ingress-controller\r\n"
        ),
        500
    );
    assert_eq!(web.connections(), 0);
}

#[test]
fn a_guest_responds_only_where_the_owner_allows_it() {
    let owner = |name: &str| {
        let ingress = Ingress::new(name, &format!("{name}.example")).path("Prefix", "/", "web");
        ingress.created("2020-01-01T00:00:00Z")
    };
    let guest = |name: &str| {
        let ingress =
            Ingress::new(name, &format!("{name}.example")).own_annotation(SUCCESS.0, SUCCESS.1);
        let ingress = ingress
            .raw_path("{path: /, pathType: Prefix}")
            .raw_path("{path: /guest, pathType: Prefix}");
        ingress
            .yaml()
            .replace("namespace: default", "namespace: guest")
    };
    let web = Backend::echo();
    let gateway = setup(&web, &[])
        .setting("allow-shared-hosts: true")
        .ingress(&owner("open"))
        .ingress(&owner("closed").annotation("server-snippet", "deny all;"))
        .manifest(guest("open") + &guest("closed"))
        .start();
    assert_eq!(
        gateway.client().get("open.example", "/guest").text(),
        "private"
    );
    assert_ne!(gateway.client().get("open.example", "/").text(), "private");
    assert_eq!(gateway.client().get("closed.example", "/guest").status, 403);
}

#[test]
fn a_success_follows_the_whole_upload() {
    let web = Backend::echo();
    let gateway = setup(&web, &[vec![SUCCESS]]).start();
    let head = |length: usize| {
        format!("POST / HTTP/1.1\r\nHost: ingress-0.example\r\nContent-Length: {length}\r\n")
    };
    // This is more than the gateway discards after a response.
    let upload = format!("{}\r\n{}", head(900_000), "x".repeat(900_000));
    let mut client = gateway.client();
    for _ in 0..2 {
        let response = client.ask(&upload);
        assert_eq!((response.status, response.field("connection")), (200, None));
    }
    assert_eq!(
        gateway
            .client()
            .ask(head(900_000) + "Expect: 100-continue\r\n\r\n")
            .status,
        200
    );
    assert_eq!(gateway.client().ask(head(9_000_000) + "\r\n").status, 413);
}
