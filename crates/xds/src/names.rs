//! The names of resources, which tell a session how they depend on each other.
//!
//! ztunnel skips references to policies that it does not have. So the references of a pod never
//! change, and a session never leaves a node with a pod but without the policies that it refers to.
//! Underscores are invalid in Kubernetes, so these names cannot collide with those of users.

use portcullis_base::names::object::ObjectName;

const ALLOW_PREFIX: &str = "portcullis_allow_";
const DENY_PREFIX: &str = "portcullis_deny_";
const NODE_PREFIX: &str = "portcullis_only_on_";

/// The Workload of a pod, named as istiod does.
pub fn workload(cluster: &str, pod: &ObjectName) -> String {
    format!("{cluster}//Pod/{pod}")
}

/// The policy that joins the ALLOW policies of a pod.
pub fn allow_policy(pod: &ObjectName) -> ObjectName {
    ObjectName::new(pod.namespace.clone(), format!("{ALLOW_PREFIX}{}", pod.name))
}

/// The policy that joins the DENY policies of a pod, and its PeerAuthentication.
pub fn deny_policy(pod: &ObjectName) -> ObjectName {
    ObjectName::new(pod.namespace.clone(), format!("{DENY_PREFIX}{}", pod.name))
}

/// The policy that closes the pods of `node` on all other nodes.
pub fn node_policy(root_namespace: &str, node: &str) -> ObjectName {
    ObjectName::new(root_namespace, format!("{NODE_PREFIX}{node}"))
}

/// The Workload that refers to `policy`, if that is one of the two policies of a pod.
pub(crate) fn workload_behind(cluster: &str, policy: &str) -> Option<String> {
    let (namespace, name) = policy.split_once('/')?;
    let pod = name
        .strip_prefix(ALLOW_PREFIX)
        .or_else(|| name.strip_prefix(DENY_PREFIX))?;
    Some(workload(cluster, &ObjectName::new(namespace, pod)))
}

/// Services are named `NAMESPACE/HOSTNAME`. The names of Workloads have more parts.
pub(crate) fn is_service(address: &str) -> bool {
    address.matches('/').count() == 1
}

pub(crate) fn is_node_policy(policy: &str) -> bool {
    policy
        .split_once('/')
        .is_some_and(|(_, name)| name.starts_with(NODE_PREFIX))
}
