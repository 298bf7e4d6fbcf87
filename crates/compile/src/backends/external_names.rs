//! Validates ExternalName targets.
//!
//! In a cluster, a tenant who can write Services must not reach services that only the gateway can
//! reach, so names and addresses of the local machine, metadata services and the API server are
//! rejected. Other names can still resolve to such addresses, which
//! `snapshot::backends::address_rule` checks. With the directory source, all targets are allowed,
//! because the author of the manifests owns the machine.

use std::net::{IpAddr, SocketAddr};

use portcullis_base::names::socket::{SocketPathError, folder_path, socket_path};
use portcullis_base::names::{HostNameError, host_for_lookup};
use portcullis_settings::Settings;
pub(crate) use portcullis_snapshot::backends::address_rule::is_local;
use portcullis_snapshot::backends::clusters::Endpoint;
use portcullis_snapshot::backends::endpoint_host::EndpointHost;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ExternalNameError {
    #[error("it is disabled by the allow-external-name setting")]
    Off,
    #[error("{0}")]
    Host(#[from] HostNameError),
    #[error("a host name must not end with a number, because it could be read as an IP address")]
    Number,
    #[error("it points to the gateway's own machine, a metadata service or the API server")]
    Local,
    #[error("the port is missing")]
    Port,
    #[error(
        "a Unix socket can only be a backend in a folder of manifests; use a Service with \
         endpoints"
    )]
    SocketInCluster,
    #[error(
        "no object in a cluster can serve a folder of the gateway; use a Service with endpoints"
    )]
    FolderInCluster,
    #[error("a path cannot be the backend of a UDP service")]
    SocketForDatagrams,
    #[error("{0}")]
    SocketPath(#[from] SocketPathError),
}

pub(crate) fn endpoint(
    target: &str,
    port: u16,
    settings: &Settings,
) -> Result<Endpoint, ExternalNameError> {
    if !settings.allow_external_name {
        return Err(ExternalNameError::Off);
    }
    if let Some(path) = socket_path(target) {
        if settings.source.capabilities().shared {
            return Err(ExternalNameError::SocketInCluster);
        }
        return Ok(Endpoint::Unix(path?.into()));
    }
    if let Some(path) = folder_path(target) {
        if settings.source.capabilities().shared {
            return Err(ExternalNameError::FolderInCluster);
        }
        return Ok(Endpoint::Folder(path.into()));
    }
    if port == 0 {
        return Err(ExternalNameError::Port);
    }
    guarded_endpoint(target, port, settings)
}

/// Validates a host that an object refers to, regardless of `allow-external-name`. In a cluster,
/// tenants write the objects, so they must not reach the gateway's local addresses. A manifest
/// folder belongs to the operator.
pub(crate) fn guarded_endpoint(
    target: &str,
    port: u16,
    settings: &Settings,
) -> Result<Endpoint, ExternalNameError> {
    // Only a Kubernetes source is `shared` with other controllers.
    let in_cluster = settings.source.capabilities().shared;
    if let Ok(address) = target.parse::<IpAddr>() {
        if !in_cluster {
            return Ok(Endpoint::Address(SocketAddr::new(address, port)));
        }
        if is_local(&address) {
            return Err(ExternalNameError::Local);
        }
        // The address is treated as a name, which is checked when connecting, because only the
        // running gateway knows its own addresses.
        let host = address.to_string().into();
        return Ok(Endpoint::Name { host, port });
    }

    // `externalName` can have neither a port nor brackets.
    if target.contains([':', '[']) {
        return Err(HostNameError::Character.into());
    }
    let host = EndpointHost::from(host_for_lookup(target)?);

    // Resolvers accept names such as `127.1` and `2130706433` as IPv4 addresses, which would evade
    // the check for local addresses above.
    if is_number(&host) {
        return Err(ExternalNameError::Number);
    }
    if in_cluster && is_local_name(&host) {
        return Err(ExternalNameError::Local);
    }
    Ok(Endpoint::Name { host, port })
}

/// Returns whether `host` is a disguised address. Resolvers accept `127.1`, `0x7f.1` and
/// `2130706433` as IPv4 addresses.
fn is_number(host: &str) -> bool {
    let last = host.rsplit('.').next().unwrap_or_default();
    let hex = last
        .strip_prefix("0x")
        .is_some_and(|digits| digits.bytes().all(|b| b.is_ascii_hexdigit()));
    hex || last.bytes().all(|byte| byte.is_ascii_digit())
}

fn is_local_name(host: &str) -> bool {
    const NAMES: [&str; 6] = [
        "localhost",
        "localhost.localdomain",
        "ip6-localhost",
        "ip6-loopback",
        "metadata",
        "metadata.google.internal",
    ];
    const API_SERVER: [&str; 2] = ["kubernetes.default", "kubernetes.default.svc"];
    NAMES.contains(&host)
        || API_SERVER.contains(&host)
        || host.ends_with(".localhost")
        || host.starts_with("kubernetes.default.svc.")
}

#[cfg(test)]
mod tests {
    use portcullis_settings::choices::SourceKind;

    use super::*;

    #[test]
    fn local_targets_are_rejected_in_a_cluster() {
        let settings = Settings {
            source: SourceKind::Kubernetes,
            ..Settings::default()
        };
        for (target, error) in [
            ("localhost", ExternalNameError::Local),
            ("LocalHost.", ExternalNameError::Local),
            ("a.localhost", ExternalNameError::Local),
            ("a.localhost.", ExternalNameError::Local),
            ("metadata.google.internal.", ExternalNameError::Local),
            ("kubernetes.default.", ExternalNameError::Local),
            ("127.0.0.1.", ExternalNameError::Number),
            ("127.1.", ExternalNameError::Number),
            ("localhost..", ExternalNameError::Host(HostNameError::Label)),
            ("127.0.0.1", ExternalNameError::Local),
            ("169.254.169.254", ExternalNameError::Local),
            ("0.0.0.0", ExternalNameError::Local),
            ("::1", ExternalNameError::Local),
            ("::ffff:127.0.0.1", ExternalNameError::Local),
            ("fe80::1", ExternalNameError::Local),
            ("metadata.google.internal", ExternalNameError::Local),
            (
                "kubernetes.default.svc.cluster.local",
                ExternalNameError::Local,
            ),
            ("unix:/run/app.sock", ExternalNameError::SocketInCluster),
            ("unix:///run/app.sock", ExternalNameError::SocketInCluster),
            ("files:/etc", ExternalNameError::FolderInCluster),
            ("127.1", ExternalNameError::Number),
            ("2130706433", ExternalNameError::Number),
            ("0x7f000001", ExternalNameError::Number),
            ("0x7F.1", ExternalNameError::Number),
            ("[::1]", ExternalNameError::Host(HostNameError::Character)),
            (
                "example.com:80",
                ExternalNameError::Host(HostNameError::Character),
            ),
            ("", ExternalNameError::Host(HostNameError::Empty)),
            ("a b", ExternalNameError::Host(HostNameError::Character)),
        ] {
            assert_eq!(endpoint(target, 80, &settings), Err(error), "{target}");
        }
        let name = Endpoint::Name {
            host: "example.com.".into(),
            port: 80,
        };
        assert_eq!(name.to_string(), "example.com:80");
        assert_eq!(endpoint("Example.com.", 80, &settings), Ok(name));
        let judged = Endpoint::Name {
            host: "2001:db8::1".into(),
            port: 80,
        };
        assert_eq!(judged.to_string(), "[2001:db8::1]:80");
        assert_eq!(endpoint("2001:DB8::1", 80, &settings), Ok(judged));
        assert_eq!(
            endpoint("example.com", 0, &settings),
            Err(ExternalNameError::Port)
        );
    }

    #[test]
    fn local_targets_are_allowed_with_the_directory_source() {
        let mut settings = Settings::default();
        let address = Endpoint::Address(([127, 0, 0, 1], 80).into());
        assert_eq!(endpoint("127.0.0.1", 80, &settings), Ok(address));
        let name = Endpoint::Name {
            host: "localhost".into(),
            port: 80,
        };
        assert_eq!(endpoint("localhost", 80, &settings), Ok(name));
        assert_eq!(
            endpoint("unix:/a.sock", 80, &settings),
            Ok(Endpoint::Unix("/a.sock".into()))
        );
        settings.allow_external_name = false;
        assert_eq!(
            endpoint("unix:/a.sock", 80, &settings),
            Err(ExternalNameError::Off)
        );
        assert_eq!(
            endpoint("localhost", 80, &settings),
            Err(ExternalNameError::Off)
        );
    }
}
