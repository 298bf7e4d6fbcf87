//! A login through oauth2-proxy, with the manifests from `docs/external-authentication.md`. curl
//! acts as the browser.

use std::net::TcpStream;
use std::process::{Command, Stdio};

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair};
use data_encoding::BASE64URL_NOPAD as BASE64;
use percent_encoding::percent_decode_str;
use portcullis_base::clock;
use portcullis_testing::backend::{After, Backend};
use portcullis_testing::certificates::Authority;
use portcullis_testing::process::Process;
use portcullis_testing::{curl, eventually, ports};
use serde_json::{Value, json};

use crate::fixtures::gateway::Setup;
use crate::required;
use crate::routes::gateway_api::GATEWAY;

fn id_token(key: &EcdsaKeyPair, issuer: &str) -> String {
    let claims = json!({
        "iss": issuer, "aud": "shop", "sub": "42", "exp": clock::now() + 600,
        "email": "staff@example.com", "email_verified": true,
    });
    let parts = [json!({"alg": "ES256"}), claims]
        .map(|part| BASE64.encode(part.to_string().as_bytes()))
        .join(".");
    format!(
        "{parts}.{}",
        BASE64.encode(
            key.sign(&SystemRandom::new(), parts.as_bytes())
                .unwrap()
                .as_ref()
        )
    )
}

/// An OpenID provider at which the user is already logged in.
fn provider() -> Backend {
    let key = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).unwrap();
    Backend::on_request(move |request, wire| {
        let issuer = format!("http://{}", request.field("host").unwrap());
        let (path, query) = request
            .target
            .split_once('?')
            .unwrap_or((&request.target, ""));
        let parameter = |name: &str| {
            query
                .split('&')
                .find_map(|pair| pair.strip_prefix(name))
                .unwrap()
        };
        let mut status = "200 OK".to_owned();
        let body = match path {
            "/.well-known/openid-configuration" => json!({
                "issuer": issuer, "authorization_endpoint": format!("{issuer}/authorize"),
                "token_endpoint": format!("{issuer}/token"), "jwks_uri": format!("{issuer}/keys"),
                "id_token_signing_alg_values_supported": ["ES256"],
            }),
            "/keys" => {
                let (x, y) = key.public_key().as_ref()[1..].split_at(32);
                json!({"keys": [{"kty": "EC", "crv": "P-256", "x": BASE64.encode(x), "y": BASE64.encode(y)}]})
            }
            "/token" => json!({
                "access_token": "a", "token_type": "Bearer", "expires_in": 600, "id_token": id_token(&key, &issuer),
            }),
            _ => {
                let callback = percent_decode_str(parameter("redirect_uri=")).decode_utf8_lossy();
                status = format!(
                    "302 Found\r\nLocation: {callback}?code=1&state={}",
                    parameter("state=")
                );
                Value::Null
            }
        };
        let _ = wire.send(format!(
            "HTTP/1.0 {status}\r\nContent-Type: application/json\r\n\r\n{body}"
        ));
        After::Close
    })
}

/// Logs in. `example` is the position of the manifests among the guide's YAML blocks.
fn log_in(example: usize, flags: &[&str]) {
    const HOST: &str = "shop.example.com";
    let program = required::tool("oauth2-proxy");
    let (provider, shop) = (provider(), Backend::echo());
    let [address] = ports::free_addresses();
    let mut proxy = Command::new(program);
    proxy.args([
        "--provider=oidc",
        "--client-id=shop",
        "--client-secret=test",
        "--email-domain=example.com",
    ]);
    proxy
        .args([
            "--cookie-secret=0123456789abcdef",
            "--reverse-proxy",
            "--set-xauthrequest",
        ])
        .args(flags);
    proxy.args([
        format!("--http-address={address}"),
        format!("--oidc-issuer-url=http://{}", provider.address()),
    ]);
    let _proxy = Process::spawn_with_log(proxy.stdout(Stdio::null()));
    eventually("oauth2-proxy", || TcpStream::connect(address).is_ok());

    let guide = include_str!("../../../docs/external-authentication.md");
    let manifests = guide
        .split("```yaml")
        .nth(1 + example)
        .unwrap()
        .split("```")
        .next()
        .unwrap();
    let setup = Setup::new()
        .manifest(manifests.replace("4180", "80"))
        .service("shop", &[shop.address()])
        .service("oauth2-proxy", &[address])
        .secret("edge-tls", &Authority::new("test").leaf(&[HOST]).issue())
        .setting("default-ssl-certificate: default/edge-tls");
    let gateway = if manifests.contains("HTTPRoute") {
        setup.manifest(GATEWAY)
    } else {
        setup
    }
    .start();
    // oauth2-proxy answers the last two with 200 for any client.
    for path in ["/cart", "/ping", "/robots.txt"] {
        assert_eq!(
            gateway.tls_client(HOST).get(HOST, path).status,
            302,
            "{path}"
        );
    }
    assert_eq!(shop.connections(), 0);

    let mut curl = curl::command();
    curl.args([
        "-skL",
        "--cookie",
        "",
        "-H",
        "X-Auth-Request-Email: admin@example.com",
    ]);
    curl.args([
        "--connect-to",
        &format!("{HOST}:443:{}", gateway.https),
        &format!("https://{HOST}/cart?a=1&b=2"),
    ]);
    assert_eq!(
        String::from_utf8(curl.output().unwrap().stdout).unwrap(),
        "GET /cart?a=1&b=2"
    );
    let request = shop.only_request();
    assert_eq!(
        request
            .fields
            .all("x-auth-request-email")
            .collect::<Vec<_>>(),
        ["staff@example.com"]
    );
}

#[test]
#[ignore = "requires oauth2-proxy: cargo xtask test it"]
fn a_browser_logs_in_and_returns_to_its_page() {
    log_in(1, &[]);
}

#[test]
#[ignore = "requires oauth2-proxy: cargo xtask test it"]
fn a_browser_logs_in_behind_the_filter() {
    log_in(5, &["--upstream=static://200", "--skip-provider-button"]);
}
