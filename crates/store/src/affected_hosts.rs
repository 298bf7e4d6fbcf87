//! The hosts that the location of a diagnostic applies to: those of its rule, its TLS entry or its
//! listener, or else all hosts of the object.

use portcullis_base::diagnostics::{Diagnostic, ObjectRef};
use portcullis_base::names::HostPattern;
use portcullis_base::names::kind::Kind;

use crate::Store;
use crate::objects::written_hosts::one_or_all;
use crate::routes::{HostRules, RouteSet, RuleField};

impl Store {
    /// Adds the hosts of the stored object, unless the diagnostic names its own.
    pub fn add_hosts(&self, diagnostic: &mut Diagnostic) {
        if diagnostic.hosts.is_empty()
            && let Some(hosts) = self.hosts_at(diagnostic)
        {
            diagnostic.set_hosts(hosts.into_iter().cloned());
        }
    }

    fn hosts_at(&self, diagnostic: &Diagnostic) -> Option<Vec<&HostPattern>> {
        let ObjectRef { kind, id } = diagnostic.object.as_ref()?;
        let objects = self.gateways();
        let listeners = match kind {
            Kind::Ingress => return Some(of_ingress(self.routes_of(id)?, diagnostic)),
            Kind::BackendTlsPolicy => {
                let services = objects.tls_policy(id)?.services();
                let keys = services.flat_map(|target| {
                    objects.routes_using(&(Kind::Service, target.object.name.clone()))
                });
                return Some(
                    keys.filter_map(|key| objects.route(&key))
                        .flat_map(|route| &route.hosts)
                        .collect(),
                );
            }
            Kind::Gateway => &objects.gateway(id)?.listeners,
            Kind::ListenerSet => &objects.listener_set(id)?.listeners,
            _ => return Some(objects.route(&(*kind, id.clone()))?.hosts.iter().collect()),
        };
        let listeners = one_or_all(listeners, diagnostic.index_in("spec.listeners"));
        Some(listeners.iter().map(|listener| &listener.host).collect())
    }
}

fn of_ingress<'a>(set: &'a RouteSet, diagnostic: &Diagnostic) -> Vec<&'a HostPattern> {
    if let Some(index) = diagnostic.index_in("spec.tls")
        && let Some(entry) = set.tls.iter().find(|entry| entry.index == index)
        && !entry.hosts.is_empty()
    {
        return entry.hosts.iter().collect();
    }

    let Some(index) = diagnostic.index_in("spec.rules") else {
        return set.hosts.iter().map(|rules| &rules.host).collect();
    };
    // `written_at` finds only the first of several rules with the same host.
    let first = set.hosts.iter().find(|rules| rules.written_at == index);
    let rules = first.or_else(|| set.hosts.iter().find(|rules| has_rule(rules, index)));
    Vec::from_iter(rules.map(|rules| &rules.host))
}

fn has_rule(host: &HostRules, index: usize) -> bool {
    let mut fields = host.rules.iter().map(|rule| rule.field);
    fields.any(|field| matches!(field, RuleField::Path { rule, .. } if rule == index))
}
