//! Lets several `proxy` commands of one user share a gateway.
//!
//! The command that runs the gateway listens on a Unix socket in its private folder. It sends an
//! [`GatewayInfo`]; a later command replies with its [`Sites`], and gets the result. Each message is a
//! line of JSON. The sites are served while the connection is open, so they disappear even if their
//! command is killed.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{IpAddr, Shutdown};
use std::os::fd::AsRawFd;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use parking_lot::Mutex;
use portcullis_base::state_files;
use rustix::net::sockopt::socket_peercred;
use rustix::process::{Uid, geteuid};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::ProxyPorts;

/// The timeout for replies. A suspended command accepts connections, but does not reply.
const TIMEOUT: Duration = Duration::from_secs(5);
const MAX_MESSAGE: u64 = 16 << 20;

/// The ports and options of a running gateway, from which a later command decides whether to join
/// it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct GatewayInfo {
    pub ports: ProxyPorts,
    pub options: GatewayOptions,
}

/// The options that apply to all of a gateway's sites.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct GatewayOptions {
    /// The bind addresses, sorted. Empty means all addresses.
    pub addresses: Vec<IpAddr>,
    pub acme_email: Option<String>,
    pub acme_directory: Option<String>,
    pub acme_addresses: Vec<IpAddr>,
    pub local_ca: bool,
    /// A hash of the settings in the environment, which can restrict access.
    pub variables: String,
    /// Another version may not know all annotations of the sites.
    #[serde(default)]
    pub version: String,
}

impl GatewayOptions {
    /// Returns the reason why a gateway with the `running` options would serve the sites
    /// differently, if there is one.
    pub fn difference(&self, running: &Self) -> Option<&'static str> {
        if (&self.acme_email, &self.acme_directory)
            != (&running.acme_email, &running.acme_directory)
        {
            Some("it has another --acme-email or --acme-directory")
        } else if self.version != running.version {
            Some("it runs another version")
        } else if self.addresses != running.addresses {
            Some("it has another --bind-address")
        } else if self.variables != running.variables {
            Some("it has other PORTCULLIS_ variables")
        } else if self.local_ca && !running.local_ca {
            Some("it was started without the local CA")
        } else {
            let is_ordered = self
                .acme_addresses
                .iter()
                .all(|address| running.acme_addresses.contains(address));
            (!is_ordered).then_some("it orders no certificate for this address")
        }
    }
}

/// The sites of one command.
#[derive(Serialize, Deserialize)]
pub struct Sites {
    /// The host names, each with its path if it has one.
    pub hosts: Vec<String>,
    pub manifests: String,
}

/// The server side, in the command that runs the gateway.
pub struct SharingServer {
    manifests: PathBuf,
    offer: GatewayInfo,
    user: Uid,
    /// The connected commands, keyed by the number of their manifest file. `None` once the gateway
    /// stops.
    members: Mutex<Option<BTreeMap<u64, JoinedCommand>>>,
}

struct JoinedCommand {
    hosts: Vec<String>,
    /// The connection to the command, or `None` for the one that runs the gateway.
    connection: Option<UnixStream>,
}

impl SharingServer {
    pub fn start(folder: &Path, offer: GatewayInfo, own: Sites) -> io::Result<Arc<Self>> {
        Self::start_for(geteuid(), folder, offer, own)
    }

    /// Writes this command's `own` sites, and starts accepting sites from other commands run by
    /// `user`.
    fn start_for(
        user: Uid,
        folder: &Path,
        offer: GatewayInfo,
        own: Sites,
    ) -> io::Result<Arc<Self>> {
        let members = Mutex::new(Some(BTreeMap::new()));
        let server = Arc::new(Self {
            manifests: folder.join("manifests"),
            offer,
            user,
            members,
        });
        // This command is member 0, and has no connection.
        server.add(0, own, None)?;

        // Some file systems don't support sockets. There, each command runs its own gateway.
        let Ok(listener) = at_socket(folder, UnixListener::bind) else {
            return Ok(server);
        };
        let shared = server.clone();
        thread::Builder::new().name("sites".into()).spawn(move || {
            for (stream, number) in listener.incoming().zip(1..) {
                let Ok(stream) = stream else { return };
                let server = shared.clone();
                // If the connection closes early, the other command reports it.
                let _ = thread::Builder::new().spawn(move || server.serve(&stream, number));
            }
        })?;
        Ok(server)
    }

    /// Returns the folder that the gateway serves.
    pub fn manifests(&self) -> &Path {
        &self.manifests
    }

    /// Disconnects the other commands, and accepts no more.
    pub fn close(&self) {
        let mut members = self.members.lock();
        let all = members.take().unwrap_or_default().into_values();
        for connection in all.filter_map(|member| member.connection) {
            let _ = connection.shutdown(Shutdown::Both);
        }
    }

    /// Serves the sites of another command until its connection closes.
    fn serve(&self, mut stream: &UnixStream, number: u64) -> io::Result<()> {
        // The folder's permissions already exclude other users, but not root.
        if socket_peercred(stream)?.uid != self.user || self.members.lock().is_none() {
            return Ok(());
        }

        send(stream, &self.offer)?;
        let added = self.add(number, receive(stream)?, Some(stream.try_clone()?));
        let replied = send(stream, &added.as_ref().map_err(ToString::to_string));
        if added.is_ok() && replied.is_ok() {
            // This blocks until the connection closes.
            let _ = io::copy(&mut stream, &mut io::sink());
        }

        // Nothing is removed if the sites were rejected or the gateway is stopping.
        let removed = self
            .members
            .lock()
            .as_mut()
            .and_then(|members| members.remove(&number))
            .is_some();
        if removed {
            // A deleted manifest would make all edits wait, as during a deployment.
            self.write(number, "# The command has exited.\n")?;
        }
        Ok(())
    }

    /// Writes a command's manifests for the gateway to serve. Fails if another command already
    /// serves one of the hosts.
    fn add(
        &self,
        number: u64,
        Sites { hosts, manifests }: Sites,
        connection: Option<UnixStream>,
    ) -> io::Result<()> {
        let mut members = self.members.lock();
        let members = members
            .as_mut()
            .ok_or_else(|| io::Error::other("it is stopping: try again"))?;
        if let Some(host) = members
            .values()
            .flat_map(|member| &member.hosts)
            .find(|host| hosts.contains(host))
        {
            return Err(io::Error::other(format!(
                "it already serves {host}: stop the command for that host, or choose another name"
            )));
        }

        self.write(number, &manifests)?;
        members.insert(number, JoinedCommand { hosts, connection });
        Ok(())
    }

    fn write(&self, number: u64, manifests: &str) -> io::Result<()> {
        let file = self.manifests.join(format!("proxy-{number}.yaml"));
        state_files::stage(&self.manifests, manifests.as_bytes())?.persist(file)?;
        Ok(())
    }
}

/// The client side, in a command that joins a running gateway.
pub struct SharingClient {
    stream: UnixStream,
    pub offer: GatewayInfo,
}

impl SharingClient {
    /// Connects to the gateway registered in `folder`. Fails with `WouldBlock` if it does not
    /// reply.
    pub fn connect(folder: &Path) -> io::Result<Self> {
        let stream = at_socket(folder, UnixStream::connect)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_write_timeout(Some(TIMEOUT))?;
        Ok(Self {
            offer: receive(&stream)?,
            stream,
        })
    }

    /// Adds `sites` to the gateway. Returns the connection, which closes when the gateway stops.
    pub fn add(self, sites: &Sites) -> io::Result<UnixStream> {
        send(&self.stream, sites)?;
        receive::<Result<(), String>>(&self.stream)?.map_err(io::Error::other)?;
        Ok(self.stream)
    }
}

/// Opens the socket in `folder` through a file descriptor, because a socket path is limited to 107
/// bytes.
fn at_socket<T>(folder: &Path, open: impl FnOnce(String) -> io::Result<T>) -> io::Result<T> {
    let folder = File::open(folder)?;
    open(format!("/proc/self/fd/{}/socket", folder.as_raw_fd()))
}

fn send(mut stream: &UnixStream, message: &impl Serialize) -> io::Result<()> {
    stream.write_all((serde_json::to_string(message)? + "\n").as_bytes())
}

/// Reads one message. The two sides take turns, so discarding the buffer never loses another
/// message.
fn receive<T: DeserializeOwned>(stream: &UnixStream) -> io::Result<T> {
    let mut line = Vec::new();
    BufReader::new(stream.take(MAX_MESSAGE)).read_until(b'\n', &mut line)?;
    Ok(serde_json::from_slice(&line)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sites(host: &str, bytes: u64) -> Sites {
        Sites {
            hosts: vec![host.into()],
            manifests: "#".repeat(usize::try_from(bytes).unwrap()),
        }
    }

    fn start(user: Uid, folder: &Path) -> Arc<SharingServer> {
        let offer = GatewayInfo {
            ports: ProxyPorts {
                http: 1,
                https: 2,
                admin: 3,
            },
            options: GatewayOptions::default(),
        };
        SharingServer::start_for(user, folder, offer, sites("a.test", 1)).unwrap()
    }

    #[test]
    fn only_the_same_user_can_join() {
        for (user, is_served) in [
            (geteuid(), true),
            (Uid::from_raw(geteuid().as_raw() + 1), false),
        ] {
            let folder = tempfile::tempdir().unwrap();
            let _server = start(user, folder.path());
            assert_eq!(SharingClient::connect(folder.path()).is_ok(), is_served);
        }
    }

    #[test]
    fn messages_are_limited_but_paths_are_not() {
        let folder = tempfile::Builder::new()
            .prefix(&"a".repeat(120))
            .tempdir()
            .unwrap();
        let server = start(geteuid(), folder.path());
        let add = |host, bytes| {
            SharingClient::connect(folder.path())
                .unwrap()
                .add(&sites(host, bytes))
        };
        assert!(add("b.test", MAX_MESSAGE).is_err());
        let _added = add("b.test", 100_000).unwrap();
        assert_eq!(std::fs::read_dir(server.manifests()).unwrap().count(), 2);
        server.close();
        assert!(
            SharingClient::connect(folder.path()).is_err(),
            "a gateway that stops takes no sites"
        );
    }

    #[test]
    fn each_option_separates_gateways() {
        let (running, address) = (
            GatewayOptions::default(),
            vec![IpAddr::from([192, 0, 2, 1])],
        );
        assert_eq!(running.difference(&running), None);
        for wanted in [
            GatewayOptions {
                addresses: address.clone(),
                ..GatewayOptions::default()
            },
            GatewayOptions {
                acme_email: Some("a@example.com".into()),
                ..GatewayOptions::default()
            },
            GatewayOptions {
                acme_directory: Some("https://ca.test/".into()),
                ..GatewayOptions::default()
            },
            GatewayOptions {
                acme_addresses: address,
                ..GatewayOptions::default()
            },
            GatewayOptions {
                local_ca: true,
                ..GatewayOptions::default()
            },
            GatewayOptions {
                variables: "a".into(),
                ..GatewayOptions::default()
            },
        ] {
            assert!(wanted.difference(&running).is_some(), "{wanted:?}");
        }
    }
}
