//! State notifications to systemd (`sd_notify(3)`, `Type=notify` and `notify-reload`). Without
//! systemd they have no effect.

use std::ffi::OsStr;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::{env, io};

use sd_notify::NotifyState;

/// The state that was sent last.
#[derive(Debug, Default, PartialEq, Eq)]
pub enum SystemdNotifier {
    #[default]
    Starting,
    Ready,
    Reloading,
    Stopping,
}

impl SystemdNotifier {
    /// Reports readiness when the first generation accepts connections.
    pub fn started(&mut self) {
        if *self == Self::Starting {
            self.ready();
        }
    }

    /// Reports that no restart is in progress. systemd waits for this even after a failed reload.
    pub fn reloaded(&mut self) {
        if *self == Self::Reloading {
            self.ready();
        }
    }

    fn ready(&mut self) {
        *self = Self::Ready;
        send_states(&[NotifyState::Ready]);
    }

    /// Reports that a new generation is starting while another one serves.
    pub fn reloading(&mut self) {
        if *self == Self::Ready {
            *self = Self::Reloading;
            match NotifyState::monotonic_usec_now() {
                Ok(now) => send_states(&[NotifyState::Reloading, now]),
                Err(_) => send_states(&[NotifyState::Reloading]),
            }
        }
    }

    pub fn stopping(&mut self) {
        if *self != Self::Stopping {
            *self = Self::Stopping;
            send_states(&[NotifyState::Stopping]);
        }
    }
}

fn send_states(states: &[NotifyState<'_>]) {
    let Some(socket) = env::var_os("NOTIFY_SOCKET") else {
        return;
    };
    if let Err(error) = send_to(&socket, states) {
        tracing::debug!(%error, "cannot notify systemd");
    }
}

/// `sd_notify::notify` takes the name of an abstract socket, which starts with `@`, for a path.
fn send_to(socket: &OsStr, states: &[NotifyState<'_>]) -> io::Result<()> {
    let address = match socket.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(socket)?,
    };
    let lines: String = states.iter().map(|state| format!("{state}\n")).collect();
    UnixDatagram::unbound()?.send_to_addr(lines.as_bytes(), &address)?;
    Ok(())
}
