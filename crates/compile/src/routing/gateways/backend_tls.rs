//! BackendTLSPolicies: TLS from the gateway to Services.

use std::collections::HashMap;
use std::sync::Arc;

use portcullis_base::diagnostics::{Effect, Reason};
use portcullis_base::digests::ChainDigest;
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::keys::KeyPair;
use portcullis_snapshot::routing::hosts::BackendTls;
use portcullis_store::Store;
use portcullis_store::objects::BackendTlsPolicy;
use portcullis_tls::client::{self, BackendTrust, ClientTls};

use super::assessments::{
    ACCEPTED, ConditionResult, GatewayCondition, GatewayProblem, RESOLVED_REFS, condition,
};
use super::certificates::authorities;

type CompiledTls = Result<Arc<BackendTls>, GatewayProblem>;

/// A cache that lasts for one compile.
#[derive(Default)]
pub(super) struct TlsPolicies {
    /// The TLS configurations, by policy and client certificate digest.
    compiled: HashMap<(ObjectName, Option<ChainDigest>), CompiledTls>,
    /// The policy that applies, by Service and port name.
    applying: HashMap<(ObjectName, Option<String>), Option<Arc<BackendTlsPolicy>>>,
}

impl TlsPolicies {
    /// Compiles the policy that [`applying`] selects for the port. Returns `None` if there is none.
    pub fn for_port(
        &mut self,
        store: &Store,
        service: &ObjectName,
        port: Option<&str>,
        own: Option<&KeyPair>,
    ) -> Option<CompiledTls> {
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

/// Returns the policy for a port, or else the policy for the whole Service.
pub(crate) fn applying<'a>(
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
            .any(|target| target.object.name == *service && target.section.as_deref() == port)
    })
}

pub(super) fn conditions(store: &Store, policy: &Arc<BackendTlsPolicy>) -> Vec<GatewayCondition> {
    let (compiled, resolved) = compile(store, policy, None);
    let compiled = compiled.map_err(|problem| problem.with_effect(Effect::SERVER_ERROR));
    let accepted = check_targets(store, policy).and(compiled.map(drop));
    vec![
        condition(ACCEPTED, &accepted),
        condition(RESOLVED_REFS, &resolved),
    ]
}

/// Checks that each target exists, and that no older policy already targets it.
fn check_targets(store: &Store, policy: &Arc<BackendTlsPolicy>) -> ConditionResult {
    for target in policy.services() {
        let name = &target.object.name;
        let section = target.section.as_deref();

        // The Gateway API gives a contested target to the oldest policy.
        if let Some(older) =
            oldest(store, name, section).filter(|oldest| !Arc::ptr_eq(oldest, policy))
        {
            let message = format!(
                "The older BackendTLSPolicy {} applies to Service {name}.",
                older.metadata.name
            );
            return Err(
                GatewayProblem::new(Reason::Conflicted, message).with_effect(Effect::Ignored)
            );
        }

        let Some(service) = store.service(name) else {
            return Err(GatewayProblem::missing(
                Reason::TargetNotFound,
                Kind::Service,
                name,
            ));
        };

        // `section` is the name of a Service port. Without one, the policy applies to all ports.
        if let Some(wanted) = section
            && service
                .ports
                .iter()
                .all(|port| port.name.as_deref() != section)
        {
            let message = format!("Service {name} has no port named {wanted}.");
            return Err(GatewayProblem::new(Reason::TargetNotFound, message));
        }
    }
    Ok(())
}

/// Returns a policy's TLS configuration and its `ResolvedRefs` condition.
fn compile(
    store: &Store,
    policy: &BackendTlsPolicy,
    own: Option<&KeyPair>,
) -> (CompiledTls, ConditionResult) {
    if policy.uses_public_roots {
        return (configure(policy, BackendTrust::Public, own), Ok(()));
    }

    let owner = (Kind::BackendTlsPolicy, policy.metadata.name.clone());
    let (ca, resolved) = authorities(store, &owner, &policy.authorities, Reason::InvalidKind);
    let compiled = ca.and_then(|ca| {
        let accepted = if policy.names.is_empty() {
            BackendTrust::IssuedBy(ca, usize::MAX)
        } else {
            BackendTrust::Named(ca, policy.names.clone().into())
        };
        configure(policy, accepted, own)
    });
    (compiled, resolved)
}

/// Builds a policy's TLS client. `own` is the Gateway's client certificate.
fn configure(
    policy: &BackendTlsPolicy,
    accepted: BackendTrust,
    own: Option<&KeyPair>,
) -> CompiledTls {
    if let Some(fields) = &policy.not_understood {
        return Err(GatewayProblem::not_understood(
            fields,
            "its Services are closed",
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
}
