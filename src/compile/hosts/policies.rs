//! Route policies: the options of a route set, completed with the defaults. Shared by rules with the same options.

use std::sync::Arc;

use ahash::HashMap;

use crate::compile::{contents, header_fields};
use crate::routes::effects::{Effects, RouteDefaults};
use crate::settings::Settings;
use crate::snapshot::external_auth::ExternalAuth;
use crate::snapshot::hosts::{HttpsRedirect, RoutePolicy};
use crate::snippets::header_rules::HeaderRules;
use crate::store::Store;

/// The setting that closes routes if it is invalid.
pub(in crate::compile) const GLOBAL_AUTH: &str = "global-auth-url";

#[derive(Clone)]
pub(in crate::compile) struct Resolved {
    pub policy: Arc<RoutePolicy>,
    /// For paths that are never redirected to HTTPS.
    pub unredirected: Arc<RoutePolicy>,
    /// An annotation that cannot be enforced: all requests are rejected.
    pub refusal: Option<&'static str>,
    /// Access is restricted, so requests that an invalid path could have matched are rejected.
    pub restricts_access: bool,
}

/// Depends only on the settings and their ConfigMaps, so it is kept between compiles.
pub(in crate::compile) struct PolicyDefaults {
    options: RouteDefaults,
    /// Without any options, as for most routes.
    plain: Resolved,
}

impl PolicyDefaults {
    pub fn new(store: &Store, settings: &Settings, options: RouteDefaults) -> Arc<Self> {
        let options = RouteDefaults { headers: header_fields::defaults(store, settings), ..options };
        Arc::new(Self { plain: Resolved::new(Effects::default().over(&options), None, false), options })
    }

    /// The rules of `add-headers` and `proxy-set-headers`.
    pub fn headers(&self) -> Option<Arc<HeaderRules>> {
        (!self.options.headers.is_empty()).then(|| Arc::new(self.options.headers.clone()))
    }
}

pub(in crate::compile) struct RoutePolicies<'a> {
    store: &'a Store,
    settings: &'a Settings,
    defaults: Arc<PolicyDefaults>,
    /// The external authentication of all routes that do not refuse it; an error closes them.
    global_auth: Option<Result<Arc<ExternalAuth>, ()>>,
    /// By address; the effects live as long as the store.
    resolved: HashMap<*const Effects, Resolved>,
}

impl<'a> RoutePolicies<'a> {
    pub fn new(store: &'a Store, settings: &'a Settings, defaults: Arc<PolicyDefaults>) -> Self {
        let global_auth = contents::global_auth(store, settings).map(|auth| auth.map_err(drop));
        Self { store, settings, defaults, global_auth, resolved: HashMap::default() }
    }

    /// `policy` for a path in the setting `no-auth-locations`.
    pub fn without_global_auth(&self, policy: Arc<RoutePolicy>, effects: &Effects) -> Arc<RoutePolicy> {
        if self.global_auth.is_none() || effects.login.is_some() {
            return policy;
        }
        Arc::new(RoutePolicy { external_auth: None, ..(*policy).clone() })
    }

    /// The policy of routes without options.
    pub fn plain(&self) -> &Arc<RoutePolicy> {
        &self.defaults.plain.policy
    }

    pub fn of(&mut self, effects: &'a Arc<Effects>) -> &Resolved {
        if !self.resolved.contains_key(&Arc::as_ptr(effects)) {
            let resolved = self.resolve(effects);
            self.resolved.insert(Arc::as_ptr(effects), resolved);
        }
        self.resolved.get(&Arc::as_ptr(effects)).unwrap_or(&self.defaults.plain)
    }

    fn resolve(&self, effects: &Effects) -> Resolved {
        if self.global_auth.is_none() && *effects == Effects::default() {
            return self.defaults.plain.clone();
        }
        // A forbidden snippet must not answer requests before the route refuses them.
        let mut policy = match &effects.snippet {
            Some(_) if !self.settings.allow_snippet_annotations => {
                Effects { snippet: None, ..effects.clone() }.over(&self.defaults.options)
            }
            _ => effects.over(&self.defaults.options),
        };
        let missing = contents::resolve(effects, self.store, self.settings, &mut policy).err();
        let mut refusal = effects.refusal.or(missing);
        let is_global = effects.login.is_none() && effects.global_login.unwrap_or(true);
        match self.global_auth.as_ref().filter(|_| is_global) {
            None => {}
            Some(Ok(auth)) => policy.external_auth = Some(auth.clone()),
            Some(Err(())) => refusal = refusal.or(Some(GLOBAL_AUTH)),
        }
        let restricts_access = refusal.is_some()
            || policy.auth.is_some()
            || policy.external_auth.is_some()
            || policy.limits.is_some()
            || policy.snippet != self.defaults.plain.policy.snippet
            || policy.sources != self.defaults.plain.policy.sources;
        if policy == *self.defaults.plain.policy {
            return Resolved { refusal, restricts_access, ..self.defaults.plain.clone() };
        }
        Resolved::new(policy, refusal, restricts_access)
    }
}

impl Resolved {
    fn new(policy: RoutePolicy, refusal: Option<&'static str>, restricts_access: bool) -> Self {
        let unredirected = RoutePolicy { redirect: HttpsRedirect::Exempt, snippet: None, ..policy.clone() };
        Self { policy: policy.into(), unredirected: unredirected.into(), refusal, restricts_access }
    }
}
