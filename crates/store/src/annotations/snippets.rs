//! Snippets of nginx configuration, parsed by [`portcullis_snippets`]. An unsupported snippet makes
//! the routes fail closed, because it may restrict access.

use std::collections::{BTreeMap, BTreeSet};

use portcullis_base::diagnostics::NginxPart;
use portcullis_base::names::object::{ObjectName, ServicePortRef};
use portcullis_snapshot::routing::fail_closed::FailClosedCause;
use portcullis_snapshot::tls::client_auth::VerifyClient;
use portcullis_snippets::places::VariableContext;
use portcullis_snippets::proxying::UpstreamService;
use portcullis_snippets::request_text::unknown_variables;
use portcullis_snippets::{BlockContext, Snippet, SnippetOrigin};

use super::row::AccessRole::{Guard, OptionOf};
use super::row::OnInvalid::Closes;
use super::row::{Annotation, AnnotationValue, InvalidValue, OnInvalid, ValueReader, annotations};
use super::stated::Stated;
use super::{access, backend_tls, client_certificates};
use crate::routes::ServiceBackend;
use crate::routes::effects::PassedService;
use crate::routes::guards::GuardClass::ChecksRequest;

const EXPECTS: &str = "a list of supported nginx directives";

/// A snippet with the name of its object.
type OwnedSnippet = (Snippet, ObjectName);

/// Also returns whether the annotation has Portcullis's own prefix.
const SERVER_SNIPPET: ValueReader<(OwnedSnippet, bool)> = ValueReader {
    expects: EXPECTS,
    read: |value| Ok((parse(value, BlockContext::Server)?, value.is_own)),
};
const ROUTE_SNIPPET: ValueReader<OwnedSnippet> = ValueReader {
    expects: EXPECTS,
    read: |value| parse(value, BlockContext::Route),
};
const AUTH_SNIPPET: ValueReader<OwnedSnippet> = ValueReader {
    expects: EXPECTS,
    read: |value| parse(value, BlockContext::Login),
};

/// Parses a snippet, and records the directives and variables in it that have no effect.
fn parse(
    value: &mut AnnotationValue<'_>,
    context: BlockContext,
) -> Result<OwnedSnippet, InvalidValue> {
    let origin = SnippetOrigin::Annotation {
        namespace: &value.owner.namespace,
        variables: value.variables,
    };
    let snippet = Snippet::parse(value.text, context, origin)?;
    value.report_unset_variables(&snippet.gaps);
    if !snippet.left_out.is_empty() {
        for name in &snippet.left_out {
            value
                .ignored_parts
                .push(NginxPart::Directive(name.to_string().into()));
        }
        let names = snippet.left_out.join(", ");
        value.without_effect.push(format!(
            "These directives are not supported and have no effect: {names}."
        ));
        if names.contains("proxy_cache") {
            let advice = "For a cache, see docs/companions.md#a-cache.";
            value.without_effect.push(advice.into());
        }
    }
    Ok((snippet, value.owner.clone()))
}

/// Returns the variables that an annotation assigns, if it is a snippet.
pub(super) fn assigned_variables(name: &str, text: &str) -> Vec<Box<str>> {
    if ROWS.iter().any(|row| row.name == name) {
        Snippet::variables_in(text)
    } else {
        Vec::new()
    }
}

/// The variables that an object's annotations read but do not assign.
pub(crate) struct ForeignVariables {
    /// The variable names, in lower case.
    pub names: BTreeSet<Box<str>>,
    /// The variables that the annotations assign, in lower case.
    pub own: BTreeSet<Box<str>>,
    /// An annotation names a header ConfigMap, which can read more variables.
    pub has_field_map: bool,
}

/// Finds at most `limit` variables that the annotations read but do not assign. Returns `None` if
/// there cannot be any.
pub(crate) fn foreign_variables(
    annotations: &BTreeMap<String, String>,
    limit: usize,
) -> Option<ForeignVariables> {
    let all = annotations
        .iter()
        .filter_map(|(key, text)| Some((key.split_once('/')?.1, text)));

    // This annotation names a ConfigMap whose values can read variables too. They are not known
    // here, so the object counts as a reader even if no name is found.
    let has_field_map = all
        .clone()
        .any(|(name, _)| name == "auth-proxy-set-headers");

    // `of_annotation` knows the plain values that take variables, but not the snippets. `ROWS` adds
    // those.
    let takes_variables = |name| {
        VariableContext::of_annotation(name).is_some() || ROWS.iter().any(|row| row.name == name)
    };
    let texts = all.filter(|(name, text)| text.contains('$') && takes_variables(*name));
    let unknown = texts
        .clone()
        .flat_map(|(_, text)| unknown_variables(text, &[]));
    let read: BTreeSet<Box<str>> = unknown
        .map(|name| name.to_ascii_lowercase().into())
        .collect();

    // Snippets are only searched for assignments if an unknown variable is read at all.
    let mut own = BTreeSet::<Box<str>>::new();
    if !read.is_empty() {
        let assigned = texts.flat_map(|(name, text)| assigned_variables(name, text));
        own.extend(assigned.map(|name| name.to_ascii_lowercase().into()));
    }

    let names: BTreeSet<_> = read.difference(&own).take(limit).cloned().collect();
    (has_field_map || !names.is_empty()).then_some(ForeignVariables {
        names,
        own,
        has_field_map,
    })
}

/// Handles an invalid `server-snippet`. The whole host fails closed, because the snippet may
/// protect other objects' routes on it.
const CLOSES_HOSTS: OnInvalid = OnInvalid::ClosesWith(|stated| {
    stated.route.refusal = Some(FailClosedCause::Annotation("server-snippet"));
    stated.host.refusal = Some(FailClosedCause::Annotation("server-snippet"));
});

/// Applies the directives that are equivalent to annotations. As with the annotations, an invalid
/// list of TLS versions or cipher suites is ignored.
fn apply_directives(
    directives: &[(&str, impl AsRef<str>)],
    owner: &ObjectName,
    stated: &mut Stated,
) {
    for (name, text) in directives {
        let mut rows = backend_tls::ROWS
            .iter()
            .chain(client_certificates::ROWS)
            .chain(access::ROWS);
        if let Some(row) = rows.find(|row| row.name == *name) {
            _ = (row.apply)(&mut AnnotationValue::new(text.as_ref(), owner), stated);
        }
    }
}

/// Records the Services, zones and named locations that a snippet refers to.
fn record_references(
    annotation: &'static str,
    (snippet, owner): &OwnedSnippet,
    stated: &mut Stated,
) {
    stated.route.snippet_annotation = Some(annotation);
    let passed = |UpstreamService { service, port }: &UpstreamService| PassedService {
        annotation,
        backend: ServiceBackend {
            service: service.clone(),
            port: ServicePortRef::Number(*port),
        },
        is_foreign: service.namespace != owner.namespace,
    };
    stated
        .route
        .zones
        .extend(snippet.zones.iter().map(|zone| (annotation, zone.clone())));
    stated.route.pages.extend(
        snippet
            .missing_pages()
            .map(|name| (annotation, name.into())),
    );
    stated
        .route
        .passed
        .extend(snippet.services.iter().map(passed));
}

/// Applies a `server-snippet`. Each route's location has its own limits and timeouts, so the
/// server's values only apply to the locations in the snippet.
fn apply_server_snippet(stated: &mut Stated, (owned, is_own): (OwnedSnippet, bool)) {
    record_references("server-snippet", &owned, stated);
    stated.host.locations_keep_all_guards = is_own;

    // The gRPC directives apply too, because other Ingresses on the host can have gRPC backends.
    let (snippet, owner) = owned;
    let mut inherited = Stated::default();
    apply_directives(&snippet.annotations, &owner, &mut inherited);
    apply_directives(&snippet.grpc_annotations, &owner, &mut inherited);

    // The Ingress's annotations take precedence over the snippet's server-level directives.
    if let Some(tls) = inherited.route.backend.tls {
        stated.route.backend.tls =
            Some(tls.inherited_by(stated.route.backend.tls.as_deref()).into());
        stated.host.backend_tls = Some(tls);
    }

    let own = &mut stated.host.client_certificates;
    let inherited = inherited.host.client_certificates;
    own.needs_no_ca = own.verify.is_none() && inherited.verify == Some(VerifyClient::OptionalNoCa);
    own.verify = own.verify.or(inherited.verify);
    own.depth = own.depth.or(inherited.depth);

    stated.tls_options.limit = snippet.suites;
    stated.host.snippet = Some(snippet.into());
}

fn apply_route_snippet(stated: &mut Stated, owned: OwnedSnippet) {
    record_references("configuration-snippet", &owned, stated);

    let (snippet, owner) = owned;
    let is_grpc = stated.route.backend.protocol().is_http2();
    apply_directives(&snippet.annotations, &owner, stated);
    if is_grpc {
        apply_directives(&snippet.grpc_annotations, &owner, stated);
    }

    // Here the directives take precedence over the annotations.
    let options = snippet.proxy;
    let policy = &mut stated.route.policy;
    if let Some(size) = options.max_body {
        policy.max_body = Some((size > 0).then_some(size));
    }
    policy.connect_timeout = options.connect_timeout.or(policy.connect_timeout);
    policy.read_timeout = options.read_timeout.or(policy.read_timeout);
    policy.send_timeout = options.send_timeout.or(policy.send_timeout);

    stated.route.snippet = Some(snippet.into());
}

pub const ROWS: &[Annotation] = annotations! {
    /// nginx configuration for every route on the Ingress's hosts, including routes from other
    /// Ingresses. See the [supported directives and variables](snippets.md). If you use an
    /// unsupported one that might restrict access, requests get 503, and the diagnostic names it
    /// and suggests an alternative. The snippet doesn't apply to ACME challenges. On a host owned
    /// by [another namespace](shared-hosts.md), it applies only to your own namespace's paths. The
    /// `allow-snippet-annotations` setting can forbid all snippet annotations.
    "server-snippet": SERVER_SNIPPET => apply_server_snippet,
        CLOSES_HOSTS, "none", "location = /internal { deny all; }", Guard(ChecksRequest);
    /// nginx configuration for the Ingress's routes. See [nginx snippets](snippets.md).
    "configuration-snippet": ROUTE_SNIPPET => apply_route_snippet,
        Closes, "none", "more_set_headers \"X-Frame-Options: DENY\";", Guard(ChecksRequest);
    /// nginx configuration for requests to `auth-url`. Supports `proxy_set_header`, `set`,
    /// `auth_request_set`, `if` and `return`. The status from a `return` is treated as the
    /// authentication service's response.
    "auth-snippet": AUTH_SNIPPET => |stated, owned| {
            record_references("auth-snippet", &owned, stated);
            stated.login.snippet = Some(owned.0.into());
        },
        Closes, "none", "proxy_set_header X-Tenant $host;", OptionOf(&["auth-url"]);
};
