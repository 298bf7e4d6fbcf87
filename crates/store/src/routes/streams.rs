//! Translates the ConfigMaps of TCP and UDP services (`tcp-services-configmap`,
//! `udp-services-configmap`). Their keys are ports and their values
//! `NAMESPACE/SERVICE:PORT[:PROXY[:PROXY]]`: the first `PROXY` reads a PROXY protocol header from
//! clients, the second one sends a header to the backend.

use std::collections::BTreeMap;

use portcullis_base::diagnostics::{
    Diagnostic, Effect, Finding, ObjectRef, Reason, Severity, quoted,
};
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::{ObjectName, PortProtocol, ServicePortRef, is_subdomain};
use portcullis_snapshot::backends::clusters::ClusterKey;

use super::ServiceBackend;

/// The TCP or UDP services that one ConfigMap defines.
#[derive(Clone, Debug, PartialEq)]
pub struct StreamServices {
    pub config_map: ObjectName,
    /// Sorted by port.
    pub services: Box<[StreamService]>,
    /// Positions in `services`, sorted by backend.
    by_backend: Box<[usize]>,
    /// Problems with the ConfigMap's entries.
    pub diagnostics: Box<[Diagnostic]>,
}

/// Maps a port of the gateway to a Service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamService {
    pub port: u16,
    pub backend: ServiceBackend,
    /// Clients send a PROXY protocol header.
    pub reads_header: bool,
    /// The backend receives a PROXY protocol header.
    pub sends_header: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
enum LineError {
    #[error("the key must be a port from 1 to 65535")]
    Port,
    #[error(
        "the value must be NAMESPACE/SERVICE:PORT, optionally followed by :PROXY, ::PROXY or \
         :PROXY:PROXY"
    )]
    Service,
}

/// Parses the `data` of the ConfigMap `name`. Invalid entries are reported and ignored.
pub fn translate(
    name: &ObjectName,
    data: &BTreeMap<String, String>,
    protocol: PortProtocol,
) -> StreamServices {
    let mut services = Vec::new();
    let mut diagnostics = Vec::new();

    for (port, service) in data {
        let diagnostic = |severity, reason, message: &str| {
            Diagnostic::new(
                severity,
                ObjectRef::new(Kind::ConfigMap, name),
                entry_field(port),
                reason,
                message,
            )
        };

        match StreamService::parse(port, service) {
            Ok(service) => {
                // The gateway does not support the PROXY protocol over UDP. The entry is still
                // served, just without it.
                if protocol == PortProtocol::Udp && (service.reads_header || service.sends_header) {
                    diagnostics.push(diagnostic(
                        Severity::Warning,
                        Reason::ProxyIgnored,
                        "PROXY has no effect for UDP.",
                    ));
                }
                services.push(service);
            }
            Err(error) => {
                let message = format!(
                    "{} is ignored: {error}.",
                    quoted(&format!("{port}: {service}"))
                );
                diagnostics.push(
                    diagnostic(Severity::Error, Reason::InvalidService, &message)
                        .with_effect(Effect::Ignored),
                );
            }
        }
    }

    services.sort_by_key(|service| service.port);

    // `StreamServices::to` finds the services for a backend by binary search in this index.
    let mut by_backend: Box<[_]> = (0..services.len()).collect();
    by_backend.sort_by_key(|at| services.get(*at).map(|service| &service.backend));
    StreamServices {
        config_map: name.clone(),
        services: services.into(),
        by_backend,
        diagnostics: diagnostics.into(),
    }
}

/// Returns the field name for diagnostics.
pub fn entry_field(port: &str) -> String {
    format!("data[{}]", quoted(port))
}

impl StreamServices {
    /// Returns the services with this backend, sorted by port.
    pub fn to<'a>(
        &'a self,
        backend: &'a ServiceBackend,
    ) -> impl Iterator<Item = &'a StreamService> {
        let is_before = |at: &usize| {
            self.services
                .get(*at)
                .is_some_and(|service| service.backend < *backend)
        };
        let from = self
            .by_backend
            .iter()
            .skip(self.by_backend.partition_point(is_before));
        from.map_while(move |at| {
            self.services
                .get(*at)
                .filter(|service| service.backend == *backend)
        })
    }

    /// Returns a diagnostic for `service`.
    pub fn about(&self, service: &StreamService, mut finding: Finding) -> Diagnostic {
        finding.effect = finding.effect.without_http();
        let object = ObjectRef::new(Kind::ConfigMap, &self.config_map);
        finding.at(object, entry_field(&service.port.to_string()))
    }
}

fn port_number(text: &str) -> Option<u16> {
    text.trim().parse().ok().filter(|port| *port > 0)
}

fn proxy_flag(text: Option<&str>) -> Result<bool, LineError> {
    match text {
        None | Some("") => Ok(false),
        Some(text) if text.eq_ignore_ascii_case("PROXY") => Ok(true),
        Some(_) => Err(LineError::Service),
    }
}

impl StreamService {
    /// Parses `PORT: NAMESPACE/NAME:PORT[:PROXY[:PROXY]]`. The first flag expects the PROXY
    /// protocol from clients, and the second sends it to the backend.
    fn parse(port: &str, service: &str) -> Result<Self, LineError> {
        let mut parts = service.trim().split(':');
        let name = parts.next();
        let target_port = parts.next();
        let client_flag = parts.next();
        let backend_flag = parts.next();

        let (namespace, name) = name
            .and_then(|name| name.split_once('/'))
            .ok_or(LineError::Service)?;
        // Both a port name and a port number pass this check.
        let target_port = target_port
            .filter(|target_port| is_subdomain(target_port))
            .ok_or(LineError::Service)?;
        if !is_subdomain(namespace) || !is_subdomain(name) || parts.next().is_some() {
            return Err(LineError::Service);
        }

        Ok(Self {
            // Rejects leading zeros, because `022` would be a duplicate of `22`.
            port: port_number(port)
                .filter(|number| number.to_string() == port)
                .ok_or(LineError::Port)?,
            backend: ServiceBackend {
                service: ObjectName::new(namespace, name),
                port: port_number(target_port).map_or_else(
                    || ServicePortRef::Name(target_port.into()),
                    ServicePortRef::Number,
                ),
            },
            reads_header: proxy_flag(client_flag)?,
            sends_header: proxy_flag(backend_flag)?,
        })
    }

    pub fn cluster(&self) -> ClusterKey {
        self.backend.cluster()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn translated(lines: &[(&str, &str)]) -> StreamServices {
        let name = ObjectName::new("ingress", "tcp");
        let data = lines
            .iter()
            .map(|(port, service)| ((*port).into(), (*service).into()))
            .collect();
        translate(&name, &data, PortProtocol::Tcp)
    }

    #[test]
    fn translates_each_entry_separately() {
        let found = translated(&[
            ("22", "git/shell:22"),
            ("5432", "shop/db:postgres:PROXY"),
            ("6379", " shop/cache:6379::proxy "),
            ("9000", "a/b:1:PROXY:PROXY"),
            ("022", "a/b:1"),
            ("http", "a/b:1"),
            ("0", "a/b:1"),
            ("70000", "a/b:1"),
            ("1", ""),
            ("2", "b:1"),
            ("3", "a/b"),
            ("4", "a/b:"),
            ("5", "a/b:1:TLS"),
            ("6", "a/b:1:PROXY:PROXY:PROXY"),
            ("7", "A/b:1"),
        ]);
        let served = found.services.iter().map(|service| {
            let headers = (service.reads_header, service.sends_header);
            (service.port, service.cluster().to_string(), headers)
        });
        let expected = [
            (22, "git/shell:22", (false, false)),
            (5432, "shop/db:postgres", (true, false)),
            (6379, "shop/cache:6379", (false, true)),
            (9000, "a/b:1", (true, true)),
        ];
        assert_eq!(
            served.collect::<Vec<_>>(),
            expected.map(|(port, to, headers)| (port, to.into(), headers))
        );
        let fields: Vec<_> = found
            .diagnostics
            .iter()
            .map(|it| it.field.as_str())
            .collect();
        let named = [
            "0", "022", "1", "2", "3", "4", "5", "6", "7", "70000", "http",
        ];
        assert_eq!(fields, named.map(entry_field));
    }

    proptest! {
        #[test]
        fn never_panics(port in ".{0,8}", service in "[a-zP:/0-9. ]{0,30}|.{0,30}") {
            let _ = StreamService::parse(&port, &service);
        }
    }
}
