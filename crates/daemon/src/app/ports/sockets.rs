//! A generation's listening sockets, and their distribution to workers.

use std::net::{SocketAddr, TcpListener};
use std::thread;

use anyhow::{Context, bail};
use portcullis_base::pod::PodIdentity;
use portcullis_ca::instance::CaListeners;
use portcullis_net::files::FileLimit;
use portcullis_net::listen;
use portcullis_proxy::worker::{ListenerKind, WorkerListener};
use portcullis_settings::Settings;
use portcullis_settings::listeners::RunsIn;
use portcullis_tls::accept::TlsPort;

use crate::supervisor::link::SupervisorLink;
use crate::supervisor::messages::{PortSetting, SocketRequest};

pub(crate) struct GenerationSockets {
    /// The listeners that were requested from the supervisor.
    pub listeners: Vec<SocketRequest>,
    /// The sockets of each worker.
    pub workers: Vec<Vec<WorkerListener>>,
    pub admin: Vec<TcpListener>,
    pub ca: CaListeners,
    pub webhook: Option<TcpListener>,
}

impl GenerationSockets {
    /// Requests the sockets for `settings` from the supervisor.
    ///
    /// # Errors
    /// A port is in use or requires more privileges, or the workers lack open files.
    pub fn from_supervisor(settings: &Settings, link: &SupervisorLink) -> anyhow::Result<Self> {
        let count = worker_count(settings.workers, FileLimit::of_process())?;
        let listeners = listeners(settings, count);

        let mut workers: Vec<Vec<WorkerListener>> = (0..count).map(|_| Vec::new()).collect();
        let mut admin = Vec::new();
        let mut webhook = None;
        let mut ca = CaListeners::default();

        for (listener, sockets) in listeners.iter().zip(link.listen(listeners.clone())?) {
            // Only traffic ports go to the workers. The other ports have one socket each.
            let kind = match listener.port {
                PortSetting::HttpPort => ListenerKind::Http,
                PortSetting::HttpsPort => ListenerKind::Tls(TlsPort::Https),
                PortSetting::RedirectPort => ListenerKind::Redirect,
                PortSetting::MeshPort => ListenerKind::Tls(TlsPort::Mesh),
                PortSetting::HbonePort => ListenerKind::Hbone,
                PortSetting::AdminPort => {
                    admin.extend(sockets.into_iter().next());
                    continue;
                }
                PortSetting::WebhookPort => {
                    webhook = sockets.into_iter().next();
                    continue;
                }
                PortSetting::CaPort => {
                    ca.csr = sockets.into_iter().next();
                    continue;
                }
                PortSetting::CaBundlePort => {
                    ca.bundle = sockets.into_iter().next();
                    continue;
                }
            };

            for (worker, sockets) in workers.iter_mut().zip(distribute(sockets, count)?) {
                worker.extend(
                    sockets
                        .into_iter()
                        .map(|socket| WorkerListener { socket, kind }),
                );
            }
        }

        Ok(Self {
            listeners,
            workers,
            admin,
            ca,
            webhook,
        })
    }
}

/// Starts listening. The supervisor has already bound the ports.
pub(crate) fn start(listeners: &[WorkerListener]) -> anyhow::Result<()> {
    for WorkerListener { socket, .. } in listeners {
        listen::start(socket).with_context(|| match socket.local_addr() {
            Ok(address) => format!("cannot listen on {address}"),
            Err(_) => "cannot listen".into(),
        })?;
    }
    Ok(())
}

/// Returns the sockets that the settings require: one per worker for each traffic port, and one for
/// every other port.
fn listeners(settings: &Settings, workers: usize) -> Vec<SocketRequest> {
    let mut listeners = Vec::new();
    let traffic_ports = [
        (PortSetting::HttpPort, Some(settings.http_port)),
        (PortSetting::HttpsPort, Some(settings.https_port)),
        (PortSetting::RedirectPort, settings.redirect_port),
        (PortSetting::MeshPort, settings.mesh_port),
        (PortSetting::HbonePort, settings.hbone_port),
    ];
    for ip in &settings.bind_address {
        for (port, number) in traffic_ports {
            if let Some(number) = number {
                listeners.push(request(
                    settings,
                    port,
                    SocketAddr::new(*ip, number),
                    workers,
                ));
            }
        }
    }

    if settings.ca {
        let bundle = settings
            .ca_bundle_port
            .map(|number| (PortSetting::CaBundlePort, number));
        for (port, number) in [(PortSetting::CaPort, settings.ca_port)]
            .into_iter()
            .chain(bundle)
        {
            listeners.push(request(
                settings,
                port,
                SocketAddr::new(settings.ca_bind_address, number),
                1,
            ));
        }
    }

    listeners.extend(admin_port(settings));

    // Without an API server, there is nothing to call the webhook.
    if let Some(address) = settings.validating_webhook
        && settings.source.capabilities().api_server
    {
        listeners.push(request(settings, PortSetting::WebhookPort, address, 1));
    }
    listeners
}

pub(crate) fn admin_port(settings: &Settings) -> Vec<SocketRequest> {
    let runs_in = match PodIdentity::from_environment().pod() {
        Some(_) => RunsIn::Pod,
        None => RunsIn::Machine,
    };
    let addresses = settings.admin_addresses(runs_in);
    addresses
        .map(|address| request(settings, PortSetting::AdminPort, address, 1))
        .collect()
}

fn request(
    settings: &Settings,
    port: PortSetting,
    address: SocketAddr,
    sockets: usize,
) -> SocketRequest {
    SocketRequest {
        port,
        is_of_object: false,
        address,
        sockets,
        is_shared: settings.share_ports && address.port() != 0,
    }
}

/// Distributes sockets to workers. Every socket gets a worker, or its queued connections would
/// never be accepted. Every worker gets at least one socket, which may be shared.
pub(crate) fn distribute(
    mut sockets: Vec<TcpListener>,
    workers: usize,
) -> anyhow::Result<Vec<Vec<TcpListener>>> {
    let distinct = sockets.len();
    if distinct > 0 {
        for worker in distinct..workers {
            let shared = sockets[worker % distinct].try_clone();
            sockets.push(shared.context("cannot share a socket")?);
        }
    }

    let mut distributed: Vec<Vec<_>> = (0..workers).map(|_| Vec::new()).collect();
    for (turn, socket) in sockets.into_iter().enumerate() {
        if let Some(worker) = distributed.get_mut(turn % workers) {
            worker.push(socket);
        }
    }
    Ok(distributed)
}

/// Returns the number of workers for the `workers` setting. With too few open files, they would
/// become ready and then fail every request.
fn worker_count(workers: usize, files: FileLimit) -> anyhow::Result<usize> {
    let max = files.max_workers();
    match workers {
        0 => Ok(thread::available_parallelism()
            .map_or(1, usize::from)
            .min(max)),
        workers if workers <= max => Ok(workers),
        workers => bail!(
            "workers is {workers}, but the limit of {} open files is enough for only {max}: raise \
             the hard limit (ulimit -Hn, or LimitNOFILE in systemd), or lower workers",
            files.0
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn automatic_workers_fit_the_open_files() {
        assert_eq!(worker_count(0, FileLimit(16)).unwrap(), 1);
        assert_eq!(worker_count(64, FileLimit(1024)).unwrap(), 64);
    }

    fn distributed(sockets: usize, workers: usize) -> Vec<usize> {
        let sockets = (0..sockets)
            .map(|_| TcpListener::bind("127.0.0.1:0").unwrap())
            .collect();
        distribute(sockets, workers)
            .unwrap()
            .iter()
            .map(Vec::len)
            .collect()
    }

    #[test]
    fn every_socket_and_every_worker_is_used() {
        assert_eq!(distributed(4, 4), [1, 1, 1, 1]);
        assert_eq!(distributed(5, 2), [3, 2]);
        assert_eq!(distributed(1, 3), [1, 1, 1]);
        assert_eq!(distributed(2, 3), [1, 1, 1]);
        assert_eq!(distributed(0, 2), [0, 0]);
    }

    #[test]
    fn opens_both_ports_on_every_address() {
        let settings = Settings {
            bind_address: vec!["127.0.0.1".parse().unwrap(), "::1".parse().unwrap()],
            ..Settings::default()
        };
        let requested: Vec<_> = listeners(&settings, 3)
            .into_iter()
            .map(|listener| {
                format!(
                    "{} {} {}",
                    listener.port.as_str(),
                    listener.address,
                    listener.sockets
                )
            })
            .collect();
        assert_eq!(
            requested,
            [
                "http-port 127.0.0.1:8080 3",
                "https-port 127.0.0.1:8443 3",
                "http-port [::1]:8080 3",
                "https-port [::1]:8443 3",
                "admin-port 127.0.0.1:10254 1",
            ]
        );
    }
}
