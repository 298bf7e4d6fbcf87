//! Ports of TCP services and Gateways, which open and close while this generation runs.
//!
//! The supervisor accepts or rejects a list of listeners as a whole. Each request therefore adds
//! only one address, so that an unavailable port affects neither the other ports nor startup.

use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::OwnedFd;

use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Reason, Severity};
use portcullis_base::names::object::ObjectName;
use portcullis_proxy::worker::ListenerKind;
use portcullis_settings::Settings;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::routing::gateways::SiteKey;
use portcullis_store::objects::Kind;
use portcullis_store::routes::streams::entry_field;

use crate::supervisor::messages::{PortSetting, SocketRequest};

pub(crate) struct DynamicPorts {
    /// The listeners from the settings.
    fixed: Vec<SocketRequest>,
    workers: usize,
    open: BTreeMap<SocketAddr, OpenPort>,
    refused: BTreeMap<SocketAddr, RefusedPort>,
    requested: Option<PortChange>,
}

pub(super) struct OpenPort {
    /// The bound address. It differs from the requested address if that had port 0.
    pub local: SocketAddr,
    pub kind: ListenerKind,
}

struct RefusedPort {
    kind: ListenerKind,
    reason: String,
    /// The port may be requested again.
    is_due: bool,
}

/// A pending request to the supervisor.
pub(super) enum PortChange {
    Open {
        address: SocketAddr,
        kind: ListenerKind,
        sockets: Vec<TcpListener>,
    },
    Close(Vec<(SocketAddr, OpenPort)>),
}

type WantedPorts = BTreeMap<SocketAddr, ListenerKind>;

impl DynamicPorts {
    /// Starts with no dynamic ports. `fixed` lists the listeners from the settings, and each new
    /// port gets `workers` sockets.
    pub fn new(fixed: Vec<SocketRequest>, workers: usize) -> Self {
        Self {
            fixed,
            workers,
            open: BTreeMap::new(),
            refused: BTreeMap::new(),
            requested: None,
        }
    }

    /// Returns the next list of listeners to request, if the open ports differ from `wanted` and no
    /// request is pending.
    pub(super) fn next_request(&mut self, wanted: &WantedPorts) -> Option<Vec<SocketRequest>> {
        if self.requested.is_some() {
            return None;
        }

        // A refusal no longer matters once its port is not wanted for that kind of listener.
        self.refused
            .retain(|address, refused| wanted.get(address) == Some(&refused.kind));

        // Ports close first, because an address can be wanted again for another kind of listener.
        let (open, closing): (BTreeMap<_, _>, BTreeMap<_, _>) = std::mem::take(&mut self.open)
            .into_iter()
            .partition(|(address, open)| wanted.get(address) == Some(&open.kind));
        self.open = open;
        if !closing.is_empty() {
            self.requested = Some(PortChange::Close(closing.into_iter().collect()));
            return Some(self.listeners(None));
        }

        // Ports open one at a time, so that a refusal affects only its own port. A refused port is
        // skipped until its retry is due.
        let is_due = |address: &SocketAddr| {
            self.refused
                .get(address)
                .is_none_or(|refused| refused.is_due)
        };
        let mut missing = wanted
            .iter()
            .filter(|(address, _)| !self.open.contains_key(address) && is_due(address));
        let (address, kind) = missing.next().map(|(address, kind)| (*address, *kind))?;
        self.requested = Some(PortChange::Open {
            address,
            kind,
            sockets: Vec::new(),
        });
        Some(self.listeners(Some(address)))
    }

    /// Returns the complete list to request: the fixed listeners, the open ports and `new`.
    fn listeners(&self, new: Option<SocketAddr>) -> Vec<SocketRequest> {
        // The previous release's supervisor rejects new variants of `PortSetting`, so an existing
        // traffic port is used.
        let port = PortSetting::HttpPort;
        let is_shared = self.fixed.iter().any(|fixed| fixed.is_shared);
        let listener = |address: SocketAddr| SocketRequest {
            port,
            is_of_object: true,
            address,
            sockets: self.workers,
            is_shared,
        };

        self.fixed
            .iter()
            .cloned()
            .chain(self.open.keys().copied().chain(new).map(listener))
            .collect()
    }

    /// Stores the sockets of one listener. Returns the granted request, unless `more` messages
    /// follow.
    pub(super) fn receive_sockets(
        &mut self,
        listener: &SocketRequest,
        more: bool,
        descriptors: Vec<OwnedFd>,
    ) -> Option<PortChange> {
        // The supervisor answers with the sockets of all listeners. Only the new ones are needed.
        if let Some(PortChange::Open {
            address, sockets, ..
        }) = &mut self.requested
            && *address == listener.address
        {
            sockets.extend(descriptors.into_iter().map(TcpListener::from));
        }
        if more {
            return None;
        }

        let granted = self.requested.take()?;

        // The bound address is recorded, because the workers identify a listener by it when the
        // port closes.
        if let PortChange::Open {
            address,
            kind,
            sockets,
        } = &granted
        {
            let local = sockets
                .first()
                .and_then(|socket| socket.local_addr().ok())?;
            self.refused.remove(address);
            self.open.insert(*address, OpenPort { local, kind: *kind });
        }
        Some(granted)
    }

    /// Records a refusal and returns the port that cannot be opened, or `Some(None)` if the request
    /// was to close ports. Returns `None` if no request is pending.
    pub(super) fn refuse(&mut self, reason: &str) -> Option<Option<(SocketAddr, ListenerKind)>> {
        match self.requested.take()? {
            PortChange::Open { address, kind, .. } => {
                self.refused.insert(
                    address,
                    RefusedPort {
                        kind,
                        reason: reason.into(),
                        is_due: false,
                    },
                );
                Some(Some((address, kind)))
            }
            PortChange::Close(_) => Some(None),
        }
    }

    pub fn allow_retries(&mut self) {
        for refused in self.refused.values_mut() {
            refused.is_due = true;
        }
    }

    /// Whether the supervisor has yet to answer a request.
    pub fn is_waiting(&self) -> bool {
        self.requested.is_some()
    }

    /// Reports unavailable ports of TCP services. A Gateway's ports are reported in its status.
    pub fn diagnostics(&self, settings: &Settings) -> Vec<Diagnostic> {
        let Some(config_map) = &settings.tcp_services_configmap else {
            return Vec::new();
        };
        let diagnostic = |(address, refused): (&SocketAddr, &RefusedPort)| {
            port_unavailable(
                config_map,
                address,
                format!("The service has no port: {}.", refused.reason),
            )
        };
        let services = self
            .refused
            .iter()
            .filter(|(_, refused)| matches!(refused.kind, ListenerKind::Tcp(_)));
        services.map(diagnostic).collect()
    }
}

/// Returns a diagnostic for the port's entry in the TCP or UDP services ConfigMap.
pub(crate) fn port_unavailable(
    config_map: &ObjectName,
    address: &SocketAddr,
    message: String,
) -> Diagnostic {
    let object = ObjectRef::new(Kind::ConfigMap, config_map);
    let field = entry_field(&address.port().to_string());
    Diagnostic::new(
        Severity::Error,
        object,
        field,
        Reason::PortUnavailable,
        message,
    )
}

/// Returns the ports to open: TCP services on every bind address, and Gateways that have their own
/// addresses.
pub(super) fn wanted(snapshot: &Snapshot) -> WantedPorts {
    let addresses = &snapshot.settings.bind_address;
    let services = snapshot.streams.tcp.keys().flat_map(|port| {
        addresses
            .iter()
            .map(|address| (SocketAddr::new(*address, *port), ListenerKind::Tcp(*port)))
    });
    let gateways = snapshot.gateways.0.keys().filter_map(|site| match site {
        SiteKey::Own(address) => Some((*address, ListenerKind::Gateway(*address))),
        SiteKey::Http | SiteKey::Https => None,
    });
    services.chain(gateways).collect()
}

#[cfg(test)]
mod tests {
    use portcullis_base::names::object::ObjectName;

    use super::*;

    fn services(ports: &[u16]) -> WantedPorts {
        let address = |port| SocketAddr::new([127, 0, 0, 1].into(), port);
        ports
            .iter()
            .map(|port| (address(*port), ListenerKind::Tcp(*port)))
            .collect()
    }

    fn ports(listeners: Option<Vec<SocketRequest>>) -> Vec<u16> {
        listeners
            .unwrap_or_default()
            .iter()
            .map(|listener| listener.address.port())
            .collect()
    }

    /// Replies like the supervisor, with one socket per listener.
    fn answer(state: &mut DynamicPorts, listeners: &[SocketRequest]) -> Option<PortChange> {
        let (last, others) = listeners.split_last().unwrap();
        let socket = || vec![TcpListener::bind("127.0.0.1:0").unwrap().into()];
        for listener in others {
            assert!(state.receive_sockets(listener, true, socket()).is_none());
        }
        state.receive_sockets(last, false, socket())
    }

    #[test]
    fn refusal_affects_only_its_own_port() {
        let fixed = SocketRequest {
            is_of_object: false,
            port: PortSetting::HttpPort,
            address: "127.0.0.1:80".parse().unwrap(),
            sockets: 1,
            is_shared: false,
        };
        let mut state = DynamicPorts::new(vec![fixed], 1);
        assert!(
            state.next_request(&services(&[])).is_none()
                && state.refuse("about something else").is_none()
        );

        let wanted = services(&[22, 5432]);
        let first = state.next_request(&wanted).unwrap();
        assert_eq!(ports(Some(first.clone())), [80, 22]);
        assert!(
            state.next_request(&wanted).is_none(),
            "one request at a time"
        );
        assert!(
            matches!(answer(&mut state, &first), Some(PortChange::Open { kind: ListenerKind::Tcp(22), sockets, .. }) if sockets.len() == 1)
        );
        assert_eq!(ports(state.next_request(&wanted)), [80, 22, 5432]);
        let refused = state.refuse("cannot listen on 127.0.0.1:5432: Address already in use");
        assert_eq!(
            refused,
            Some(Some((
                "127.0.0.1:5432".parse().unwrap(),
                ListenerKind::Tcp(5432)
            )))
        );
        assert!(state.next_request(&wanted).is_none(), "no immediate retry");
        let tcp_services_configmap = Some(ObjectName::new("a", "tcp"));
        let found = state.diagnostics(&Settings {
            tcp_services_configmap,
            ..Settings::default()
        });
        assert_eq!(
            found[0].to_string(),
            "ConfigMap a/tcp: data[\"5432\"]: The service has no port: cannot listen on \
             127.0.0.1:5432: Address already in use. (PortUnavailable)"
        );

        let less = state.next_request(&services(&[5432])).unwrap();
        assert_eq!(ports(Some(less.clone())), [80]);
        assert!(
            matches!(answer(&mut state, &less), Some(PortChange::Close(ports)) if ports.len() == 1)
        );
        assert!(state.next_request(&services(&[])).is_none() && state.refused.is_empty());
    }
}
