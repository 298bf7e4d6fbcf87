//! Open client connections of one worker, and their eviction. When the worker has reached its connection limit, it
//! closes one idle connection for each new one: the longest idle connection of the client network that has the most.
//! Clients that hold idle connections open therefore displace their own.
//!
//! The request path only writes two cells. Idle connections are sorted only while the worker is full, once per tick.

use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap};
use std::future::poll_fn;
use std::net::{IpAddr, Ipv4Addr};
use std::pin::pin;
use std::rc::Rc;
use std::task::{Poll, Waker};

use slab::Slab;

use super::deadlines::{Deadlines, Tick};

#[cfg(test)]
mod tests;

#[derive(Default)]
pub struct Connections {
    open: RefCell<Slab<Rc<OpenConnection>>>,
    candidates: RefCell<Candidates>,
}

/// One connection that counts towards the limit.
pub struct OpenConnection {
    /// Client address, or its /64 for IPv6.
    network: Cell<IpAddr>,
    /// `None` while a request is in progress.
    idle_since: Cell<Option<Tick>>,
    evicted: Cell<bool>,
    waker: RefCell<Option<Waker>>,
    deadlines: Deadlines,
}

/// The connection was closed to make room for a new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Evicted;

/// Idle connections as of one tick, in the order in which they are closed.
#[derive(Default)]
struct Candidates {
    at: Option<Tick>,
    networks: BinaryHeap<Network>,
}

#[derive(Default, PartialEq, Eq)]
struct Network {
    connections: usize,
    /// Keys of the idle connections, the longest idle one last.
    idle: Vec<(Reverse<Tick>, usize)>,
}

impl Network {
    fn rank(&self) -> (usize, Option<Reverse<Tick>>) {
        (self.connections, self.idle.last().map(|(since, _)| *since))
    }
}

impl Ord for Network {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.rank().cmp(&other.rank())
    }
}

impl PartialOrd for Network {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Connections {
    /// Open connections, without those that are being evicted.
    pub fn count(&self) -> usize {
        self.open.borrow().len()
    }

    /// Returns the key for [`remove`](Self::remove).
    pub fn add(&self, connection: Rc<OpenConnection>) -> usize {
        self.open.borrow_mut().insert(connection)
    }

    pub fn remove(&self, number: usize, connection: &OpenConnection) {
        // The key of an evicted connection may have been reused.
        if !connection.evicted.get() {
            self.open.borrow_mut().try_remove(number);
        }
    }

    /// Closes an idle connection. `false` if there is none.
    pub fn evict(&self, now: Tick) -> bool {
        let mut candidates = self.candidates.borrow_mut();
        let mut open = self.open.borrow_mut();
        if candidates.at != Some(now) {
            *candidates = Candidates { at: Some(now), networks: find_idle(&open, now) };
        }
        while let Some(mut network) = candidates.networks.pop() {
            while let Some((Reverse(since), number)) = network.idle.pop() {
                // It may have become busy or closed since the search.
                if open.get(number).is_some_and(|connection| connection.idle_since.get() == Some(since)) {
                    open.remove(number).evict();
                    network.connections -= 1;
                    candidates.networks.push(network);
                    return true;
                }
            }
        }
        false
    }
}

fn find_idle(open: &Slab<Rc<OpenConnection>>, now: Tick) -> BinaryHeap<Network> {
    let mut networks: HashMap<IpAddr, Network> = HashMap::new();
    for (number, connection) in open {
        let network = networks.entry(connection.network.get()).or_default();
        network.connections += 1;
        // A client that has just connected keeps its connection for at least the rest of the tick.
        if let Some(since) = connection.idle_since.get().filter(|since| *since < now) {
            network.idle.push((Reverse(since), number));
        }
    }
    let mut networks: Vec<_> = networks.into_values().filter(|network| !network.idle.is_empty()).collect();
    for network in &mut networks {
        network.idle.sort_unstable();
    }
    networks.into()
}

impl OpenConnection {
    pub fn new(network: IpAddr, deadlines: &Deadlines) -> Rc<Self> {
        Rc::new(Self {
            network: Cell::new(network),
            idle_since: Cell::new(Some(deadlines.now())),
            evicted: Cell::default(),
            waker: RefCell::default(),
            deadlines: deadlines.clone(),
        })
    }

    /// A connection that does not count towards the limit and is never evicted.
    pub fn uncounted() -> Rc<Self> {
        Self::new(Ipv4Addr::UNSPECIFIED.into(), &Deadlines::new())
    }

    /// Called once the PROXY protocol header has supplied the client address.
    pub fn set_network(&self, network: IpAddr) {
        self.network.set(network);
    }

    /// A request is in progress: the connection is not evicted.
    pub fn set_busy(&self) {
        self.idle_since.set(None);
    }

    pub fn set_idle(&self) {
        self.idle_since.set(Some(self.deadlines.now()));
    }

    /// Whether the connection should close because its worker is full.
    pub fn is_evicted(&self) -> bool {
        self.evicted.get()
    }

    /// Registers the current task to be woken on eviction.
    pub async fn set_task(&self) {
        poll_fn(|cx| {
            self.waker.replace(Some(cx.waker().clone()));
            Poll::Ready(())
        })
        .await;
    }

    /// Runs `future` until the connection is evicted.
    pub async fn unless_evicted<T>(&self, future: impl Future<Output = T>) -> Result<T, Evicted> {
        let mut future = pin!(future);
        poll_fn(
            |cx| if self.is_evicted() { Poll::Ready(Err(Evicted)) } else { future.as_mut().poll(cx).map(Ok) },
        )
        .await
    }

    fn evict(&self) {
        self.evicted.set(true);
        self.wake();
    }

    /// Wakes the task of the connection.
    pub fn wake(&self) {
        if let Some(waker) = &*self.waker.borrow() {
            waker.wake_by_ref();
        }
    }
}
