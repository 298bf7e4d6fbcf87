//! Policies of other Gateway API implementations, such as Envoy Gateway's SecurityPolicy. The
//! gateway enforces none of them. It only needs to know what they target, and whether they restrict
//! access (ADR 101).
//!
//! Each implementation has its own kinds, so a policy is recognized by its target references
//! (GEP-713).

pub mod kinds;

use std::sync::Arc;

use ahash::HashSet;
use portcullis_base::diagnostics::{Diagnostic, Effect, Finding, ObjectRef, Reason, Short, quoted};
use portcullis_snapshot::backends::clusters::hash;

use super::label_selector::LabelSelector;
use super::{Diagnostics, Element, Field, Kind, Metadata, ObjectName};
use crate::annotations::REPLACED;
use crate::near_misses::words::nearest;

/// The labels that Istio's `selector` uses to select a Gateway's pods.
const GATEWAY_LABELS: [&str; 2] = [
    "gateway.networking.k8s.io/gateway-name",
    "istio.io/gateway-name",
];

/// The maximum number of selectors that are evaluated, because each one scans all routes in a
/// namespace. Any further selector selects all objects of its kind.
const MAX_SELECTORS: usize = 16;
/// The maximum number of targets that a message names.
const MAX_NAMED: usize = 5;
/// The maximum length of a qualified name in bytes, because it is used as a file name in the
/// on-disk cache.
const MAX_NAME_LENGTH: usize = 200;

/// An object of a kind that the gateway does not enforce.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForeignPolicy {
    /// The name in here is the [`qualified_name`], because all kinds share one table.
    pub metadata: Metadata,
    pub group: Box<str>,
    pub kind: Box<str>,
    /// The name as written.
    pub name: ObjectName,
    pub targets: Vec<ForeignPolicyTarget>,
    pub purpose: PolicyPurpose,
}

/// The purpose of a policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PolicyPurpose {
    /// The policy may restrict access.
    Guard,
    /// The policy slows clients down, but hides no backend.
    RateLimit,
    /// The policy only sets timeouts, retries and the like.
    Tuning,
    /// The policy is marked as [`REPLACED`], or has no effect on requests.
    None,
}

/// An entry of `targetRefs` or `targetSelectors`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForeignPolicyTarget {
    /// The kind as written.
    pub kind: Box<str>,
    pub namespace: Arc<str>,
    pub objects: TargetSelection,
    /// A listener, a rule or a port.
    pub section: Option<Box<str>>,
}

/// The objects that a target stands for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TargetSelection {
    Named(Box<str>),
    /// `None` for an invalid selector, which could have selected any object.
    Labelled(Option<LabelSelector>),
}

impl ForeignPolicy {
    /// Reads any document as a policy. If the document is not a policy, the result has no targets.
    pub fn read(api_version: &str, kind: &str, document: &Element<'_>) -> Self {
        let group = group_of(api_version);
        let namespace = document.text_at(["metadata", "namespace"]);
        let namespace = namespace.filter(|text| !text.is_empty());
        let name = ObjectName::new(
            namespace.unwrap_or("default"),
            document.text_at(["metadata", "name"]).unwrap_or_default(),
        );

        let is_replaced = document.text_at(["metadata", "annotations", REPLACED]) == Some("true");
        let purpose = if is_replaced {
            PolicyPurpose::None
        } else {
            kinds::purpose(group, kind, document)
        };

        Self {
            metadata: Metadata::named(qualified_name(api_version, kind, &name)),
            group: group.into(),
            kind: kind.into(),
            targets: read_targets(kind, &name.namespace, document),
            name,
            purpose,
        }
    }

    /// Like [`Self::read`], for a manifest of an unknown kind. Returns `None` if it is not a
    /// policy.
    pub fn recognize(api_version: &str, kind: &str, document: &Element<'_>) -> Option<Self> {
        let policy = Self::read(api_version, kind, document);
        (!policy.targets.is_empty() && !kinds::is_harmless(kind)).then_some(policy)
    }

    /// Returns whether a document that is not recognized is a policy of a well-known kind, with a
    /// mistake in its targets.
    pub fn has_lost_targets(api_version: &str, kind: &str, document: &Element<'_>) -> bool {
        kinds::is_known(group_of(api_version), kind) && mentions_targets(document)
    }

    /// Returns the policy's name for use in a message.
    pub fn title(&self) -> String {
        let title = format!("{} {}", self.kind, self.name);
        format!("{} ({})", quoted(&title), Short(&self.group))
    }

    /// Returns the warning for manifests that are checked before the policy's targets move to this
    /// gateway.
    pub fn warning(&self) -> Option<Diagnostic> {
        let effect = match self.purpose {
            _ if self.targets.is_empty() => return None,
            PolicyPurpose::None => return None,
            PolicyPurpose::Guard | PolicyPurpose::RateLimit => Effect::Unguarded,
            PolicyPurpose::Tuning => Effect::Ignored,
        };

        let describe = |target: &ForeignPolicyTarget| match &target.objects {
            TargetSelection::Named(name) => quoted(&format!("{} {name}", target.kind)),
            TargetSelection::Labelled(_) => {
                format!("each {} that it selects", quoted(&target.kind))
            }
        };
        let targets: Vec<_> = self.targets.iter().take(MAX_NAMED).map(describe).collect();
        let message = format!(
            "{} belongs to another implementation, and Portcullis does not enforce it for {}. If \
             it restricts access, set annotations that do the same (docs/gateway-api.md).",
            self.title(),
            targets.join(", "),
        );
        let finding = Finding::warning(Reason::UnenforcedPolicy, message).with_effect(effect);
        Some(finding.at(ObjectRef::new(Kind::ForeignPolicy, &self.metadata.name), ""))
    }
}

impl ForeignPolicyTarget {
    /// Returns the Gateway whose pods Istio's `selector` selects. `label` looks up one of its
    /// `matchLabels`.
    pub fn of_selector<'a>(
        namespace: &Arc<str>,
        label: impl Fn(&str) -> Option<&'a str>,
    ) -> Option<Self> {
        Some(Self {
            kind: Kind::Gateway.as_str().into(),
            namespace: namespace.clone(),
            objects: TargetSelection::Named(GATEWAY_LABELS.into_iter().find_map(label)?.into()),
            section: None,
        })
    }
}

/// Returns a name that is unique across all policy kinds, such as
/// `SecurityPolicy.gateway.envoyproxy.io:staff`.
pub fn qualified_name(api_version: &str, kind: &str, name: &ObjectName) -> ObjectName {
    let prefix = format!("{kind}.{}", group_of(api_version));
    let mut qualified = format!("{prefix}:{}", name.name);
    if qualified.len() > MAX_NAME_LENGTH {
        qualified = format!("{:016x}", hash(&[&qualified]));
    }
    ObjectName::new(name.namespace.clone(), qualified)
}

fn mentions_targets(element: &Element<'_>) -> bool {
    let Element::Map(entries) = element else {
        return element.items_at([]).iter().any(mentions_targets);
    };
    entries.iter().any(|(key, value)| {
        nearest(key, ["targetRef", "targetSelectors"]).is_some() || mentions_targets(value)
    })
}

fn group_of(api_version: &str) -> &str {
    api_version.split_once('/').map_or("", |(group, _)| group)
}

/// Reads a policy's targets from `targetRef`, `targetRefs` and `targetSelectors`, without
/// duplicates. The first two may each be a single reference or a list.
fn read_targets(
    kind: &str,
    namespace: &Arc<str>,
    document: &Element<'_>,
) -> Vec<ForeignPolicyTarget> {
    let listed =
        ["targetRef", "targetRefs", "targetSelectors"].map(|key| document.items_at(["spec", key]));
    let single = ["targetRef", "targetRefs"].map(|key| document.at(["spec", key]));
    let references = single
        .into_iter()
        .flatten()
        .chain(listed.into_iter().flatten());

    let mut targets = Vec::new();
    let mut seen = HashSet::default();
    let mut selectors = 0;
    for reference in references {
        // An entry without a kind targets nothing. This also skips a list that was read as a single
        // reference above.
        let Some(target_kind) = reference.get_str("kind") else {
            continue;
        };
        // Other kinds, such as autoscalers, have a `targetRef` too. An object counts only if its
        // kind is named as a policy, or if it targets an Ingress, route or Gateway kind, whose
        // requests it may restrict.
        if !kind.ends_with("Policy") && !has_routes(target_kind) {
            continue;
        }

        let name = reference.get_str("name");
        let namespace = match reference.get_str("namespace") {
            None | Some("") => namespace.clone(),
            Some(other) => other.into(),
        };
        let mut section = reference.get_str("sectionName");

        let objects = match name {
            Some(name) => TargetSelection::Named(name.into()),
            None if selectors < MAX_SELECTORS => {
                selectors += 1;
                let selector = &Field::root(reference);
                TargetSelection::Labelled(LabelSelector::decode(selector, &mut Diagnostics::new()))
            }
            // Each selector scans all routes in a namespace, so their number is limited. Any
            // further one is assumed to select all objects of its kind.
            None => {
                section = None;
                TargetSelection::Labelled(None)
            }
        };

        // Selectors have no name to compare, so they are never treated as duplicates.
        let is_selector = matches!(objects, TargetSelection::Labelled(Some(_)));
        let identity = (target_kind.to_lowercase(), namespace.clone(), name, section);
        if is_selector || seen.insert(identity) {
            targets.push(ForeignPolicyTarget {
                kind: target_kind.into(),
                namespace,
                objects,
                section: section.map(Box::from),
            });
        }
    }

    // Istio's policies can also target a Gateway by selecting its pods.
    if kinds::istio_kind(kind).is_some() {
        let label = |key: &str| document.text_at(["spec", "selector", "matchLabels", key]);
        targets.extend(ForeignPolicyTarget::of_selector(namespace, label));
    }
    targets
}

fn has_routes(kind: &str) -> bool {
    kind == "Ingress"
        || ["Route", "Gateway", "GatewayClass", "ListenerSet"]
            .iter()
            .any(|end| kind.ends_with(end))
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;
    use serde_json::json;

    use super::*;

    #[test]
    fn selectors_beyond_the_limit_select_everything() {
        let selector = json!({ "kind": "HTTPRoute", "matchLabels": { "a": "b" } });
        for (count, selecting_all) in [(MAX_SELECTORS, 0), (MAX_SELECTORS + 1, 1), (1000, 1)] {
            let document = json!({ "spec": { "targetSelectors": vec![&selector; count] } });
            let element = Element::deserialize(&document).unwrap();
            let targets = ForeignPolicy::read("a.example/v1", "LoginPolicy", &element).targets;

            let all = targets
                .iter()
                .filter(|it| it.objects == TargetSelection::Labelled(None));
            assert_eq!(all.count(), selecting_all);
            assert_eq!(targets.len(), MAX_SELECTORS + selecting_all);
        }
    }

    #[test]
    fn a_qualified_name_fits_a_file_name() {
        let qualified = |length| {
            let name = ObjectName::new("shop", "n".repeat(length));
            qualified_name("g/v1", "K", &name).name.len()
        };
        assert_eq!(qualified(MAX_NAME_LENGTH - "K.g:".len()), MAX_NAME_LENGTH);
        assert_eq!(qualified(MAX_NAME_LENGTH - "K.g:".len() + 1), 16);
    }

    #[test]
    fn the_shipped_role_covers_the_common_kinds() {
        let role = include_str!("../../../../config/kubernetes/rbac.yaml");
        for kind in kinds::COMMON {
            let start = format!("[{}]", kind.group());
            let mut rules = role.split("- apiGroups: ");
            assert!(
                rules.any(|rule| rule.starts_with(&start) && rule.contains(kind.plural)),
                "{kind:?}"
            );
        }
    }
}
