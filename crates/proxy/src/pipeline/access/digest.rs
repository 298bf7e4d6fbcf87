//! Digest authentication (RFC 7616) with MD5, the only algorithm of `htdigest`.
//!
//! Nonces need no state: each contains its time, signed together with the client address. A correct
//! response to an expired nonce, or to one of another replica, gets `stale=true`, and the client
//! retries without a password prompt.

use std::net::IpAddr;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use data_encoding::HEXLOWER;
use http::HeaderValue;
use http::header::AUTHORIZATION;
use md5::{Digest, Md5};
use percent_encoding::percent_decode_str;
use portcullis_base::clock::{self, Timestamp};
use portcullis_base::fields::Fields;
use portcullis_snapshot::access::passwords::{PasswordAuth, Users};
use portcullis_snapshot::routing::paths::canonical_path;
use portcullis_telemetry::reasons::Reason;

use super::outcome::AuthChallenge;
use crate::exchange::password_cache::PasswordCache;
use crate::pipeline::receive::request::ClientRequest;

/// The seconds for which a nonce is accepted.
const NONCE_LIFETIME: u64 = 300;

/// Accepts credentials that are correct for this method and target, and have a current nonce.
/// Otherwise returns a challenge with a new nonce.
pub fn check(
    request: &ClientRequest<'_>,
    auth: &PasswordAuth,
    realm: &str,
) -> Result<(), AuthChallenge> {
    let visitor = request.visitor();
    let nonces = Nonces {
        key: &visitor.connection.pipeline.passwords.known,
        client: visitor.address.client,
    };

    let offered = DigestCredentials::from_headers(request.headers());
    let is_wrong = offered
        .as_ref()
        .is_some_and(|offered| !offered.is_correct(&auth.users, realm, request.method().as_str()));
    // Credentials that were computed for another URL could be a replay.
    let credentials =
        offered.filter(|offered| !is_wrong && is_same_target(offered.get("uri"), request));
    let now = clock::now();
    if let Some(credentials) = &credentials
        && nonces.is_valid(credentials.get("nonce"), now)
    {
        return Ok(());
    }

    let nonce = nonces.issue(now).unwrap_or_default();
    // If only the nonce is wrong, the client need not prompt for the password again.
    let stale = if credentials.is_some() {
        ", stale=true"
    } else {
        ""
    };
    let parameters = format!(", qop=\"auth\", algorithm=MD5, nonce=\"{nonce}\"{stale}");
    let line = HeaderValue::try_from([auth.challenge.as_bytes(), parameters.as_bytes()].concat());
    Err(AuthChallenge {
        lines: vec![line.unwrap_or_else(|_| auth.challenge.clone())],
        // Only a wrong password is logged as a failure. Missing credentials and an old nonce are
        // part of the normal exchange.
        reason: is_wrong.then_some(Reason::PasswordInvalid),
        ..AuthChallenge::default()
    })
}

pub fn user(headers: &Fields) -> Option<Vec<u8>> {
    Some(
        DigestCredentials::from_headers(headers)?
            .get("username")
            .into(),
    )
}

fn is_same_target(signed: &str, request: &ClientRequest<'_>) -> bool {
    let (path, query) = signed.split_once('?').unwrap_or((signed, ""));
    let requested = request.uri().query().unwrap_or_default();
    // The request URI has escapes for the characters that `http::Uri` rejects.
    let is_same_query = query == requested
        || (query.contains(['"', '<', '>'])
            && percent_decode_str(query).eq(percent_decode_str(requested)));
    is_same_query && canonical_path(path).is_ok_and(|path| path == request.sent_path())
}

struct Nonces<'a> {
    key: &'a PasswordCache,
    client: IpAddr,
}

impl Nonces<'_> {
    fn issue(&self, now: Timestamp) -> Option<String> {
        let signature = self.key.sign_nonce(&format!("{now} {}", self.client))?;
        Some(format!("{now}.{}", HEXLOWER.encode(&signature)))
    }

    fn is_valid(&self, nonce: &str, now: Timestamp) -> bool {
        let issued = nonce
            .split_once('.')
            .and_then(|(time, _)| time.parse().ok())
            .map(Timestamp::from_unix);
        let expected = issued
            .filter(|issued| now.abs_diff(*issued) <= NONCE_LIFETIME)
            .and_then(|at| self.issue(at));
        expected.is_some_and(|expected| {
            verify_slices_are_equal(expected.as_bytes(), nonce.as_bytes()).is_ok()
        })
    }
}

/// The parameters of the `Authorization` field.
pub struct DigestCredentials<'a>(Vec<(&'a str, String)>);

impl<'a> DigestCredentials<'a> {
    fn from_headers(headers: &'a Fields) -> Option<Self> {
        let mut fields = headers.get_all(AUTHORIZATION);
        let (Some(field), None) = (fields.next(), fields.next()) else {
            return None;
        };
        Self::parse(str::from_utf8(field.as_bytes()).ok()?)
    }

    /// Parses the value of `Authorization` (RFC 9110, section 11.4).
    pub fn parse(field: &'a str) -> Option<Self> {
        let (_, mut rest) = field
            .split_once(' ')
            .filter(|(scheme, _)| scheme.eq_ignore_ascii_case("digest"))?;

        let mut parameters = Vec::new();
        while let Some((name, after)) = rest.split_once('=') {
            let (value, after) = take_value(after.trim_start())?;
            parameters.push((name.trim_matches([',', ' ', '\t']), value));
            rest = after;
        }
        Some(Self(parameters))
    }

    /// Returns a parameter's value, which is empty if it is missing or repeated: the backend must
    /// not read a different user name than the gateway.
    fn get(&self, name: &str) -> &str {
        let mut found = self
            .0
            .iter()
            .filter(|(key, _)| key.eq_ignore_ascii_case(name));
        match (found.next(), found.next()) {
            (Some((_, value)), None) => value,
            _ => "",
        }
    }

    /// Verifies `response` (RFC 7616, section 3.4.1). This takes the same time for unknown users.
    fn is_correct(&self, users: &Users, realm: &str, method: &str) -> bool {
        let md5 = |parts: &[&str]| HEXLOWER.encode(&Md5::digest(parts.join(":")));
        let secret = users
            .digest_secret(realm, self.get("username").as_bytes())
            .map(|secret| &*secret.0);
        let [nonce, count, client_nonce] = ["nonce", "nc", "cnonce"].map(|name| self.get(name));

        let request = md5(&[method, self.get("uri")]);
        let expected = md5(&[
            secret.unwrap_or(&request),
            nonce,
            count,
            client_nonce,
            "auth",
            &request,
        ]);
        verify_slices_are_equal(expected.as_bytes(), self.get("response").as_bytes()).is_ok()
            && secret.is_some()
    }
}

/// Splits a token or quoted string from the text after it.
fn take_value(text: &str) -> Option<(String, &str)> {
    let Some(quoted) = text.strip_prefix('"') else {
        let (token, rest) = text.split_once(',').unwrap_or((text, ""));
        return Some((token.trim_end().to_owned(), rest));
    };

    let mut value = String::new();
    let mut letters = quoted.chars();
    loop {
        match letters.next()? {
            '"' => return Some((value, letters.as_str())),
            '\\' => value.push(letters.next()?),
            letter => value.push(letter),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn nonces_are_bound_to_time_client_and_key() {
        let (key, client) = (&PasswordCache::default(), IpAddr::from([192, 0, 2, 1]));
        let nonces = Nonces { key, client };
        let nonce = nonces.issue(Timestamp::from_unix(1000)).unwrap();
        assert!(nonces.is_valid(
            &nonce,
            Timestamp::from_unix(1000) + NONCE_LIFETIME.cast_signed()
        ));
        assert!(!nonces.is_valid(
            &nonce,
            Timestamp::from_unix(1001) + NONCE_LIFETIME.cast_signed()
        ));
        assert!(!nonces.is_valid(&nonce.replace("1000.", "2000."), Timestamp::from_unix(2000)));
        assert!(
            !Nonces {
                key,
                client: [192, 0, 2, 2].into()
            }
            .is_valid(&nonce, Timestamp::from_unix(1000))
        );
        assert!(
            !Nonces {
                key: &PasswordCache::default(),
                client
            }
            .is_valid(&nonce, Timestamp::from_unix(1000))
        );
    }

    proptest! {
        #[test]
        fn quoted_values_round_trip(user in "[a\"\\\\,= ü]{0,12}") {
            let quoted = user.replace('\\', "\\\\").replace('"', "\\\"");
            let field = format!("digest nc=01 , Username = \"{quoted}\",uri=a,uri=b");
            let credentials = DigestCredentials::parse(&field).unwrap();
            prop_assert_eq!(["nc", "username", "uri"].map(|name| credentials.get(name)), ["01", &user, ""]);
        }
    }
}
