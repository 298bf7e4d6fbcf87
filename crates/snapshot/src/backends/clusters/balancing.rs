//! Options of a backend for selecting its endpoints, whatever the algorithm of a route.

use std::sync::Arc;
use std::time::Duration;

use portcullis_settings::choices::LoadBalance;

use super::dual_stack::DualStack;
use crate::backends::affinity::{Affinity, Hashing};

/// Outlier ejection, slow start and zone preference of a backend.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Balancing {
    /// Endpoints that fail while their peers succeed are ejected.
    pub ejects: bool,
    /// Time in which a new endpoint reaches its full share of requests.
    pub slow_start: Option<Duration>,
    /// `None` if the gateway does not follow hints, or no endpoint has one.
    pub hints: Option<ZoneHints>,
    /// `None` unless a server has endpoints of both families.
    pub dual_stack: Option<Box<DualStack>>,
    /// Only with the controller class of ingress-nginx.
    pub shared: Option<Box<SharedByIngresses>>,
}

/// What one Ingress states for a Service port. It applies to the other Ingresses of the port,
/// unless they state their own.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SharedByIngresses {
    pub affinity: Option<Arc<Affinity>>,
    pub hash_by: Option<Arc<Hashing>>,
    pub balance: Option<LoadBalance>,
}

/// The zone hints of EndpointSlices, as they apply to this replica. Only `Followed` has an effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ZoneHints {
    /// `local` has the sorted positions of the endpoints for `zone`, and is not empty.
    Followed {
        zone: Arc<str>,
        local: Box<[usize]>,
    },
    NoneFor {
        zone: Arc<str>,
    },
    /// A ready endpoint has no hint, so it would get no requests from any zone.
    Incomplete,
    UnknownZone,
}

impl Balancing {
    /// Positions of the endpoints that are preferred because of their zone.
    #[inline]
    pub fn local(&self) -> Option<&[usize]> {
        match &self.hints {
            Some(ZoneHints::Followed { local, .. }) => Some(local),
            _ => None,
        }
    }

    /// Whether hints are followed, and the endpoint at this position is for other zones.
    pub fn is_remote(&self, at: usize) -> bool {
        self.local()
            .is_some_and(|local| local.binary_search(&at).is_err())
    }
}
