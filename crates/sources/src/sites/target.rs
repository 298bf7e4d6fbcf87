//! The servers behind a site.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};

use http::Uri;
use portcullis_base::document::Element;
use portcullis_base::names::HostName;
use portcullis_base::names::domains::is_within;
use portcullis_base::names::socket::{folder_path, socket_path};

use super::metadata;

/// The verification depth for a target's chain. The default of 1 is too low for some company CAs.
const MAX_INTERMEDIATES: &str = "4";

/// A server behind a site.
pub struct SiteTarget {
    pub https: bool,
    pub(super) host: HostName,
    /// The host ends with a dot, so no search domain applies to it.
    is_absolute: bool,
    pub port: u16,
    /// A Unix socket or a folder, as `unix:/path` or `files:/path`. It replaces host and port.
    path: Option<String>,
}

/// How `https://` targets are addressed and verified.
#[derive(Clone, Default)]
pub struct TargetTls {
    /// The Secret or the file with the trusted certificates.
    pub ca: Option<String>,
    /// The pinned fingerprints, separated by commas.
    pub fingerprints: Option<String>,
    pub name: Option<String>,
    pub preserve_host: bool,
}

impl SiteTarget {
    /// Parses `PORT`, `:PORT`, `HOST:PORT`, a URL or `unix:/PATH`.
    ///
    /// # Errors
    /// The message says what to write instead. It does not quote `text`, because a URL can contain
    /// a password.
    pub fn parse(text: &str) -> Result<Self, String> {
        let Some(path) = socket_path(text) else {
            return Ok(Self::parse_url(text)?);
        };
        Ok(Self {
            path: Some(format!("unix:{}", path.map_err(|error| error.to_string())?)),
            ..Self::parse_url("80")?
        })
    }

    /// Returns the target that serves the files in `folder`. A relative one starts at `base`.
    ///
    /// # Errors
    /// The message says what to write instead.
    pub fn folder(folder: &str, base: &Path) -> Result<Self, String> {
        if folder.starts_with('~') || folder.contains(char::is_control) {
            return Err("expected one folder, without ~, such as ../public or /srv/www".into());
        }
        // `..` stays, because it may follow a link.
        let path = std::path::absolute(base.join(folder)).map_err(|error| error.to_string())?;
        let path = PathBuf::from_iter(path.components());
        let path = path
            .to_str()
            .ok_or("the folder's path is not UTF-8: rename it")?;
        Ok(Self {
            path: Some(format!("files:{path}")),
            ..Self::parse_url("80")?
        })
    }

    /// Whether `text` names a folder. A bare word only does if it exists, and if it cannot be a port
    /// or `HOST:PORT`, whatever folders the working directory has.
    pub fn is_folder_name(text: &str) -> bool {
        text.starts_with(['.', '/'])
            || (!text.contains(':') && text.parse::<u32>().is_err() && Path::new(text).is_dir())
    }

    pub fn as_folder(&self) -> Option<&Path> {
        folder_path(self.path.as_ref()?).map(Path::new)
    }

    /// Parses a target that is not a socket.
    fn parse_url(text: &str) -> Result<Self, &'static str> {
        const EXPECTED: &str =
            "expected a port from 1 to 65535, HOST:PORT, an http:// or https:// URL, or unix:/PATH";
        if Self::is_folder_name(text) {
            return Err(
                "expected a port or a URL, not a path. For a folder, write { files: FOLDER }, and for \
                 a socket, unix:/PATH",
            );
        }

        // Every form becomes a URL, so that one parser checks them all.
        let url = match text.strip_prefix(':').unwrap_or(text) {
            // The host is a name, because development servers listen on either 127.0.0.1 or ::1.
            // The leading zero turns an empty port into 0, which is rejected below.
            port if port.bytes().all(|byte| byte.is_ascii_digit()) => {
                format!("http://localhost:0{port}")
            }
            url if url.contains("://") => url.to_owned(),
            // A host with a path but no port is parsed too, so that the error can name the path.
            authority if authority.contains([':', '/']) => format!("http://{authority}"),
            _ => {
                return Err(
                    "the port is missing: write 3000 for this machine, HOST:PORT, or an http:// or https:// URL",
                );
            }
        };

        let url: Uri = url.parse().map_err(|_| EXPECTED)?;
        let (https, default_port) = match url.scheme_str() {
            Some("http") => (false, 80),
            Some("https") => (true, 443),
            _ => return Err(EXPECTED),
        };
        let (Some(authority), Some(host)) = (url.authority(), url.host()) else {
            return Err(EXPECTED);
        };
        if url.path() != "/" || url.query().is_some() || authority.as_str().contains('@') {
            return Err(
                "the URL must not have a path, a query or a user name: requests keep their own \
                 path",
            );
        }

        // A port that is present but invalid must not become the default.
        let port = if authority.as_str() == host {
            Some(default_port)
        } else {
            url.port_u16()
        };
        let port = port.filter(|port| *port != 0).ok_or(EXPECTED)?;
        Ok(Self {
            https,
            host: HostName::new(host).map_err(|_| EXPECTED)?,
            is_absolute: host.ends_with('.'),
            port,
            path: None,
        })
    }

    fn bare_host(&self) -> &str {
        self.host.as_str().trim_matches(['[', ']'])
    }

    pub fn is_local(&self) -> bool {
        let is_own = |address: IpAddr| address.is_loopback() || address.is_unspecified();
        self.path.is_none()
            && (is_within(self.bare_host(), "localhost")
                || self.bare_host().parse().is_ok_and(is_own))
    }

    fn external_name(&self) -> String {
        match &self.path {
            Some(path) => path.clone(),
            None if self.is_absolute => format!("{}.", self.bare_host()),
            None => self.bare_host().to_owned(),
        }
    }

    /// Returns the IP address, or `None` for a path and for any name except `localhost`.
    pub(super) fn address(&self) -> Option<IpAddr> {
        match self.bare_host() {
            _ if self.path.is_some() => None,
            "localhost" => Some(Ipv4Addr::LOCALHOST.into()),
            host => host.parse().ok(),
        }
    }

    pub fn url(&self) -> String {
        if let Some(path) = &self.path {
            return path.clone();
        }
        format!(
            "{}://{}:{}",
            if self.https { "https" } else { "http" },
            self.host,
            self.port
        )
    }

    /// Returns the annotations for reaching an `https://` target. A local target is only verified
    /// if a CA or a pin is given, and it gets the site's `Host` header.
    pub(super) fn annotations(&self, tls: &TargetTls) -> Vec<(&'static str, String)> {
        let mut annotations = Vec::new();
        if !self.https {
            return annotations;
        }

        let is_verified = self.is_verified(tls);
        let preserves_host = self.preserves_host(tls);

        annotations.push(("backend-protocol", "HTTPS".into()));
        if !preserves_host {
            annotations.push(("upstream-vhost", self.https_authority()));
        }
        if is_verified {
            annotations.push(("proxy-ssl-verify", "on".into()));
        }
        if let Some(ca) = &tls.ca {
            annotations.push(("proxy-ssl-secret", ca.clone()));

            // The default depth of 1 is too low for some company CAs.
            annotations.push(("proxy-ssl-verify-depth", MAX_INTERMEDIATES.into()));
        }
        if let Some(fingerprints) = &tls.fingerprints {
            annotations.push(("proxy-ssl-fingerprint", fingerprints.clone()));
        }

        let mut name = tls.name.as_deref();
        if name.is_none() && is_verified && preserves_host {
            // With the site's `Host` header, the name to verify would default to the site's host,
            // which the target's certificate need not cover.
            name = Some(self.host.as_str());
        }
        annotations.extend(name.map(|name| ("proxy-ssl-name", name.into())));
        annotations
    }

    /// A local target is exempt from verification, because development servers have self-signed
    /// certificates and the traffic stays on the machine.
    pub(super) fn is_verified(&self, tls: &TargetTls) -> bool {
        !self.is_local() || tls.ca.is_some() || tls.fingerprints.is_some()
    }

    /// A remote server expects its own name in `Host`, whereas a local one builds its links from
    /// the site's.
    pub(super) fn preserves_host(&self, tls: &TargetTls) -> bool {
        self.is_local() || tls.preserve_host
    }

    /// Returns the `Host` header that a client would send if it connected to the target directly.
    pub(super) fn https_authority(&self) -> String {
        match self.port {
            443 => self.host.to_string(),
            port => format!("{}:{port}", self.host),
        }
    }
}

/// Returns the objects for `targets`: an ExternalName Service for a single one, or else a Service
/// with the first target's port and one EndpointSlice per target.
pub(super) fn objects(
    targets: &[SiteTarget],
    name: &str,
    annotations: BTreeMap<String, String>,
) -> Vec<Element<'static>> {
    let first = match targets {
        [] => return Vec::new(),
        [only] => {
            let spec = Element::map([
                ("type", Element::text("ExternalName")),
                ("externalName", Element::text(only.external_name())),
            ]);
            return vec![service(metadata(name, annotations), spec)];
        }
        [first, ..] => first,
    };

    // Each target gets its own slice, because the ports can differ and a slice has only one.
    let mut objects = vec![service(
        metadata(name, annotations),
        Element::map([("ports", ports(first))]),
    )];
    for (target, number) in targets.iter().zip(1..) {
        // Only a name or a socket lacks an address, and validation rejects those in a list.
        let Some(address) = target.address() else {
            continue;
        };
        let label = ("kubernetes.io/service-name", Element::text(name.to_owned()));
        let metadata = Element::map([
            ("name", Element::text(format!("{name}--{number}"))),
            ("labels", Element::map([label])),
        ]);
        let family = if address.is_ipv4() { "IPv4" } else { "IPv6" };
        let addresses = Element::List(vec![Element::text(address.to_string())]);
        let endpoint = Element::map([("addresses", addresses)]);
        objects.push(Element::map([
            ("apiVersion", Element::text("discovery.k8s.io/v1")),
            ("kind", Element::text("EndpointSlice")),
            ("metadata", metadata),
            ("addressType", Element::text(family)),
            ("ports", ports(target)),
            ("endpoints", Element::List(vec![endpoint])),
        ]));
    }
    objects
}

/// Returns the Service for a standby. It lists its port, because `default-backend` names none.
pub(super) fn standby_service(target: &SiteTarget, name: &str) -> Element<'static> {
    let spec = Element::map([
        ("type", Element::text("ExternalName")),
        ("externalName", Element::text(target.external_name())),
        ("ports", ports(target)),
    ]);
    service(metadata(name, BTreeMap::new()), spec)
}

fn service(metadata: Element<'static>, spec: Element<'static>) -> Element<'static> {
    Element::map([
        ("apiVersion", Element::text("v1")),
        ("kind", Element::text("Service")),
        ("metadata", metadata),
        ("spec", spec),
    ])
}

fn ports(target: &SiteTarget) -> Element<'static> {
    let port = Element::map([("port", Element::Integer(target.port.into()))]);
    Element::List(vec![port])
}
