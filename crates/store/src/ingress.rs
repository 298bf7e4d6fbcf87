//! Translation of an Ingress into the route model. `compile` decides whether the routes are served
//! and resolves conflicts with other objects.

mod problems;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};

use portcullis_base::diagnostics::ObjectRef;
use portcullis_base::names::object::ObjectName;
use portcullis_base::names::{HostPattern, shared_name};
use smallvec::SmallVec;

use super::objects::{self, Ingress, IngressPath, IngressRule, Kind, PathType};
use crate::annotations::{self, AnnotationOptions, author_limits, identity, misplaced};
use crate::guard_annotations;
use crate::routes::effects::{Effects, HostEffects};
use crate::routes::references::{Reference, ReferenceUse};
use crate::routes::{
    Class, HostRules, PathRule, RouteOwner, RouteSet, RuleAction, RuleField, RuleIndex,
    ServiceBackend, SolverRules, TlsBinding, TlsBindings, TlsSecret,
};
use crate::solvers::SolverServices;

const CLASS_ANNOTATION: &str = "kubernetes.io/ingress.class";

/// Shared by all Ingresses without effective annotations, which are most of them.
static PLAIN: LazyLock<(Arc<Effects>, Arc<HostEffects>)> = LazyLock::new(Default::default);

/// The rules of an Ingress for one host.
#[derive(Default)]
struct WrittenHost<'a> {
    /// The position of the host's first rule.
    position: usize,
    /// The host's paths, each with the index of its rule.
    paths: Vec<(usize, &'a IngressPath)>,
}

type WrittenHosts<'a> = BTreeMap<HostPattern, WrittenHost<'a>>;

/// Translates an Ingress without considering Service labels, or variables from other objects and
/// the settings.
pub fn translate(ingress: &Ingress, options: &AnnotationOptions) -> RouteSet {
    translate_with(ingress, options, &SolverServices::default(), &[])
}

/// Translates an Ingress's annotations, rules and `spec.tls`, and then checks the result for
/// problems. `shared` lists the variables that snippets outside the Ingress assign for it.
pub(crate) fn translate_with(
    ingress: &Ingress,
    options: &AnnotationOptions,
    solver_services: &SolverServices,
    shared: &[Box<str>],
) -> RouteSet {
    let metadata = &ingress.metadata;
    let object = ObjectRef::new(Kind::Ingress, &metadata.name);
    let forbidden = problems::check_operator_limits(ingress, &object, options);

    // If the operator's limits forbid the Ingress, only the annotations that keep its hosts and
    // paths protected are read.
    let readable = match forbidden {
        Some(_) => &author_limits::remaining(&metadata.annotations),
        None => &metadata.annotations,
    };
    let read = annotations::read(&object, readable, options, shared);
    let mut diagnostics = read.diagnostics;
    diagnostics.extend(misplaced::among_labels(&object, &metadata.labels));

    // The paths of cert-manager's HTTP-01 solvers are kept separate, because guards do not apply to
    // them.
    let (mut written, mut for_solvers) = group_by_host(ingress, solver_services);

    // The solver label without a solver path exempts nothing from the guards, which its author may
    // not expect.
    if for_solvers.is_empty() {
        diagnostics.extend(problems::check_solver_label(ingress, &object));
    }
    if options.limits.forbids_catch_all {
        // `disable-catch-all` drops the rules without a host, including solver paths. That is not
        // reported for a forbidden Ingress, which already gets an error that covers all its rules.
        let removed = written.remove(&HostPattern::Any);
        let removed_solver = for_solvers.remove(&HostPattern::Any);
        if let Some(catch_all) = removed.or(removed_solver)
            && forbidden.is_none()
        {
            diagnostics.push(problems::catch_all_forbidden(&object, catch_all.position));
        }
    }

    let (role, mut effects, host_effects) = read.stated.finish(&written.keys().collect::<Vec<_>>());
    effects.sources.extends_default = metadata.name.site().is_some();
    effects.identity = identity::read(&metadata.annotations, &options.prefix, shared);

    // If the `default-backend` Service is also an ordinary backend, it may respond to an error page
    // request with protected content. The proxy then checks the route's guards first.
    if let Some(fallback) = &effects.backend.fallback {
        effects.errors.is_own_backend = has_backend(ingress, fallback);
    }
    let (plain_effects, plain_host_effects) = &*PLAIN;
    let effects = share_if_equal(effects, plain_effects);
    let host_effects = share_if_equal(host_effects, plain_host_effects);

    let builder = RuleBuilder {
        owner: &metadata.name,
        effects: &effects,
        is_forbidden: forbidden.is_some(),
    };
    let hosts = builder.hosts(written);
    let solvers = SolverRules::new(builder.hosts(for_solvers));

    // A default backend is a catch-all too. `check_operator_limits` has reported it if it is
    // forbidden.
    let default = match &ingress.default_backend {
        Some(backend) if !options.limits.forbids_catch_all => Some(builder.default_rule(backend)),
        _ => None,
    };

    let tls: TlsBindings = ingress
        .tls
        .iter()
        .map(|entry| binding(entry, &metadata.name))
        .collect();
    let mut references = read.references;
    references.extend(certificate_references(&tls));
    references.sort();
    references.dedup();

    let mut set = RouteSet {
        owner: RouteOwner {
            kind: Kind::Ingress,
            name: metadata.name.clone(),
            created: metadata.created,
        },
        class: class(ingress),
        role,
        index: RuleIndex::new(&hosts, default.as_ref()),
        hosts,
        default: default.map(Box::new),
        solvers,
        // All annotations count here, even if a limit is violated, because the author has not
        // removed them.
        guards: guard_annotations::collect(
            &metadata.annotations,
            &options.prefix,
            &effects,
            &host_effects,
        ),
        effects,
        host_effects,
        tls,
        references: references.into_iter().collect(),
        diagnostics: Box::default(),
        own_annotations: read.own.into(),
        patterns: Default::default(),
    };

    match forbidden {
        Some(why) => diagnostics.push(why),
        None => diagnostics.extend(problems::check_rules(ingress, &set)),
    }

    // A redirect or fixed response needs no backend.
    if !needs_no_backend(&set.effects) {
        diagnostics.extend(problems::check_missing_backends(ingress, &set));
    }

    // A canary is served with the certificates of its main Ingress, so its `spec.tls` is unused.
    if !set.is_canary() {
        diagnostics.extend(problems::check_tls(ingress, &set));
    }
    set.diagnostics = diagnostics.into();
    set
}

/// Groups the paths by host. Returns the hosts as they were before cert-manager added its solver
/// paths, and the solver paths separately.
fn group_by_host<'a>(
    ingress: &'a Ingress,
    solver_services: &SolverServices,
) -> (WrittenHosts<'a>, WrittenHosts<'a>) {
    let is_solver = |path: &IngressPath| solver_services.is_solver_path(ingress, path);
    // cert-manager adds a whole rule if the Ingress has none for the host.
    let is_added = |rule: &IngressRule| !rule.paths.is_empty() && rule.paths.iter().all(is_solver);

    let mut hosts = WrittenHosts::new();
    let mut for_solvers = WrittenHosts::new();
    for (position, rule) in ingress.rules.iter().enumerate() {
        // The decoder has reported invalid hosts.
        let Ok(host) = HostPattern::parse(rule.host.as_deref().unwrap_or("")) else {
            continue;
        };
        let first = || WrittenHost {
            position,
            paths: Vec::new(),
        };

        for path in rule.paths.iter().filter(|path| is_solver(path)) {
            let written = for_solvers.entry(host.clone()).or_insert_with(first);
            written.paths.push((rule.index, path));
        }
        if !is_added(rule) {
            let own = rule.paths.iter().filter(|path| !is_solver(path));
            let written = hosts.entry(host).or_insert_with(first);
            written.paths.extend(own.map(|path| (rule.index, path)));
        }
    }

    // Without rules, the default backend serves all hosts. A solver's own Ingress has neither
    // ordinary rules nor a default backend, so it must not match all hosts.
    let is_only_solver = !ingress.rules.is_empty() && ingress.default_backend.is_none();
    if ingress.rules.iter().all(is_added) && !is_only_solver {
        hosts.insert(HostPattern::Any, WrittenHost::default());
    }
    (hosts, for_solvers)
}

/// Returns whether any path or the default backend of an Ingress names `service`.
fn has_backend(ingress: &Ingress, service: &ObjectName) -> bool {
    let paths = ingress.rules.iter().flat_map(|rule| &rule.paths);
    let mut backends = paths
        .map(|path| &path.backend)
        .chain(&ingress.default_backend);
    backends.any(|backend| match backend {
        objects::IngressBackend::Service { name, .. } => **name == *service.name,
        _ => false,
    })
}

fn share_if_equal<T: PartialEq>(value: T, shared: &Arc<T>) -> Arc<T> {
    if value == **shared {
        shared.clone()
    } else {
        Arc::new(value)
    }
}

fn certificate_references(tls: &TlsBindings) -> impl Iterator<Item = Reference> {
    let secrets = tls.iter().filter_map(|entry| entry.secret.name());
    secrets.map(|secret| Reference {
        kind: Kind::Secret,
        name: secret.clone(),
        used_for: ReferenceUse::Certificates,
    })
}

/// Builds the rules of one Ingress.
struct RuleBuilder<'a> {
    owner: &'a ObjectName,
    effects: &'a Arc<Effects>,
    is_forbidden: bool,
}

impl RuleBuilder<'_> {
    fn hosts(&self, written: WrittenHosts<'_>) -> SmallVec<HostRules, 1> {
        written
            .into_iter()
            .map(|(host, written)| self.host_rules(host, &written))
            .collect()
    }

    fn host_rules(&self, host: HostPattern, written: &WrittenHost<'_>) -> HostRules {
        let rules = written
            .paths
            .iter()
            .map(|(rule, path)| self.path_rule(*rule, path));
        HostRules {
            host,
            written_at: written.position,
            rules: rules.collect(),
        }
    }

    fn path_rule(&self, rule: usize, path: &IngressPath) -> PathRule {
        let text = if path.path.is_empty() {
            "/"
        } else {
            &path.path
        };
        PathRule {
            field: RuleField::Path {
                rule,
                path: path.index,
            },
            path: shared_name(text),
            path_type: path.kind,
            answer: self.action(&path.backend),
            effects: self.effects.clone(),
        }
    }

    fn default_rule(&self, backend: &objects::IngressBackend) -> PathRule {
        PathRule {
            field: RuleField::DefaultBackend,
            path: "/".into(),
            path_type: PathType::Prefix,
            answer: self.action(backend),
            effects: self.effects.clone(),
        }
    }

    fn action(&self, backend: &objects::IngressBackend) -> RuleAction {
        use objects::IngressBackend::{Invalid, Missing, Resource, Service};

        // The paths must still match. Otherwise a shorter path would serve their requests without
        // their guards.
        if self.is_forbidden {
            return RuleAction::NotFound;
        }

        match backend {
            Service { name, port } => RuleAction::Forward(ServiceBackend {
                service: ObjectName::shared(&self.owner.namespace, name),
                port: port.clone(),
            }),
            Resource => RuleAction::NotFound,
            Missing if needs_no_backend(self.effects) => RuleAction::NotFound,
            Missing | Invalid => RuleAction::Refuse,
        }
    }
}

/// Returns the objects that an Ingress refers to, except Services.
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

/// Returns the class that an Ingress specifies.
pub fn class(ingress: &Ingress) -> Class {
    match (
        &ingress.class,
        ingress.metadata.annotations.get(CLASS_ANNOTATION),
    ) {
        (Some(class), _) => Class::Named(shared_name(class)),
        (None, Some(class)) => Class::Annotated(shared_name(class)),
        (None, None) => Class::None,
    }
}

/// Returns whether the gateway responds itself, so that the rules need no backend.
fn needs_no_backend(effects: &Effects) -> bool {
    effects.redirect.is_some() || effects.response.is_some()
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
        hosts: hosts.into_iter().collect(),
        secret: match &entry.secret {
            objects::TlsSecretName::Default => TlsSecret::Default,
            objects::TlsSecretName::Named(name) => {
                TlsSecret::Named(ObjectName::shared(&owner.namespace, name))
            }
            objects::TlsSecretName::Unusable => TlsSecret::Invalid,
        },
    }
}
