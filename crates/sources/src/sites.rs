//! Sites: a host or a path on a host, with the servers that get its requests. `portcullis proxy`
//! takes them as arguments, and a manifest as a document of the kind `Sites`.
//!
//! Both become ordinary objects here, so no code after the sources knows about sites
//! (`docs/adr/0113-sites.md`). A document passes through `entries`, then `inheritance`, then
//! [`SiteSpec`].

pub mod entries;
mod headers;
pub mod inheritance;
mod location;
mod target;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use portcullis_base::document::Element;
use portcullis_base::names::HostPattern;
use portcullis_base::names::object::site_name;
use portcullis_snapshot::backends::clusters::hash;
use portcullis_store::annotations::{OWN_PREFIX, is_for_services};

pub use self::location::SiteLocation;
pub use self::target::{SiteTarget, TargetTls};

/// The default timeout, which is effectively none: development servers leave WebSockets idle,
/// requests wait at breakpoints, and viewers pause films. The annotations need a number.
const YEAR_IN_SECONDS: &str = "31536000";
/// Timeout annotations, each with the environment variable that sets it for the whole gateway
/// instead.
const TIMEOUTS: [(&str, &str); 3] = [
    ("send-timeout", "PORTCULLIS_CLIENT_BODY_TIMEOUT"),
    ("proxy-read-timeout", "PORTCULLIS_PROXY_READ_TIMEOUT"),
    ("proxy-send-timeout", "PORTCULLIS_PROXY_SEND_TIMEOUT"),
];

/// The option that names a standby, as a Service or as a target.
pub(crate) const STANDBY: &str = "default-backend";

/// A location with its targets and all options that apply to it.
pub struct SiteSpec {
    pub location: SiteLocation,
    /// If there are several targets, all must be IP addresses. If there are none, an annotation
    /// provides the response.
    pub targets: Vec<SiteTarget>,
    /// An earlier site with the same host and targets. They must share one Service, so that the
    /// gateway can see when one site's rewrite leads to a path that the other guards.
    pub shares_service_of: Option<SiteLocation>,
    pub target_tls: TargetTls,
    /// The prefix that is removed from each request's path, or empty.
    pub stripped: String,
    /// The annotations, by name without a prefix. They override the defaults.
    pub annotations: BTreeMap<String, String>,
}

/// How a site's objects are named.
#[derive(Clone, Copy)]
pub enum SiteNaming<'a> {
    /// They are named after the site's key, which is readable in messages.
    OfSites,
    /// They get names that an API server accepts, with a suffix of at most 8 characters.
    Valid(&'a str),
}

impl SiteNaming<'_> {
    pub fn of(self, location: &SiteLocation) -> String {
        let Self::Valid(suffix) = self else {
            return site_name(&location.to_string());
        };
        let host = location.host.to_string().replace('*', "wildcard");
        let label = host.replace(|c: char| !c.is_ascii_alphanumeric(), "-");
        let digest = hash(&[&location.to_string()]) as u32;
        format!("site-{label:.41}-{digest:08x}{suffix}")
    }

    fn of_standby(self, location: &SiteLocation, target: &SiteTarget) -> String {
        let digest = hash(&[&self.of(location), &target.url()]);
        match self {
            Self::OfSites => format!("{}#standby-{digest:016x}", self.of(location)),
            Self::Valid(_) => format!("standby-{digest:016x}"),
        }
    }
}

impl SiteSpec {
    /// Returns an Ingress, a Service for the targets unless another site provides it, and one for
    /// a standby.
    pub fn objects(&self, names: SiteNaming<'_>) -> Vec<Element<'static>> {
        let name = names.of(&self.location);
        let mut service = match &self.shares_service_of {
            Some(earlier) => names.of(earlier),
            None => name.clone(),
        };
        if let SiteNaming::OfSites = names {
            // The name includes the targets, so that the last good version of a site that is over
            // its budget does not follow another site to a new target.
            service += &format!("#{:08x}", hash(&[&self.target_urls()]) as u32);
        }
        let backend = self.targets.first().map(|target| {
            let port = Element::map([("number", Element::Integer(target.port.into()))]);
            let service = Element::map([("name", Element::text(service.clone())), ("port", port)]);
            Element::map([("service", service)])
        });

        let SiteLocation { host, prefix } = &self.location;
        let mut annotations = self.all_annotations();
        let of_service = annotations
            .extract_if(.., |name, _| is_for_services(name))
            .collect();

        let mut standby = None;
        if let Some(target) = self.standby() {
            let name = names.of_standby(&self.location, &target);
            standby = Some(target::standby_service(&target, &name));
            annotations.insert(STANDBY.into(), name);
        }

        let mut objects = vec![ingress(
            &name,
            &host.to_string(),
            prefix,
            annotations,
            backend,
        )];
        if self.shares_service_of.is_none() {
            objects.extend(target::objects(&self.targets, &service, of_service));
        }
        objects.extend(standby);
        objects
    }

    /// Returns the target in `default-backend`. The name of a Service has no port, so it is none.
    fn standby(&self) -> Option<SiteTarget> {
        SiteTarget::parse(self.annotations.get(STANDBY)?).ok()
    }

    /// Returns the annotations that address and verify an `https://` standby as it would be as the
    /// target. An option that names the server applies to both.
    fn standby_annotations(&self) -> Vec<(&'static str, String)> {
        let mut annotations = Vec::new();
        let Some(standby) = self.standby().filter(|standby| standby.https) else {
            return annotations;
        };
        let stated = |name| self.annotations.get(name).map(String::as_str);
        let tls = &self.target_tls;

        if stated("upstream-vhost").is_none() && !standby.preserves_host(tls) {
            annotations.push(("default-backend-vhost", standby.https_authority()));
        }

        let is_named = stated("upstream-vhost")
            .or(stated("proxy-ssl-name"))
            .is_some();
        let mut servers = self.targets.iter().chain([&standby]);
        if !is_named
            && stated("proxy-ssl-verify") != Some("off")
            && servers.any(|server| server.is_verified(tls))
        {
            let name = tls.name.clone().unwrap_or_else(|| standby.host.to_string());
            annotations.push(("default-backend-ssl-name", name));
        }
        annotations
    }

    fn target_urls(&self) -> String {
        let urls: Vec<_> = self.targets.iter().map(SiteTarget::url).collect();
        urls.join(" ")
    }

    /// Returns the site's annotations, with defaults for the ones that neither the site nor the
    /// environment sets.
    fn all_annotations(&self) -> BTreeMap<String, String> {
        // Uploads have no size limit. The timeouts are effectively off, because development servers
        // leave WebSockets idle and requests wait at breakpoints.
        let mut defaults = vec![("proxy-body-size", "0".to_owned())];
        for (annotation, variable) in TIMEOUTS {
            // An annotation would override the variable, which sets the timeout for the whole
            // gateway.
            if std::env::var_os(variable).is_none() {
                defaults.push((annotation, YEAR_IN_SECONDS.into()));
            }
        }

        // All targets have the same scheme, so the first stands for them. A site that only
        // redirects or responds has none.
        if let Some(target) = self.targets.first() {
            defaults.extend(target.annotations(&self.target_tls));

            // Requests wait for a development server that is restarting, instead of getting 502.
            if std::env::var_os("PORTCULLIS_WAIT_FOR_BACKEND").is_none() {
                defaults.push(("wait-for-backend", "auto".into()));
            }
        }

        defaults.extend(self.standby_annotations());

        // The backend needs the removed prefix to build its links.
        if !self.stripped.is_empty() {
            defaults.push(("strip-prefix", self.stripped.clone()));
            defaults.push(("x-forwarded-prefix", self.stripped.clone()));
        }

        let mut all = self.annotations.clone();
        for (name, value) in defaults {
            all.entry(name.into()).or_insert(value);
        }
        all
    }
}

/// Builds a site's Ingress. The host and its aliases are listed under `tls`, so they get a
/// certificate from a file, the local CA or ACME.
fn ingress(
    name: &str,
    host: &str,
    prefix: &str,
    annotations: BTreeMap<String, String>,
    backend: Option<Element<'static>>,
) -> Element<'static> {
    let mut certified = vec![Element::text(host.to_owned())];
    let aliases = annotations.get("server-alias").map_or("", String::as_str);
    for alias in aliases.split(',').map(str::trim) {
        // An alias that is not a host name, such as a regular expression, cannot get a certificate.
        if !alias.is_empty() && HostPattern::parse(alias).is_ok() {
            certified.push(Element::text(alias.to_owned()));
        }
    }
    let tls = Element::map([("hosts", Element::List(certified))]);

    let prefix = if prefix.is_empty() { "/" } else { prefix };
    let mut path = vec![
        ("path".into(), Element::text(prefix.to_owned())),
        ("pathType".into(), Element::text("Prefix")),
    ];
    path.extend(backend.map(|backend| ("backend".into(), backend)));
    let http = Element::map([("paths", Element::List(vec![Element::Map(path)]))]);

    // A rule without a host serves all other hosts, for which no certificate can be requested.
    let spec = if host == "*" {
        Element::map([("rules", Element::List(vec![Element::map([("http", http)])]))])
    } else {
        let rule = Element::map([("host", Element::text(host.to_owned())), ("http", http)]);
        Element::map([
            ("tls", Element::List(vec![tls])),
            ("rules", Element::List(vec![rule])),
        ])
    };
    Element::map([
        ("apiVersion", Element::text("networking.k8s.io/v1")),
        ("kind", Element::text("Ingress")),
        ("metadata", metadata(name, annotations)),
        ("spec", spec),
    ])
}

fn metadata(name: &str, annotations: BTreeMap<String, String>) -> Element<'static> {
    let mut members = vec![("name".into(), Element::text(name.to_owned()))];
    if !annotations.is_empty() {
        let annotations = annotations.into_iter().map(|(name, value)| {
            let key = [OWN_PREFIX, &name].join("/");
            (key.into(), Element::text(value))
        });
        members.push(("annotations".into(), Element::Map(annotations.collect())));
    }
    Element::Map(members)
}
