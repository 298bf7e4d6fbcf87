//! HTTP/2 client for backends, with TLS or prior knowledge.
//!
//! It uses the h2 crate. Requests share connections up to the stream limit of the backend. An exchange runs in the
//! task of the caller, so that dropping it cancels the request. Each connection has its own task on the worker that
//! opened it.

pub mod body;
mod connection;
mod cork;
mod exchange;
mod lease;
mod request;
mod send;
#[cfg(test)]
mod tests;
mod upload;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use ahash::AHashMap;

use super::choice::Dial;
use super::connect::Connector;
use super::error::{FailureReason, Retry, UpstreamError};
use super::pool::PoolKey;
use crate::net::deadlines::Deadlines;
use connection::UpstreamHttp2Connection;
pub use lease::Lease;
pub use send::send;

/// HTTP/2 connections of a worker.
pub struct Http2Pool {
    hosts: RefCell<AHashMap<PoolKey, Rc<Host>>>,
    deadlines: Deadlines,
    idle_timeout: Cell<Duration>,
}

#[derive(Default)]
struct Host {
    connections: RefCell<Vec<Rc<UpstreamHttp2Connection>>>,
    /// Locked while connecting, so that concurrent requests share the new connection.
    dialing: tokio::sync::Mutex<()>,
}

impl Http2Pool {
    pub fn new(idle_timeout: Duration, deadlines: Deadlines) -> Self {
        Self { hosts: RefCell::default(), deadlines, idle_timeout: Cell::new(idle_timeout) }
    }

    pub fn set_idle_timeout(&self, idle_timeout: Duration) {
        self.idle_timeout.set(idle_timeout);
    }

    /// Returns a stream slot on an open or new connection. `dial` records the result of a new one. All errors are
    /// safe to retry.
    pub async fn lease<'a>(
        &self,
        key: &PoolKey,
        connector: &Connector,
        dial: impl FnOnce() -> Dial<'a>,
    ) -> Result<Lease, UpstreamError> {
        let host = self.host(key);
        let find = || {
            let found = self.find(&host)?;
            connector.may_use(&key.endpoint, || found.peer()).then_some(found)
        };
        if let Some(lease) = find() {
            return Ok(lease);
        }
        let _dialing = host.dialing.lock().await;
        if let Some(lease) = find() {
            return Ok(lease);
        }
        let dial = dial();
        let connected = async {
            let stream = connector.connect(key).await?;
            let connection = UpstreamHttp2Connection::establish(stream, &self.deadlines).await;
            connection
                .map_err(|error| UpstreamError::new(FailureReason::Http2).caused_by(error).retry(Retry::Safe))
        };
        let connection = dial.conclude(connected.await)?;
        host.connections.borrow_mut().push(connection.clone());
        Ok(self.take(connection))
    }

    /// Closes connections that were idle for too long, and removes closed ones.
    pub fn sweep(&self) {
        let now = self.deadlines.now();
        self.hosts.borrow_mut().retain(|_, host| {
            let mut connections = host.connections.borrow_mut();
            connections.retain(|connection| {
                connection.is_open() && connection.idle(now).is_none_or(|idle| idle < self.idle_timeout.get())
            });
            !connections.is_empty() || Rc::strong_count(host) > 1
        });
    }

    /// Whether no connection is open or being opened.
    pub fn is_empty(&self) -> bool {
        self.hosts.borrow().is_empty()
    }

    fn host(&self, key: &PoolKey) -> Rc<Host> {
        if let Some(host) = self.hosts.borrow().get(key) {
            return host.clone();
        }
        let host = Rc::<Host>::default();
        self.hosts.borrow_mut().insert(key.clone(), host.clone());
        host
    }

    fn find(&self, host: &Host) -> Option<Lease> {
        let mut connections = host.connections.borrow_mut();
        connections.retain(|connection| connection.is_open());
        let free = connections.iter().find(|connection| connection.has_room());
        free.map(|connection| self.take(connection.clone()))
    }

    fn take(&self, connection: Rc<UpstreamHttp2Connection>) -> Lease {
        Lease::take(connection, self.deadlines.clone())
    }
}
