//! Pairs of a host and a target from the command line, and their manifests.

use std::net::IpAddr;
use std::path::Path;

use http::Uri;
use portcullis_base::diagnostics::quoted;
use portcullis_base::names::domains::{is_address, is_within};
use portcullis_base::names::socket::socket_path;
use portcullis_base::names::{HostName, HostPattern};
use serde_json::json;

use super::login::Login;
use super::target_tls::TargetTls;

/// Development servers keep WebSockets quiet, and requests wait at breakpoints. The annotations
/// need a number.
const YEAR_IN_SECONDS: &str = "31536000";
/// For the chain of a target. The default of 1 is too low for some company CAs.
const MAX_INTERMEDIATES: &str = "4";
/// Annotations, and the variables that set them for the whole gateway instead.
const TIMEOUTS: [(&str, &str); 2] = [
    ("proxy-read-timeout", "PORTCULLIS_PROXY_READ_TIMEOUT"),
    ("proxy-send-timeout", "PORTCULLIS_PROXY_SEND_TIMEOUT"),
];

/// What applies to all sites of a command.
#[derive(Clone, Copy, Default)]
pub struct Shared<'a> {
    pub login: Option<&'a Login>,
    pub target_tls: Option<&'a TargetTls>,
    pub strip_prefix: bool,
    /// At most 8 characters that separate the names of the objects from those of other commands.
    pub suffix: &'a str,
}

/// A host, or a path of one, with the server that its requests go to.
pub struct Site {
    pub host: HostPattern,
    /// Without a final slash, so empty for the whole host.
    pub prefix: String,
    pub target: ProxyTarget,
}

/// The server behind a site.
pub struct ProxyTarget {
    https: bool,
    host: HostName,
    pub port: u16,
    /// The path of a Unix socket, which replaces host and port.
    socket: Option<String>,
}

/// Parses `HOST[/PATH] TARGET…`.
pub fn parse(words: &[String]) -> Result<Vec<Site>, String> {
    if let Some(advice) = misplaced(words) {
        return Err(advice);
    }
    let (pairs, rest) = words.as_chunks::<2>();
    if let [last] = rest {
        return Err(format!(
            "{} is not part of a pair: write HOST TARGET, as in app.localhost 3000",
            quoted(last)
        ));
    }

    let mut sites: Vec<Site> = Vec::new();
    for [host, target] in pairs {
        let (host, prefix) =
            parse_place(host).map_err(|reason| format!("host {}: {reason}", quoted(host)))?;
        // The target is not quoted in errors, because a URL can contain a password.
        let target = match socket_path(target) {
            Some(path) => path
                .map_err(|error| error.to_string())
                .and_then(ProxyTarget::of_socket),
            None => ProxyTarget::parse(target).map_err(str::to_owned),
        };
        let target = target.map_err(|reason| format!("target of {host}{prefix}: {reason}"))?;

        if sites
            .iter()
            .any(|site| site.host == host && site.prefix == prefix)
        {
            return Err(format!(
                "{host}{prefix} has two targets: give one another path, as in {host}/other"
            ));
        }
        sites.push(Site {
            host,
            prefix,
            target,
        });
    }
    Ok(sites)
}

/// Advice if the words have another order or separator than `HOST TARGET`.
fn misplaced(words: &[String]) -> Option<String> {
    let is_target = |word: &str| ProxyTarget::parse(word).is_ok();
    let is_host = |word: &str| parse_place(word).is_ok();
    let write = |reason: &str, host: &str, target: &str| {
        Some(format!("{reason}: write portcullis proxy {host} {target}"))
    };

    match words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        // `3000 app.localhost`
        [target, host, ..]
            if !is_host(target) && is_target(target) && is_host(host) && !is_target(host) =>
        {
            write("expected a name first, then its target", host, target)
        }
        // `app.localhost to 3000`
        [host, "to" | "->" | "=>" | "=", target, ..] if is_host(host) && is_target(target) => {
            write("the target follows its host directly", host, target)
        }
        // `a.localhost b.localhost 3000`
        [first, second, target] if is_host(first) && is_host(second) && is_target(target) => write(
            "each host needs its own target",
            first,
            &format!("{target} {second} {target}"),
        ),
        [word] => match word.rsplit_once([':', '=']) {
            // `app.localhost:3000`. With `localhost` or an address, the word is a target.
            Some((host, port))
                if host != "localhost"
                    && is_host(host)
                    && is_target(port)
                    && host.parse::<IpAddr>().is_err() =>
            {
                write("the host and its target are two words", host, port)
            }
            // `8443:3000`, as Docker publishes ports.
            Some((outer, port)) if outer.parse::<u16>().is_ok() && is_target(port) => write(
                "the host name is missing",
                "app.localhost",
                &format!("{port} --https-port {outer}"),
            ),
            // `3000`
            _ if is_target(word) && !is_host(word) => {
                write("the host name is missing", "app.localhost", word)
            }
            _ => None,
        },
        _ => None,
    }
}

/// The host and the prefix of `HOST[/PATH]`.
fn parse_place(text: &str) -> Result<(HostPattern, String), String> {
    if text.starts_with("http://") {
        return Err(
            "write only the name, without http://: it is served over HTTPS, and HTTP redirects \
             there"
                .into(),
        );
    }

    let text = text
        .strip_prefix("https://")
        .unwrap_or(text)
        .trim_end_matches('/');
    let (host, prefix) = text.split_at(text.find('/').unwrap_or(text.len()));
    let host = parse_host(host)?;

    let is_plain = |segment: &str| {
        !matches!(segment, "" | "." | "..")
            && segment
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"-._~@".contains(&byte))
    };
    if !prefix.split('/').skip(1).all(is_plain) {
        return Err(format!(
            "write a plain prefix such as {host}/api, which includes all paths below it; for \
             other routes, use --save FILE and edit the file"
        ));
    }
    Ok((host, prefix.into()))
}

fn parse_host(text: &str) -> Result<HostPattern, String> {
    if text.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err("expected a name such as app.localhost, followed by its target".into());
    }
    if let Ok(address) = text.parse::<IpAddr>() {
        return Ok(HostPattern::Exact(address.into()));
    }
    if text.contains(',') {
        return Err("write one name, then its target, and repeat that for each host".into());
    }
    if !text.is_ascii() {
        return Err(
            "write an international name in its ASCII form (Punycode), which starts with xn--"
                .into(),
        );
    }
    if text.contains(':') && !is_address(text) {
        return Err(
            "write only the name, and set the port of the gateway with --https-port".into(),
        );
    }
    HostPattern::parse(text).map_err(|error| error.to_string())
}

impl ProxyTarget {
    /// Parses `PORT`, `:PORT`, `HOST:PORT` or a URL. An error says what to write instead.
    fn parse(text: &str) -> Result<Self, &'static str> {
        const EXPECTED: &str =
            "expected a port from 1 to 65535, HOST:PORT, an http:// or https:// URL, or unix:/PATH";
        if text.starts_with(['.', '/'])
            || (!text.contains(':') && text.parse::<u32>().is_err() && Path::new(text).is_dir())
        {
            return Err(
                "expected a port or a URL, not a path. For a socket, write unix:/PATH. Portcullis \
                 is no file server: start one, such as python3 -m http.server 3000, and name its \
                 port",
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
            port,
            socket: None,
        })
    }

    fn of_socket(path: &str) -> Result<Self, String> {
        Ok(Self {
            socket: Some(path.to_owned()),
            ..Self::parse("80")?
        })
    }

    fn bare_host(&self) -> &str {
        self.host.as_str().trim_matches(['[', ']'])
    }

    pub fn is_local(&self) -> bool {
        let is_own = |address: IpAddr| address.is_loopback() || address.is_unspecified();
        self.socket.is_none()
            && (is_within(self.bare_host(), "localhost")
                || self.bare_host().parse().is_ok_and(is_own))
    }

    fn external_name(&self) -> String {
        if self.socket.is_some() {
            self.url()
        } else {
            self.bare_host().to_owned()
        }
    }

    pub fn url(&self) -> String {
        if let Some(path) = &self.socket {
            return format!("unix:{path}");
        }
        format!(
            "{}://{}:{}",
            if self.https { "https" } else { "http" },
            self.host,
            self.port
        )
    }

    fn annotations(&self, tls: Option<&TargetTls>) -> Vec<(&'static str, String)> {
        let mut annotations = vec![("proxy-body-size", "0".into())];
        for (annotation, variable) in TIMEOUTS {
            if std::env::var_os(variable).is_none() {
                annotations.push((annotation, YEAR_IN_SECONDS.into()));
            }
        }
        if !self.https {
            return annotations;
        }

        let ca = tls.and_then(|tls| tls.ca.as_ref());
        let pins = tls.map_or(&[][..], |tls| &tls.pins);
        // With pins too: a release without them must not accept any certificate for a saved file.
        let is_verified = !self.is_local() || ca.is_some() || !pins.is_empty();
        let preserves_host = self.is_local() || tls.is_some_and(|tls| tls.preserve_host);

        annotations.push(("backend-protocol", "HTTPS".into()));
        if !preserves_host {
            annotations.push(("upstream-vhost", self.https_authority()));
        }
        if is_verified {
            annotations.push(("proxy-ssl-verify", "on".into()));
        }
        if let Some(ca) = ca {
            annotations.push(("proxy-ssl-secret", ca.name.clone()));
            annotations.push(("proxy-ssl-verify-depth", MAX_INTERMEDIATES.into()));
        }
        if !pins.is_empty() {
            let pins: Vec<_> = pins.iter().map(ToString::to_string).collect();
            annotations.push(("proxy-ssl-fingerprint", pins.join(",")));
        }

        let mut name = tls.and_then(|tls| tls.name.as_deref());
        if name.is_none() && is_verified && preserves_host {
            // The default would be the host of the site.
            name = Some(self.host.as_str());
        }
        annotations.extend(name.map(|name| ("proxy-ssl-name", name.into())));
        annotations
    }

    /// The `Host` header of a client that connects to the target directly.
    fn https_authority(&self) -> String {
        match self.port {
            443 => self.host.to_string(),
            port => format!("{}:{port}", self.host),
        }
    }
}

pub fn manifests(sites: &[Site], shared: Shared<'_>) -> String {
    let sites = sites
        .iter()
        .zip(1..)
        .map(|(site, number)| site.manifest(number, shared));
    let ca = shared.target_tls.and_then(|tls| tls.ca.as_ref());
    sites
        .chain(ca.map(|ca| ca.secret.clone()))
        .chain(shared.login.map(|login| login.secret.clone()))
        .collect::<Vec<_>>()
        .join("---\n")
}

/// The name of the objects of the first site with an `https://` target.
pub fn first_with_https(sites: &[Site], suffix: &str) -> Option<String> {
    let (site, number) = sites.iter().zip(1..).find(|(site, _)| site.target.https)?;
    Some(site.object_name(number, suffix))
}

impl Site {
    /// Such as `app.localhost/api`.
    pub fn place(&self) -> String {
        format!("{}{}", self.host, self.prefix)
    }

    /// The annotations for `--strip-prefix`. `rewrite-target` is avoided, because it would turn all
    /// paths of the host into regular expressions.
    fn stripping(&self) -> [(&'static str, String); 2] {
        let rewrite = format!(
            "rewrite ^{}/?(.*) /$1 break;",
            self.prefix.replace('.', "[.]")
        );
        [
            ("configuration-snippet", rewrite),
            ("x-forwarded-prefix", self.prefix.clone()),
        ]
    }

    fn object_name(&self, number: usize, suffix: &str) -> String {
        let label = self
            .host
            .to_string()
            .replace('*', "wildcard")
            .replace(['.', '_'], "-");
        let max_label = 50 - suffix.len().min(8);
        // The number keeps names unique that differ only in punctuation or after the length limit.
        format!("site-{label:.max_label$}-{number}{suffix}")
    }

    /// The entries of `metadata.annotations` in YAML, each after a line break.
    fn annotation_lines(&self, shared: Shared<'_>) -> String {
        let mut lines = String::new();
        let mut add = |key: &str, value: &str| {
            lines += &format!("\n    portcullis.dev/{key}: {}", json!(value));
        };

        for (key, value) in self.target.annotations(shared.target_tls) {
            add(key, &value);
        }
        if shared.strip_prefix && !self.prefix.is_empty() {
            for (key, value) in self.stripping() {
                add(key, &value);
            }
        }
        if let Some(login) = shared.login {
            for (key, value) in &login.annotations {
                add(key, value);
            }
        }
        lines
    }

    /// An Ingress, and a Service of the type ExternalName for the target.
    fn manifest(&self, number: usize, shared: Shared<'_>) -> String {
        let name = self.object_name(number, shared.suffix);
        let annotations = self.annotation_lines(shared);
        let path = if self.prefix.is_empty() {
            "/"
        } else {
            &self.prefix
        };
        let host = &self.host;
        let target = json!(self.target.external_name());
        let port = self.target.port;

        format!(
            r#"apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {name}
  annotations:{annotations}
spec:
  tls:
  - hosts: ["{host}"]  # without secretName: from a certificate file, --local-ca or --acme-email
  rules:
  - host: "{host}"
    http:
      paths:
      - path: {path}
        pathType: Prefix
        backend: {{ service: {{ name: {name}, port: {{ number: {port} }} }} }}
---
apiVersion: v1
kind: Service
metadata:
  name: {name}
spec:
  type: ExternalName
  externalName: {target}
"#
        )
    }
}

#[cfg(test)]
mod tests {
    use portcullis_sources::directory::content::decode_manifest;
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn targets_are_ports_authorities_or_urls() {
        for (text, url) in [
            ("3000", "http://localhost:3000"),
            (":65535", "http://localhost:65535"),
            ("[::1]:81", "http://[::1]:81"),
            ("https://API.example/", "https://api.example:443"),
        ] {
            assert_eq!(ProxyTarget::parse(text).unwrap().url(), url);
        }
        for text in [
            "",
            "0",
            "65536",
            "a.test",
            "a:x",
            "ftp://a",
            "http://a/b",
            "http://u:p@a",
        ] {
            assert!(ProxyTarget::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_unix_socket_becomes_an_external_name() {
        let manifest = |target: &str| {
            parse(&["a.test".into(), target.into()]).map(|it| manifests(&it, Shared::default()))
        };
        assert!(
            manifest("unix:/run/a\"b.sock")
                .unwrap()
                .ends_with("externalName: \"unix:/run/a\\\"b.sock\"\n")
        );
        assert!(
            manifest("unix:a.sock")
                .unwrap_err()
                .contains("must be absolute")
        );
    }

    #[test]
    fn a_host_can_have_a_plain_prefix() {
        let prefix = |text| parse_place(text).map(|(_, prefix)| prefix);
        for (text, expected) in [
            ("a.test/", ""),
            ("https://a.test/api/", "/api"),
            ("::1/v1.2/@b", "/v1.2/@b"),
        ] {
            assert_eq!(prefix(text).as_deref(), Ok(expected));
        }
        for text in [
            "a.test/api/*",
            "a.test//api",
            "a.test/a/..",
            "a.test/a?b",
            "a.test/$1",
            "a.test/a%2Fb",
        ] {
            assert!(
                prefix(text)
                    .unwrap_err()
                    .contains("a plain prefix such as a.test/api"),
                "{text}"
            );
        }
    }

    proptest! {
        #[test]
        fn accepted_arguments_give_valid_manifests(
            host in r#"(\*\.)?[a-zA-Z0-9_.\-"]{0,70}(/[a-z.@~#"]{0,3}){0,2}"#,
            strip_prefix: bool,
            target in r#"(https?://|unix:/)?[a-z0-9.@"\[\]]{0,6}:?[0-9]{0,5}"#,
        ) {
            if let Ok(sites) = parse(&[host, target]) {
                let text = manifests(&sites, Shared { login: None, target_tls: None, strip_prefix, suffix: "-4194304" });
                let content = decode_manifest(text.as_bytes(), &ahash::RandomState::new());
                prop_assert_eq!((content.objects.len(), content.diagnostics), (2, Vec::new()));
            }
        }
    }
}
