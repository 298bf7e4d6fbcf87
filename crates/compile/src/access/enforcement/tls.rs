//! Rules that require a certificate: a Gateway's `tls.frontend`, and BackendTLSPolicies.

use portcullis_base::diagnostics::{Effect, Finding, ObjectRef, Reason, quoted};
use portcullis_store::objects::backend_tls_policy::TlsPolicyTarget;
use portcullis_store::objects::gateway::ListenerSpec;
use portcullis_store::objects::{Kind, ObjectName};

use super::{Dependency, EnforcementCheck, UnenforcedGuard};
use crate::access::fail_closed::GuardTarget;
use crate::backends::backend_tls;

impl EnforcementCheck<'_> {
    /// Finds the client certificate requirements in a Gateway's `tls.frontend` that no listener
    /// enforces.
    pub(super) fn check_frontend_tls(&mut self, name: &ObjectName) -> Vec<UnenforcedGuard> {
        // A deleted Gateway requires nothing.
        let Some(gateway) = self.store.gateways().gateway(name) else {
            return Vec::new();
        };

        // Optional validation denies no client, so it is not a guard.
        let stated = gateway.frontend.stated();
        let required: Vec<_> = stated.filter(|(_, it)| !it.is_optional).collect();
        if required.is_empty() {
            return Vec::new();
        }

        self.depend_on(Dependency::Listeners);
        let key = (Kind::Gateway, name.clone());

        // A Gateway that belongs to another controller is that controller's responsibility.
        let Some(listeners) = self.gateways.listeners_of(self.store, &key) else {
            return Vec::new();
        };

        let mut gaps = Vec::new();
        for (port, validation) in required {
            let field = match port {
                Some(_) => "spec.tls.frontend.perPort",
                None => "spec.tls.frontend.default",
            };
            let gap = |message: String, targets| {
                let warning = Finding::warning(Reason::UnenforcedGuard, message)
                    .with_effect(Effect::Unguarded)
                    .at(ObjectRef::new(Kind::Gateway, name), field);
                UnenforcedGuard::new(warning, targets)
            };

            // A `perPort` entry overrides the default, so only one validation applies to each
            // listener.
            let is_covered = |listener: &ListenerSpec| {
                let applying = gateway.frontend.of_port(listener.port);
                applying.is_some_and(|applying| std::ptr::eq(applying, validation))
            };
            let mut has_listener = false;
            for (parent, listener) in listeners.iter().filter(|(_, it)| is_covered(it)) {
                // An HTTPS listener enforces the validation. Listeners that do not terminate TLS
                // have no handshake to which it could apply, so they do not count.
                if listener.protocol == "HTTPS" {
                    has_listener = true;
                // This listener terminates TLS but never requests a client certificate.
                } else if terminates_without_http(listener) {
                    has_listener = true;
                    let message = format!(
                        "Only HTTPS listeners validate client certificates, and {} has protocol \
                         TLS. Use HTTPS, or exempt port {} with a perPort entry without \
                         validation.",
                        quoted(&listener.name),
                        listener.port
                    );
                    let target = GuardTarget::Listener((*parent).clone(), (*listener.name).into());
                    gaps.push(gap(message, vec![target]));
                }
            }

            // If the validation applies to no listener, the intended one is unknown, so none fails
            // closed.
            let has_https = listeners.iter().any(|(_, it)| it.protocol == "HTTPS");
            match port {
                // The validation applies to a listener, which either enforces it or was reported
                // above.
                _ if has_listener => {}
                Some(port) => {
                    let message = format!(
                        "No HTTPS listener has port {port}, so this entry requires no client \
                         certificate. Use the port of the listener, or remove the entry."
                    );
                    gaps.push(gap(message, Vec::new()));
                }
                // Every HTTPS port has its own entry, so the default is merely unused.
                None if has_https => {}
                None => {
                    let message = "The Gateway has no HTTPS listener, so no client certificate is \
                                   required. Add one, or remove the validation.";
                    gaps.push(gap(message.into(), Vec::new()));
                }
            }
        }
        gaps
    }

    /// Finds the targets of a BackendTLSPolicy that requests reach without the policy.
    pub(super) fn check_backend_tls(&mut self, name: &ObjectName) -> Vec<UnenforcedGuard> {
        let Some(policy) = self.store.gateways().tls_policy(name) else {
            return Vec::new();
        };
        if policy.metadata.is_replaced() {
            return Vec::new();
        }

        let mut gaps = Vec::new();
        for (index, target) in policy.targets.iter().enumerate() {
            let Some((message, targets)) = self.without_backend_tls(name, target) else {
                continue;
            };
            let warning = Finding::warning(Reason::UnenforcedPolicy, message)
                .with_effect(Effect::Unguarded)
                .at(
                    ObjectRef::new(Kind::BackendTlsPolicy, name),
                    format!("spec.targetRefs[{index}]"),
                );
            let warning = self.with_hosts(warning, &targets);
            gaps.push(UnenforcedGuard::new(warning, targets));
        }
        gaps
    }

    /// Returns the requests that reach the target without the policy, along with the reason.
    /// Returns `None` if there are none.
    fn without_backend_tls(
        &mut self,
        policy: &ObjectName,
        TlsPolicyTarget { object, section }: &TlsPolicyTarget,
    ) -> Option<(String, Vec<GuardTarget>)> {
        let service = &object.name;
        let key = (Kind::Service, service.clone());
        let section = section.as_deref();

        // Other implementations have their own kinds of backends, which no route here can use.
        // Their API groups contain a dot, unlike the core group and its misspellings. A kind that
        // is spelled like Service is a mistake in any group, and is reported below.
        if object.group.contains('.') && !object.kind.eq_ignore_ascii_case("Service") {
            return None;
        }
        self.depend_on(Dependency::Object(key.clone()));

        // This is only reported if the Service is in use. Nothing fails closed, because a policy
        // must not affect another namespace.
        if service.namespace != policy.namespace {
            self.targets(&key, section)?;
            let message = format!(
                "The policy does not apply to Service {service}: move it to that namespace."
            );
            return Some((message, Vec::new()));
        }
        if !object.is(Kind::Service) {
            let message = format!(
                "The policy does not apply to Service {service}, because the target has kind {} \
                 and group {}: use kind Service and an empty group.",
                quoted(&object.kind),
                quoted(&object.group)
            );
            return Some((message, self.targets(&key, section)?));
        }

        // The target is valid, so routes get the policy. Ingresses do not, so they are reported
        // unless their own annotations verify the backend.
        let mut targets = self.ingress_backends(service, section);
        targets.retain(|target| !self.verifies_backend(target));
        let Some(GuardTarget::Backend((_, ingress), ..)) = targets.first() else {
            return None;
        };
        let message = format!(
            "The policy applies only to routes of the Gateway API, and Ingress {ingress} uses \
             Service {service} too. Set backend-protocol, proxy-ssl-secret and proxy-ssl-verify \
             there, or replace it with an HTTPRoute."
        );
        Some((message, targets))
    }

    /// Returns whether an Ingress's annotations verify the backend as the policy would.
    fn verifies_backend(&self, target: &GuardTarget) -> bool {
        let GuardTarget::Backend((_, ingress), ..) = target else {
            return false;
        };
        self.store.routes_of(ingress).is_some_and(|set| {
            let backend = &set.effects.backend;
            let verifies = backend
                .tls
                .as_ref()
                .is_some_and(|tls| backend_tls::verifies(tls, self.store) || !tls.pins.is_empty());
            backend.mtls || backend_tls::applies(backend) && verifies
        })
    }
}

fn terminates_without_http(listener: &ListenerSpec) -> bool {
    listener.protocol == "TLS" && listener.tls.as_ref().is_some_and(|tls| !tls.is_passthrough)
}
