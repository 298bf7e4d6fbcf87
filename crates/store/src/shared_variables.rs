//! Variables that an Ingress or a route reads but does not assign. They come from a snippet in the
//! settings, or from a peer's `server-snippet` on one of the object's hosts. Peers are in the same
//! namespace, and have the same class or a common parent. Variables never cross namespaces, because
//! one namespace could then choose another's backend or authentication URL.
//!
//! The translation of such an object depends on other objects. The store therefore keeps the
//! original object, and translates it at the end of a batch and whenever its variables appear or
//! disappear.

mod routes;

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::rc::Rc;
use std::sync::Arc;

use ahash::HashMap;
use portcullis_base::crash_marks::{Blame, mark};
use portcullis_base::names::HostPattern;
use portcullis_settings::Settings;
use portcullis_snippets::request_text::unknown_variables;

use crate::Store;
use crate::annotations::{ForeignVariables, foreign_variables};
use crate::budget::ObjectVersion;
use crate::ingress::{class, translate_with};
use crate::objects::{Ingress, Kind, ObjectName, RouteObject};
use crate::routes::gateway::ObjectKey;
use crate::routes::{Class, RouteSet};

/// Maximum number of shared variables per object. Each use of a variable searches the whole list.
const MAX_VARIABLES: usize = 256;
/// Maximum length in bytes of a name that an Ingress receives only because its ConfigMap could use
/// it.
const MAX_NAME: usize = 128;
/// An Ingress can read variables that it also assigns. The first round then installs it, and the
/// second reads them. A third round follows if it fails closed for exceeding a budget.
const ROUNDS: usize = 3;

/// Variable names, in lowercase.
type VariableNames = BTreeSet<Box<str>>;

#[derive(Default)]
pub(crate) struct SharedVariables {
    from_settings: VariableNames,
    /// Variables that the settings define, each with the variables that its definition needs.
    dependent: BTreeMap<Box<str>, Vec<Box<str>>>,
    forbids_snippets: bool,
    /// The readers, by namespace.
    readers: HashMap<Arc<str>, BTreeMap<ObjectKey, VariableReader>>,
    /// The routes whose `server-snippet` assigns variables, by namespace and hostname.
    assigning_routes: HashMap<(Arc<str>, HostPattern), BTreeSet<ObjectKey>>,
    /// Readers with a new version.
    new: BTreeSet<ObjectKey>,
    /// Namespaces whose variables may have changed.
    stale: BTreeSet<Arc<str>>,
}

/// An object that reads variables which it does not assign.
struct VariableReader {
    source: ReaderObject,
    foreign: ForeignVariables,
    /// The shared variables that its last translation used.
    known: Option<Vec<Box<str>>>,
}

enum ReaderObject {
    Ingress(Box<Ingress>),
    Route(Box<RouteObject>),
}

impl SharedVariables {
    /// Registers a reader. Its translation is deferred, because its variables may arrive later in
    /// this batch.
    fn add_reader(&mut self, key: ObjectKey, source: ReaderObject, foreign: ForeignVariables) {
        let reader = VariableReader {
            source,
            foreign,
            known: None,
        };
        let readers = self.readers.entry(key.1.namespace.clone()).or_default();
        readers.insert(key.clone(), reader);
        self.new.insert(key);
    }

    pub fn forget(&mut self, key: &ObjectKey) {
        let namespace = &key.1.namespace;
        let Some(readers) = self.readers.get_mut(namespace) else {
            return;
        };
        readers.remove(key);
        if readers.is_empty() {
            self.readers.remove(namespace);
        }
    }

    /// Records that a route set is added or removed, which may change the variables of readers.
    pub fn touch(&mut self, set: &RouteSet) {
        if !set.host_effects.variables.is_empty() {
            self.stale.insert(set.name().namespace.clone());
        }
    }

    /// Takes the readers that may need to be translated again.
    fn take_due(&mut self) -> BTreeSet<ObjectKey> {
        let mut due = take(&mut self.new);
        for namespace in take(&mut self.stale) {
            if let Some(readers) = self.readers.get(&namespace) {
                due.extend(readers.keys().cloned());
            }
        }
        due
    }
}

/// Returns whether an Ingress reads shared variables, which only [`Store::translate`] can supply.
pub fn reads_shared_variables(ingress: &Ingress) -> bool {
    foreign_variables(&ingress.metadata.annotations, MAX_VARIABLES).is_some()
}

/// The variables that `server-snippet`s assign, by namespace, host and peer group.
type VariableCache = HashMap<(Arc<str>, HostPattern, Peers), Rc<VariableNames>>;

#[derive(PartialEq, Eq, Hash)]
enum Peers {
    IngressesOf(Option<Box<str>>),
    RoutesOf(ObjectKey),
}

impl Store {
    /// Records which variables the snippets in the settings assign, and whether snippet annotations
    /// are allowed. A change marks all readers as stale.
    pub fn set_snippet_settings(&mut self, settings: &Settings) {
        let from_settings = lower_case(&settings.snippet_variables()).collect();
        let forbids_snippets = !settings.allow_snippet_annotations;
        let dependent = settings
            .dependent_variables()
            .map(|(name, needs)| (name.into(), needs.into()))
            .collect();

        let shared = &mut self.shared_variables;
        if shared.from_settings == from_settings
            && shared.forbids_snippets == forbids_snippets
            && shared.dependent == dependent
        {
            return;
        }

        shared.from_settings = from_settings;
        shared.forbids_snippets = forbids_snippets;
        shared.dependent = dependent;
        shared.stale.extend(shared.readers.keys().cloned());
    }

    /// Translates an Ingress with the variables of the other stored objects, without storing it.
    pub fn translate(&self, ingress: &Ingress) -> RouteSet {
        let foreign = foreign_variables(&ingress.metadata.annotations, MAX_VARIABLES);
        let except = Some(&ingress.metadata.name);
        let shared = foreign.map(|foreign| {
            let host_variables =
                self.ingress_host_variables(ingress, except, &mut VariableCache::default());
            self.variables_for(&foreign, &host_variables)
        });
        translate_with(
            ingress,
            &self.annotation_options,
            &self.solver_services,
            &shared.unwrap_or_default(),
        )
    }

    /// Translates an Ingress and submits it. If it reads shared variables, the translation is
    /// deferred to the end of the batch.
    pub(crate) fn put_ingress(&mut self, ingress: Ingress) {
        // A later change to a Service can turn one of these paths into a solver path.
        self.solver_services.track(&ingress);

        let key = (Kind::Ingress, ingress.metadata.name.clone());
        let shared = &mut self.shared_variables;
        let Some(foreign) = foreign_variables(&ingress.metadata.annotations, MAX_VARIABLES) else {
            shared.forget(&key);
            let set = translate_with(
                &ingress,
                &self.annotation_options,
                &self.solver_services,
                &[],
            );
            self.submit_version(ObjectVersion::Ingress(set.into()));
            return;
        };

        shared.add_reader(key, ReaderObject::Ingress(ingress.into()), foreign);
    }

    /// Translates the readers that are due, and admits the waiting versions.
    pub(crate) fn translate_and_admit(&mut self) {
        for _ in 0..ROUNDS {
            let mut cache = VariableCache::default();
            for key in self.shared_variables.take_due() {
                let _mark = mark(key.0, &key.1, Blame::Full);
                if let Some(version) = self.translate_reader(&key, &mut cache) {
                    self.submit_version(version);
                }
            }
            self.admit_waiting();
            if self.shared_variables.stale.is_empty() {
                return;
            }
        }
    }

    /// Translates a reader again: an Ingress or route whose annotations read variables that the
    /// settings or another object's snippet assign. Returns `None` if those variables have not
    /// changed since the last translation.
    fn translate_reader(
        &mut self,
        key: &ObjectKey,
        cache: &mut VariableCache,
    ) -> Option<ObjectVersion> {
        let namespace = &key.1.namespace;
        let reader = self.shared_variables.readers.get(namespace)?.get(key)?;
        let host_variables = match &reader.source {
            ReaderObject::Ingress(ingress) => self.ingress_host_variables(ingress, None, cache),
            ReaderObject::Route(object) => self.route_host_variables(&object.route, cache),
        };
        let variables = self.variables_for(&reader.foreign, &host_variables);
        if reader.known.as_ref() == Some(&variables) {
            return None;
        }

        let version = match &reader.source {
            ReaderObject::Ingress(ingress) => {
                let options = &self.annotation_options;
                let set = translate_with(ingress, options, &self.solver_services, &variables);
                ObjectVersion::Ingress(set.into())
            }
            ReaderObject::Route(object) => {
                ObjectVersion::Route(object.with_variables(&variables).into())
            }
        };
        let readers = self.shared_variables.readers.get_mut(namespace)?;
        readers.get_mut(key)?.known = Some(variables);
        Some(version)
    }

    /// Returns the variables in `foreign` that the settings or the hosts' snippets assign.
    /// `foreign.names` are the variables that an object reads without assigning them, and
    /// `foreign.own` are the ones that it assigns itself.
    fn variables_for(
        &self,
        foreign: &ForeignVariables,
        host_variables: &[Rc<VariableNames>],
    ) -> Vec<Box<str>> {
        let shared = &self.shared_variables;
        let assigned = [&shared.from_settings]
            .into_iter()
            .chain(host_variables.iter().map(Rc::as_ref));

        let is_assigned = |name: &str| {
            foreign.own.contains(name) || assigned.clone().any(|names| names.contains(name))
        };
        // A definition in `http-snippet` is usable only if its own variables are assigned.
        let is_defined = |name: &str| {
            let needs = shared.dependent.get(name);
            needs.is_some_and(|needs| needs.iter().all(|need| is_assigned(need)))
        };
        let mut variables: Vec<_> = foreign
            .names
            .iter()
            .filter(|name| is_assigned(name) || is_defined(name))
            .cloned()
            .collect();

        // The ConfigMap in `auth-proxy-set-headers` (`has_field_map`) could use any variable.
        // Built-in variables are left out, because the other annotations keep the gateway's value
        // even if a snippet overrides it.
        if foreign.has_field_map {
            let further = assigned.flatten().take(MAX_VARIABLES);
            variables.extend(further.filter(|name| is_custom(name)).cloned());
        }
        variables
    }

    /// Returns the variables that peers assign in a `server-snippet`, for each host of an Ingress.
    /// The stored version of the Ingress `except` is ignored.
    ///
    /// Peers have the same namespace and class. Variables never cross namespaces, because one
    /// namespace could then choose another's backend or authentication URL.
    fn ingress_host_variables(
        &self,
        ingress: &Ingress,
        except: Option<&ObjectName>,
        cache: &mut VariableCache,
    ) -> Vec<Rc<VariableNames>> {
        if self.shared_variables.forbids_snippets {
            return Vec::new();
        }

        let namespace = &ingress.metadata.name.namespace;
        let class = class(ingress);

        // The `server-snippet` of a canary never runs, so it assigns nothing. An Ingress without a
        // class may end up with any class, so it counts as a peer.
        let is_assigning = |set: &&Arc<RouteSet>| {
            set.name().namespace == *namespace
                && Some(set.name()) != except
                && !set.is_canary()
                && may_be_same_class(&set.class, &class)
        };

        let mut host_variables = Vec::new();
        for host in ingress_hosts(ingress) {
            // The key lacks `except`, so a cache must not be shared between different values of it.
            let peers = Peers::IngressesOf(class_name(&class).map(Box::from));
            let key = (namespace.clone(), host, peers);
            let names = cache.entry(key).or_insert_with_key(|(_, host, _)| {
                let names = self
                    .routes_by_host
                    .get(host)
                    .filter_map(|name| self.routes.get(name))
                    .filter(is_assigning)
                    .flat_map(|set| lower_case(&set.host_effects.variables));
                Rc::new(names.collect())
            });
            if !names.is_empty() {
                host_variables.push(names.clone());
            }
        }
        host_variables
    }
}

fn ingress_hosts(ingress: &Ingress) -> BTreeSet<HostPattern> {
    let written = ingress
        .rules
        .iter()
        .map(|rule| rule.host.as_deref().unwrap_or_default());
    let catch_all = ingress.rules.is_empty().then_some("");
    written
        .chain(catch_all)
        .filter_map(|host| HostPattern::parse(host).ok())
        .collect()
}

/// Returns whether `name` is within the length limit and is not a built-in variable.
pub fn is_custom(name: &str) -> bool {
    name.len() <= MAX_NAME && unknown_variables(&format!("${name}"), &[]).next().is_some()
}

fn may_be_same_class(one: &Class, other: &Class) -> bool {
    match (class_name(one), class_name(other)) {
        (Some(one), Some(other)) => one == other,
        _ => true,
    }
}

fn class_name(class: &Class) -> Option<&str> {
    match class {
        Class::Named(name) | Class::Annotated(name) => Some(name),
        Class::None => None,
    }
}

fn lower_case(names: &[Box<str>]) -> impl Iterator<Item = Box<str>> {
    names.iter().map(|name| name.to_ascii_lowercase().into())
}
