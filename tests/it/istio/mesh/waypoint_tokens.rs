//! RequestAuthentications at a waypoint, and policies about their tokens.

use portcullis_base::clock::now;
use portcullis_testing::backend::Backend;
use portcullis_testing::certificates::Authority;
use portcullis_testing::eventually;
use portcullis_tokens::testing::Signer;
use serde_json::{Value, json};

use super::services::Services;
use super::waypoint::{LABEL, SERVICE, WAYPOINT, targeted};
use crate::guards::tokens::Issuer;

fn authentication(rules: Value) -> String {
    format!(
        "---\napiVersion: security.istio.io/v1\nkind: RequestAuthentication\n\
         metadata: {{name: tokens, namespace: default}}\nspec: {{targetRefs: [{SERVICE}], jwtRules: {rules}}}\n"
    )
}

fn status(it: &Services, target: &str, fields: &str) -> u16 {
    it.client(Some(&it.web))
        .ask(format!(
            "GET {target} HTTP/1.1\r\nHost: api\r\n{fields}\r\n"
        ))
        .status
}

fn bearer(token: &str) -> String {
    format!("Authorization: Bearer {token}\r\n")
}

#[test]
fn a_required_token_is_not_replaced_by_an_optional_one() {
    let (backend, required, optional) = (Backend::echo(), Issuer::start(), Issuer::start());
    let it = Services::before(backend.address(), &[]);
    let rules = json!([
        {"issuer": optional.url, "presence": "OPTIONAL"},
        {"issuer": required.url, "presence": "REQUIRED"},
    ]);
    it.apply(&[WAYPOINT, &it.api(LABEL, "http"), &authentication(rules)]);

    let [required, optional] =
        [&required, &optional].map(|issuer| status(&it, "/", &bearer(&issuer.token(json!({})))));
    assert_eq!([required, optional, status(&it, "/", "")], [200, 401, 401]);
    let preflight = "OPTIONS / HTTP/1.1\r\nHost: api\r\nOrigin: https://a\r\nAccess-Control-Request-Method: GET\r\n\r\n";
    assert_eq!(it.client(Some(&it.web)).ask(preflight).status, 200);
}

#[test]
fn rejects_invalid_tokens_and_passes_requests_without_one() {
    let (backend, issuer, inline) = (Backend::echo(), Issuer::start(), Issuer::start());
    let it = Services::before(backend.address(), &[]);
    let rules = json!([
        {"issuer": issuer.url, "audiences": ["shop"], "outputPayloadToHeader": "x-payload",
            "outputClaimToHeaders": [{"header": "x-user", "claim": "sub"}]},
        {"issuer": inline.url, "jwks": inline.key_set(), "forwardOriginalToken": true,
            "fromHeaders": [{"name": "x-token", "prefix": "JWT "}]},
    ]);
    it.apply(&[WAYPOINT, &it.api(LABEL, "http"), &authentication(rules)]);
    let (token, other) = (issuer.token(json!({})), inline.token(json!({})));
    let in_field = format!("JWT {other}");
    for (fields, expected) in [
        (String::new(), [None; 4]),
        (
            "Authorization: Basic YTpi\r\n".into(),
            [Some("Basic YTpi"), None, None, None],
        ),
        (
            bearer(&token),
            [None, None, Some("ann"), token.split('.').nth(1)],
        ),
        (
            format!("X-Token: {in_field}\r\n"),
            [None, Some(&*in_field), None, None],
        ),
    ] {
        assert_eq!(
            status(
                &it,
                "/",
                &format!("{fields}X-User: root\r\nX-Payload: e30\r\n")
            ),
            200,
            "{fields}"
        );
        let seen = backend.requests().pop().unwrap();
        assert_eq!(
            ["authorization", "x-token", "x-user", "x-payload"].map(|name| seen.field(name)),
            expected
        );
    }
    for (target, fields) in [
        ("/", bearer("junk")),
        ("/", bearer(&issuer.token(json!({"aud": "blog"})))),
        (
            "/",
            bearer(&Signer::new("first").sign(&issuer.claims(json!({})))),
        ),
        // Both tokens are cached, but each for the other token location.
        ("/", bearer(&other)),
        ("/", format!("X-Token: JWT {token}\r\n")),
        ("/", bearer(&token) + "X-Token: JWT junk\r\n"),
        ("/?a&access%5Ftoken=junk", String::new()),
    ] {
        assert_eq!(status(&it, target, &fields), 401, "{target} {fields}");
    }
    assert_eq!(
        (backend.requests().len(), inline.server.connections()),
        (4, 0)
    );
}

#[test]
fn accepts_what_istio_accepts() {
    let (backend, issuer) = (Backend::echo(), Issuer::start());
    let it = Services::before(backend.address(), &[]);
    let rules = json!([
        {"issuer": issuer.url, "audiences": ["shop"]},
        {"jwksUri": format!("{}/keys", issuer.url), "fromCookies": ["s"], "fromParams": ["t"]},
    ]);
    let anyone = targeted(
        SERVICE,
        "ALLOW",
        "from: [{source: {requestPrincipals: ['*']}}]",
    );
    it.apply(&[
        WAYPOINT,
        &it.api(LABEL, "http"),
        &authentication(rules),
        &anyone,
    ]);
    let (token, of_another) = (
        issuer.token(json!({})),
        issuer.token(json!({"iss": "another"})),
    );
    let mut endless = issuer.claims(json!({}));
    endless.as_object_mut().unwrap().remove("exp");
    for (target, fields, expected) in [
        (
            "/".into(),
            bearer(&issuer.token(json!({"exp": now() - 1}))),
            200,
        ),
        (
            "/".into(),
            bearer(&issuer.token(json!({"exp": now() - 61}))),
            401,
        ),
        ("/".into(), bearer(&issuer.sign(&endless)), 200),
        (
            "/".into(),
            bearer(&issuer.token(json!({"aud": "https://shop/"}))),
            200,
        ),
        ("/".into(), bearer(&of_another), 401),
        ("/".into(), format!("Cookie: s=\"{of_another}\"\r\n"), 200),
        (format!("/?a=b&t={of_another}"), String::new(), 200),
        (format!("/?t={token}&t=junk"), String::new(), 401),
        (format!("/%00?t={token}"), String::new(), 400),
        (format!("/last?access_token={token}"), String::new(), 200),
    ] {
        assert_eq!(status(&it, &target, &fields), expected, "{target} {fields}");
    }
    eventually("the access log", || it.mesh.gateway.log().contains("/last"));
    assert!(
        [token, of_another]
            .iter()
            .all(|token| !it.mesh.gateway.full_log().contains(token))
    );
}

#[test]
fn keys_can_come_from_a_server_with_a_private_ca() {
    let (backend, authority) = (Backend::echo(), Authority::new("login"));
    let issuer = Issuer::with_tls(Some(&authority.leaf(&["localhost"]).issue()));
    let it = Services::before(backend.address(), &[]);
    let tokens = authentication(json!([{"issuer": issuer.url}])).replace(
        "name: tokens,",
        "name: tokens, annotations: {portcullis.dev/jwt-ca-secret: ca},",
    );
    it.apply(&[WAYPOINT, &it.api(LABEL, "http"), &tokens]);
    let token = bearer(&issuer.token(json!({})));
    assert_eq!(status(&it, "/", &token), 503);
    let ca = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "ca"}, "stringData": {"ca.crt": authority.pem()}});
    it.mesh.gateway.write("login-ca.yaml", &ca.to_string());
    eventually("the Secret applies", || status(&it, "/", &token) == 200);
}

#[test]
fn a_port_without_a_protocol_is_not_relayed_past_the_rules() {
    let backend = Backend::echo();
    let it = Services::before(backend.address(), &[]);
    it.apply(&[
        WAYPOINT,
        &it.api(LABEL, "unknown"),
        &authentication(json!([{"issuer": "https://a.example"}])),
    ]);
    let response = it
        .client(Some(&it.web))
        .ask("GET  / HTTP/1.1\r\nHost: api\r\nAuthorization: Bearer forged\r\n\r\n");
    assert_eq!((response.status, backend.connections()), (400, 0));
    assert_eq!(status(&it, "/", ""), 200);
}

#[test]
fn policies_match_the_principal_and_the_claims() {
    let (backend, issuer) = (Backend::echo(), Issuer::start());
    let it = Services::before(backend.address(), &[]);
    let tokens =
        authentication(json!([{"issuer": issuer.url, "spaceDelimitedClaims": ["realm.teams"]}]));
    let claims = json!({"aud": ["a", "b"], "azp": "app", "scope": "read write", "realm": {"roles": ["dev"], "teams": "x y"}});
    let [ann, bob] = [claims, json!({"sub": "bob"})].map(|changes| bearer(&issuer.token(changes)));
    let when = |key, value| format!("when: [{{key: 'request.auth.{key}', values: ['{value}']}}]");
    // Each rule comes with whether it matches each of the two tokens, and a request without one.
    for (rule, matches) in [
        (
            "from: [{source: {requestPrincipals: ['*']}}]".into(),
            [true, true, false],
        ),
        (
            format!(
                "from: [{{source: {{notRequestPrincipals: ['{}/ann']}}}}]",
                issuer.url
            ),
            [false, true, true],
        ),
        (when("principal", "*/bob"), [false, true, false]),
        (when("audiences", "b"), [true, false, false]),
        (when("presenter", "app"), [true, false, false]),
        (when("claims[scope]", "write"), [true, false, false]),
        (when("claims[realm][roles]", "de*"), [true, false, false]),
        (when("claims[realm][teams]", "y"), [true, false, false]),
    ] {
        for (action, if_matching, otherwise) in [("ALLOW", 200, 403), ("DENY", 403, 200)] {
            it.apply(&[
                WAYPOINT,
                &it.api(LABEL, "http"),
                &tokens,
                &targeted(SERVICE, action, &rule),
            ]);
            let statuses = [&ann, &bob, ""].map(|fields| status(&it, "/", fields));
            assert_eq!(
                statuses,
                matches.map(|it| if it { if_matching } else { otherwise }),
                "{action} {rule}"
            );
        }
    }
    let anyone = targeted(
        SERVICE,
        "ALLOW",
        "from: [{source: {requestPrincipals: ['*']}}]",
    );
    it.apply(&[WAYPOINT, &it.api(LABEL, "http"), &anyone]);
    assert_eq!(status(&it, "/", &ann), 403, "nothing verifies the token");
}

#[test]
fn rules_that_cannot_be_enforced_close_the_service() {
    let backend = Backend::echo();
    let it = Services::before(backend.address(), &[]);
    let many = |count| Value::from(vec![json!({"issuer": "https://a.example"}); count]);
    for (rules, text) in [
        (json!([{"issuer": "a"}]), "cannot be fetched"),
        (many(65), "more than 64 jwtRules"),
    ] {
        it.apply(&[WAYPOINT, &it.api(LABEL, "http"), &authentication(rules)]);
        assert_eq!(status(&it, "/?t=hidden", ""), 503, "{text}");
        eventually(text, || {
            it.mesh.gateway.admin("/api/v1/diagnostics").contains(text)
        });
    }
    it.apply(&[WAYPOINT, &it.api(LABEL, "http"), &authentication(many(64))]);
    assert_eq!(status(&it, "/", ""), 200);
    eventually("the access log", || {
        it.mesh.gateway.log().contains("\" 200 ")
    });
    assert!(!it.mesh.gateway.full_log().contains("hidden"));
}

#[test]
fn invalid_rules_are_refused_and_change_nothing() {
    let backend = Backend::echo();
    let it = Services::before(backend.address(), &[]);
    let api = it.api(LABEL, "http");
    let valid = authentication(json!([{"issuer": "https://a.example"}]));
    for (rules, text) in [
        (json!([{"audiences": ["a"]}]), "issuer is required without"),
        (
            json!([{"issuer": "https://a.example", "audience": ["a"]}]),
            "audience",
        ),
        (
            json!([{"issuer": "a", "jwks": "{}"}]),
            "not a JSON Web Key Set",
        ),
    ] {
        it.apply(&[WAYPOINT, &api, &valid]);
        it.apply_invalid(&[WAYPOINT, &api, &authentication(rules)], text);
        assert_eq!(status(&it, "/", ""), 200, "{text}");
        assert_eq!(status(&it, "/", &bearer("no-token")), 401, "{text}");
    }
}
