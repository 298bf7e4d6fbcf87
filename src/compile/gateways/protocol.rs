//! Protocols of listeners.

use super::verdicts::GatewayProblem;
use crate::names::kind::Kind;
use crate::names::object::PortProtocol;
use crate::store::objects::gateway::ListenerSpec;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protocol {
    Http,
    Https,
    Tcp,
    TlsPassthrough,
    TlsTerminate,
    Udp,
}

impl Protocol {
    pub fn is_tls(self) -> bool {
        matches!(self, Self::Https | Self::TlsPassthrough | Self::TlsTerminate)
    }

    pub fn transport(self) -> PortProtocol {
        if self == Self::Udp { PortProtocol::Udp } else { PortProtocol::Tcp }
    }

    pub fn route_kinds(self) -> &'static [Kind] {
        match self {
            Self::Http | Self::Https => &[Kind::HttpRoute, Kind::GrpcRoute],
            Self::TlsPassthrough | Self::TlsTerminate => &[Kind::TlsRoute],
            Self::Tcp => &[Kind::TcpRoute],
            Self::Udp => &[Kind::UdpRoute],
        }
    }
}

pub(super) fn protocol(listener: &ListenerSpec) -> Result<Protocol, GatewayProblem> {
    let is_passthrough = listener.tls.as_ref().is_some_and(|tls| tls.is_passthrough);
    match (&*listener.protocol, is_passthrough) {
        ("HTTP", _) => Ok(Protocol::Http),
        ("HTTPS", false) => Ok(Protocol::Https),
        ("TLS", true) => Ok(Protocol::TlsPassthrough),
        ("HTTPS", true) => Err(GatewayProblem::new(
            "UnsupportedValue",
            "HTTPS listeners cannot have the TLS mode Passthrough: use TLS.",
        )),
        ("TLS", false) => Ok(Protocol::TlsTerminate),
        ("TCP", _) => Ok(Protocol::Tcp),
        ("UDP", _) => Ok(Protocol::Udp),
        (other, _) => {
            let message = format!("The protocol {other} is not supported: use HTTP, HTTPS, TLS, TCP or UDP.");
            Err(GatewayProblem::new("UnsupportedProtocol", message))
        }
    }
}
