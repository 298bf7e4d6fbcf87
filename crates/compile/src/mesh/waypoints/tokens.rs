//! RequestAuthentications: the tokens that a waypoint verifies for its Services.

use std::collections::BTreeMap;
use std::sync::Arc;

use portcullis_base::diagnostics::{Diagnostic, Effect, Finding, ObjectRef, Reason};
use portcullis_settings::Settings;
use portcullis_snapshot::access::authentication::AuthRule;
use portcullis_snapshot::access::providers::IdentityProvider;
use portcullis_snapshot::access::tokens::{MeshTokens, TokenUsage};
use portcullis_snapshot::mesh::mesh_services::WaypointRoutes;
use portcullis_snapshot::routing::fail_closed::FailClosedCause;
use portcullis_snapshot::routing::hosts::{Route, RoutePolicy};
use portcullis_store::Store;
use portcullis_store::objects::{Kind, ObjectName, RequestAuthentication};

use crate::access::providers;
use crate::mesh::pod_tokens::MAX_RULES;
use crate::mesh::policies::WaypointTarget;
use crate::mesh::workloads;

/// The `jwtRules` of one object. `None` stands for an unusable object, which makes its targets fail
/// closed.
type JwtRules = Option<Arc<[(Arc<IdentityProvider>, TokenUsage)]>>;

/// The compiled RequestAuthentications, by target.
#[derive(Clone, Default)]
pub(crate) struct Authentications(Arc<BTreeMap<WaypointTarget, Vec<(ObjectName, JwtRules)>>>);

/// The RequestAuthentications that apply to one Service.
pub(super) struct ServiceAuthentications<'a>(BTreeMap<&'a ObjectName, &'a JwtRules>);

impl Authentications {
    pub(super) fn new(store: &Store, settings: &Settings, found: &mut Vec<Diagnostic>) -> Self {
        let objects = store.request_authentications();
        found.extend(workloads::outdated(
            Kind::RequestAuthentication,
            objects.outdated(),
        ));

        let mut by_target = BTreeMap::<_, Vec<_>>::new();
        for object in objects.active() {
            let name = &object.metadata.name;
            let rules = compile(object, store, settings, found);
            let key = (Kind::RequestAuthentication, name);
            for target in WaypointTarget::parse_all(
                &settings.mesh_root_namespace,
                key,
                &object.targets,
                found,
            ) {
                by_target
                    .entry(target)
                    .or_default()
                    .push((name.clone(), rules.clone()));
            }
        }
        Self(by_target.into())
    }

    pub(super) fn targets(&self) -> impl Iterator<Item = &WaypointTarget> {
        self.0.keys()
    }

    pub(super) fn targeting(&self, targets: &[WaypointTarget]) -> ServiceAuthentications<'_> {
        let all = targets
            .iter()
            .filter_map(|target| self.0.get(target))
            .flatten();
        ServiceAuthentications(all.map(|(name, rules)| (name, rules)).collect())
    }
}

impl<'a> ServiceAuthentications<'a> {
    pub fn names(&self) -> Vec<&'a ObjectName> {
        self.0.keys().copied().collect()
    }

    pub fn diagnose(&self, service: &ObjectName) -> Option<Diagnostic> {
        if !self.has_too_many_rules() {
            return None;
        }

        let name = self.0.keys().next_back()?;
        let message = format!(
            "Service {service} has more than {MAX_RULES} jwtRules in all: merge the rules of an \
             issuer, or target single Services"
        );
        let object = ObjectRef::new(Kind::RequestAuthentication, name);
        Some(
            Finding::error(Reason::OverBudget, message)
                .with_effect(Effect::UNAVAILABLE)
                .at(object, "spec.jwtRules"),
        )
    }

    /// Returns the `usual` routes with token verification added, or `None` if no object applies.
    pub fn routes(&self, usual: &WaypointRoutes) -> Option<WaypointRoutes> {
        if self.0.is_empty() {
            return None;
        }

        let tokens = self.tokens();
        let [http1, http2] = [&usual.http1, &usual.http2].map(|usual| {
            let mut route = Route::clone(usual);
            let mut policy = RoutePolicy::clone(&usual.policy);
            match &tokens {
                Some(tokens) => policy
                    .authentication
                    .set(AuthRule::MeshToken(tokens.clone())),
                // The rules cannot be enforced, so the Service fails closed.
                None => {
                    let closure =
                        FailClosedCause::Object.of(ObjectRef::new(usual.kind, &usual.owner));
                    route.action = closure.into();
                }
            }
            route.policy = policy.into();
            Arc::new(route)
        });
        Some(WaypointRoutes { http1, http2 })
    }

    /// Returns the combined rules of all objects, or `None` if they cannot be enforced.
    fn tokens(&self) -> Option<Arc<MeshTokens>> {
        if self.has_too_many_rules() {
            return None;
        }
        let all: Option<Vec<_>> = self.0.values().map(|rules| rules.as_deref()).collect();
        Some(Arc::new(MeshTokens::new(all?.concat().into())))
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

/// Resolves the issuer of each of the `jwtRules`. One unusable rule makes the whole object
/// unusable.
fn compile(
    object: &RequestAuthentication,
    store: &Store,
    settings: &Settings,
    found: &mut Vec<Diagnostic>,
) -> JwtRules {
    let mut close = |field: &str, finding: Finding| {
        let object = ObjectRef::new(Kind::RequestAuthentication, &object.metadata.name);
        found.push(finding.with_effect(Effect::UNAVAILABLE).at(object, field));
    };

    // `refused` marks an object that failed validation. The result `None` makes its requests fail
    // closed, because ignoring it would skip the token check.
    if object.refused {
        close(
            "spec",
            Finding::error(Reason::Invalid, "The object is invalid"),
        );
        return None;
    }

    let mut rules = Vec::new();
    for (index, (provider, usage)) in object.rules.iter().enumerate() {
        match providers::resolve(provider, store, settings) {
            Ok(provider) => rules.push((provider, usage.clone())),
            Err(error) => {
                let finding =
                    Finding::error(error.reason(), error.to_string()).with_repair(error.repair());
                close(&format!("spec.jwtRules[{index}]"), finding);
                return None;
            }
        }
    }
    Some(rules.into())
}
