//! Annotations on routes and Gateways. They are the same as for Ingresses, but only Portcullis's
//! own prefix is supported.

use std::collections::BTreeMap;
use std::sync::Arc;

use portcullis_base::diagnostics::{Diagnostic, Finding, ObjectRef, Reason, Severity};
use portcullis_snippets::Snippet;
use portcullis_snippets::script::ScriptStatement;
use smallvec::SmallVec;

use crate::annotations::{self, AnnotationOptions, NGINX_PREFIX, OWN_PREFIX};
use crate::guard_annotations;
use crate::objects::{Kind, Metadata};
use crate::routes::gateway::alternative_to;
use crate::routes::{CanaryRole, Class, RouteOwner, RouteSet};

/// Returns `None` for a route without such annotations.
pub(super) fn read(
    owner: &RouteOwner,
    metadata: &Metadata,
    shared: &[Box<str>],
) -> Option<Arc<RouteSet>> {
    if metadata.annotations.is_empty() && metadata.labels.is_empty() {
        return None;
    }
    let set = read_all(owner, metadata, shared);
    (!set.own_annotations.is_empty() || !set.diagnostics.is_empty()).then(|| set.into())
}

/// Returns what to use instead, if an annotation is ignored on Gateway API objects.
fn hint_if_ignored(key: &str) -> Option<&'static str> {
    let (prefix, name) = key.split_once('/')?;
    match (prefix, alternative_to(name)) {
        (OWN_PREFIX | NGINX_PREFIX, Some(alternative)) => Some(alternative),
        // A guard under the wrong prefix is not ignored: it makes the route fail closed.
        (NGINX_PREFIX, None) if !annotations::closes_route(key) => {
            Some("use the prefix portcullis.dev")
        }
        _ => None,
    }
}

/// Reads a route's or Gateway's annotations into a route set without rules. `shared` lists the
/// variables that snippets outside the object assign for it.
pub(in crate::objects) fn read_all(
    owner: &RouteOwner,
    metadata: &Metadata,
    shared: &[Box<str>],
) -> RouteSet {
    let object = ObjectRef::new(owner.kind, &owner.name);
    let mut ignored: Vec<_> =
        annotations::misplaced::among_labels(&object, &metadata.labels).collect();

    let mut supported = BTreeMap::new();
    for (key, value) in &metadata.annotations {
        let Some(hint) = hint_if_ignored(key) else {
            supported.insert(key.clone(), value.clone());
            continue;
        };
        let field = annotations::field_of_key(key);
        let message = format!("The annotation has no effect on {}s: {hint}.", owner.kind);
        let finding = Finding::warning(Reason::UnsupportedAnnotation, message)
            .with_effect(annotations::misplaced::effect_of_ignoring(key, value));
        ignored.push(finding.at(object.clone(), field));
    }

    let options = AnnotationOptions::with_prefix(OWN_PREFIX);
    let mut read = annotations::read(&object, &supported, &options, shared);
    // These kinds relay connections as `ssl-passthrough` does, so `proxy-protocol` applies.
    read.stated.is_passed_through = matches!(owner.kind, Kind::TlsRoute | Kind::TcpRoute);
    let (_, mut effects, host_effects) = read.stated.finish(&[]);
    effects.identity = annotations::identity::read(&metadata.annotations, OWN_PREFIX, shared);

    // An HTTP listener does not know whether another listener has a certificate for the host, so
    // `ssl-redirect` always redirects.
    if effects.https.redirect == Some(true) {
        effects.https.force_redirect = Some(true);
    }

    let snippets = [
        ("server-snippet", host_effects.snippet.as_deref()),
        ("configuration-snippet", effects.snippet.as_deref()),
    ];
    ignored.extend(report_internal_location(&object, snippets));

    RouteSet {
        owner: owner.clone(),
        class: Class::None,
        role: CanaryRole::Main,
        hosts: SmallVec::new(),
        default: None,
        index: Default::default(),
        solvers: None,
        guards: guard_annotations::collect(&supported, OWN_PREFIX, &effects, &host_effects),
        effects: effects.into(),
        host_effects: host_effects.into(),
        tls: Default::default(),
        references: read.references.into_iter().collect(),
        diagnostics: read.diagnostics.into_iter().chain(ignored).collect(),
        own_annotations: read.own.into(),
        patterns: Default::default(),
    }
}

/// Warns about an `internal` location that no rewrite can reach. It is probably meant for
/// `X-Accel-Redirect`, which only Ingresses follow. Each snippet comes with the name of its
/// annotation.
fn report_internal_location(
    object: &ObjectRef,
    snippets: [(&str, Option<&Snippet>); 2],
) -> Option<Diagnostic> {
    let mut with_internal = None;
    for (annotation, snippet) in snippets {
        let Some(snippet) = snippet else { continue };
        let locations = snippet.locations.iter().map(|location| &*location.snippet);
        for block in locations.chain([snippet]) {
            if block.is_internal {
                with_internal = Some(annotation);
            } else if has_rewrite(&block.statements) {
                return None;
            }
        }
    }

    Some(Diagnostic::new(
        Severity::Warning,
        object.clone(),
        annotations::field_of(with_internal?, &[], OWN_PREFIX),
        Reason::UnsupportedAnnotation,
        "Only a rewrite reaches the internal location, because routes of the Gateway API do not \
         follow X-Accel-Redirect. If the backend sends that field, use an Ingress.",
    ))
}

fn has_rewrite(statements: &[ScriptStatement]) -> bool {
    statements.iter().any(|statement| match statement {
        ScriptStatement::If(_, branch) => has_rewrite(&branch.statements),
        ScriptStatement::Rewrite(_) => true,
        _ => false,
    })
}
