//! The effective PeerAuthentications of workloads.
//!
//! There are three levels: mesh, namespace and workload. The oldest object on a level wins; if its
//! mode is unset, the level above decides. The result is a DENY for plaintext, never an ALLOW,
//! which could override other policies. DISABLE also accepts mTLS, like PERMISSIVE.

use std::collections::BTreeMap;
use std::sync::Arc;

use portcullis_base::diagnostics::{Diagnostic, Effect, ObjectRef, Reason, Severity};
use portcullis_snapshot::mesh::policies::{
    AttributeValues, CONVERTED_PREFIX, MeshAction, MeshCondition, MeshMatch, MeshPolicy,
    MeshPolicyScope, MeshRule, MeshRuleGroup, STATIC_STRICT, StringMatch,
};
use portcullis_store::objects::{Kind, MtlsMode, ObjectName, PeerAuthentication};

use super::MeshSettings;
use super::selections::selects;

/// The PeerAuthentications that are in effect on each level.
#[derive(Clone, Debug)]
pub(super) struct Levels {
    /// The name of the single policy that all workloads share if they are STRICT on every port.
    static_strict: ObjectName,
    /// Whether there is at least one PeerAuthentication, effective or not.
    any: bool,
    /// Whether any PeerAuthentication has `portLevelMtls`.
    pub has_port_modes: bool,
    mesh: Option<PeerAuthentication>,
    namespaces: BTreeMap<Arc<str>, PeerAuthentication>,
    /// The objects with a selector, by namespace, oldest first.
    selecting: BTreeMap<Arc<str>, Vec<WorkloadPeerAuth>>,
}

/// A PeerAuthentication with a summary of its port modes, so that they are not scanned for each
/// workload.
#[derive(Clone, Debug)]
struct WorkloadPeerAuth {
    object: PeerAuthentication,
    has_strict_port: bool,
    has_plaintext_port: bool,
}

impl WorkloadPeerAuth {
    fn new(object: &PeerAuthentication) -> Self {
        let has = |modes: &[MtlsMode]| object.ports.values().any(|mode| modes.contains(mode));
        Self {
            object: object.clone(),
            has_strict_port: has(&[MtlsMode::Strict]),
            has_plaintext_port: has(&[MtlsMode::Permissive, MtlsMode::Disable]),
        }
    }
}

impl Levels {
    /// Sorts the objects into their levels, and reports the ones that have no effect.
    pub fn new(
        mesh: &MeshSettings,
        peer_authentications: &[PeerAuthentication],
    ) -> (Self, Vec<Diagnostic>) {
        let mut levels = Self {
            static_strict: ObjectName::new(mesh.root_namespace.as_str(), STATIC_STRICT),
            any: !peer_authentications.is_empty(),
            has_port_modes: peer_authentications
                .iter()
                .any(|object| !object.ports.is_empty()),
            mesh: None,
            namespaces: BTreeMap::new(),
            selecting: BTreeMap::new(),
        };

        let mut by_age: Vec<_> = peer_authentications.iter().collect();
        by_age.sort_by_key(|object| object.metadata.age_order());
        let mut ignored = Vec::new();
        for object in by_age {
            ignored.extend(levels.add(mesh, object));
        }
        (levels, ignored)
    }

    /// Adds a PeerAuthentication to its level (mesh, namespace or workload), and returns a warning
    /// if it has no effect. As in Istio, only the oldest applies to the mesh or to a namespace, so
    /// objects must be added oldest first.
    fn add(&mut self, mesh: &MeshSettings, object: &PeerAuthentication) -> Option<Diagnostic> {
        let namespace = &object.metadata.name.namespace;
        let is_in_root = **namespace == *mesh.root_namespace;

        if !object.selector.is_empty() {
            // Istio ignores such an object too.
            if is_in_root {
                let message =
                    "selectors are not supported in the root namespace; the object is ignored";
                return Some(ignored(
                    object,
                    "spec.selector",
                    Reason::SelectorIgnored,
                    message.into(),
                ));
            }
            // All are kept, because the labels of each workload decide which one wins.
            let of_namespace = self.selecting.entry(namespace.clone()).or_default();
            of_namespace.push(WorkloadPeerAuth::new(object));
            return None;
        }

        let oldest = if is_in_root {
            self.mesh.get_or_insert_with(|| object.clone())
        } else {
            self.namespaces
                .entry(namespace.clone())
                .or_insert_with(|| object.clone())
        };
        let oldest = &oldest.metadata.name;
        if *oldest == object.metadata.name {
            return None;
        }

        let message =
            format!("the older {oldest} applies to the same workloads; the object is ignored");
        Some(ignored(object, "", Reason::Outranked, message))
    }

    pub fn transport(
        &self,
        namespace: &str,
        labels: &BTreeMap<String, String>,
    ) -> EffectiveMtls<'_> {
        let mut candidates = self.selecting.get(namespace).into_iter().flatten();
        let oldest = candidates.find(|candidate| selects(&candidate.object.selector, labels));
        self.resolve(namespace, oldest)
    }

    /// Returns the namespaces that have a namespace-wide PeerAuthentication.
    pub fn namespaces(&self) -> impl Iterator<Item = &Arc<str>> {
        self.namespaces.keys()
    }

    /// Returns all policies that workloads can refer to.
    pub fn authorizations(&self) -> impl Iterator<Item = MeshPolicy> {
        let strict = self
            .any
            .then(|| deny(self.static_strict.clone(), [group([plaintext()])].into()));
        let converted = self
            .selecting
            .iter()
            .flat_map(|(namespace, all)| all.iter().map(move |object| (namespace, object)))
            .filter_map(|(namespace, object)| self.resolve(namespace, Some(object)).converted());
        strict.into_iter().chain(converted)
    }

    fn resolve<'a>(
        &'a self,
        namespace: &str,
        selecting: Option<&'a WorkloadPeerAuth>,
    ) -> EffectiveMtls<'a> {
        // The narrowest level that sets a mode decides.
        let has_mode = |object: &&PeerAuthentication| object.mode != MtlsMode::Unset;
        let selected = selecting.map(|selecting| &selecting.object);
        let of_namespace = self.namespaces.get(namespace).filter(has_mode);
        let of_mesh = self.mesh.as_ref().filter(has_mode);
        let parent = of_namespace.or(of_mesh);
        let base = selected.filter(has_mode).or(parent);

        // A port's mode only matters if it differs from that result.
        let has_exceptions = match selecting {
            Some(selecting) if base.is_some_and(is_strict) => selecting.has_plaintext_port,
            Some(selecting) => selecting.has_strict_port,
            None => false,
        };

        EffectiveMtls {
            static_strict: &self.static_strict,
            selected,
            parent,
            base,
            has_exceptions,
        }
    }
}

/// The effective PeerAuthentication result for a workload: whether it accepts plaintext, and on
/// which ports.
#[derive(Clone, Copy, Debug)]
pub struct EffectiveMtls<'a> {
    static_strict: &'a ObjectName,
    /// The object whose selector matches the workload.
    pub selected: Option<&'a PeerAuthentication>,
    /// The namespace-wide or mesh-wide object, which applies if none is selected.
    parent: Option<&'a PeerAuthentication>,
    /// The object that sets the mode for all other ports. `None` means PERMISSIVE.
    pub base: Option<&'a PeerAuthentication>,
    /// Whether any port has a different mode than the rest.
    has_exceptions: bool,
}

impl EffectiveMtls<'_> {
    /// Returns whether ports without their own mode reject plaintext.
    pub fn strict(&self) -> bool {
        self.base.is_some_and(is_strict)
    }

    /// Returns the ports that have their own mode, in ascending order, each with the object that
    /// defines it.
    pub fn ports(&self) -> impl Iterator<Item = (&PeerAuthentication, u16, MtlsMode)> {
        let ports = self.selected.into_iter().flat_map(|object| {
            object
                .ports
                .iter()
                .map(move |(port, mode)| (object, *port, *mode))
        });
        ports.filter(|(_, _, mode)| *mode != MtlsMode::Unset)
    }

    pub fn has_own_mode(&self, port: u16) -> bool {
        self.selected
            .and_then(|object| object.ports.get(&port))
            .is_some_and(|mode| *mode != MtlsMode::Unset)
    }

    /// Returns the ports whose mode differs from the rest.
    fn exceptions(&self) -> impl Iterator<Item = u16> {
        let strict = self.strict();
        self.ports()
            .filter(move |(_, _, mode)| (*mode == MtlsMode::Strict) != strict)
            .map(|(_, port, _)| port)
    }

    /// Returns the policy that the workload refers to: its own if a port differs, or otherwise the
    /// static policy if it is strict.
    pub(super) fn key(&self) -> Option<ObjectName> {
        if self.has_exceptions {
            self.converted_name()
        } else {
            self.strict().then(|| self.static_strict.clone())
        }
    }

    fn converted_name(&self) -> Option<ObjectName> {
        let name = &self.selected?.metadata.name;
        Some(ObjectName::new(
            name.namespace.clone(),
            format!("{CONVERTED_PREFIX}{}", name.name),
        ))
    }

    /// Returns the policy for the selected object, if a port differs. Groups and rules are in
    /// istiod's order, so that documents are identical byte for byte.
    fn converted(&self) -> Option<MeshPolicy> {
        let exceptions: Vec<u16> = self.exceptions().collect();
        if exceptions.is_empty() {
            return None;
        }

        let groups = if self.strict() {
            [self.strict_except(&exceptions)].into()
        } else {
            // Plaintext is denied only on the STRICT ports.
            exceptions
                .into_iter()
                .map(|port| group([plaintext_to(port)]))
                .collect()
        };
        Some(deny(self.converted_name()?, groups))
    }

    /// Builds the match "no identity and none of these ports", as a single group because groups are
    /// ORed. As in istiod, the identity condition precedes the ports if it comes from the selected
    /// object, and follows them if it comes from the level above.
    fn strict_except(&self, exempt: &[u16]) -> MeshRuleGroup {
        let mut rules = Vec::new();
        if self.selected.is_some_and(is_strict) {
            rules.push(plaintext());
        }
        rules.extend(exempt.iter().map(|port| other_than(*port)));
        if self.parent.is_some_and(is_strict) {
            rules.push(plaintext());
        }
        group(rules)
    }
}

fn ignored(
    object: &PeerAuthentication,
    field: &str,
    reason: Reason,
    message: String,
) -> Diagnostic {
    let object = ObjectRef::new(Kind::PeerAuthentication, &object.metadata.name);
    Diagnostic::new(Severity::Warning, object, field, reason, message).with_effect(Effect::Ignored)
}

fn is_strict(object: &PeerAuthentication) -> bool {
    object.mode == MtlsMode::Strict
}

fn deny(name: ObjectName, groups: Box<[MeshRuleGroup]>) -> MeshPolicy {
    MeshPolicy {
        name,
        scope: MeshPolicyScope::WorkloadSelector,
        action: MeshAction::Deny,
        groups,
        dry_run: false,
    }
}

fn group(rules: impl IntoIterator<Item = MeshRule>) -> MeshRuleGroup {
    MeshRuleGroup {
        rules: rules.into_iter().collect(),
    }
}

fn plaintext() -> MeshRule {
    rule([no_identity()])
}

fn plaintext_to(port: u16) -> MeshRule {
    rule([
        no_identity(),
        MeshCondition {
            negated: false,
            values: AttributeValues::DestinationPorts([port].into()),
        },
    ])
}

fn other_than(port: u16) -> MeshRule {
    rule([MeshCondition {
        negated: true,
        values: AttributeValues::DestinationPorts([port].into()),
    }])
}

/// Matches connections without mTLS, which have no principal.
fn no_identity() -> MeshCondition {
    MeshCondition {
        negated: true,
        values: AttributeValues::Principals([StringMatch::Presence].into()),
    }
}

fn rule<const N: usize>(conditions: [MeshCondition; N]) -> MeshRule {
    MeshRule {
        matches: [MeshMatch {
            conditions: conditions.into(),
        }]
        .into(),
    }
}
