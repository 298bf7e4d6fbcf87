//! Load balancing and session affinity.

use portcullis_settings::choices::LoadBalance;
use portcullis_settings::field::SettingUnit;
use portcullis_settings::value::SettingScalar;
use portcullis_snapshot::backends::affinity::{AffinityMode, SameSite};

use super::readers::{COUNT, SWITCH, TEXT_WITH_GROUPS, cookie_domain, cookie_path, token, whole};
use super::row::OnInvalid::Ignored;
use super::row::{Annotation, InvalidValue, ValueReader, annotations};

const COOKIE: ValueReader<()> = ValueReader {
    expects: "`cookie`",
    read: |value| {
        if value.text == "cookie" {
            Ok(())
        } else {
            Err(InvalidValue::Value)
        }
    },
};

const ALGORITHM: ValueReader<LoadBalance> = ValueReader {
    expects: "`round_robin`, `ewma` or `least_conn`",
    read: |value| LoadBalance::read(value.text, SettingUnit::None).ok_or(InvalidValue::Value),
};

const MODE: ValueReader<AffinityMode> = ValueReader {
    expects: "`balanced` or `persistent`",
    read: |value| match value.text {
        "balanced" => Ok(AffinityMode::Balanced),
        "persistent" => Ok(AffinityMode::Persistent),
        _ => Err(InvalidValue::Value),
    },
};

const NAME: ValueReader<Box<str>> = ValueReader {
    expects: "a cookie name of at most 128 characters",
    read: |value| token(value.text).map(Into::into),
};

const LIFETIME: ValueReader<u32> = ValueReader {
    expects: "a number of seconds; `0` or less deletes the cookie",
    read: |value| whole(value.text),
};

const PATH: ValueReader<Box<str>> = ValueReader {
    expects: "a path of visible ASCII characters except `;`",
    read: |value| cookie_path(value.text).map(Into::into),
};

const DOMAIN: ValueReader<Box<str>> = ValueReader {
    expects: "a host name, optionally with a leading dot",
    read: |value| cookie_domain(value.text).map(Into::into),
};

const SAME_SITE: ValueReader<SameSite> = ValueReader {
    expects: "`None`, `Lax` or `Strict`",
    read: |value| {
        let mut known = [SameSite::None, SameSite::Lax, SameSite::Strict].into_iter();
        known
            .find(|known| known.as_str().eq_ignore_ascii_case(value.text))
            .ok_or(InvalidValue::Value)
    },
};

pub const ROWS: &[Annotation] = annotations! {
    /// Sends requests with the same value to the same endpoint. When an endpoint is added or
    /// removed, as few requests as possible move. `affinity` takes precedence. With
    /// `ingress-nginx-behavior`, each value maps to [the same endpoint as in
    /// ingress-nginx](migrating-from-ingress-nginx.md#sessions).
    "upstream-hash-by": TEXT_WITH_GROUPS => |stated, key| stated.sessions.hash_by = Some(key),
        Ignored, "round robin", "$http_x_tenant";
    /// Maps each `upstream-hash-by` value to several endpoints and picks one of them at random.
    "upstream-hash-by-subset": SWITCH => |stated, on| stated.sessions.has_subsets = on,
        Ignored, "`false`", "true";
    /// Number of endpoints for `upstream-hash-by-subset`.
    "upstream-hash-by-subset-size": COUNT => |stated, size| stated.sessions.subset_size = Some(size),
        Ignored, "`3`", "2";
    /// Load balancing algorithm. `round_robin` takes endpoints in turn, `ewma` compares two and
    /// picks the one with the lower response time, and `least_conn` picks the one with the fewest
    /// open requests. `affinity` and `upstream-hash-by` take precedence.
    "load-balance": ALGORITHM => |stated, algorithm| stated.route.policy.balance = Some(algorithm),
        Ignored, "the `load-balance` setting", "ewma";
    /// `cookie` enables session affinity (sticky sessions). The cookie identifies the endpoint
    /// without containing its address, and works on every gateway replica. If the endpoint is
    /// removed, the session moves to another one. If it's unreachable, another one responds. With
    /// `ingress-nginx-behavior`, Portcullis and ingress-nginx [read the same
    /// cookie](migrating-from-ingress-nginx.md#sessions).
    "affinity": COOKIE => |stated, ()| stated.sessions.by_cookie = true,
        Ignored, "round robin", "cookie";
    /// With `balanced`, a new endpoint takes over some existing sessions. With `persistent`, a
    /// session stays on its endpoint until the endpoint is removed. The cookie then contains a hash
    /// of the Service name and the endpoint address, so a client that knows the name can find the
    /// address by brute force.
    "affinity-mode": MODE => |stated, mode| stated.sessions.mode = mode,
        Ignored, "`balanced`", "persistent";
    /// Name of the session cookie. Services that share a host and cookie path need different names.
    "session-cookie-name": NAME => |stated, name| stated.sessions.cookie.name = name,
        Ignored, "`INGRESSCOOKIE`", "route";
    /// Lifetime of the session cookie in seconds (`Max-Age`).
    "session-cookie-max-age": LIFETIME => |stated, seconds| stated.sessions.cookie.max_age = Some(seconds),
        Ignored, "`session-cookie-expires`, otherwise the end of the browser session", "172800";
    /// Same as `session-cookie-max-age`, but as a date (`Expires`) for browsers that do not support
    /// `Max-Age`.
    "session-cookie-expires": LIFETIME => |stated, seconds| stated.sessions.cookie.expires = Some(seconds),
        Ignored, "`session-cookie-max-age`, otherwise the end of the browser session", "172800";
    /// `Path` of the session cookie.
    "session-cookie-path": PATH => |stated, path| stated.sessions.cookie.path = Some(path),
        Ignored, "the rule's path", "/shop";
    /// `Domain` of the session cookie. Subdomains share the cookie.
    "session-cookie-domain": DOMAIN => |stated, domain| stated.sessions.cookie.domain = Some(domain),
        Ignored, "the request's host only", "example.com";
    /// `SameSite` of the session cookie. Browsers accept `None` only with `Secure`.
    "session-cookie-samesite": SAME_SITE => |stated, same_site| stated.sessions.cookie.same_site = Some(same_site),
        Ignored, "not set", "Lax";
    /// Omits `SameSite=None` for browsers that would reject the cookie or treat it as `Strict`:
    /// Chrome 40 to 69, iOS 12, and Safari on macOS 10.14.
    "session-cookie-conditional-samesite-none":
        SWITCH => |stated, on| stated.sessions.cookie.conditional_same_site_none = on,
        Ignored, "`false`", "true";
    /// Sets the session cookie's `Secure` attribute. With `ingress-nginx-behavior`, `false` has no
    /// effect.
    "session-cookie-secure": SWITCH => |stated, on| stated.sessions.cookie.secure = Some(on),
        Ignored, "`true` if the client uses TLS, to the gateway or to a trusted load balancer", "true";
    /// What happens when a session's endpoint doesn't respond and another one does. `true` moves
    /// the session to the other endpoint. `false` tries the original endpoint first on the next
    /// request.
    "session-cookie-change-on-failure": SWITCH => |stated, on| stated.sessions.change_on_failure = on,
        Ignored, "`false`", "true";
};
