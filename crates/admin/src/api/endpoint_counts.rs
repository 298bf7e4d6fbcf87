//! Counts a backend's or host's endpoints: how many are ready and healthy, and how many there are
//! in total.

use std::sync::Arc;

use ahash::HashMap;
use portcullis_snapshot::backends::clusters::{Cluster, ClusterKey};
use serde::{Deserialize, Serialize};

use super::routes::not_ready;
use crate::monitor::configuration::Configuration;
use crate::monitor::hosts::ServedHost;

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct EndpointCounts {
    pub ready: usize,
    pub all: usize,
}

impl EndpointCounts {
    pub fn of(cluster: &Arc<Cluster>, configuration: &Configuration) -> Self {
        let cluster = &*cluster.live();
        Self {
            ready: cluster.endpoints.len() - cluster.failing().count(),
            all: cluster.endpoints.len() + not_ready(cluster, configuration).count(),
        }
    }
}

/// Caches each backend's counts for one response, because many hosts can share a backend with many
/// endpoints.
#[derive(Default)]
pub struct EndpointCounter(HashMap<Arc<ClusterKey>, EndpointCounts>);

impl EndpointCounter {
    pub fn count_host(
        &mut self,
        host: &ServedHost,
        configuration: &Configuration,
    ) -> EndpointCounts {
        let mut sum = EndpointCounts::default();
        for key in host.backends() {
            let Some(cluster) = configuration.snapshot.clusters.get(key) else {
                continue;
            };
            let known = self.0.entry(cluster.key.clone());
            let counts = known.or_insert_with(|| EndpointCounts::of(cluster, configuration));
            sum.ready += counts.ready;
            sum.all += counts.all;
        }
        sum
    }
}
