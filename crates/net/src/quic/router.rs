//! The part of an endpoint that its connections use as well.

use std::cell::RefCell;
use std::rc::Rc;

use ahash::AHashMap;
use quinn_proto::{ConnectionHandle, EndpointEvent, ServerConfig, Transmit};

use super::socket::Socket;
use super::state::QuicState;
use super::window::TotalGrowth;

/// The socket of an endpoint, and the table that leads datagrams to its connections.
pub struct Router {
    pub socket: Socket,
    pub quic: RefCell<quinn_proto::Endpoint>,
    pub config: ServerConfig,
    pub connections: RefCell<AHashMap<ConnectionHandle, Rc<RefCell<QuicState>>>>,
    /// For outgoing datagrams, so that connections need no buffer of their own.
    pub buffer: RefCell<Vec<u8>>,
    pub window_growth: TotalGrowth,
}

impl Router {
    /// Runs an operation of the endpoint that may write a reply for [`Self::reply`].
    pub fn with_buffer<T>(
        &self,
        run: impl FnOnce(&mut quinn_proto::Endpoint, &mut Vec<u8>) -> T,
    ) -> T {
        let mut buffer = self.buffer.borrow_mut();
        buffer.clear();
        run(&mut self.quic.borrow_mut(), &mut buffer)
    }

    /// Sends a datagram that belongs to no connection. If it is lost, the client repeats its own.
    pub fn reply(&self, transmit: &Transmit) {
        let _ = self.socket.send(transmit, &self.buffer.borrow());
    }

    /// Releases the connection IDs and the handle.
    pub fn remove(&self, handle: ConnectionHandle) {
        self.connections.borrow_mut().remove(&handle);
        self.quic
            .borrow_mut()
            .handle_event(handle, EndpointEvent::drained());
    }
}
