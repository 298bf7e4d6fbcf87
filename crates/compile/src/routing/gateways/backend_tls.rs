//! BackendTLSPolicies: TLS from the gateway to Services.

use std::collections::HashMap;
use std::sync::Arc;

use portcullis_base::diagnostics::Reason;
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::keys::KeyPair;
use portcullis_snapshot::routing::hosts::BackendTls;
use portcullis_store::Store;
use portcullis_store::objects::BackendTlsPolicy;
use portcullis_tls::client::{self, BackendTrust, ClientTls};

use super::assessments::{
    ACCEPTED, Condition, ConditionResult, GatewayProblem, RESOLVED_REFS, condition,
};
use super::certificates::authorities;

type Compiled = Result<Arc<BackendTls>, GatewayProblem>;

/// Cache for one compile.
#[derive(Default)]
pub(super) struct TlsPolicies {
    /// By policy and digest of the client certificate.
    compiled: HashMap<(ObjectName, Option<[u8; 32]>), Compiled>,
    /// By Service and name of the port.
    applying: HashMap<(ObjectName, Option<String>), Option<Arc<BackendTlsPolicy>>>,
}

impl TlsPolicies {
    /// Compiles the policy that is [`applying`].
    pub fn of(
        &mut self,
        store: &Store,
        service: &ObjectName,
        port: Option<&str>,
        own: Option<&KeyPair>,
    ) -> Option<Compiled> {
        let find = || applying(store, service, port).cloned();
        let policy = self
            .applying
            .entry((service.clone(), port.map(str::to_owned)))
            .or_insert_with(find)
            .as_ref()?;
        let key = (policy.metadata.name.clone(), own.map(|own| own.digest));
        Some(
            self.compiled
                .entry(key)
                .or_insert_with(|| compile(store, policy, own).0)
                .clone(),
        )
    }
}

/// The policy of a port, otherwise that of the whole Service.
pub(super) fn applying<'a>(
    store: &'a Store,
    service: &ObjectName,
    port: Option<&str>,
) -> Option<&'a Arc<BackendTlsPolicy>> {
    oldest(store, service, port).or_else(|| oldest(store, service, None))
}

fn oldest<'a>(
    store: &'a Store,
    service: &ObjectName,
    port: Option<&str>,
) -> Option<&'a Arc<BackendTlsPolicy>> {
    let mut policies = store.gateways().tls_policies_of(service).into_iter();
    policies.find(|policy| {
        policy
            .services()
            .any(|it| it.object.name == *service && it.section.as_deref() == port)
    })
}

pub(super) fn conditions(store: &Store, policy: &Arc<BackendTlsPolicy>) -> Vec<Condition> {
    let (compiled, resolved) = compile(store, policy, None);
    let targets = policy.services().try_for_each(|target| {
        let name = &target.object.name;
        let section = target.section.as_deref();
        if let Some(older) =
            oldest(store, name, section).filter(|oldest| !Arc::ptr_eq(oldest, policy))
        {
            let message = format!(
                "The older BackendTLSPolicy {} applies to Service {name}.",
                older.metadata.name
            );
            return Err(GatewayProblem::new(Reason::Conflicted, message));
        }
        let message = match (store.service(name), section) {
            (None, _) => format!("Service {name} does not exist."),
            (Some(service), Some(port))
                if service.ports.iter().all(|it| it.name.as_deref() != section) =>
            {
                format!("Service {name} has no port named {port}.")
            }
            _ => return Ok(()),
        };
        Err(GatewayProblem::new(Reason::TargetNotFound, message))
    });
    vec![
        condition(ACCEPTED, &targets.and(compiled.map(drop))),
        condition(RESOLVED_REFS, &resolved),
    ]
}

/// Also returns the condition `ResolvedRefs`.
fn compile(
    store: &Store,
    policy: &BackendTlsPolicy,
    own: Option<&KeyPair>,
) -> (Compiled, ConditionResult) {
    let owner = (Kind::BackendTlsPolicy, policy.metadata.name.clone());
    let (accepted, resolved) =
        match authorities(store, &owner, &policy.authorities, Reason::InvalidKind) {
            _ if policy.uses_public_roots => (Ok(BackendTrust::Public), Ok(())),
            (ca, resolved) if policy.names.is_empty() => (
                ca.map(|ca| BackendTrust::IssuedBy(ca, usize::MAX)),
                resolved,
            ),
            (ca, resolved) => (
                ca.map(|ca| BackendTrust::Named(ca, policy.names.clone().into())),
                resolved,
            ),
        };
    let compiled = accepted.and_then(|accepted| {
        if let Some(fields) = &policy.not_understood {
            return Err(GatewayProblem::not_understood(
                fields,
                "requests to its Services get 500",
            ));
        }
        let options = client::BackendTlsOptions {
            own,
            accepted,
            versions: &[],
            ciphers: &[],
            sends_name: true,
        };
        let tls = ClientTls::to_backends(&options);
        let tls = tls.map_err(|error| {
            GatewayProblem::new(Reason::Invalid, format!("TLS cannot be used: {error}."))
        })?;
        Ok(Arc::new(BackendTls {
            tls,
            name: Some(policy.host.as_str().into()),
        }))
    });
    (compiled, resolved)
}
