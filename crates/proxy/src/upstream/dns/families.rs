//! Joins the answers for IPv4 and IPv6, of which either can be late, lost or a failure.
//!
//! The C library always waits for both. That takes many seconds with a server that drops all
//! queries for IPv6 addresses, so here the wait depends on how much the missing answer matters.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, select};
use tokio::time::timeout;

use super::{Found, Known, LookupError};

/// The wait for an answer that is unlikely to matter.
const SHORT_WAIT: Duration = Duration::from_millis(500);
/// For one that may matter. It leaves a waiting request the time to connect.
const MEDIUM_WAIT: Duration = Duration::from_secs(2);
/// For one that matters: the default timeout of resolv.conf(5).
const LONG_WAIT: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Family {
    Ipv4,
    Ipv6,
}

impl Family {
    fn contains(self, address: &SocketAddr) -> bool {
        address.is_ipv4() == (self == Self::Ipv4)
    }
}

/// What a server says about one family.
pub(super) enum Reply {
    /// At least one, and their TTL.
    Addresses(Vec<SocketAddr>, Duration),
    Empty,
    NoSuchName,
}

type Outcome = Result<Reply, LookupError>;

/// Asks for both families. `None` if the name has no address.
pub(super) async fn ask_both(
    ask: impl AsyncFn(Family) -> Outcome,
    known: &Known,
) -> Result<Option<Found>, LookupError> {
    let ipv4 = pin!(ask(Family::Ipv4));
    let ipv6 = pin!(ask(Family::Ipv6));
    let (answered, missing, (first, pending)) = match select(ipv4, ipv6).await {
        Either::Left(race) => (Family::Ipv4, Family::Ipv6, race),
        Either::Right(race) => (Family::Ipv6, Family::Ipv4, race),
    };

    let second = timeout(wait_for(missing, &first, known), pending).await;
    let second = second.unwrap_or_else(|_| Err(LookupError::silent()));
    match (first, second) {
        (Err(error), Err(_)) => Err(error),
        (first, second) => join([(answered, first), (missing, second)], known),
    }
}

/// How long to wait for the `missing` family after the `first` outcome.
fn wait_for(missing: Family, first: &Outcome, known: &Known) -> Duration {
    let had_addresses = known
        .addresses
        .iter()
        .any(|address| missing.contains(address));

    match first {
        Ok(Reply::Addresses(addresses, _)) if addresses.iter().copied().any(has_route) => {
            if had_addresses || known.are_unreachable {
                LONG_WAIT
            } else if known.addresses.is_empty() {
                // The backend may listen only in the missing family.
                MEDIUM_WAIT
            } else {
                SHORT_WAIT
            }
        }
        // Most names of a search list end like this, so these waits add up. The reverse order
        // proves nothing: some servers deny every name to a query for IPv6 (RFC 4074, section 4.2).
        Ok(Reply::NoSuchName) if missing == Family::Ipv6 => {
            if had_addresses {
                MEDIUM_WAIT
            } else {
                SHORT_WAIT
            }
        }
        _ => LONG_WAIT,
    }
}

/// A family without an answer keeps its last addresses. At most one of the outcomes is an error.
fn join(outcomes: [(Family, Outcome); 2], known: &Known) -> Result<Option<Found>, LookupError> {
    let mut addresses = Vec::new();
    let mut ttl = Duration::MAX;
    let mut kept = Vec::new();
    let mut failure = None;
    for (family, outcome) in outcomes {
        match outcome {
            Ok(Reply::Addresses(more, valid_for)) => {
                addresses.extend(more);
                ttl = ttl.min(valid_for);
            }
            Ok(Reply::Empty | Reply::NoSuchName) => {}
            Err(error) => {
                kept.extend(
                    known
                        .addresses
                        .iter()
                        .copied()
                        .filter(|address| family.contains(address)),
                );
                failure = Some(error);
            }
        }
    }

    if addresses.is_empty() {
        return match failure {
            Some(error) if !kept.is_empty() => Err(error),
            _ => Ok(None),
        };
    }

    addresses.extend_from_slice(&kept);
    addresses.sort_by_cached_key(|address| (!has_route(*address), address.is_ipv6()));
    let prefers_kept = addresses.first().is_some_and(|first| kept.contains(first));
    Ok(Some(Found {
        addresses,
        ttl,
        outage: if prefers_kept { failure } else { None },
    }))
}

/// Connecting a UDP socket sends nothing.
fn has_route(address: SocketAddr) -> bool {
    let any: IpAddr = if address.is_ipv4() {
        Ipv4Addr::UNSPECIFIED.into()
    } else {
        Ipv6Addr::UNSPECIFIED.into()
    };
    UdpSocket::bind((any, 0))
        .and_then(|socket| socket.connect(address))
        .is_ok()
}
