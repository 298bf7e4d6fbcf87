//! Access control: client addresses and passwords.

use portcullis_snapshot::routing::route_policy::VariantScope;
use portcullis_snippets::access_rules::Satisfy;

use super::readers::{NETWORKS, NETWORKS_EXAMPLE, ROUTE_SECRET, SWITCH};
use super::row::AccessRole::Guard;
use super::row::OnInvalid::{Closes, Ignored};
use super::row::{AccessRole, Annotation, InvalidValue, ValueReader, annotations};
use crate::routes::guards::GuardClass::{ChecksConnection, ChecksRequest};

const IS_DIGEST: ValueReader<bool> = ValueReader {
    expects: "`basic` or `digest`",
    read: |value| match value.text {
        "basic" => Ok(false),
        "digest" => Ok(true),
        _ => Err(InvalidValue::Value),
    },
};

const FORMAT: ValueReader<bool> = ValueReader {
    expects: "`auth-file` or `auth-map`",
    read: |value| match value.text {
        "auth-file" => Ok(false),
        "auth-map" => Ok(true),
        _ => Err(InvalidValue::Value),
    },
};

const REALM: ValueReader<Box<str>> = ValueReader {
    expects: "printable ASCII",
    read: |value| {
        let is_printable = |byte: u8| byte.is_ascii_graphic() || byte == b' ';
        if value.text.bytes().all(is_printable) {
            Ok(value.text.into())
        } else {
            Err(InvalidValue::Value)
        }
    },
};

const SATISFY: ValueReader<Satisfy> = ValueReader {
    expects: "`all` or `any`",
    read: |value| match value.text {
        "all" => Ok(Satisfy::All),
        "any" => Ok(Satisfy::Any),
        _ => Err(InvalidValue::Value),
    },
};

const PASSWORD_OPTION: AccessRole = AccessRole::OptionOf(&["auth-secret", "auth-type"]);

pub const ROWS: &[Annotation] = annotations! {
    /// Client addresses to allow. All others get **403**. The client address is the connection's
    /// source IP, or comes from the PROXY protocol header or a trusted `X-Forwarded-For` (see the
    /// `use-forwarded-headers` setting). Redirects are sent before this check.
    "whitelist-source-range": NETWORKS => |stated, networks| stated.route.sources.allowed = Some(networks.into()),
        Closes, "the `whitelist-source-range` setting", NETWORKS_EXAMPLE, Guard(ChecksConnection);
    /// Same as `whitelist-source-range`, but takes precedence.
    "allowlist-source-range": NETWORKS => |stated, networks| stated.route.sources.allowed = Some(networks.into()),
        Closes, "the `whitelist-source-range` setting", NETWORKS_EXAMPLE, Guard(ChecksConnection);
    /// Client addresses to deny with **403**, even if `whitelist-source-range` allows them.
    "denylist-source-range": NETWORKS => |stated, networks| stated.route.sources.denied = Some(networks.into()),
        Closes, "the `denylist-source-range` setting", "192.0.2.0/24", Guard(ChecksConnection);
    /// Requires a username and password from the Secret in `auth-secret`. Requests without them get
    /// **401**. The `Authorization` header is forwarded to the backend, except with
    /// `ingress-nginx-behavior`. `digest` (RFC 7616, with MD5) needs an `htdigest` file, with its
    /// realm in `auth-realm`. Digest authentication is no substitute for TLS: a captured request
    /// can be replayed from the same client address for five minutes.
    "auth-type": IS_DIGEST => |stated, is_digest| stated.auth.is_digest = Some(is_digest),
        Closes, "`basic` if `auth-secret` is set, otherwise no authentication", "basic", Guard(ChecksRequest);
    /// Secret with usernames and password hashes in `htpasswd` format: bcrypt (cost up to 16),
    /// `$apr1$`, `$1$`, SHA-256 and SHA-512 (`$5$` and `$6$`, up to 1,000,000 rounds), `{SHA}` or
    /// `{SSHA}`. To use `NAMESPACE/NAME` from another namespace, enable
    /// `allow-cross-namespace-resources`. If the Secret is missing or has no users, all requests
    /// get 503. Each worker verifies one slow hash at a time and caches the result.
    "auth-secret": ROUTE_SECRET => |stated, secret| stated.auth.secret = Some(secret),
        Ignored, "no users", "users", Guard(ChecksRequest);
    /// The Secret's format. `auth-file` lists all users under the `auth` key, one per line.
    /// `auth-map` has one key per user, with the hash as its value.
    "auth-secret-type": FORMAT => |stated, is_map| stated.auth.is_map = is_map,
        Ignored, "`auth-file`", "auth-map", PASSWORD_OPTION;
    /// Realm that browsers show in the password prompt.
    "auth-realm": REALM => |stated, realm| stated.auth.realm = realm,
        Ignored, "empty", "Protected area", PASSWORD_OPTION;
    /// With `all`, a client must pass every check that the route has: allowed address, API key,
    /// token, password, `auth-url` and login. With `any`, passing one is enough.
    "satisfy": SATISFY => |stated, satisfy| stated.route.policy.satisfy = Some(satisfy),
        Ignored, "`all`", "any";
    /// Express and ASP.NET ignore case and a final slash, so a request for `/ADMIN` or `/admin/`
    /// [meets the guards](rules/access.md#variants-of-a-path) of `/admin` if it would reach the same
    /// Service. `true` extends that to any Service, and `false` turns it off. Set this on the object
    /// that has the guards. At a [waypoint](rules/mesh.md#backends-that-ignore-case), that's the
    /// AuthorizationPolicy.
    "guard-path-variants": SWITCH => |stated, on| {
            stated.route.policy.variants = Some(if on { VariantScope::AnyService } else { VariantScope::None });
        },
        Closes, "variants that would reach the same Service", "false", Guard(ChecksRequest);
};
