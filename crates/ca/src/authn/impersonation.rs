//! Certificate requests that node agents make on behalf of workloads.
//!
//! Only trusted accounts may impersonate, and they may only impersonate accounts that have a pod on
//! the agent's own node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::OrdMap;
use portcullis_base::names::object::ObjectName;
use portcullis_store::objects::Pod;
use portcullis_tls::spiffe::{SpiffeError, SpiffeId};

use super::AuthenticatedCaller;

/// The request metadata key that contains the requested identity.
pub const METADATA_KEY: &str = "ImpersonatedIdentity";

/// One cluster's pods, indexed for authorizing node agents. Clones share structure.
#[derive(Clone, Debug, Default)]
pub struct PodIndex {
    by_name: OrdMap<ObjectName, Arc<Pod>>,
    /// The number of pods that have not failed.
    running: OrdMap<AccountOnNode, usize>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct AccountOnNode {
    node: String,
    namespace: String,
    account: String,
}

impl AccountOnNode {
    fn of(pod: &Pod) -> Option<Self> {
        (!pod.failed && !pod.node.is_empty()).then(|| Self {
            node: pod.node.to_string(),
            namespace: pod.metadata.name.namespace.to_string(),
            account: pod.service_account.clone(),
        })
    }
}

impl PodIndex {
    pub fn new(pods: impl IntoIterator<Item = Pod>) -> Self {
        let mut index = Self::default();
        for pod in pods {
            index.set(&pod.metadata.name.clone(), Some(pod.into()));
        }
        index
    }

    /// Adds, replaces or removes a pod.
    pub fn set(&mut self, name: &ObjectName, pod: Option<Arc<Pod>>) {
        if let Some(old) = self.by_name.remove(name)
            && let Some(account) = AccountOnNode::of(&old)
            && let Some(count @ 2..) = self.running.remove(&account)
        {
            self.running.insert(account, count - 1);
        }

        if let Some(pod) = pod {
            if let Some(account) = AccountOnNode::of(&pod) {
                *self.running.entry(account).or_default() += 1;
            }
            self.by_name.insert(name.clone(), pod);
        }
    }
}

/// Why a caller may not request another identity.
///
/// This is for the log only; clients get one generic message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ImpersonationError {
    #[error("impersonation is disabled: no trusted node accounts are configured")]
    Off,
    #[error("cluster {cluster:?} is unknown; known clusters:  {}", .known.join(", "))]
    UnknownCluster { cluster: String, known: Vec<String> },
    #[error("{0} is not a trusted node account")]
    NotTrusted(SpiffeId),
    #[error("invalid requested identity: {0}")]
    Identity(#[from] SpiffeError),
    #[error("the requested identity has the foreign trust domain {0:?}")]
    TrustDomain(String),
    #[error("the caller's token is not bound to a pod")]
    NoPod,
    #[error("the caller's pod {0} does not exist")]
    UnknownPod(ObjectName),
    #[error("the caller's pod {0} does not have the UID in the token")]
    PodUid(ObjectName),
    #[error("the caller's pod {0} does not run as the account in the token")]
    PodAccount(ObjectName),
    #[error("no pod of {requested} runs on node {node}")]
    NotOnNode { requested: SpiffeId, node: String },
}

/// Decides which identities a node agent may request.
#[derive(Clone, Debug, Default)]
pub struct Impersonation {
    /// The trusted accounts, as (namespace, name).
    pub trusted: BTreeSet<(String, String)>,
    /// Pods by cluster ID. The empty ID means the CA's own cluster.
    pub clusters: BTreeMap<String, Arc<PodIndex>>,
}

impl Impersonation {
    /// Parses `NAMESPACE/ACCOUNT,…`.
    pub fn parse_trusted(list: &str) -> Result<BTreeSet<(String, String)>, String> {
        let entries = list
            .split(',')
            .map(str::trim)
            .filter(|entry| !entry.is_empty());
        entries
            .map(|entry| match entry.split_once('/') {
                Some((namespace, account))
                    if !namespace.is_empty() && !account.is_empty() && !account.contains('/') =>
                {
                    Ok((namespace.to_owned(), account.to_owned()))
                }
                _ => Err(format!(
                    "trusted node account {entry:?}: expected NAMESPACE/ACCOUNT"
                )),
            })
            .collect()
    }

    /// Returns the node that `caller` runs on, if it is a trusted node agent.
    pub fn node_of_agent(
        &self,
        caller: &AuthenticatedCaller,
        cluster: &str,
    ) -> Result<&str, ImpersonationError> {
        caller_node(caller, self.pods_for_agent(caller, cluster)?)
    }

    fn pods_for_agent(
        &self,
        caller: &AuthenticatedCaller,
        cluster: &str,
    ) -> Result<&PodIndex, ImpersonationError> {
        use ImpersonationError as E;

        if self.trusted.is_empty() {
            return Err(E::Off);
        }
        let unknown_cluster = || E::UnknownCluster {
            cluster: cluster.to_owned(),
            known: self.clusters.keys().cloned().collect(),
        };
        let pods = self.clusters.get(cluster).ok_or_else(unknown_cluster)?;

        let account = (
            caller.id.namespace().to_owned(),
            caller.id.service_account().to_owned(),
        );
        if !self.trusted.contains(&account) {
            return Err(E::NotTrusted(caller.id.clone()));
        }
        Ok(pods)
    }

    /// Returns the requested identity if `caller` may impersonate it.
    pub fn authorize(
        &self,
        caller: &AuthenticatedCaller,
        requested: &str,
        cluster: &str,
    ) -> Result<SpiffeId, ImpersonationError> {
        use ImpersonationError as E;

        let pods = self.pods_for_agent(caller, cluster)?;
        let requested = SpiffeId::parse(requested)?;

        // The pods are matched by namespace and account alone, so the trust domain needs its own
        // check.
        if requested.trust_domain() != caller.id.trust_domain() {
            return Err(E::TrustDomain(requested.trust_domain().to_owned()));
        }

        // An agent gets only the identities of the workloads on its own node.
        let node = caller_node(caller, pods)?;
        let workload = AccountOnNode {
            node: node.to_owned(),
            namespace: requested.namespace().to_owned(),
            account: requested.service_account().to_owned(),
        };
        if pods.running.contains_key(&workload) {
            Ok(requested)
        } else {
            Err(E::NotOnNode {
                requested,
                node: node.to_owned(),
            })
        }
    }
}

/// Returns the node of the pod that the caller's token is bound to.
fn caller_node<'a>(
    caller: &AuthenticatedCaller,
    pods: &'a PodIndex,
) -> Result<&'a str, ImpersonationError> {
    use ImpersonationError as E;
    let bound_pod = caller.pod.as_ref().ok_or(E::NoPod)?;
    let name = ObjectName::new(caller.id.namespace(), bound_pod.name.as_str());
    match pods.by_name.get(&name) {
        None => Err(E::UnknownPod(name)),
        Some(pod) if *pod.uid != bound_pod.uid => Err(E::PodUid(name)),
        Some(pod) if pod.service_account != caller.id.service_account() => Err(E::PodAccount(name)),
        Some(pod) => Ok(&pod.node),
    }
}

#[cfg(test)]
mod tests;
