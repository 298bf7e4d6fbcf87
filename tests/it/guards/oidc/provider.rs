//! An OpenID Connect provider that checks what a real one checks, and issues whatever claims a test
//! wants.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::{BASE64, BASE64URL_NOPAD};
use percent_encoding::percent_decode_str;
use portcullis_testing::backend::{After, Backend};
use portcullis_testing::message::Request;
use portcullis_tokens::testing::Signer;
use serde_json::{Value, json};

pub const CLIENT_ID: &str = "shop:web";
pub const CLIENT_SECRET: &str = "client+secret/1";

pub struct Provider {
    pub server: Backend,
    pub state: Arc<Mutex<State>>,
}

pub struct State {
    pub is_down: bool,
    pub signer: Signer,
    /// A key that signs instead of `signer`, and is not published.
    pub forger: Option<Signer>,
    /// Overrides for members of the discovery document.
    pub metadata: Value,
    /// The UserInfo response. Null makes the endpoint fail.
    pub userinfo: Value,
    /// The authorization request and the claims for each code.
    grants: HashMap<String, (HashMap<String, String>, Value)>,
    codes: usize,
    /// The claims for each refresh token. Each token works once, and removing it disables its user.
    pub refresh_tokens: HashMap<String, Value>,
    /// The client is registered for `client_secret_post`.
    pub refuses_basic: bool,
    pub renews_id_token: bool,
}

impl Provider {
    pub fn start() -> Self {
        let state = Arc::new(Mutex::new(State {
            is_down: false,
            signer: Signer::new("1"),
            forger: None,
            metadata: json!({}),
            userinfo: json!({"sub": "u1"}),
            grants: HashMap::new(),
            codes: 0,
            refresh_tokens: HashMap::new(),
            refuses_basic: false,
            renews_id_token: true,
        }));
        let shared = state.clone();
        let server = Backend::on_request(move |request, wire| {
            let Some((status, body)) = shared.lock().unwrap().respond(request) else {
                return After::Close;
            };
            let _ = wire.send(format!(
                "HTTP/1.1 {status} \r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            ));
            After::Close
        });
        Self { server, state }
    }

    pub fn issuer(&self) -> String {
        format!("http://{}", self.server.address())
    }

    /// Returns the data for `oidc-secret`.
    pub fn secret(cookie_secret: &str) -> Value {
        let cookie_secret = format!("{cookie_secret:-<32}");
        json!({"client-id": CLIENT_ID, "client-secret": format!("{CLIENT_SECRET}\n"), "cookie-secret": cookie_secret})
    }

    /// Logs in a user who was redirected to `location`, and returns the callback's target. `claims`
    /// override the claims of a valid ID token.
    pub fn authorize(&self, location: &str, claims: &Value) -> String {
        let query = location
            .strip_prefix(&format!("{}/auth?", self.issuer()))
            .expect("a redirect to the provider");
        let sent = parameters(query);
        assert_eq!(
            [
                &sent["response_type"],
                &sent["client_id"],
                &sent["code_challenge_method"]
            ],
            ["code", CLIENT_ID, "S256"]
        );
        let valid = json!({"iss": self.issuer(), "aud": CLIENT_ID, "sub": "u1", "exp": 1_u64 << 32, "nonce": sent["nonce"]});
        let mut state = self.state.lock().unwrap();
        state.codes += 1;
        let code = format!("one-time-code-{}", state.codes);
        let path = sent["redirect_uri"].splitn(4, '/').nth(3).unwrap();
        let target = format!(
            "/{path}?code={code}&state={}&iss={}",
            sent["state"],
            self.issuer()
        );
        state.grants.insert(code, (sent, merged(valid, claims)));
        target
    }

    pub fn requests_for(&self, path: &str) -> Vec<Request> {
        self.server
            .requests()
            .into_iter()
            .filter(|request| request.target == path)
            .collect()
    }
}

impl State {
    fn respond(&mut self, request: &Request) -> Option<(u16, String)> {
        let issuer = format!("http://{}", request.field("host")?);
        let discovery = "/.well-known/openid-configuration";
        let (status, body) = match &*request.target {
            _ if self.is_down => return None,
            path if path.ends_with(discovery) => {
                let document = json!({
                    "issuer": issuer, "jwks_uri": format!("{issuer}/keys"),
                    "authorization_endpoint": format!("{issuer}/auth"), "token_endpoint": format!("{issuer}/token"),
                    "userinfo_endpoint": format!("{issuer}/me"), "end_session_endpoint": format!("{issuer}/end"),
                    "revocation_endpoint": format!("{issuer}/revoke"),
                    "authorization_response_iss_parameter_supported": true,
                });
                (200, merged(document, &self.metadata))
            }
            "/revoke" => {
                self.refresh_tokens
                    .remove(&parameters(str::from_utf8(&request.body).unwrap())["token"]);
                (200, json!({}))
            }
            "/keys" => return Some((200, self.signer.key_set())),
            "/token" => self
                .token(request)
                .map_or_else(|error| (400, json!({"error": error})), |it| (200, it)),
            "/me" if self.userinfo.is_null() => (503, json!({})),
            "/me" if request.field("authorization") == Some("Bearer access-token") => {
                (200, self.userinfo.clone())
            }
            _ => (404, json!({})),
        };
        Some((status, body.to_string()))
    }

    fn token(&mut self, request: &Request) -> Result<Value, &'static str> {
        let mut sent = parameters(str::from_utf8(&request.body).unwrap());
        if let Some(basic) = request
            .field("authorization")
            .and_then(|it| it.strip_prefix("Basic "))
        {
            let pair = String::from_utf8(BASE64.decode(basic.as_bytes()).unwrap()).unwrap();
            let (id, secret) = pair.split_once(':').unwrap();
            sent.extend(parameters(&format!(
                "client_id={id}&client_secret={secret}"
            )));
        }
        if [&sent["client_id"], &sent["client_secret"]] != [CLIENT_ID, CLIENT_SECRET]
            || self.refuses_basic && request.field("authorization").is_some()
        {
            return Err("invalid_client");
        }
        if sent["grant_type"] == "refresh_token" {
            let claims = self
                .refresh_tokens
                .remove(&sent["refresh_token"])
                .ok_or("invalid_grant")?;
            let mut tokens = self.issue(merged(claims, &json!({"nonce": null})));
            if !self.renews_id_token {
                tokens["id_token"].take();
            }
            return Ok(tokens);
        }
        let (requested, claims) = self.grants.remove(&sent["code"]).ok_or("invalid_grant")?;
        let challenge =
            BASE64URL_NOPAD.encode(digest(&SHA256, sent["code_verifier"].as_bytes()).as_ref());
        if (&challenge, &sent["redirect_uri"])
            != (&requested["code_challenge"], &requested["redirect_uri"])
        {
            return Err("invalid_grant");
        }
        Ok(self.issue(claims))
    }

    fn issue(&mut self, claims: Value) -> Value {
        let id_token = self.forger.as_ref().unwrap_or(&self.signer).sign(&claims);
        let refresh_token = format!("refresh-token-{}", fastrand::u64(..));
        self.refresh_tokens.insert(refresh_token.clone(), claims);
        json!({"id_token": id_token, "access_token": "access-token", "refresh_token": refresh_token, "expires_in": 0})
    }
}

pub fn parameters(form: &str) -> HashMap<String, String> {
    let decoded = |text: &str| {
        percent_decode_str(&text.replace('+', " "))
            .decode_utf8()
            .unwrap()
            .into_owned()
    };
    form.split('&')
        .filter_map(|pair| pair.split_once('='))
        .map(|(name, value)| (name.into(), decoded(value)))
        .collect()
}

/// Applies `changes` to `object`. A null removes the member.
pub fn merged(mut object: Value, changes: &Value) -> Value {
    let members = object.as_object_mut().unwrap();
    members.extend(changes.as_object().unwrap().clone());
    members.retain(|_, value| !value.is_null());
    object
}
