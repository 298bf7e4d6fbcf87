//! Path matching, rewriting and host aliases.

use std::path::Path;
use std::sync::Arc;

use portcullis_base::diagnostics::quoted;
use portcullis_base::names::HostPattern;
use portcullis_snapshot::routing::fail_closed::FailClosedCause;
use portcullis_snapshot::routing::path_change::PathChange;
use portcullis_snapshot::routing::rewrites::{PathTarget, Template, TemplateError, UrlTarget};
use portcullis_snippets::request_text::RequestText;

use super::external_auth::FIELD_MAP;
use super::readers::SWITCH;
use super::row::OnInvalid::Ignored;
use super::row::{Annotation, InvalidValue, OnInvalid, ValueReader, annotations};
use crate::routes::backend_host::{BackendHost, BackendHostError};
use crate::routes::effects::PathSyntax;

enum RewriteTarget {
    Path(PathTarget),
    Url(UrlTarget),
}

const TARGET: ValueReader<RewriteTarget> = ValueReader {
    expects: "a path or URL, optionally with `$1` to `$9` for groups",
    read: |value| match UrlTarget::parse(value.text, value.variables) {
        Some(url) => Ok(RewriteTarget::Url(url?)),
        None => Ok(RewriteTarget::Path(PathTarget::parse_with_own(
            value.text,
            value.variables,
        )?)),
    },
};

const TEMPLATE: ValueReader<Template> = ValueReader {
    expects: "a path, optionally with `$1` to `$9` for groups",
    read: |value| Ok(Template::parse_with_own(value.text, value.variables)?),
};

const PREFIX: ValueReader<PathChange> = ValueReader {
    expects: "a path",
    read: |value| match value.text.starts_with('/') {
        true => Ok(PathChange::of_prefix(value.text, "")),
        false => Err(InvalidValue::Value),
    },
};

enum VirtualHost {
    PerRule(BackendHost),
    PerRequest(RequestText),
}

const HOST: ValueReader<VirtualHost> = ValueReader {
    expects: "a host name, optionally with a port",
    read: |value| {
        let is_assigned = value
            .variables
            .iter()
            .any(|name| value.text.contains(&format!("${name}")));
        // A host that uses a request variable, or one that a snippet assigns, must be expanded for
        // each request.
        match BackendHost::parse(value.text) {
            Ok(host) if !is_assigned => Ok(VirtualHost::PerRule(host)),
            Err(BackendHostError::Malformed) => Err(InvalidValue::Value),
            _ => Ok(VirtualHost::PerRequest(RequestText::parse_with_own(
                value.text,
                value.variables,
            )?)),
        }
    },
};

const FILE: ValueReader<Arc<Path>> = ValueReader {
    expects: "the path of a file below the folder, such as `/index.html`",
    read: |value| {
        let path = value.text.trim_start_matches("./").trim_start_matches('/');
        let is_name = |name: &str| !name.is_empty() && !name.starts_with('.');
        let is_valid = path.split('/').all(is_name) && !path.contains(char::is_control);
        is_valid
            .then(|| Path::new(path).into())
            .ok_or(InvalidValue::Value)
    },
};

const MAX_ALIASES: usize = 20_000;
const MAX_REPORTED: usize = 10;

/// Reads `server-alias`. nginx also supports regular expressions here, but they are reported and
/// ignored.
const ALIASES: ValueReader<Vec<HostPattern>> = ValueReader {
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
                // All of these end up in one message, so their number is limited.
                if value.without_effect.len() < MAX_REPORTED {
                    value.without_effect.push(format!(
                        "{} is a regular expression, which is not supported here. It is ignored.",
                        quoted(name)
                    ));
                }
            } else if name.contains(':') {
                return Err(InvalidValue::Value);
            } else {
                hosts.push(HostPattern::parse(name).map_err(|_| InvalidValue::Value)?);
            }
        }

        hosts.sort_unstable();
        hosts.dedup();
        if hosts.len() > MAX_ALIASES {
            Err(InvalidValue::Value)
        } else {
            Ok(hosts)
        }
    },
};

impl From<TemplateError> for InvalidValue {
    fn from(error: TemplateError) -> Self {
        match error {
            TemplateError::Malformed => Self::Value,
            TemplateError::UnknownVariable => Self::Unsupported,
        }
    }
}

/// Handles an invalid `use-regex`. The intended syntax is unknown, so access restrictions must
/// cover the paths in both.
const BOTH_SYNTAXES: OnInvalid = OnInvalid::Narrows {
    apply: |stated| stated.host.paths = PathSyntax::Unreadable,
    consequence: "Its paths are matched both as regular expressions and as plain \
                  text",
};

/// Handles an invalid `rewrite-target`. The routes that fail closed must cover the paths in both
/// syntaxes.
const CLOSES_BOTH_SYNTAXES: OnInvalid = OnInvalid::ClosesWith(|stated| {
    stated.route.refusal = Some(FailClosedCause::Annotation("rewrite-target"));
    stated.host.paths = PathSyntax::Unreadable;
});

pub const ROWS: &[Annotation] = annotations! {
    /// Treats paths as regular expressions. As in ingress-nginx, this affects every path on the
    /// Ingress's hosts, including paths in other Ingresses, which get a `PathsArePatterns` warning.
    /// On a host owned by [another namespace](shared-hosts.md), it affects only your own namespace.
    /// Patterns match from the start of the request path, ignoring case and `pathType`. If several
    /// patterns match, the longest wins, and ties go to the last in alphabetical order. Patterns
    /// are matched against the canonical path, which is ASCII with escapes such as `%2F`. You can
    /// use up to four lookaheads. Lookbehind and backreferences aren't supported: paths that use
    /// them are reported (`InvalidPattern`) and not served.
    "use-regex": SWITCH => |stated, on| stated.host.paths = if on { PathSyntax::Patterns } else { PathSyntax::Plain },
        BOTH_SYNTAXES, "`false`", "true";
    /// Rewrites the request path before it's sent to the backend. `$1` to `$9` are the path's
    /// capture groups. The request's query is kept and appended to the target's. Rule paths that
    /// differ from this value become regular expressions (see `use-regex`). If the rewritten path
    /// would contain `.` or `..` segments, the request gets 400. If you give a URL instead of a
    /// path, the client is redirected (302). Either form can contain
    /// [variables](snippets.md#variables).
    "rewrite-target": TARGET => |stated, target| match target {
            RewriteTarget::Path(path) => stated.route.rewriting.target = Some(Arc::new(path)),
            RewriteTarget::Url(url) => stated.route.rewriting.redirect = Some(Arc::new(url)),
        },
        CLOSES_BOTH_SYNTAXES, "none", "/$2";
    /// Removes this prefix from the path that the backend gets, and changes nothing else. All paths of
    /// the object must start with it. `rewrite-target` takes precedence.
    "strip-prefix": PREFIX => |stated, change| stated.route.rewriting.path = Some(change),
        OnInvalid::Closes, "none", "/shop";
    /// The file that a [folder](static-files.md) serves in place of a missing one, for a single-page
    /// app. In a site file, the option is `fallback`.
    "fallback-file": FILE => |stated, file| stated.route.policy.fallback_file = Some(Some(file)),
        Ignored, "404", "/index.html";
    /// Sets the `X-Forwarded-Prefix` header for the backend. `$1` to `$9` are the path's capture
    /// groups.
    "x-forwarded-prefix": TEMPLATE => |stated, prefix| stated.route.rewriting.prefix = Some(Arc::new(prefix)),
        Ignored, "the client's header", "/shop";
    /// ConfigMap with response headers, which override the backend's. Values can contain
    /// [variables](snippets.md#variables).
    "custom-headers": FIELD_MAP => |stated, (name, variables)| {
            stated.route.policy.response_fields = Some(name);
            stated.route.response_variables = variables;
        },
        Ignored, "none", "security-headers";
    /// Replaces the Host header sent to the backend, and is also used for SNI. It can contain
    /// [variables](snippets.md#variables). To use `$service_port`, the Ingress must specify the
    /// port by number.
    "upstream-vhost": HOST => |stated, host| match host {
            VirtualHost::PerRule(host) => stated.route.rewriting.host = Some(host),
            VirtualHost::PerRequest(host) => stated.route.rewriting.variable_host = Some(host),
        },
        Ignored, "the client's Host header", "$service_name.$namespace.svc.cluster.local";
    /// Additional names for the Ingress's hosts. An alias serves the same routes as its host,
    /// including routes from other Ingresses. Wildcards cover one label, and regular expressions
    /// (`~…`) are reported and ignored. A name is skipped if it has its own rules or an older
    /// Ingress already uses it as an alias for another host. If several Ingresses set aliases for
    /// one host, the oldest wins (`AliasConflict`). The certificate comes from a `tls` entry for
    /// the alias, or from the host if its certificate covers the alias. Only the [host's
    /// owner](shared-hosts.md) can define aliases, and newer rules from other namespaces don't
    /// replace them. There's a [limit](limits.md#sizes) on the number of aliases multiplied by the
    /// number of paths.
    "server-alias": ALIASES => |stated, hosts| stated.host.aliases = hosts.into(),
        Ignored, "none", "shop.example.org, *.shop.example.org";
    /// Lets HTTPRoutes and GRPCRoutes serve this Ingress's hosts even if the routes are newer. A
    /// host is affected only if the namespace that owns it has such a route. See [Migrating to the
    /// Gateway API](migrating-to-gateway-api.md).
    "prefer-gateway-api": SWITCH => |stated, on| stated.host.prefers_gateway_api = on,
        Ignored, "`false`", "true";
};
