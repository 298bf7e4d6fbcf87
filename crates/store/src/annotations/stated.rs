//! The parsed values of an object's annotations, before they are converted to effects on routes and
//! hosts.

mod canary;
mod cors;
mod fixed_response;
mod login;
mod mirror;
mod password;
mod redirects;
mod replacements;
mod sessions;

use portcullis_base::names::HostPattern;
use portcullis_snapshot::access::limits::{Limits, StatedLimits};
use portcullis_tls::policy::TlsOptions;

use self::canary::StatedCanary;
use self::cors::StatedCors;
use self::fixed_response::StatedResponse;
pub use self::login::Lifetimes;
use self::login::StatedLogin;
use self::mirror::Mirroring;
use self::password::Auth;
use self::redirects::Redirects;
use self::replacements::StatedReplacements;
use self::sessions::Sessions;
use crate::routes::CanaryRole;
use crate::routes::effects::{Effects, HostEffects, StatedPassthrough};

/// The parsed annotation values. A row writes directly to `route` or `host`, or to one of the other
/// fields if its value only has an effect together with others.
#[derive(Debug, Default, PartialEq)]
pub struct Stated {
    pub route: Effects,
    pub host: HostEffects,
    pub redirects: Redirects,
    pub response: StatedResponse,
    pub replacements: StatedReplacements,
    pub auth: Auth,
    pub login: StatedLogin,
    pub limits: StatedLimits,
    pub cors: StatedCors,
    pub tls_options: TlsOptions,
    pub is_passed_through: bool,
    pub passthrough: StatedPassthrough,
    pub sessions: Sessions,
    pub mirror: Mirroring,
    pub canary: StatedCanary,
}

impl Stated {
    /// Returns the object's role and its effects on routes and hosts. `hosts` lists the hosts in
    /// its rules.
    pub fn finish(mut self, hosts: &[&HostPattern]) -> (CanaryRole, Effects, HostEffects) {
        // `pages` lists the named locations (`@name`) that the route expects from the settings. One
        // that the object's own `server-snippet` defines need not come from there.
        if let Some(snippet) = &self.host.snippet {
            self.route
                .pages
                .retain(|(_, name)| snippet.page(name).is_none());
        }

        let effects = Effects {
            redirect: self.redirects.for_all_paths(),
            response: self.response.finish(),
            replacements: self.replacements.finish(),
            password: self.auth.finish(),
            login: self.login.finish(),
            limits: Limits::new(&self.limits),
            // A global rate limit needs both a request count and a window. These two flags record
            // that one is missing, for a later diagnostic. A count of 0 means no limit, and needs
            // no window.
            lacks_rate_window: self.limits.global.requests > Some(0)
                && self.limits.global.window.is_none(),
            lacks_global_rate: self.limits.global.requests.is_none()
                && self.limits.global.window.is_some(),
            cors: self.cors.finish(),
            hash_by: self.sessions.hashing(),
            affinity: self.sessions.finish(),
            mirror: self.mirror.finish(),
            ..self.route
        };

        let host_effects = HostEffects {
            tls_options: Some(self.tls_options).filter(|options| *options != TlsOptions::default()),
            passthrough: self.is_passed_through.then_some(self.passthrough),
            app_root: self.redirects.for_root(),
            redirected: if self.redirects.from_to_www {
                www_counterparts(hosts)
            } else {
                Box::default()
            },
            ..self.host
        };

        (self.canary.finish(), effects, host_effects)
    }
}

/// Returns each host with `www.` added or removed, except names that are already in `hosts`.
fn www_counterparts(hosts: &[&HostPattern]) -> Box<[HostPattern]> {
    let known: ahash::HashSet<_> = hosts.iter().copied().collect();
    let partner = |host: &&HostPattern| match host {
        HostPattern::Exact(name) => name.with_or_without_www().map(HostPattern::Exact),
        HostPattern::Wildcard(_) | HostPattern::Any => None,
    };
    hosts
        .iter()
        .filter_map(partner)
        .filter(|partner| !known.contains(partner))
        .collect()
}
