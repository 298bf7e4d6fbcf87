//! Opens and closes the listening sockets of a worker at runtime.

use std::io;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::rc::Rc;

use portcullis_net::drain::Closing;
use portcullis_net::quic::EndpointSocket;
use portcullis_snapshot::shared::Shared;
use tokio::sync::mpsc::UnboundedReceiver;

use super::accept::AcceptLoop;
use super::connection::ListenerKind;
use super::datagrams::Datagrams;
use super::quic::QuicEndpoints;
use super::shared::Worker;
use crate::layer4::udp::queue::QueueBudget;

pub struct WorkerListener {
    pub socket: TcpListener,
    pub kind: ListenerKind,
}

pub enum Command {
    Listen(WorkerListener),
    /// Closes the listeners with this address. Their connections stay open.
    Close(SocketAddr),
    /// Starts the UDP service with this port.
    ListenUdp(UdpSocket, u16),
    /// Closes the UDP socket with this address.
    CloseUdp(SocketAddr),
    /// Serves HTTP/3, with certificates from these snapshots.
    ListenQuic(EndpointSocket, Shared),
    /// Stops accepting connections. The worker exits when all open connections have closed.
    Drain(Closing),
}

/// Executes `commands` until the worker drains.
pub async fn listen(worker: &Rc<Worker>, mut commands: UnboundedReceiver<Command>) -> io::Result<()> {
    let mut open: Vec<AcceptLoop> = Vec::new();
    let mut datagrams: Vec<Datagrams> = Vec::new();
    let queues = QueueBudget::new(worker.state.journal.stats.clone());
    let quic = QuicEndpoints::default();
    let closing = loop {
        match commands.recv().await {
            Some(Command::Listen(WorkerListener { socket, kind })) => {
                open.push(AcceptLoop::start(worker, socket, kind)?);
            }
            Some(Command::Close(address)) => {
                for accept_loop in open.extract_if(.., |accept_loop| accept_loop.address == address) {
                    accept_loop.stop(worker, &Closing::All).await;
                }
            }
            Some(Command::ListenUdp(socket, port)) => {
                datagrams.push(Datagrams::start(worker, &queues, socket, port)?);
            }
            Some(Command::CloseUdp(address)) => datagrams.retain(|it| it.address != address),
            Some(Command::ListenQuic(socket, snapshots)) => quic.start(worker, socket, snapshots)?,
            Some(Command::Drain(closing)) => break closing,
            // The sender is dropped only when the process exits.
            None => break Closing::All,
        }
    };
    if closing != Closing::All {
        worker.drain.set_restart();
    }
    for accept_loop in open {
        accept_loop.stop(worker, &closing).await;
    }
    drop(datagrams);
    quic.stop_accepting(worker, &closing).await;
    Ok(())
}
