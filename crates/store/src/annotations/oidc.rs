//! Login by OpenID Connect.

use std::time::Duration;

use portcullis_base::names::object::ObjectName;
use portcullis_settings::field::Unit;
use portcullis_settings::value::Scalar;
use portcullis_tokens::claims::ClaimName;

use super::readers::{ROUTE_SECRET, boolean, entries};
use super::row::{Access::Guard, Annotation, Invalid, OnInvalid::Closes, Reader, annotations};
use super::tokens::{CLAIM_RULES, ISSUER};

/// Another namespace could send the client secret to a provider of its own, and seal cookies.
const OWN_SECRET: Reader<ObjectName> = Reader {
    expects: "the name of a Secret in the same namespace",
    read: |value| {
        value.allows_other_namespaces = false;
        (ROUTE_SECRET.read)(value)?.map_err(|_| Invalid::Value)
    },
};

const SCOPES: Reader<Box<str>> = Reader {
    expects: "scopes, separated by spaces or commas, with at most 1,024 characters",
    read: |value| {
        let is_valid = |scope: &str| scope.bytes().all(|it| it.is_ascii_graphic() && !b"\"\\".contains(&it));
        let mut scopes: Vec<_> = entries(value.text)?.chain(["openid"]).collect();
        if value.text.len() > 1024 || !scopes.iter().copied().all(is_valid) {
            return Err(Invalid::Value);
        }
        scopes.sort_unstable();
        scopes.dedup();
        Ok(scopes.join(" ").into())
    },
};

const LIFETIME: Reader<Duration> = Reader {
    expects: "a duration such as `30m`, `12h` or `7d`, from a minute to a year",
    read: |value| {
        Duration::read(value.text, Unit::None).filter(|it| it.as_secs() >= 60).ok_or(Invalid::Value)
    },
};

const CLAIM: Reader<ClaimName> = Reader {
    expects: "the name of a claim, such as `groups` or `realm_access.roles`",
    // A switch would be taken for the name of a claim that no user has.
    read: |value| ClaimName::parse(value.text).filter(|_| boolean(value.text).is_err()).ok_or(Invalid::Value),
};

pub const ROWS: &[Annotation] = annotations! {
    /// Requires a [login](login.md) at this OpenID Connect provider. It must equal `issuer` in the provider's discovery
    /// document. Browsers without a session are redirected to the provider, and other clients get **401**. Needs
    /// `oidc-secret` and `oidc-allow`.
    "oidc-issuer": ISSUER => |stated, issuer| stated.route.oidc().issuer = Some(issuer),
        Closes, "no login", "https://id.example.com/realms/staff", Guard;
    /// Secret with the keys `client-id`, `client-secret` and `cookie-secret`, and optionally `previous-cookie-secret`.
    /// If it is missing or incomplete, all requests get 503.
    "oidc-secret": OWN_SECRET => |stated, secret| stated.route.oidc().secret = Some(secret),
        Closes, "none", "login", Guard;
    /// The users who may use the routes; others get **403**. `email` and `email_domain` stand for an address that the
    /// provider has verified. `sub` alone allows every account of the provider.
    "oidc-allow": CLAIM_RULES => |stated, rules| stated.route.oidc().rules = Some(rules),
        Closes, "none", "email_domain = example.com, groups = admins or support", Guard;
    /// Scopes that are requested besides `openid`.
    "oidc-scopes": SCOPES => |stated, scopes| stated.route.oidc().scopes = Some(scopes),
        Closes, "`email profile`", "email profile groups";
    /// Time from a login to the end of its session. Requests do not extend it.
    "oidc-session-lifetime": LIFETIME => |stated, lifetime| stated.route.oidc().lifetime = Some(lifetime),
        Closes, "`8h`", "1h";
    /// The backend gets all values of this claim in `X-Auth-Request-Groups`. The cookie grows with them.
    "oidc-pass-groups": CLAIM => |stated, claim| stated.route.oidc().passed_groups = Some(claim),
        Closes, "the values of `groups` that `oidc-allow` names on the host", "groups";
    /// Secret whose `ca.crt` verifies the certificate of the provider.
    "oidc-ca-secret": ROUTE_SECRET => |stated, secret| stated.route.oidc().ca_secret = Some(secret),
        Closes, "the public root certificates", "provider-ca";
};
