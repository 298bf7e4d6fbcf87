//! Route policies: the options of a route set, completed with the defaults. Shared by rules with the same options.

use std::rc::Rc;
use std::sync::Arc;

use ahash::HashMap;
use portcullis_settings::Settings;
use portcullis_settings::snippets::header_rules::HeaderRules;
use portcullis_settings::snippets::request_text::RequestText;
use portcullis_snapshot::external_auth::ExternalAuth;
use portcullis_snapshot::hosts::{HttpsRedirect, RoutePolicy};
use portcullis_store::Store;
use portcullis_store::routes::effects::{Effects, RouteDefaults};

use crate::derived::{Change, Derived, Identity};
use crate::{backend_tls, contents, header_fields};

/// The setting that closes routes if it is invalid.
pub(crate) const GLOBAL_AUTH: &str = "global-auth-url";

#[derive(Clone)]
pub(crate) struct Resolved {
    pub policy: Arc<RoutePolicy>,
    /// For paths that are never redirected to HTTPS.
    pub unredirected: Arc<RoutePolicy>,
    /// An annotation that cannot be enforced: all requests are rejected.
    pub refusal: Option<&'static str>,
    /// Access is restricted, so requests that an invalid path could have matched are rejected.
    pub restricts_access: bool,
}

/// Depends only on the settings and their ConfigMaps, so it is kept between compiles.
pub(crate) struct PolicyDefaults {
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

pub(crate) struct RoutePolicies<'a> {
    store: &'a Store,
    settings: &'a Settings,
    defaults: Arc<PolicyDefaults>,
    /// The external authentication of all routes that do not refuse it; an error closes them.
    global_auth: Option<Result<Arc<ExternalAuth>, ()>>,
    /// By their effects.
    resolved: HashMap<Identity, Resolved>,
    /// By the effects without TLS.
    with_tls: HashMap<Identity, Arc<Effects>>,
    pub derived: Rc<Derived>,
}

impl<'a> RoutePolicies<'a> {
    pub fn new(store: &'a Store, settings: &'a Settings, defaults: Arc<PolicyDefaults>) -> Self {
        let global_auth = contents::global_auth(store, settings).map(|auth| auth.map_err(drop));
        Self {
            store,
            settings,
            defaults,
            global_auth,
            resolved: HashMap::default(),
            with_tls: HashMap::default(),
            derived: Rc::default(),
        }
    }

    /// `policy` for a path in the setting `no-auth-locations`.
    pub fn without_global_auth(&self, mut policy: Arc<RoutePolicy>, effects: &Effects) -> Arc<RoutePolicy> {
        if self.global_auth.is_none() || effects.login.is_some() {
            return policy;
        }
        self.derived.change(&mut policy, Change::NoGlobalAuth, |policy| policy.external_auth = None);
        policy
    }

    /// The same with the controller class of ingress-nginx, where annotations do not require a login either.
    pub fn without_login(&self, mut policy: Arc<RoutePolicy>) -> Arc<RoutePolicy> {
        if policy.auth.is_none() && policy.external_auth.is_none() {
            return policy;
        }
        self.derived.change(&mut policy, Change::NoLogin, |policy| {
            policy.auth = None;
            // The backend trusts these fields, so a client must not send them on this path either.
            for name in policy.external_auth.take().iter().flat_map(|auth| &auth.response_fields) {
                let rules = Arc::make_mut(policy.headers.get_or_insert_default());
                rules.request.insert(0, (name.clone(), RequestText::literal("")));
            }
        });
        policy
    }

    /// The policy of routes without options.
    pub fn plain(&self) -> &Arc<RoutePolicy> {
        &self.defaults.plain.policy
    }

    pub fn of(&mut self, effects: &Arc<Effects>) -> &Resolved {
        if !self.resolved.contains_key(&Identity::of(effects)) {
            let resolved = self.resolve(effects);
            self.resolved.insert(Identity::of(effects), resolved);
        }
        self.resolved.get(&Identity::of(effects)).unwrap_or(&self.defaults.plain)
    }

    /// The policy for `effects`, and the annotation that closes their routes.
    pub fn with_refusal(&mut self, effects: &Arc<Effects>) -> (Arc<RoutePolicy>, Option<&'static str>) {
        let resolved = self.of(effects);
        (resolved.policy.clone(), resolved.refusal)
    }

    /// `effects` for a backend that terminates TLS.
    pub fn with_tls(&mut self, effects: &Arc<Effects>) -> Arc<Effects> {
        let known = self.with_tls.entry(Identity::of(effects));
        known.or_insert_with(|| backend_tls::with_tls(effects).into()).clone()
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
            || policy.authenticates()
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
