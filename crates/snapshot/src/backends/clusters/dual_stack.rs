//! Servers with an address of each family (`docs/adr/0087-addresses-of-both-families.md`).
//!
//! Both addresses are endpoints with their own health, called twins. One of them is active, so the
//! server counts once.

use super::Cluster;

/// The twins among the endpoints of a backend, by position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DualStack {
    twins: Box<[Option<Twins>]>,
    /// One endpoint of each server. Never empty.
    servers: Box<[usize]>,
}

/// The positions of the two endpoints of one server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Twins {
    pub primary: usize,
    pub standby: usize,
}

impl DualStack {
    /// Returns `None` without any twins. An endpoint belongs to the first pair that names it.
    pub fn new(endpoints: usize, pairs: impl IntoIterator<Item = Twins>) -> Option<Box<Self>> {
        let mut twins = vec![None; endpoints];
        for pair in pairs {
            if let Ok([primary @ None, standby @ None]) =
                twins.get_disjoint_mut([pair.primary, pair.standby])
            {
                *primary = Some(pair);
                *standby = Some(pair);
            }
        }

        let servers: Box<[usize]> = (0..endpoints)
            .filter(|at| twins[*at].is_none_or(|pair| pair.primary == *at))
            .collect();
        let twins = twins.into();
        (servers.len() < endpoints).then(|| Box::new(Self { twins, servers }))
    }

    /// An endpoint of the server that has this turn of the round robin.
    pub(super) fn server_at(&self, turn: usize) -> usize {
        self.servers[turn % self.servers.len()]
    }
}

impl Cluster {
    /// Number of endpoints, with twins counted once.
    pub fn servers(&self) -> usize {
        let dual_stack = self.balancing.dual_stack.as_ref();
        dual_stack.map_or(self.endpoints.len(), |dual_stack| dual_stack.servers.len())
    }

    /// The other endpoint of the same server.
    pub fn twin(&self, at: usize) -> Option<usize> {
        let Twins { primary, standby } = self.twins(at)?;
        Some(if at == primary { standby } else { primary })
    }

    /// The endpoint that gets the requests for the server of `at`. An ejection concerns the server
    /// and not the path to it, so it does not activate the standby.
    pub fn active(&self, at: usize) -> usize {
        let Some(Twins { primary, standby }) = self.twins(at) else {
            return at;
        };
        let is_reachable = |at| self.health(at).is_some_and(|health| health.is_reachable());
        if !is_reachable(primary) && is_reachable(standby) {
            standby
        } else {
            primary
        }
    }

    fn twins(&self, at: usize) -> Option<Twins> {
        *self.balancing.dual_stack.as_ref()?.twins.get(at)?
    }
}
