//! Translation of an Ingress into the route model. `compile` decides whether the routes are served and resolves
//! conflicts with other objects.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};

use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Reason, Severity};
use portcullis_base::few::Few;
use portcullis_base::names::object::ObjectName;
use portcullis_base::names::{HostPattern, shared_name};

use super::objects::{self, Ingress, IngressPath, IngressRule, Kind, PathType};
use crate::annotations::{self, AnnotationOptions, author_limits};
use crate::guard_annotations;
use crate::routes::effects::{Effects, HostEffects};
use crate::routes::references::{Reference, Use};
use crate::routes::{
    Class, HostRules, Owner, RouteSet, Rule, RuleAction, RuleField, RuleIndex, ServiceBackend,
    TlsBinding, TlsBindings, TlsSecret,
};

const CLASS_ANNOTATION: &str = "kubernetes.io/ingress.class";
/// Further ones are not reported: a warning takes thirty times the memory of its rule.
const MAX_EMPTY_RULES: usize = 1000;

/// Shared by all Ingresses without effective annotations, which are most of them.
static PLAIN: LazyLock<(Arc<Effects>, Arc<HostEffects>)> = LazyLock::new(Default::default);

/// Paths of one host, each with the index of its rule.
type Paths<'a> = Vec<(usize, &'a IngressPath)>;

/// Without the variables of other objects and of the settings.
pub fn translate(ingress: &Ingress, options: &AnnotationOptions) -> RouteSet {
    translate_with(ingress, options, &[])
}

/// `shared` are the variables that snippets outside the Ingress assign for it.
pub(crate) fn translate_with(
    ingress: &Ingress,
    options: &AnnotationOptions,
    shared: &[Box<str>],
) -> RouteSet {
    let metadata = &ingress.metadata;
    let object = ObjectRef::new(Kind::Ingress, &metadata.name);
    let forbidden = forbidden(ingress, &object, options);
    let remaining = forbidden
        .as_ref()
        .map(|_| author_limits::remaining(&metadata.annotations));
    let annotations::ReadAnnotations {
        stated,
        mut references,
        mut diagnostics,
        own,
    } = annotations::read(
        &object,
        remaining.as_ref().unwrap_or(&metadata.annotations),
        options,
        shared,
    );
    diagnostics.extend(annotations::misplaced::among_labels(
        &object,
        &metadata.labels,
    ));

    let mut written = BTreeMap::<HostPattern, (usize, Paths<'_>)>::new();
    for (position, rule) in ingress.rules.iter().enumerate() {
        // The decoder has reported invalid hosts.
        let Ok(host) = HostPattern::parse(rule.host.as_deref().unwrap_or("")) else {
            continue;
        };
        let (_, paths) = written
            .entry(host)
            .or_insert_with(|| (position, Vec::new()));
        paths.extend(rule.paths.iter().map(|path| (rule.index, path)));
    }
    if ingress.rules.is_empty() {
        written.insert(HostPattern::Any, (0, Vec::new()));
    }
    if options.limits.forbids_catch_all
        && let Some((position, _)) = written
            .remove(&HostPattern::Any)
            .filter(|_| forbidden.is_none())
    {
        let message = "The setting disable-catch-all forbids rules without a host, so they are not served: add a host.";
        diagnostics.push(Diagnostic::new(
            Severity::Error,
            object.clone(),
            format!("spec.rules[{position}]"),
            Reason::ForbiddenByOperator,
            message,
        ));
    }

    let (role, mut effects, host_effects) = stated.finish(&written.keys().collect::<Vec<_>>());
    effects.errors.is_own_backend = effects.backend.fallback.as_ref().is_some_and(|pages| {
        let of_paths = ingress.rules.iter().flat_map(|rule| &rule.paths).map(|path| &path.backend);
        let mut backends = of_paths.chain(&ingress.default_backend);
        backends
            .any(|it| matches!(it, objects::IngressBackend::Service { name, .. } if **name == *pages.name))
    });
    let (plain_effects, plain_host_effects) = &*PLAIN;
    let effects = if effects == **plain_effects {
        plain_effects.clone()
    } else {
        Arc::new(effects)
    };
    let host_effects = if host_effects == **plain_host_effects {
        plain_host_effects.clone()
    } else {
        Arc::new(host_effects)
    };

    // The paths stay claimed: otherwise a shorter one would serve them without their guards.
    let answer = |backend: &objects::IngressBackend| match forbidden {
        Some(_) => RuleAction::NotFound,
        None => answer(backend, &metadata.name, &effects),
    };
    let rule = |(rule, path): &(usize, &IngressPath)| Rule {
        field: RuleField::Path {
            rule: *rule,
            path: path.index,
        },
        path: shared_name(if path.path.is_empty() {
            "/"
        } else {
            &path.path
        }),
        path_type: path.kind,
        answer: answer(&path.backend),
        effects: effects.clone(),
    };
    let hosts = written
        .into_iter()
        .map(|(host, (written_at, paths))| HostRules {
            host,
            written_at,
            rules: paths.iter().map(rule).collect(),
        });
    let default = ingress
        .default_backend
        .as_ref()
        .filter(|_| !options.limits.forbids_catch_all)
        .map(|backend| Rule {
            field: RuleField::DefaultBackend,
            path: "/".into(),
            path_type: PathType::Prefix,
            answer: answer(backend),
            effects: effects.clone(),
        });
    let tls: TlsBindings = ingress
        .tls
        .iter()
        .map(|entry| binding(entry, &metadata.name))
        .collect();
    references.extend(
        tls.iter()
            .filter_map(|entry| entry.secret.name())
            .map(|secret| Reference {
                kind: Kind::Secret,
                name: secret.clone(),
                used_for: Use::Certificates,
            }),
    );
    references.sort();
    references.dedup();

    let hosts: Few<_> = hosts.collect();
    let mut set = RouteSet {
        owner: Owner {
            kind: Kind::Ingress,
            name: metadata.name.clone(),
            created: metadata.created,
        },
        class: class(ingress),
        role,
        index: RuleIndex::new(&hosts, default.as_ref()),
        hosts,
        default: default.map(Box::new),
        guards: guard_annotations::among(&metadata.annotations, &options.prefix, &effects),
        effects,
        host_effects,
        tls,
        references: references.into(),
        diagnostics: Box::default(),
        own_annotations: own.into(),
        patterns: Default::default(),
    };
    diagnostics.extend(forbidden.map_or_else(|| about_rules(ingress, &set), |why| vec![why]));
    if !responds(&set.effects) {
        diagnostics.extend(missing_backends(ingress, &set));
    }
    if !set.is_canary() {
        diagnostics.extend(about_tls(ingress, &set));
    }
    set.diagnostics = diagnostics.into();
    set
}

/// Why the limits of the operator forbid an Ingress.
fn forbidden(
    ingress: &Ingress,
    object: &ObjectRef,
    options: &AnnotationOptions,
) -> Option<Diagnostic> {
    let (field, why) = match options
        .limits
        .broken_by(&ingress.metadata.annotations, &options.prefix)
    {
        Some((key, why)) => (annotations::field_of_key(key), why),
        None if options.limits.forbids_catch_all && ingress.default_backend.is_some() => (
            "spec.defaultBackend".into(),
            "disable-catch-all forbids a default backend".into(),
        ),
        None => return None,
    };
    let message =
        format!("The setting {why}. The paths of the Ingress get 404 until you remove it.");
    Some(Diagnostic::new(
        Severity::Error,
        object.clone(),
        field,
        Reason::ForbiddenByOperator,
        message,
    ))
}

/// Objects that an Ingress refers to, except Services.
pub fn named_objects(
    ingress: &Ingress,
    options: &AnnotationOptions,
) -> BTreeSet<(Kind, ObjectName)> {
    let references = translate(ingress, options).references;
    references
        .iter()
        .map(|reference| (reference.kind, reference.name.clone()))
        .collect()
}

pub(crate) fn class(ingress: &Ingress) -> Class {
    match (
        &ingress.class,
        ingress.metadata.annotations.get(CLASS_ANNOTATION),
    ) {
        (Some(class), _) => Class::Named(shared_name(class)),
        (None, Some(class)) => Class::Annotated(shared_name(class)),
        (None, None) => Class::None,
    }
}

fn answer(backend: &objects::IngressBackend, owner: &ObjectName, effects: &Effects) -> RuleAction {
    match backend {
        objects::IngressBackend::Service { name, port } => RuleAction::Forward(ServiceBackend {
            service: ObjectName::shared(&owner.namespace, name),
            port: port.clone(),
        }),
        objects::IngressBackend::Resource => RuleAction::NotFound,
        objects::IngressBackend::Missing if responds(effects) => RuleAction::NotFound,
        objects::IngressBackend::Missing | objects::IngressBackend::Invalid => RuleAction::Refuse,
    }
}

/// Whether the rules need no backend.
fn responds(effects: &Effects) -> bool {
    effects.redirect.is_some() || effects.response.is_some()
}

fn missing_backends(ingress: &Ingress, set: &RouteSet) -> Vec<Diagnostic> {
    let paths = ingress
        .rules
        .iter()
        .flat_map(|rule| rule.paths.iter().map(|path| (rule.index, path)));
    let missing = paths.filter(|(_, path)| path.backend == objects::IngressBackend::Missing);
    let report = |(rule, path): (usize, &IngressPath)| {
        let field = RuleField::Path {
            rule,
            path: path.index,
        }
        .to_string();
        let message = "The path has no backend, so its requests get 503. Add backend.service, or an annotation \
                       such as permanent-redirect or fixed-response-status.";
        Diagnostic::new(
            Severity::Error,
            set.object(),
            field,
            Reason::MissingField,
            message,
        )
    };
    missing.take(MAX_EMPTY_RULES).map(report).collect()
}

fn binding(entry: &objects::IngressTls, owner: &ObjectName) -> TlsBinding {
    let mut hosts: Vec<_> = entry
        .hosts
        .iter()
        .filter_map(|written| HostPattern::parse(&written.host).ok())
        .collect();
    hosts.sort_unstable();
    TlsBinding {
        index: entry.index,
        hosts: hosts.into(),
        secret: match &entry.secret {
            objects::TlsSecretName::Default => TlsSecret::Default,
            objects::TlsSecretName::Named(name) => {
                TlsSecret::Named(ObjectName::shared(&owner.namespace, name))
            }
            objects::TlsSecretName::Unusable => TlsSecret::Invalid,
        },
    }
}

fn about_rules(ingress: &Ingress, set: &RouteSet) -> Vec<Diagnostic> {
    let mut found = Vec::new();
    let mut warn = |field: String, reason, message: &str| {
        found.push(set.warning(field, reason, message));
    };
    let empty = ingress
        .rules
        .iter()
        .filter(|rule| rule.paths.is_empty() && set.default.is_none());
    for rule in empty.take(MAX_EMPTY_RULES) {
        let field = format!("spec.rules[{}].http.paths", rule.index);
        let message = if responds(&set.effects) {
            "The rule has no paths. For the redirect or fixed response to cover the host, add the path / with pathType Prefix."
        } else {
            "The rule has no paths and the Ingress no default backend, so its requests get 404. Add a path or spec.defaultBackend."
        };
        warn(field, Reason::EmptyRule, message);
    }
    let is_split = |(first, second): &(&IngressRule, &IngressRule)| {
        first.host.is_some()
            && first.paths.is_empty()
            && second.host.is_none()
            && !second.paths.is_empty()
    };
    for (_, rule) in ingress
        .rules
        .iter()
        .zip(ingress.rules.iter().skip(1))
        .filter(is_split)
        .take(MAX_EMPTY_RULES)
    {
        let message = "the rule has no host and so serves all hosts; if its paths are meant for the host of the rule \
                       before it, remove the - in front of http";
        warn(
            format!("spec.rules[{}]", rule.index),
            Reason::SplitRule,
            message,
        );
    }
    for rule in set
        .rules()
        .filter(|rule| rule.answer == RuleAction::NotFound && !responds(&rule.effects))
    {
        let field = match rule.field {
            RuleField::Path { .. } => format!("{}.backend.resource", rule.field),
            RuleField::DefaultBackend => format!("{}.resource", rule.field),
        };
        warn(
            field,
            Reason::ResourceBackend,
            "Resource backends are not supported, so requests get 404. Use a Service.",
        );
    }
    found
}

/// Problems in `spec.tls` that do not depend on other objects.
fn about_tls(ingress: &Ingress, set: &RouteSet) -> Vec<Diagnostic> {
    if set.tls.is_empty() {
        return Vec::new();
    }
    if set.named_hosts().next().is_none()
        && set.tls.iter().any(|entry| entry.secret.name().is_some())
    {
        let message = "rules without a host are served with the default certificate: add a host to the rules to use this Secret";
        return vec![set.warning("spec.tls", Reason::TlsIgnored, message)];
    }
    let effects = &set.host_effects;
    let own = set.hosts.iter().map(|rules| &rules.host);
    let served = own.chain(&*effects.redirected).chain(&*effects.aliases);
    let useful: BTreeSet<_> = served
        .clone()
        .cloned()
        .chain(served.filter_map(HostPattern::wildcard))
        .collect();
    let mut found = Vec::new();
    for entry in &ingress.tls {
        for written in &entry.hosts {
            let Ok(host) = HostPattern::parse(&written.host) else {
                continue;
            };
            if useful.contains(&host) {
                continue;
            }
            let field = format!("spec.tls[{}].hosts[{}]", entry.index, written.index);
            let message = "no rule has this host, so the certificate is not used for it: add a rule or remove the host";
            found.push(set.warning(field, Reason::TlsHostWithoutRule, message));
        }
    }
    found
}
