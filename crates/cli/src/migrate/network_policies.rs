//! NetworkPolicies that name the ingress-nginx pods by labels which the new pods do not have.
//!
//! Both run in one namespace, so only pod selectors can treat them differently.

use k8s_openapi::api::networking::v1::{NetworkPolicyPeer, NetworkPolicyPort, NetworkPolicySpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::core::{Selector, SelectorExt};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::input::MigrationInput;
use super::release::{Release, Tools};
use super::scalars::strings;
use super::workload::{Labels, Workload, name, namespace};
use crate::examine::listing::{NAMESPACES, NETWORK_POLICIES};
use crate::quoting::shell;

const NAMESPACE_LABEL: &str = "kubernetes.io/metadata.name";

/// A policy that must change before the new pods get traffic.
#[derive(Debug, Serialize)]
pub(super) struct PolicyProblem {
    pub namespace: String,
    pub name: String,
    pub message: &'static str,
    /// The command that makes the policy treat both kinds of pods alike.
    pub command: String,
}

pub(super) struct NetworkPolicies {
    all: Vec<Policy>,
    /// The namespace of both gateways.
    namespace: String,
    /// `None` if the input does not have the Namespace.
    namespace_labels: Option<Labels>,
    old_labels: Labels,
    /// Whether ingress-nginx has its chart's own policy, which ours can replace.
    pub has_chart_policy: bool,
}

struct Policy {
    namespace: String,
    name: String,
    spec: NetworkPolicySpec,
}

struct Rule<'a> {
    direction: Direction,
    index: usize,
    /// An empty list allows all peers.
    peers: &'a [NetworkPolicyPeer],
    /// An empty list allows all ports.
    ports: &'a [NetworkPolicyPort],
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Direction {
    Ingress,
    Egress,
}

impl NetworkPolicies {
    /// The gateway's own permissions do not include policies, so an error is only a warning.
    pub async fn read(input: &MigrationInput, workload: &Workload) -> Self {
        let objects = match input.list(NETWORK_POLICIES, None).await {
            Ok(objects) => objects,
            Err(error) => {
                errln!("warning: NetworkPolicies could block the new pods: {error:#}");
                Vec::new()
            }
        };
        let namespaces = input.list(NAMESPACES, None).await.unwrap_or_default();
        let own_namespace = namespaces
            .iter()
            .find(|object| name(object) == workload.namespace());

        let mut policies = Self {
            all: Vec::new(),
            namespace: workload.namespace().to_owned(),
            namespace_labels: own_namespace.map(|object| {
                let mut labels = strings(&object["metadata"]["labels"]);
                labels.insert(NAMESPACE_LABEL.into(), name(object).into());
                labels
            }),
            old_labels: workload.pod_labels(),
            has_chart_policy: false,
        };
        for object in &objects {
            let Some(policy) = Policy::read(object) else {
                continue;
            };
            // The chart's policy lists ports, but no peers.
            if workload.is_installed_with(object)
                && policies.applies_to(&policy, &policies.old_labels)
                && policy.rules().iter().all(|rule| rule.peers.is_empty())
            {
                policies.has_chart_policy = true;
            } else {
                policies.all.push(policy);
            }
        }
        policies
    }

    /// Returns the policies that treat pods with `new_labels` differently from the old pods.
    pub fn problems(
        &self,
        new_labels: &Labels,
        release: &Release,
        tools: Tools<'_>,
    ) -> Vec<PolicyProblem> {
        let mut problems = Vec::new();
        for policy in &self.all {
            let kubectl = tools.kubectl(&policy.namespace);
            let mut report = |message, command| {
                problems.push(PolicyProblem {
                    namespace: policy.namespace.clone(),
                    name: policy.name.clone(),
                    message,
                    command,
                });
            };

            if self.needs_copy(policy, new_labels) {
                let copy = shell(policy.copy_for(release).to_string());
                report(
                    "applies to the pods of ingress-nginx, but not to the new pods. Copy it:",
                    format!("echo {copy} | {kubectl} create -f -"),
                );
                continue;
            }

            if self.excludes_only_old_pods(policy, new_labels) {
                report(
                    "excludes the pods of ingress-nginx, but not the new pods. Exclude them too:",
                    format!("{kubectl} edit networkpolicy {}", shell(&policy.name)),
                );
            }

            let patch = self.missing_peers(policy, new_labels, release);
            if !patch.is_empty() {
                let (name, patch) = (shell(&policy.name), shell(json!(patch).to_string()));
                report(
                    "allows the pods of ingress-nginx, but not the new pods. Add them:",
                    format!("{kubectl} patch networkpolicy {name} --type json -p {patch}"),
                );
            }
        }
        problems
    }

    /// Returns whether the policy's rules apply only to the old pods. Without them, the new pods
    /// would either be cut off by a default-deny policy, or be open to more clients.
    fn needs_copy(&self, policy: &Policy, new_labels: &Labels) -> bool {
        let is_equivalent = |other: &Policy| {
            self.applies_to(other, new_labels)
                && other.spec.ingress == policy.spec.ingress
                && other.spec.egress == policy.spec.egress
        };
        self.applies_to(policy, &self.old_labels) && !self.all.iter().any(is_equivalent)
    }

    /// Returns whether a rule allows the new pods only because they lack a label of the old ones.
    fn excludes_only_old_pods(&self, policy: &Policy, new_labels: &Labels) -> bool {
        policy.rules().iter().any(|rule| {
            self.allows(policy, rule, new_labels)
                && self.allows(policy, rule, &Labels::new())
                && !self.allows(policy, rule, &self.old_labels)
        })
    }

    /// Returns a JSON patch that adds the new pods to each rule that allows only the old ones.
    fn missing_peers(&self, policy: &Policy, new_labels: &Labels, release: &Release) -> Vec<Value> {
        let peer = json!({
            "namespaceSelector": {"matchLabels": {NAMESPACE_LABEL: self.namespace}},
            "podSelector": {"matchLabels": release.selector()},
        });

        let mut patch = Vec::new();
        for rule in policy.rules() {
            if self.allows(policy, &rule, &self.old_labels)
                && !self.is_allowed_alike(policy, &rule, new_labels)
            {
                let path = match rule.direction {
                    Direction::Ingress => format!("/spec/ingress/{}/from/-", rule.index),
                    Direction::Egress => format!("/spec/egress/{}/to/-", rule.index),
                };
                patch.push(json!({"op": "add", "path": path, "value": peer}));
            }
        }
        patch
    }

    /// Returns whether any rule gives pods with `labels` at least the access of `rule`. Policies
    /// add up, so that rule can be in another policy.
    fn is_allowed_alike(&self, policy: &Policy, rule: &Rule<'_>, labels: &Labels) -> bool {
        for other in self.all.iter().filter(|other| other.covers(policy)) {
            for own in other.rules() {
                let has_ports = own.ports.is_empty() || own.ports == rule.ports;
                if own.direction == rule.direction && has_ports && self.allows(other, &own, labels)
                {
                    return true;
                }
            }
        }
        false
    }

    fn applies_to(&self, policy: &Policy, labels: &Labels) -> bool {
        policy.namespace == self.namespace && matches(policy.spec.pod_selector.as_ref(), labels)
    }

    fn allows(&self, policy: &Policy, rule: &Rule<'_>, labels: &Labels) -> bool {
        let is_peer = |peer: &NetworkPolicyPeer| {
            let is_in_namespace = match &peer.namespace_selector {
                Some(selector) => self.matches_namespace(selector),
                None => policy.namespace == self.namespace,
            };
            peer.ip_block.is_none()
                && is_in_namespace
                && matches(peer.pod_selector.as_ref(), labels)
        };
        rule.peers.is_empty() || rule.peers.iter().any(is_peer)
    }

    fn matches_namespace(&self, selector: &LabelSelector) -> bool {
        if let Some(labels) = &self.namespace_labels {
            return matches(Some(selector), labels);
        }

        // Only the name is known, so any other label may be present.
        let labels = selector.match_labels.as_ref();
        let required = labels.and_then(|labels| labels.get(NAMESPACE_LABEL));
        required.is_none_or(|name| *name == self.namespace)
    }
}

impl Policy {
    fn read(object: &Value) -> Option<Self> {
        let (namespace, name) = (namespace(object).to_owned(), name(object).to_owned());
        match NetworkPolicySpec::deserialize(&object["spec"]) {
            Ok(spec) => Some(Self {
                namespace,
                name,
                spec,
            }),
            Err(error) => {
                errln!("warning: NetworkPolicy {namespace}/{name} is not checked: {error}");
                None
            }
        }
    }

    /// Returns the rules that are in effect.
    fn rules(&self) -> Vec<Rule<'_>> {
        let types = self.spec.policy_types.as_deref().unwrap_or_default();
        let has_type = |name: &str| types.is_empty() || types.iter().any(|own| own == name);

        let mut rules = Vec::new();
        if has_type("Ingress") {
            for (index, rule) in self.spec.ingress.iter().flatten().enumerate() {
                rules.push(Rule {
                    direction: Direction::Ingress,
                    index,
                    peers: rule.from.as_deref().unwrap_or_default(),
                    ports: rule.ports.as_deref().unwrap_or_default(),
                });
            }
        }
        if has_type("Egress") {
            for (index, rule) in self.spec.egress.iter().flatten().enumerate() {
                rules.push(Rule {
                    direction: Direction::Egress,
                    index,
                    peers: rule.to.as_deref().unwrap_or_default(),
                    ports: rule.ports.as_deref().unwrap_or_default(),
                });
            }
        }
        rules
    }

    /// Returns whether this policy applies to all pods that `other` applies to.
    fn covers(&self, other: &Self) -> bool {
        let selector = self.spec.pod_selector.as_ref();
        let selects_all = selector.is_none_or(|selector| {
            Selector::try_from(selector.clone()).is_ok_and(|selector| selector.selects_all())
        });
        self.namespace == other.namespace
            && (selects_all || selector == other.spec.pod_selector.as_ref())
    }

    fn copy_for(&self, release: &Release) -> Value {
        let mut spec = json!(self.spec);
        spec["podSelector"] = json!({"matchLabels": release.selector()});
        json!({
            "apiVersion": "networking.k8s.io/v1",
            "kind": "NetworkPolicy",
            "metadata": {"name": format!("{}-{}", self.name, release.name)},
            "spec": spec,
        })
    }
}

/// A missing selector matches all labels, and an invalid one none.
fn matches(selector: Option<&LabelSelector>, labels: &Labels) -> bool {
    selector.is_none_or(|selector| {
        Selector::try_from(selector.clone()).is_ok_and(|selector| selector.matches(labels))
    })
}
