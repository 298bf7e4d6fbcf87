//! Path matching, rewriting and host aliases.

use std::sync::Arc;

use super::external_auth::CONFIG_MAP;
use super::readers::SWITCH;
use super::row::CLOSES;
use super::row::{Annotation, Invalid, OnInvalid, OnInvalid::Ignored, Reader, annotations};
use crate::diagnostics::quoted;
use crate::names::HostPattern;
use crate::routes::backend_host::{BackendHost, BackendHostError};
use crate::routes::effects::PathSyntax;
use crate::snapshot::rewrites::{PathTarget, Template, TemplateError, UrlTarget};

enum RewriteTarget {
    Path(PathTarget),
    Url(UrlTarget),
}

const TARGET: Reader<RewriteTarget> = Reader {
    expects: "a path or URL, optionally with `$1` to `$9` for groups",
    read: |value| match UrlTarget::parse(value.text) {
        Some(url) => Ok(RewriteTarget::Url(url?)),
        None => Ok(RewriteTarget::Path(PathTarget::parse(value.text)?)),
    },
};

const TEMPLATE: Reader<Template> = Reader {
    expects: "a path, optionally with `$1` to `$9` for groups",
    read: |value| Ok(Template::parse(value.text)?),
};

const HOST: Reader<BackendHost> = Reader {
    expects: "a host name, optionally with a port",
    read: |value| {
        BackendHost::parse(value.text).map_err(|error| match error {
            BackendHostError::Malformed => Invalid::Value,
            BackendHostError::UnknownVariable => Invalid::Unsupported,
        })
    },
};

/// Regular expressions, which nginx supports here, are reported and ignored.
const ALIASES: Reader<Vec<HostPattern>> = Reader {
    expects: "host names or wildcards, separated by commas",
    read: |value| {
        let mut hosts = Vec::new();
        for name in value.text.split(',').map(str::trim).filter(|name| !name.is_empty()) {
            if name.starts_with('~') {
                value.without_effect.push(format!(
                    "{} is a regular expression, which is not supported here. It is ignored.",
                    quoted(name)
                ));
            } else if name.contains(':') {
                return Err(Invalid::Value);
            } else {
                hosts.push(HostPattern::parse(name).map_err(|_| Invalid::Value)?);
            }
        }
        Ok(hosts)
    },
};

impl From<TemplateError> for Invalid {
    fn from(error: TemplateError) -> Self {
        match error {
            TemplateError::Malformed => Self::Value,
            TemplateError::UnknownVariable => Self::Unsupported,
        }
    }
}

/// Access restrictions must cover the paths in both syntaxes.
const BOTH_SYNTAXES: OnInvalid = OnInvalid::Narrows {
    apply: |stated| stated.host.paths = PathSyntax::Unreadable,
    consequence: "The paths of this Ingress are matched both as regular expressions and as plain text",
};

/// The closed routes must cover the paths in both syntaxes.
const CLOSES_BOTH_SYNTAXES: OnInvalid = OnInvalid::Narrows {
    apply: |stated| {
        stated.route.refusal = Some("rewrite-target");
        stated.host.paths = PathSyntax::Unreadable;
    },
    consequence: CLOSES,
};

pub const ROWS: &[Annotation] = annotations! {
    /// Paths are regular expressions. Like in ingress-nginx, this applies to all paths of the hosts, including those
    /// of other Ingresses, which get the warning `PathsArePatterns`. On a host of
    /// [another namespace](shared-hosts.md), it applies only within its own. A path matches if the request path starts
    /// with a match, regardless of case and `pathType`. If several paths match, the longest one applies; if they are
    /// equally long, the last one in alphabetical order. The expression is compared with the canonical path: ASCII,
    /// with escapes such as `%2F`. Lookaround and backreferences are not supported; paths that use them are reported
    /// (`InvalidPattern`) and not served.
    "use-regex": SWITCH => |stated, on| stated.host.paths = if on { PathSyntax::Patterns } else { PathSyntax::Plain },
        BOTH_SYNTAXES, "`false`", "true";
    /// Replaces the request path for the backend. `$1` to `$9` are the groups of the path. The query is kept and
    /// added to that of the target. Paths that differ from this value become regular expressions, see `use-regex`.
    /// Requests whose result would contain `.` or `..` segments get 400. A URL redirects the client instead (302), and
    /// can contain the variables of `auth-cache-key`.
    "rewrite-target": TARGET => |stated, target| match target {
            RewriteTarget::Path(path) => stated.route.rewriting.target = Some(Arc::new(path)),
            RewriteTarget::Url(url) => stated.route.rewriting.redirect = Some(Arc::new(url)),
        },
        CLOSES_BOTH_SYNTAXES, "none", "/$2";
    /// Sets the header `X-Forwarded-Prefix` for the backend. `$1` to `$9` are the groups of the path.
    "x-forwarded-prefix": TEMPLATE => |stated, prefix| stated.route.rewriting.prefix = Some(Arc::new(prefix)),
        Ignored, "the header of the client", "/shop";
    /// ConfigMap with response headers, which replace those of the backend. Values can contain the variables of
    /// `auth-cache-key`.
    "custom-headers": CONFIG_MAP => |stated, name| stated.route.policy.response_fields = Some(name),
        Ignored, "none", "security-headers";
    /// Replaces the Host header for the backend. It is also used as SNI. Supported variables: `$service_name`,
    /// `$namespace`, and `$service_port` if the Ingress sets the port by number.
    "upstream-vhost": HOST => |stated, host| stated.route.rewriting.host = Some(host),
        Ignored, "the Host header of the client", "$service_name.$namespace.svc.cluster.local";
    /// Additional names for the hosts of the Ingress, with the same routes, including those of other Ingresses.
    /// Wildcards cover one label; regular expressions (`~…`) are reported and ignored. A name is not used if it has
    /// its own rules or if an older Ingress uses it as alias of another host. If several Ingresses of a host set
    /// aliases, those of the oldest one apply (`AliasConflict`). The certificate comes from a `tls` entry for the
    /// alias, or from the host if its certificate covers the alias. Only the [owner of a host](shared-hosts.md) can
    /// define aliases, and younger rules of other namespaces do not replace them.
    "server-alias": ALIASES => |stated, hosts| stated.host.aliases = hosts.into(),
        Ignored, "none", "shop.example.org, *.shop.example.org";
    /// Lets HTTPRoutes and GRPCRoutes serve the hosts of this Ingress even if they are younger. Hosts without such a
    /// route in the namespace that owns them are not affected. See [Migrating to the Gateway
    /// API](migrating-to-gateway-api.md).
    "prefer-gateway-api": SWITCH => |stated, on| stated.host.prefers_gateway_api = on,
        Ignored, "`false`", "true";
};
