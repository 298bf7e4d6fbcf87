//! Path matching, rewriting and host aliases.

use std::sync::Arc;

use portcullis_base::diagnostics::quoted;
use portcullis_base::names::HostPattern;
use portcullis_snapshot::routing::closure::Cause;
use portcullis_snapshot::routing::rewrites::{PathTarget, Template, TemplateError, UrlTarget};
use portcullis_snippets::request_text::RequestText;

use super::external_auth::FIELD_MAP;
use super::readers::SWITCH;
use super::row::OnInvalid::Ignored;
use super::row::{Annotation, Invalid, OnInvalid, Reader, annotations};
use crate::routes::backend_host::{BackendHost, BackendHostError};
use crate::routes::effects::PathSyntax;

enum RewriteTarget {
    Path(PathTarget),
    Url(UrlTarget),
}

const TARGET: Reader<RewriteTarget> = Reader {
    expects: "a path or URL, optionally with `$1` to `$9` for groups",
    read: |value| match UrlTarget::parse(value.text, value.variables) {
        Some(url) => Ok(RewriteTarget::Url(url?)),
        None => Ok(RewriteTarget::Path(PathTarget::parse_with_own(
            value.text,
            value.variables,
        )?)),
    },
};

const TEMPLATE: Reader<Template> = Reader {
    expects: "a path, optionally with `$1` to `$9` for groups",
    read: |value| Ok(Template::parse_with_own(value.text, value.variables)?),
};

enum VirtualHost {
    OfRule(BackendHost),
    OfRequest(RequestText),
}

const HOST: Reader<VirtualHost> = Reader {
    expects: "a host name, optionally with a port",
    read: |value| {
        let is_assigned = value
            .variables
            .iter()
            .any(|name| value.text.contains(&format!("${name}")));
        match BackendHost::parse(value.text) {
            Ok(host) if !is_assigned => Ok(VirtualHost::OfRule(host)),
            Err(BackendHostError::Malformed) => Err(Invalid::Value),
            _ => Ok(VirtualHost::OfRequest(RequestText::parse_with_own(
                value.text,
                value.variables,
            )?)),
        }
    },
};

const MAX_ALIASES: usize = 20_000;
const MAX_REPORTED: usize = 10;

/// Regular expressions, which nginx supports here, are reported and ignored.
const ALIASES: Reader<Vec<HostPattern>> = Reader {
    expects: "at most 20,000 host names or wildcards, separated by commas",
    read: |value| {
        let mut hosts = Vec::new();
        for name in value
            .text
            .split(',')
            .map(str::trim)
            .filter(|name| !name.is_empty())
        {
            if name.starts_with('~') {
                // All are in one message.
                if value.without_effect.len() < MAX_REPORTED {
                    value.without_effect.push(format!(
                        "{} is a regular expression, which is not supported here. It is ignored.",
                        quoted(name)
                    ));
                }
            } else if name.contains(':') {
                return Err(Invalid::Value);
            } else {
                hosts.push(HostPattern::parse(name).map_err(|_| Invalid::Value)?);
            }
        }

        hosts.sort_unstable();
        hosts.dedup();
        if hosts.len() > MAX_ALIASES {
            Err(Invalid::Value)
        } else {
            Ok(hosts)
        }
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
    consequence: "The paths of this Ingress are matched both as regular expressions and as plain \
                  text",
};

/// The closed routes must cover the paths in both syntaxes.
const CLOSES_BOTH_SYNTAXES: OnInvalid = OnInvalid::ClosesWith(|stated| {
    stated.route.refusal = Some(Cause::Annotation("rewrite-target"));
    stated.host.paths = PathSyntax::Unreadable;
});

pub const ROWS: &[Annotation] = annotations! {
    /// Paths are regular expressions. Like in ingress-nginx, this applies to all paths of the
    /// hosts, including those of other Ingresses, which get the warning `PathsArePatterns`. On a
    /// host of [another namespace](shared-hosts.md), it applies only within its own. A path matches
    /// if the request path starts with a match, regardless of case and `pathType`. If several paths
    /// match, the longest one applies; if they are equally long, the last one in alphabetical
    /// order. The expression is compared with the canonical path: ASCII, with escapes such as
    /// `%2F`. Up to four look-aheads work. Look-behind and backreferences are not supported; paths
    /// that use them are reported (`InvalidPattern`) and not served.
    "use-regex": SWITCH => |stated, on| stated.host.paths = if on { PathSyntax::Patterns } else { PathSyntax::Plain },
        BOTH_SYNTAXES, "`false`", "true";
    /// Replaces the request path for the backend. `$1` to `$9` are the groups of the path. The
    /// query is kept and added to that of the target. Paths that differ from this value become
    /// regular expressions, see `use-regex`. Requests whose result would contain `.` or `..`
    /// segments get 400. A URL redirects the client instead (302). Both can contain
    /// [variables](snippets.md#variables).
    "rewrite-target": TARGET => |stated, target| match target {
            RewriteTarget::Path(path) => stated.route.rewriting.target = Some(Arc::new(path)),
            RewriteTarget::Url(url) => stated.route.rewriting.redirect = Some(Arc::new(url)),
        },
        CLOSES_BOTH_SYNTAXES, "none", "/$2";
    /// Sets the header `X-Forwarded-Prefix` for the backend. `$1` to `$9` are the groups of the
    /// path.
    "x-forwarded-prefix": TEMPLATE => |stated, prefix| stated.route.rewriting.prefix = Some(Arc::new(prefix)),
        Ignored, "the header of the client", "/shop";
    /// ConfigMap with response headers, which replace those of the backend. Values can contain
    /// [variables](snippets.md#variables).
    "custom-headers": FIELD_MAP => |stated, (name, variables)| {
            stated.route.policy.response_fields = Some(name);
            stated.route.response_variables = variables;
        },
        Ignored, "none", "security-headers";
    /// Replaces the Host header for the backend. It is also used as SNI. It can contain
    /// [variables](snippets.md#variables); `$service_port` requires that the Ingress sets the port
    /// by number.
    "upstream-vhost": HOST => |stated, host| match host {
            VirtualHost::OfRule(host) => stated.route.rewriting.host = Some(host),
            VirtualHost::OfRequest(host) => stated.route.rewriting.variable_host = Some(host),
        },
        Ignored, "the Host header of the client", "$service_name.$namespace.svc.cluster.local";
    /// Additional names for the hosts of the Ingress, with the same routes, including those of
    /// other Ingresses. Wildcards cover one label; regular expressions (`~…`) are reported and
    /// ignored. A name is not used if it has its own rules or if an older Ingress uses it as alias
    /// of another host. If several Ingresses of a host set aliases, those of the oldest one apply
    /// (`AliasConflict`). The certificate comes from a `tls` entry for the alias, or from the host
    /// if its certificate covers the alias. Only the [owner of a host](shared-hosts.md) can define
    /// aliases, and younger rules of other namespaces do not replace them.
/// Aliases times paths have a [limit](limits.md#sizes).
    "server-alias": ALIASES => |stated, hosts| stated.host.aliases = hosts.into(),
        Ignored, "none", "shop.example.org, *.shop.example.org";
    /// Lets HTTPRoutes and GRPCRoutes serve the hosts of this Ingress even if they are younger.
    /// Hosts without such a route in the namespace that owns them are not affected. See [Migrating
    /// to the Gateway API](migrating-to-gateway-api.md).
    "prefer-gateway-api": SWITCH => |stated, on| stated.host.prefers_gateway_api = on,
        Ignored, "`false`", "true";
};
