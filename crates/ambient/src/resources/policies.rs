//! The policies of the mesh in the form of fixed references.
//!
//! Policies for a namespace or the whole mesh are sent as they are. Those that select a pod are
//! joined into two that belong to the pod. Its Workload always refers to these two, so every change
//! of policy is a single response (`docs/adr/0111-fixed-references.md`).

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use portcullis_compile::mesh::policies::{Mesh, Policies, compile_policies};
use portcullis_snapshot::mesh::policies::{Action, Authorization, Scope};
use portcullis_store::Store;
use portcullis_store::objects::{AuthorizationPolicy, ObjectName, PeerAuthentication, Pod};
use portcullis_xds::{Resource, ResourceType, Resources, SharedFields, names};
use prost::Message;

use super::conversion;
use crate::messages::security as wire;

/// The compiled policies, and the objects that they came from.
pub struct MeshPolicies {
    mesh: Mesh,
    pub compiled: Policies,
    peer_authentications: Vec<PeerAuthentication>,
    authorization_policies: Vec<AuthorizationPolicy>,
    /// By the policies that select a pod.
    joined: HashMap<Vec<ObjectName>, Arc<Joined>>,
}

/// The content of the two policies of all pods that the same policies select.
pub struct Joined {
    allow: SharedFields,
    deny: SharedFields,
    /// These stay ordinary references, so that ztunnel's log names them.
    pub dry_runs: Vec<ObjectName>,
}

/// The pods whose joined policies may have changed.
pub struct AffectedPods {
    /// `None` for all namespaces.
    pub namespace: Option<Arc<str>>,
    selector: BTreeMap<String, String>,
}

impl AffectedPods {
    pub fn selects(&self, pod: &Pod) -> bool {
        let labels = &pod.metadata.labels;
        let mut required = self.selector.iter();
        required.all(|(key, value)| labels.get(key) == Some(value))
    }
}

impl MeshPolicies {
    pub fn new(mesh: Mesh) -> Self {
        Self {
            compiled: compile_policies(&mesh, &[], &[]),
            mesh,
            peer_authentications: Vec::new(),
            authorization_policies: Vec::new(),
            joined: HashMap::new(),
        }
    }

    /// Compiles all policies, and updates those for all nodes in `shared`.
    pub fn update(&mut self, store: &Store, shared: &mut Resources) -> Vec<AffectedPods> {
        let peer: Vec<_> = store.peer_authentications().active().cloned().collect();
        let authorization: Vec<_> = store.authorization_policies().active().cloned().collect();
        let affected = self.affected_pods(&peer, &authorization);

        let compiled = compile_policies(&self.mesh, &peer, &authorization);
        let before = self.compiled.authorizations();
        let after = compiled.authorizations();
        for (name, policy) in before {
            if is_shared(policy) && !after.get(name).is_some_and(|new| is_shared(new)) {
                shared.remove(name.to_string().as_str());
            }
        }
        for (name, policy) in after {
            if is_shared(policy) && before.get(name) != Some(policy) {
                let fields = conversion::authorization(&self.mesh, policy).encode_to_vec();
                let name = name.to_string().into();
                let resource = Resource::new(ResourceType::Authorization, name, &fields);
                shared.insert(resource.name.clone(), resource.into());
            }
        }

        self.compiled = compiled;
        self.peer_authentications = peer;
        self.authorization_policies = authorization;
        self.joined.clear();
        affected
    }

    /// The pods that an old or a new version of a changed object selects.
    fn affected_pods(
        &self,
        peer: &[PeerAuthentication],
        authorization: &[AuthorizationPolicy],
    ) -> Vec<AffectedPods> {
        let pods_of = |name: &ObjectName, selector: &BTreeMap<String, String>| AffectedPods {
            namespace: (*name.namespace != *self.mesh.root_namespace)
                .then(|| name.namespace.clone()),
            selector: selector.clone(),
        };

        let mut affected = Vec::new();
        for object in changed(&self.peer_authentications, peer, |object| {
            &object.metadata.name
        }) {
            affected.push(pods_of(&object.metadata.name, &object.selector));
        }
        for object in changed(&self.authorization_policies, authorization, |object| {
            &object.metadata.name
        }) {
            // Without a selector it is sent as it is, and no pod refers to it.
            if !object.selector.is_empty() {
                affected.push(pods_of(&object.metadata.name, &object.selector));
            }
        }
        affected
    }

    pub fn of_pod(&mut self, pod: &Pod) -> Arc<Joined> {
        let metadata = &pod.metadata;
        let keys = self
            .compiled
            .keys(&metadata.name.namespace, &metadata.labels);
        let joined = self.joined.entry(keys).or_insert_with_key(|keys| {
            let policies = keys
                .iter()
                .filter_map(|key| self.compiled.authorizations().get(key));
            Arc::new(Joined::new(&self.mesh, policies))
        });
        joined.clone()
    }
}

impl Joined {
    fn new<'a>(mesh: &Mesh, policies: impl Iterator<Item = &'a Arc<Authorization>>) -> Self {
        // A DENY policy without groups has no effect. An ALLOW policy without any closes the pod.
        let mut allow = denying(Vec::new());
        let mut deny = denying(Vec::new());
        let mut dry_runs = Vec::new();
        for policy in policies {
            if policy.dry_run {
                dry_runs.push(policy.name.clone());
            } else if policy.action == Action::Allow {
                allow.action = wire::Action::Allow.into();
                allow.groups.extend(conversion::groups(mesh, policy));
            } else {
                deny.groups.extend(conversion::groups(mesh, policy));
            }
        }

        Self {
            allow: SharedFields::new(allow.encode_to_vec()),
            deny: SharedFields::new(deny.encode_to_vec()),
            dry_runs,
        }
    }

    /// The two policies of `pod`.
    pub fn resources(&self, pod: &ObjectName) -> [Resource; 2] {
        [
            named(&names::allow_policy(pod), &self.allow),
            named(&names::deny_policy(pod), &self.deny),
        ]
    }
}

/// The policy that all pods of a node refer to, in its two versions.
///
/// ztunnel recognizes a local pod by its name. When a StatefulSet moves a pod, the new node can take
/// the old Workload for it, and has none of its policies. This policy closes the pod until then.
pub struct NodePolicy {
    pub on_node: Resource,
    pub elsewhere: Resource,
}

impl NodePolicy {
    pub fn new(name: &ObjectName) -> Self {
        let version = |groups| named(name, &SharedFields::new(denying(groups).encode_to_vec()));
        Self {
            on_node: version(Vec::new()),
            // A group without rules matches every connection.
            elsewhere: version(vec![wire::Group::default()]),
        }
    }
}

fn is_shared(policy: &Authorization) -> bool {
    policy.scope != Scope::WorkloadSelector || policy.dry_run
}

/// A policy without a name, for the Workloads that refer to it.
fn denying(groups: Vec<wire::Group>) -> wire::Authorization {
    wire::Authorization {
        scope: wire::Scope::WorkloadSelector.into(),
        action: wire::Action::Deny.into(),
        groups,
        ..wire::Authorization::default()
    }
}

/// In protobuf, two messages in a row are one message with the fields of both.
fn named(name: &ObjectName, content: &SharedFields) -> Resource {
    let fields = wire::Authorization {
        name: name.name.to_string(),
        namespace: name.namespace.to_string(),
        ..wire::Authorization::default()
    };
    let fields = fields.encode_to_vec();
    Resource::with_shared(
        ResourceType::Authorization,
        name.to_string().into(),
        &fields,
        content,
    )
}

/// The old and the new versions of the objects that differ. Both lists are sorted by name.
fn changed<'a, T: PartialEq>(
    before: &'a [T],
    after: &'a [T],
    name_of: fn(&T) -> &ObjectName,
) -> impl Iterator<Item = &'a T> {
    let is_in = move |list: &[T], object: &T| {
        let found = list.binary_search_by(|other| name_of(other).cmp(name_of(object)));
        found.is_ok_and(|at| list[at] == *object)
    };
    let old = before.iter().filter(move |object| !is_in(after, object));
    old.chain(after.iter().filter(move |object| !is_in(before, object)))
}
