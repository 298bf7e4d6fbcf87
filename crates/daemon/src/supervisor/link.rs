//! A generation's connection to its supervisor. The generation requests sockets and reports its
//! state; the supervisor replies when to serve and when to drain.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::{AsFd, OwnedFd};

use portcullis_net::quic::EndpointSocket;
use rustix::net::SocketType;
use rustix::net::sockopt::socket_type;

use super::channel::{AsyncChannel, Channel, ChannelError, Received};
use super::handover_state::HandoverState;
use super::messages::{FromGeneration, SocketRequest, StartMessage, ToGeneration};
use super::progress::{GenerationProgress, SharedProgress};

/// The generation's end of the channel, with the attachments of the start message.
#[derive(Debug)]
pub struct SupervisorLink {
    channel: Channel,
    progress: SharedProgress,
    state: Option<HandoverState>,
}

/// Why a request to the supervisor failed.
#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    #[error("this command is internal: run portcullis serve instead")]
    NoSupervisor,
    #[error("{0}")]
    Refused(String),
    #[error("the supervisor sent an unexpected message")]
    Unexpected,
    #[error("supervisor: {0}")]
    Channel(#[from] ChannelError),
}

impl SupervisorLink {
    /// Reads the start message from the channel on standard input.
    pub fn connect() -> Result<(Self, StartMessage), LinkError> {
        let stdin = io::stdin();

        // Any other standard input means that this process was not started by a supervisor.
        if !matches!(socket_type(&stdin), Ok(SocketType::SEQPACKET)) {
            return Err(LinkError::NoSupervisor);
        }

        let end = stdin
            .as_fd()
            .try_clone_to_owned()
            .map_err(ChannelError::Io)?;
        let channel = Channel::new(end);

        let Received {
            message,
            descriptors,
        } = channel.receive()?;
        let ToGeneration::Start(start) = message else {
            return Err(LinkError::Unexpected);
        };

        // The order of the descriptors is part of the protocol.
        let mut descriptors = descriptors.into_iter();
        let progress = descriptors.next().ok_or(LinkError::Unexpected)?.into();
        let state = descriptors.next().map(HandoverState::from);
        Ok((
            Self {
                channel,
                progress,
                state,
            },
            start,
        ))
    }

    /// Requests sockets for `listeners` and waits for them. Returns them in the same order.
    pub fn listen(
        &self,
        listeners: Vec<SocketRequest>,
    ) -> Result<Vec<Vec<TcpListener>>, LinkError> {
        let mut sockets: Vec<Vec<TcpListener>> = listeners.iter().map(|_| Vec::new()).collect();
        self.channel.send(
            &FromGeneration::Listen {
                listeners: listeners.clone(),
            },
            &[],
        )?;

        // Each reply carries sockets of one listener, and says whether more replies follow.
        loop {
            let (ToGeneration::Sockets { listener, more }, descriptors) = self.reply()? else {
                return Err(LinkError::Unexpected);
            };

            let received = listeners
                .iter()
                .zip(&mut sockets)
                .find(|(wanted, _)| **wanted == listener);
            let (_, received) = received.ok_or(LinkError::Unexpected)?;
            received.extend(descriptors.into_iter().map(TcpListener::from));
            if !more {
                return Ok(sockets);
            }
        }
    }

    /// Requests `count` UDP sockets for HTTP/3 and waits for them.
    pub fn listen_quic(
        &self,
        address: SocketAddr,
        count: u16,
    ) -> Result<Vec<EndpointSocket>, LinkError> {
        self.channel.send(
            &FromGeneration::ListenQuic {
                address,
                sockets: count,
            },
            &[],
        )?;

        let mut sockets = Vec::new();
        while sockets.len() < count.into() {
            let (ToGeneration::QuicSockets { first, secret }, descriptors) = self.reply()? else {
                return Err(LinkError::Unexpected);
            };
            for (socket, number) in descriptors.into_iter().zip(first..) {
                sockets.push(EndpointSocket {
                    socket: socket.into(),
                    number,
                    secret: secret.clone(),
                });
            }
        }
        Ok(sockets)
    }

    /// Waits for the next part of the reply to a request for sockets.
    fn reply(&self) -> Result<(ToGeneration, Vec<OwnedFd>), LinkError> {
        loop {
            let Received {
                message,
                descriptors,
            } = self.channel.receive()?;
            match message {
                ToGeneration::Refused { reason } => return Err(LinkError::Refused(reason)),
                ToGeneration::Status(_) | ToGeneration::Unknown => {}
                message => return Ok((message, descriptors)),
            }
        }
    }

    /// Sends a message. Errors are only logged: [`Messages::next`] reports a supervisor that has
    /// exited.
    pub fn send(&self, message: &FromGeneration) {
        match self.channel.send(message, &[]) {
            Ok(()) => {}
            Err(error @ ChannelError::Closed) => {
                tracing::debug!(%error, "message not sent: the supervisor has exited")
            }
            Err(error) => tracing::error!(%error, "cannot send a message to the supervisor"),
        }
    }

    /// Returns the previous generation's state.
    pub fn inherited_state(&self) -> Option<&HandoverState> {
        self.state.as_ref()
    }

    /// Sends state for the next generation, which replaces any state sent earlier with the same
    /// message. Returns whether it was sent.
    pub fn send_state(&self, message: &FromGeneration, state: &impl AsFd) -> bool {
        let sent = self.channel.send(message, &[state.as_fd()]);
        if let Err(error) = &sent {
            tracing::debug!(%error, "cannot send state to the supervisor");
        }
        sent.is_ok()
    }

    /// Records the published snapshot and changes, from which the next generation continues to
    /// count.
    pub fn record_progress(&self, progress: &GenerationProgress) {
        if let Err(error) = self.progress.write(progress) {
            tracing::debug!(%error, "cannot record the progress for the next generation");
        }
    }

    /// Returns a receiver for the supervisor's further messages. Must be called in the control
    /// loop's runtime.
    pub fn messages(&self) -> io::Result<Messages> {
        Ok(Messages(self.channel.try_clone()?.into_async()?))
    }
}

/// Receives the supervisor's messages without blocking the control loop.
#[derive(Debug)]
pub struct Messages(AsyncChannel);

impl Messages {
    /// Returns the next message with its attached state or sockets, or `None` if the supervisor has
    /// exited. It is safe to cancel.
    pub async fn next(&self) -> Option<(ToGeneration, Vec<OwnedFd>)> {
        loop {
            match self.0.receive().await {
                Ok(Received {
                    message,
                    descriptors,
                }) => return Some((message, descriptors)),
                Err(ChannelError::Closed | ChannelError::Io(_)) => return None,
                Err(error) => {
                    tracing::warn!(%error, "ignored a message of the supervisor that cannot be read")
                }
            }
        }
    }
}
