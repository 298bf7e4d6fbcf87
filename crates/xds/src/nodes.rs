//! The acknowledgement state of each connected node.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use crate::table::Name;

/// A node has two ztunnels during an upgrade, and each may have left a dead stream behind.
pub const MAX_STREAMS_PER_NODE: usize = 8;

/// The state of one stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeState {
    pub node: Name,
    /// The last `Table::policy_revision` for which the node has accepted all policies.
    pub policy_revision: Option<u64>,
    /// When the response that the node has not acknowledged yet was sent.
    pub waiting_since: Option<Instant>,
    /// A resource that the node has rejected and that is still current, with the node's reason.
    pub rejection: Option<Arc<str>>,
}

/// The registry of connected streams. Clones share the state.
#[derive(Clone, Debug, Default)]
pub struct NodeRegistry(Arc<Mutex<RegisteredStreams>>);

#[derive(Debug, Default)]
struct RegisteredStreams {
    by_id: BTreeMap<u64, NodeState>,
    next_id: u64,
}

impl NodeRegistry {
    /// Registers a stream, or returns `None` if the node already has too many.
    pub fn register(&self, node: Name) -> Option<Registration> {
        let mut streams = self.lock();
        let node_streams = streams.by_id.values().filter(|state| state.node == node);
        if node_streams.count() >= MAX_STREAMS_PER_NODE {
            return None;
        }

        let id = streams.next_id;
        streams.next_id += 1;
        let state = NodeState {
            node,
            policy_revision: None,
            waiting_since: None,
            rejection: None,
        };
        streams.by_id.insert(id, state);
        Some(Registration {
            nodes: self.clone(),
            id,
        })
    }

    pub fn all(&self) -> Vec<NodeState> {
        self.lock().by_id.values().cloned().collect()
    }

    fn lock(&self) -> MutexGuard<'_, RegisteredStreams> {
        self.0.lock()
    }
}

/// Keeps a stream registered until it is dropped.
pub struct Registration {
    nodes: NodeRegistry,
    id: u64,
}

impl Registration {
    pub fn update(&self, change: impl FnOnce(&mut NodeState)) {
        if let Some(state) = self.nodes.lock().by_id.get_mut(&self.id) {
            change(state);
        }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.nodes.lock().by_id.remove(&self.id);
    }
}
