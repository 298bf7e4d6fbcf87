//! A backend's options for endpoint selection, which apply whatever algorithm a route uses.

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
    /// How long a new endpoint takes to reach its full share of requests.
    pub slow_start: Option<Duration>,
    /// `None` if the gateway does not follow hints, or no endpoint has one.
    pub hints: Option<ZoneHints>,
    /// `None` unless a server has both an IPv4 and an IPv6 endpoint.
    pub dual_stack: Option<Box<DualStack>>,
    /// The Service has `sessionAffinity: ClientIP`.
    pub by_client_address: bool,
    /// Set only with `ingress-nginx-behavior`.
    pub shared: Option<Box<SharedByIngresses>>,
}

/// Options that one Ingress sets for a Service port. They also apply to the port's other Ingresses,
/// unless those set their own.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SharedByIngresses {
    pub affinity: Option<Arc<Affinity>>,
    pub hash_by: Option<Arc<Hashing>>,
    pub balance: Option<LoadBalance>,
}

/// The zone hints of EndpointSlices, as they apply to this replica. Only `Followed` has an effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ZoneHints {
    /// `local` holds the sorted indexes of the endpoints hinted for `zone`, and is not empty.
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
    /// Returns the indexes of the endpoints that are preferred because of their zone.
    #[inline]
    pub fn local(&self) -> Option<&[usize]> {
        match &self.hints {
            Some(ZoneHints::Followed { local, .. }) => Some(local),
            _ => None,
        }
    }

    /// Returns whether zone hints are followed and the endpoint at this index is hinted only for
    /// other zones.
    pub fn is_remote(&self, at: usize) -> bool {
        self.local()
            .is_some_and(|local| local.binary_search(&at).is_err())
    }
}
