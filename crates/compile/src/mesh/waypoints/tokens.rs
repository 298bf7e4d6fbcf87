//! RequestAuthentications: the tokens that a waypoint verifies for its Services.

use std::collections::BTreeMap;
use std::sync::Arc;

use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Reason, Severity};
use portcullis_settings::Settings;
use portcullis_snapshot::access::authentication::AuthRule;
use portcullis_snapshot::access::providers::Provider;
use portcullis_snapshot::access::tokens::{MeshTokens, TokenUsage};
use portcullis_snapshot::mesh::mesh_services::WaypointRoutes;
use portcullis_snapshot::routing::closure::Cause;
use portcullis_snapshot::routing::hosts::{Route, RoutePolicy};
use portcullis_store::Store;
use portcullis_store::objects::{Kind, ObjectName, RequestAuthentication};

use crate::access::providers;
use crate::mesh::policies::Target;
use crate::mesh::workloads;

/// For one Service, of all objects together. Each request is searched for the tokens of all of them.
const MAX_RULES: usize = 64;

/// `None` closes the targets.
type Rules = Option<Arc<[(Arc<Provider>, TokenUsage)]>>;

#[derive(Clone, Default)]
pub(crate) struct Authentications(Arc<BTreeMap<Target, Vec<(ObjectName, Rules)>>>);

/// Those that apply to a Service.
pub(super) struct Applicable<'a>(BTreeMap<&'a ObjectName, &'a Rules>);

impl Authentications {
    pub(super) fn new(store: &Store, settings: &Settings, found: &mut Vec<Diagnostic>) -> Self {
        let (objects, mut by_target) = (
            store.request_authentications(),
            BTreeMap::<_, Vec<_>>::new(),
        );
        found.extend(workloads::outdated(
            Kind::RequestAuthentication,
            objects.outdated(),
        ));
        for object in objects.active() {
            let name = &object.metadata.name;
            let rules = compile(object, store, settings, found);
            let key = (Kind::RequestAuthentication, name);
            for target in Target::all_of(&settings.mesh_root_namespace, key, &object.targets, found)
            {
                by_target
                    .entry(target)
                    .or_default()
                    .push((name.clone(), rules.clone()));
            }
        }
        Self(by_target.into())
    }

    pub(super) fn targets(&self) -> impl Iterator<Item = &Target> {
        self.0.keys()
    }

    pub(super) fn targeting(&self, targets: &[Target]) -> Applicable<'_> {
        let all = targets
            .iter()
            .filter_map(|target| self.0.get(target))
            .flatten();
        Applicable(all.map(|(name, rules)| (name, rules)).collect())
    }
}

impl<'a> Applicable<'a> {
    pub fn names(&self) -> Vec<&'a ObjectName> {
        self.0.keys().copied().collect()
    }

    pub fn diagnose(&self, service: &ObjectName) -> Option<Diagnostic> {
        let name = self
            .0
            .keys()
            .next_back()
            .filter(|_| self.has_too_many_rules())?;
        let message = format!(
            "Service {service} has more than {MAX_RULES} jwtRules in all, so its requests get 503: merge the rules \
             of an issuer, or target single Services"
        );
        Some(about(
            name,
            Severity::Error,
            "spec.jwtRules",
            Reason::OverBudget,
            &message,
        ))
    }

    /// `usual` with the rules. `None` if there is no object.
    pub fn routes(&self, usual: &WaypointRoutes) -> Option<WaypointRoutes> {
        self.0.first_key_value()?;
        let all = self
            .0
            .values()
            .map(|rules| rules.as_deref())
            .collect::<Option<Vec<_>>>();
        let tokens = all
            .filter(|_| !self.has_too_many_rules())
            .map(|all| Arc::new(MeshTokens::new(all.concat().into())));
        let [http1, http2] = [&usual.http1, &usual.http2].map(|route| {
            let closure = || Cause::Object.of(ObjectRef::new(route.kind, &route.owner));
            let action = if tokens.is_some() {
                route.action.clone()
            } else {
                closure().into()
            };
            let mut policy = RoutePolicy::clone(&route.policy);
            tokens.iter().for_each(|tokens| {
                policy
                    .authentication
                    .set(AuthRule::MeshToken(tokens.clone()))
            });
            Arc::new(Route {
                action,
                policy: policy.into(),
                ..Route::clone(route)
            })
        });
        Some(WaypointRoutes { http1, http2 })
    }

    fn has_too_many_rules(&self) -> bool {
        self.0
            .values()
            .filter_map(|rules| rules.as_deref())
            .map(<[_]>::len)
            .sum::<usize>()
            > MAX_RULES
    }
}

fn compile(
    object: &RequestAuthentication,
    store: &Store,
    settings: &Settings,
    found: &mut Vec<Diagnostic>,
) -> Rules {
    let mut close = |field: &str, reason, problem: &dyn std::fmt::Display| {
        let message =
            format!("{problem}. Requests for its targets get 503 until this is corrected.");
        found.push(about(
            &object.metadata.name,
            Severity::Error,
            field,
            reason,
            &message,
        ));
    };
    if object.refused {
        close("spec", Reason::Invalid, &"The object is invalid");
        return None;
    }
    let rules = object
        .rules
        .iter()
        .enumerate()
        .map(|(at, (provider, usage))| {
            let provider = providers::resolve(provider, store, settings);
            let provider = provider
                .map_err(|error| close(&format!("spec.jwtRules[{at}]"), error.reason(), &error));
            Some((provider.ok()?, usage.clone()))
        });
    rules.collect()
}

fn about(
    name: &ObjectName,
    severity: Severity,
    field: &str,
    reason: Reason,
    message: &str,
) -> Diagnostic {
    Diagnostic::new(
        severity,
        ObjectRef::new(Kind::RequestAuthentication, name),
        field,
        reason,
        message,
    )
}
