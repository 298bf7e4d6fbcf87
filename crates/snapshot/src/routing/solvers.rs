//! cert-manager's HTTP-01 solvers (`docs/adr/0080-solvers-are-no-routes.md`).
//!
//! They are stored apart from the hosts, so that nothing about a host depends on them.

use std::sync::Arc;

use portcullis_base::names::HostPattern;
use portcullis_base::names::kind::Kind;

use super::gateways::{SiteKey, specificity};
use super::host_tree::HostTree;
use super::hosts::Route;
use crate::Snapshot;

const PREFIX: &str = "/.well-known/acme-challenge/";
/// The tokens of known CAs have at most 64 characters.
const MAX_TOKEN: usize = 255;
/// A SHA-256 digest in base64url (RFC 8555, section 8.1).
const THUMBPRINT_LENGTH: usize = 43;

/// The solvers of each host, sorted by path.
pub type Solvers = HostTree<Arc<[Http01Solver]>>;

/// A solver on one port.
pub struct Http01Solver {
    /// A route that forwards, and has no guard, rewrite or header rule.
    pub route: Arc<Route>,
    pub site: SiteKey,
    /// The ID of the listener that has the solver's host on that port.
    pub listener: Option<Arc<str>>,
}

/// The token of an HTTP-01 challenge (RFC 8555, section 8.3). It has only base64url characters, so
/// its path has no other reading.
#[derive(Clone, Copy)]
pub struct Http01Token<'a>(&'a str);

impl<'a> Http01Token<'a> {
    /// Returns `None` unless `path` is exactly a challenge path.
    #[inline]
    pub fn of_path(path: &'a str) -> Option<Self> {
        let token = path.strip_prefix(PREFIX)?;
        let is_valid = (1..=MAX_TOKEN).contains(&token.len()) && is_base64url(token.as_bytes());
        is_valid.then_some(Self(token))
    }

    /// Returns the key authorization for this token, if `body` is one. Whitespace may follow it.
    pub fn key_authorization(self, body: &[u8]) -> Option<&[u8]> {
        let text = body.trim_ascii_end();
        let thumbprint = text.strip_prefix(self.0.as_bytes())?.strip_prefix(b".")?;
        (thumbprint.len() == THUMBPRINT_LENGTH && is_base64url(thumbprint)).then_some(text)
    }
}

fn is_base64url(text: &[u8]) -> bool {
    text.iter()
        .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'))
}

impl Snapshot {
    /// Returns the route of the solver for the canonical `name` and exactly `path`.
    pub fn solver(&self, site: SiteKey, name: &str, path: &str) -> Option<&Arc<Route>> {
        for solvers in self.solvers.covering(Some(name)) {
            let first = solvers.partition_point(|solver| &*solver.route.path < path);
            let found = solvers
                .iter()
                .skip(first)
                .take_while(|solver| &*solver.route.path == path)
                .find(|solver| solver.site == site);

            if let Some(solver) = found
                && self.answers_for(solver, name)
            {
                return Some(&solver.route);
            }
        }
        None
    }

    /// Returns whether `solver` may answer for `name`. A solver was checked only against the owner
    /// and listener of its own host, so one with a wildcard or no host gets no name that belongs to
    /// a narrower host or listener.
    fn answers_for(&self, solver: &Http01Solver, name: &str) -> bool {
        let own = &solver.route.host;
        if let HostPattern::Exact(_) = own {
            return true;
        }
        // An Ingress wildcard covers only one label.
        if solver.route.kind == Kind::Ingress && !own.matches(name) {
            return false;
        }

        let listener = self.gateways.listener(solver.site, Some(name));
        let serving = self.host_pattern(solver.site, Some(name));
        listener.map(|listener| &listener.id) == solver.listener.as_ref()
            && serving.is_none_or(|serving| specificity(serving) <= specificity(own))
    }

    /// Returns the routes of all solvers, once for each of their ports.
    pub fn solver_routes(&self) -> impl Iterator<Item = &Arc<Route>> {
        let all = self.solvers.values().flat_map(|solvers| solvers.iter());
        all.map(|solver| &solver.route)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::routing::paths::canonical_path;

    #[test]
    fn a_key_authorization_is_the_token_and_a_thumbprint() {
        let token = Http01Token::of_path("/.well-known/acme-challenge/a-1").unwrap();
        let valid = format!("a-1.{}", "_".repeat(THUMBPRINT_LENGTH));
        for body in [valid.clone(), format!("{valid}\r\n")] {
            assert_eq!(
                token.key_authorization(body.as_bytes()),
                Some(valid.as_bytes())
            );
        }

        for body in [
            String::new(),
            "a-1.".into(),
            format!(" {valid}"),
            format!("{valid}a"),
            format!("{valid}\na"),
            valid.replace("a-1", "a-2"),
            valid.replace('_', "<"),
        ] {
            assert_eq!(token.key_authorization(body.as_bytes()), None, "{body}");
        }
    }

    proptest! {
        #[test]
        fn the_path_of_a_token_is_one_canonical_segment(rest in r"[a-c_./%;\\ ?-]{0,6}") {
            let path = format!("{PREFIX}{rest}");
            if Http01Token::of_path(&path).is_some() {
                prop_assert!(!rest.is_empty() && !rest.contains(['/', '.', '%', ';']));
                prop_assert_eq!(&*canonical_path(&path).unwrap(), &*path);
            }
        }
    }
}
