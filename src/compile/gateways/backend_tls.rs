//! BackendTLSPolicies: TLS from the gateway to Services.

use std::collections::HashMap;
use std::sync::Arc;

use super::certificates::authorities;
use super::verdicts::{ACCEPTED, Condition, ConditionResult, GatewayProblem, RESOLVED_REFS, condition};
use crate::names::kind::Kind;
use crate::names::object::ObjectName;
use crate::snapshot::hosts::BackendTls;
use crate::store::Store;
use crate::store::objects::BackendTlsPolicy;
use crate::tls::client::{self, BackendTrust, ClientTls};
use crate::tls::keys::KeyPair;

type Compiled = Result<Arc<BackendTls>, GatewayProblem>;

/// Cache for one compile, by policy and digest of the client certificate.
#[derive(Default)]
pub(super) struct TlsPolicies(HashMap<(ObjectName, Option<[u8; 32]>), Compiled>);

impl TlsPolicies {
    /// Compiles the policy of a port, otherwise that of the whole Service.
    pub fn of(
        &mut self,
        store: &Store,
        service: &ObjectName,
        port: Option<&str>,
        own: Option<&KeyPair>,
    ) -> Option<Compiled> {
        let policy = oldest(store, service, port).or_else(|| oldest(store, service, None))?;
        let key = (policy.metadata.name.clone(), own.map(|own| own.digest));
        Some(self.0.entry(key).or_insert_with(|| compile(store, policy, own).0).clone())
    }
}

fn oldest<'a>(
    store: &'a Store,
    service: &ObjectName,
    port: Option<&str>,
) -> Option<&'a Arc<BackendTlsPolicy>> {
    let mut policies = store.gateways().tls_policies_of(service).into_iter();
    policies.find(|policy| {
        policy.services().any(|it| it.object.name == *service && it.section.as_deref() == port)
    })
}

pub(super) fn conditions(store: &Store, policy: &Arc<BackendTlsPolicy>) -> Vec<Condition> {
    let (compiled, resolved) = compile(store, policy, None);
    let targets = policy.services().try_for_each(|target| {
        let (name, section) = (&target.object.name, target.section.as_deref());
        if let Some(older) = oldest(store, name, section).filter(|oldest| !Arc::ptr_eq(oldest, policy)) {
            let message =
                format!("The older BackendTLSPolicy {} applies to Service {name}.", older.metadata.name);
            return Err(GatewayProblem::new("Conflicted", message));
        }
        let message = match (store.service(name), section) {
            (None, _) => format!("Service {name} does not exist."),
            (Some(service), Some(port)) if service.ports.iter().all(|it| it.name.as_deref() != section) => {
                format!("Service {name} has no port named {port}.")
            }
            _ => return Ok(()),
        };
        Err(GatewayProblem::new("TargetNotFound", message))
    });
    vec![condition(ACCEPTED, &targets.and(compiled.map(drop))), condition(RESOLVED_REFS, &resolved)]
}

/// Also returns the condition `ResolvedRefs`.
fn compile(store: &Store, policy: &BackendTlsPolicy, own: Option<&KeyPair>) -> (Compiled, ConditionResult) {
    let owner = (Kind::BackendTlsPolicy, policy.metadata.name.clone());
    let (accepted, resolved) = match authorities(store, &owner, &policy.authorities, "InvalidKind") {
        _ if policy.uses_public_roots => (Ok(BackendTrust::Public), Ok(())),
        (ca, resolved) if policy.names.is_empty() => {
            (ca.map(|ca| BackendTrust::IssuedBy(ca, usize::MAX)), resolved)
        }
        (ca, resolved) => (ca.map(|ca| BackendTrust::Named(ca, policy.names.clone().into())), resolved),
    };
    let compiled = accepted.and_then(|accepted| {
        if let Some(fields) = &policy.not_understood {
            return Err(GatewayProblem::not_understood(fields, "requests to its Services get 500"));
        }
        let options =
            client::BackendTlsOptions { own, accepted, versions: &[], ciphers: &[], sends_name: true };
        let tls = ClientTls::to_backends(&options);
        let tls =
            tls.map_err(|error| GatewayProblem::new("Invalid", format!("TLS cannot be used: {error}.")))?;
        Ok(Arc::new(BackendTls { tls, name: Some(policy.host.as_str().into()) }))
    });
    (compiled, resolved)
}
