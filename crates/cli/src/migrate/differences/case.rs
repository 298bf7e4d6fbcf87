//! The input of a condition, and searches for an affected request.

use std::collections::HashMap;

use portcullis_base::names::HostPattern;
use portcullis_settings::Settings;
use portcullis_snapshot::backends::clusters::ClusterMap;
use portcullis_snippets::request_text::split_name;
use portcullis_store::Store;
use portcullis_store::objects::Ingress;
use portcullis_store::routes::RouteSet;

use super::HostIngresses;
use crate::migrate::controller::NginxController;
use crate::migrate::served::{IngressRoute, annotation, url};

/// An Ingress with its compiled routes.
pub struct IngressCase<'a> {
    pub ingress: &'a Ingress,
    /// The Ingress's route set. Unlike a route's policy, it has the options even if a Secret is
    /// missing from the input.
    pub set: &'a RouteSet,
    pub routes: &'a [IngressRoute<'a>],
    pub hosts: &'a HashMap<HostPattern, HostIngresses<'a>>,
    pub store: &'a Store,
    pub clusters: &'a ClusterMap,
    pub settings: &'a Settings,
    pub controller: &'a NginxController,
}

impl IngressCase<'_> {
    /// Returns the URL of the first affected route.
    pub(super) fn find(&self, is_affected: impl Fn(&IngressRoute<'_>) -> bool) -> Option<String> {
        self.routes
            .iter()
            .find(|served| is_affected(served))
            .map(IngressRoute::own_url)
    }

    /// Returns any URL of the Ingress if `is_affected` is true.
    pub(super) fn url_if(&self, is_affected: bool) -> Option<String> {
        if !is_affected {
            return None;
        }
        if let Some(served) = self.routes.first() {
            return Some(served.own_url());
        }

        // A canary has no routes of its own.
        let rules = self.set.hosts.first()?;
        Some(url(&rules.host, !self.set.tls.is_empty(), "/"))
    }

    pub(super) fn annotation(&self, name: &str) -> Option<&str> {
        annotation(self.ingress, name)
    }

    /// Returns whether any annotation value contains one of `texts`, ignoring case.
    pub(super) fn mentions(&self, texts: &[&str]) -> bool {
        let mut values = self
            .ingress
            .metadata
            .annotations
            .values()
            .map(|value| value.to_ascii_lowercase());
        values.any(|value| texts.iter().any(|text| value.contains(text)))
    }

    /// Returns whether any annotation uses the variable `name`.
    pub(super) fn reads(&self, name: &str) -> bool {
        let values = self.ingress.metadata.annotations.values();
        let mut variables = values.flat_map(|value| value.split('$').skip(1));
        variables.any(|text| split_name(text).0.eq_ignore_ascii_case(name))
    }

    /// Returns a URL on the first host whose Ingresses satisfy `are_affected`.
    pub(super) fn on_host(&self, are_affected: fn(&HostIngresses<'_>) -> bool) -> Option<String> {
        self.find_host(|served| self.host_is(&served.host.pattern, are_affected))
    }

    /// Works like [`find`](Self::find), but checks only the first route of each host.
    pub(super) fn find_host(
        &self,
        is_affected: impl Fn(&IngressRoute<'_>) -> bool,
    ) -> Option<String> {
        let mut hosts = self
            .routes
            .chunk_by(|a, b| a.host.pattern == b.host.pattern)
            .filter_map(<[_]>::first);
        hosts
            .find(|served| is_affected(served))
            .map(IngressRoute::own_url)
    }

    pub(super) fn host_is(
        &self,
        host: &HostPattern,
        condition: impl Fn(&HostIngresses<'_>) -> bool,
    ) -> bool {
        self.hosts.get(host).is_some_and(condition)
    }
}
